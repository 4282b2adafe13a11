//! Supplies defaults that let a process without a configuration file run as a single-node cluster.
//!
//! `load` calls [`add_defaults`] after it has read the environment variables and arguments. The node gets
//! both roles, the id 1, the directory `./data`, and one replica for each internal topic.
//!
//! A node with both roles also needs a controller listener, which an operator who only sets client addresses
//! does not mention. It is added on the loopback address, and entered in `listener.security.protocol.map`:
//!
//! | The operator has set | Client listeners | Controller port |
//! |---|---|---|
//! | no addresses | port 9092, advertised as localhost | 9093 |
//! | only `advertised.listeners` | the advertised ports, on all addresses | ephemeral |
//! | `listeners`, without a controller listener | as set | ephemeral |
//! | `listeners` and a controller listener | as set | as set |

use crate::{
    environment::{endpoints, entries, non_blank, use_one_replica},
    key::{Key, Scope},
    settings::{Setting, Settings},
    table::find,
};

const MAP: &str = "listener.security.protocol.map";
const CONTROLLER_NAMES: &str = "controller.listener.names";
/// Port 0 lets the kernel choose, so that two nodes can run on one machine.
const EPHEMERAL_CONTROLLER: &str = "CONTROLLER://127.0.0.1:0";

/// Adds the defaults for a single-node cluster to what the operator has set.
pub(super) fn add_defaults(settings: &mut Settings) {
    settings.set_default("process.roles", "broker,controller");
    let has_role = |role| entries(settings, "process.roles").any(|own| own == role);
    let is_broker = has_role("broker");
    let is_combined = is_broker && has_role("controller");
    if settings.get("broker.id").is_none() {
        settings.set_default("node.id", "1");
    }
    if settings.get("log.dir").is_none() {
        settings.set_default("log.dirs", "./data");
    }
    // A node with both roles is assumed to be alone unless one of these lists has several controllers.
    let controllers = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    if is_combined && controllers.iter().all(|key| entries(settings, key).count() < 2) {
        use_one_replica(settings);
    }
    if is_combined {
        add_default_listeners(settings);
    } else if is_broker && non_blank(settings, "advertised.listeners").is_some() {
        settings.set_default("listeners", &on_all_addresses(settings).join(","));
    }
    settings.set_default(CONTROLLER_NAMES, "CONTROLLER");
}

/// Returns listeners on all addresses with the advertised ports, like the scripts of the `apache/kafka`
/// image.
fn on_all_addresses(settings: &Settings) -> Vec<String> {
    let advertised = endpoints(settings, "advertised.listeners").into_iter();
    advertised.map(|endpoint| format!("{}://0.0.0.0:{}", endpoint.name, endpoint.port)).collect()
}

/// Adds the listeners of the table above. Blank values are left alone, because they are refused later.
fn add_default_listeners(settings: &mut Settings) {
    let names_controller = settings.get(CONTROLLER_NAMES).is_some();
    if let Some(listeners) = non_blank(settings, "listeners") {
        if names_controller || listeners.to_uppercase().contains("CONTROLLER://") {
            return;
        }
        append(settings, "listeners", EPHEMERAL_CONTROLLER);
    } else if non_blank(settings, "advertised.listeners").is_some() {
        let mut listeners = on_all_addresses(settings);
        listeners.push(EPHEMERAL_CONTROLLER.into());
        settings.set_default("listeners", &listeners.join(","));
    } else {
        settings.set_default("listeners", "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093");
        settings.set_default("advertised.listeners", "PLAINTEXT://localhost:9092");
    }
    // The operator did not configure the controller's listener, so their map has no entry for it. Neither has
    // the default map, if a listener uses SSL or SASL.
    let is_mapped = entries(settings, MAP).any(|entry| entry.to_uppercase().starts_with("CONTROLLER:"));
    if !names_controller && !is_mapped {
        settings.set_default(MAP, find(Scope::Broker, MAP).and_then(Key::default_text).unwrap_or_default());
        append(settings, MAP, "CONTROLLER:PLAINTEXT");
    }
}

/// Appends an entry to a list that is set, and keeps its origin.
fn append(settings: &mut Settings, key: &str, entry: &str) {
    let Setting { text, origin } = settings.get(key).expect("the caller has read or set it").clone();
    settings.set(key, format!("{},{entry}", text.trim_end_matches([',', ' '])), origin);
}
