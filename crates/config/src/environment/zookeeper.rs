//! Converts the addresses of a broker that was configured for ZooKeeper-based Kafka.
//!
//! Such a broker starts as a single-node cluster. The container image makes sure that it is the only broker
//! (`scripts/image/zookeeper-claim`).

use super::non_blank;
use crate::{origin::Origin, settings::Settings};

/// Derives listeners from `host.name`, `port`, `advertised.host.name` and `advertised.port`, as Kafka 2 did,
/// for a broker that starts without a configuration file.
pub(crate) fn adapt(settings: &mut Settings) {
    let given = settings.clone();
    let text = |key| non_blank(&given, key);
    if text("process.roles").is_some() {
        return;
    }
    // With -1, ZooKeeper chooses the id.
    if text("broker.id") == Some("-1") {
        settings.remove("broker.id");
    }
    if text("advertised.listeners").is_some() {
        return;
    }
    let mut convert = |key: &str, host: &str, port: &str, replaced: [&str; 2]| {
        settings.set(key, format!("PLAINTEXT://{host}:{port}"), Origin::ZeroConfig);
        replaced.into_iter().for_each(|old| settings.remove(old));
    };
    let host = text("host.name").unwrap_or_default();
    let port = text("port").unwrap_or("9092");
    let is_advertised = text("advertised.host.name").or(text("advertised.port")).is_some();
    if is_advertised {
        let host = text("advertised.host.name").unwrap_or(host);
        let port = text("advertised.port").unwrap_or(port);
        convert("advertised.listeners", host, port, ["advertised.host.name", "advertised.port"]);
    }
    // A ZooKeeper-based broker advertises its host name by default. Setting `listeners` keeps Ottla from
    // advertising localhost instead.
    if text("listeners").is_none() && (is_advertised || text("zookeeper.connect").is_some()) {
        convert("listeners", host, port, ["host.name", "port"]);
    }
}
