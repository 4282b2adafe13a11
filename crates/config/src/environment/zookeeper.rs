//! Handles configurations that were written for ZooKeeper-based Kafka.
//!
//! Ottla does not use ZooKeeper, so such a broker starts as a single-node cluster. That is right for a lone
//! broker, but the brokers of a larger cluster would each form a separate cluster. Startup therefore fails if
//! the configuration suggests that there are other brokers.

use super::{CFG, endpoints, error, non_blank};
use crate::{
    error::ConfigErrors, flat_source::FlatSource, listeners::Endpoint, origin::Origin, settings::Settings,
};

/// Keys whose value cannot exceed 1 on a single broker.
const REPLICAS: &[&str] = &[
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// The first id that ZooKeeper-based Kafka generates for a broker without an id. Single brokers often keep
/// it.
const FIRST_GENERATED_ID: i64 = 1001;

/// The controller port that the error message suggests. It is not 9093, because brokers often use that for
/// clients.
const CONTROLLER_PORT: u16 = 9190;

/// Adapts the settings of a ZooKeeper-based broker that starts without a configuration file. `given` holds
/// all settings that were set explicitly.
///
/// # Errors
/// If the broker seems to be one of several. The message lists the variables that set up a KRaft quorum.
pub(crate) fn adapt(given: &Settings, variables: &mut FlatSource) -> Result<(), ConfigErrors> {
    if non_blank(given, "process.roles").is_some() {
        return Ok(());
    }
    let mut given = given.clone();
    for (key, text) in old_addresses(&given) {
        given.set(key, &text, Origin::ZeroConfig);
        variables.set(key, text, Origin::ZeroConfig);
    }
    // The Kafka 2 settings that were just converted to listeners are no longer needed.
    if is_default(&given, "advertised.listeners") {
        variables.settings.retain(|key, _| !["advertised.host.name", "advertised.port"].contains(&&**key));
    }
    if is_default(&given, "listeners") {
        variables.settings.retain(|key, _| !["host.name", "port"].contains(&&**key));
    }
    let Some(connect) = given.get("zookeeper.connect") else { return Ok(()) };
    // With -1, ZooKeeper chooses the id.
    variables.settings.retain(|key, setting| key != "broker.id" || setting.text.trim() != "-1");
    let quorum = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    if quorum.iter().any(|key| non_blank(&given, key).is_some()) {
        return Ok(());
    }
    let Some(sign) = sign_of_cluster(&given) else { return Ok(()) };
    let name = match &connect.origin {
        Origin::Variable(name) => &**name,
        _ => "zookeeper.connect",
    };
    let problem = format!(
        "this broker seems to be one of several, because {sign}. Ottla does not use ZooKeeper, so each broker \
         would become a cluster of its own"
    );
    Err(error(connect.origin.to_string(), problem, remedy(&given, name)))
}

/// True if Ottla has derived the key's value, rather than the operator setting it.
fn is_default(given: &Settings, key: &str) -> bool {
    given.get(key).is_some_and(|setting| setting.origin == Origin::ZeroConfig)
}

/// Returns the listeners that Kafka 2 derived from `host.name`, `port`, `advertised.host.name` and
/// `advertised.port`.
fn old_addresses(given: &Settings) -> Vec<(&'static str, String)> {
    let text = |key| non_blank(given, key);
    let mut derived = Vec::new();
    if text("advertised.listeners").is_some() {
        return derived;
    }
    let host = text("host.name").unwrap_or_default();
    let port = text("port").unwrap_or("9092");
    let is_advertised = text("advertised.host.name").or(text("advertised.port")).is_some();
    if is_advertised {
        let host = text("advertised.host.name").unwrap_or(host);
        let port = text("advertised.port").unwrap_or(port);
        derived.push(("advertised.listeners", format!("PLAINTEXT://{host}:{port}")));
    }
    // A ZooKeeper-based broker advertises its host name by default. Setting `listeners` keeps Ottla from
    // advertising localhost instead.
    if text("listeners").is_none() && (is_advertised || text("zookeeper.connect").is_some()) {
        derived.push(("listeners", format!("PLAINTEXT://{host}:{port}")));
    }
    derived
}

fn broker_id(given: &Settings) -> Option<i64> {
    non_blank(given, "broker.id").or(non_blank(given, "node.id"))?.parse().ok().filter(|id| *id >= 0)
}

/// Returns the advertised host under which other containers probably reach this broker.
fn own_host(given: &Settings) -> Option<String> {
    let between_brokers = non_blank(given, "inter.broker.listener.name").unwrap_or("PLAINTEXT");
    let mut advertised = endpoints(given, "advertised.listeners");
    advertised.sort_by_key(|endpoint| !endpoint.name.eq_ignore_ascii_case(between_brokers));
    let is_name = |host: &String| host.starts_with(char::is_alphabetic) && host != "localhost";
    advertised.into_iter().map(|endpoint| endpoint.host).find(is_name)
}

/// Returns the evidence that this broker is one of several, if there is any. It need not be found for every
/// broker, because one broker that refuses to start is enough to alert the operator.
fn sign_of_cluster(given: &Settings) -> Option<String> {
    for key in REPLICAS {
        if let Some(count) =
            non_blank(given, key).and_then(|text| text.parse::<i64>().ok()).filter(|n| *n > 1)
        {
            return Some(format!("{key} is {count}"));
        }
    }
    let host = own_host(given).unwrap_or_default();
    let number = host.strip_prefix(host.trim_end_matches(|c: char| c.is_ascii_digit())).unwrap_or_default();
    match (broker_id(given), number.parse::<u8>()) {
        (Some(id), _) if id > 1 && id != FIRST_GENERATED_ID => Some(format!("its id is {id}")),
        // In a cluster of brokers 0 and 1, or of brokers without ids, a numbered host name is the only
        // evidence.
        (Some(0), Ok(0)) | (None, Ok(2..10)) => Some(format!("its host name {host} has a number")),
        _ => None,
    }
}

/// Returns advice that lists the variables which make this broker a KRaft voter. `connect` is the variable
/// that sets `zookeeper.connect`.
fn remedy(given: &Settings, connect: &str) -> String {
    const MAP: &str = "listener.security.protocol.map";
    let prefix = if connect.starts_with(CFG) { CFG } else { "KAFKA_" };
    let id = broker_id(given).map_or("ID".to_owned(), |id| id.to_string());
    let host = own_host(given).unwrap_or("HOST".to_owned());
    let mut listeners = endpoints(given, "listeners");
    if listeners.is_empty() {
        let on_all = |endpoint| Endpoint { host: "0.0.0.0".into(), ..endpoint };
        listeners.extend(endpoints(given, "advertised.listeners").into_iter().map(on_all));
    }
    let own_map: Vec<_> = listeners.iter().map(|listener| format!("{0}:{0}", listener.name)).collect();
    let map = non_blank(given, MAP).map_or(own_map.join(","), str::to_owned);
    let listeners = listeners.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let advertised = match given.get("advertised.listeners") {
        Some(made) if made.origin == Origin::ZeroConfig => {
            format!("  {prefix}ADVERTISED_LISTENERS={}\n", made.text)
        }
        _ => String::new(),
    };
    format!(
        "remove {connect} from each broker, and set these variables. The values are for this broker:\n  \
         {prefix}PROCESS_ROLES=broker,controller\n  \
         {prefix}NODE_ID={id}\n  \
         {prefix}CONTROLLER_QUORUM_VOTERS={id}@{host}:{CONTROLLER_PORT},OTHERS\n  \
         {prefix}CONTROLLER_LISTENER_NAMES=CONTROLLER\n  \
         {prefix}LISTENERS={listeners},CONTROLLER://:{CONTROLLER_PORT}\n{advertised}  \
         {prefix}LISTENER_SECURITY_PROTOCOL_MAP={map},CONTROLLER:PLAINTEXT\n\
         OTHERS stands for ID@HOST:{CONTROLLER_PORT} of each other broker. If this is the only broker, just \
         remove {connect}. To keep the data of a cluster, see docs/migration.md"
    )
}
