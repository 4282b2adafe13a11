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
    flat_source::FlatSource,
    key::{Key, Scope},
    listeners::Endpoint,
    origin::Origin,
    table::find,
};

/// Adds the defaults for a single-node cluster. `sources` are in order of increasing precedence: the first
/// one receives the defaults, and the others hold what the operator has set.
pub(super) fn add_defaults(sources: &mut [FlatSource]) {
    let (defaults, set) = sources.split_first_mut().expect("four sources");
    let text =
        |key: &str| set.iter().rev().find_map(|source| source.settings.get(key)).map(|set| set.text.clone());
    let mut default = |key: &str, value: String| defaults.set(key, value, Origin::ZeroConfig);
    let roles = text("process.roles");
    let combined =
        roles.as_deref().is_none_or(|roles| roles.contains("broker") && roles.contains("controller"));
    default("process.roles", "broker,controller".into());
    default("controller.listener.names", "CONTROLLER".into());
    if text("broker.id").is_none() {
        default("node.id", "1".into());
    }
    default("log.dirs", "./data".into());
    if text("log.dir").is_some() {
        defaults.settings.remove("log.dirs");
    }
    // A node with both roles is assumed to be alone unless one of these lists has several controllers.
    let controllers = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    if combined && !controllers.iter().any(|key| text(key).is_some_and(|list| list.contains(','))) {
        use_one_replica(defaults);
    }
    // Blank values are refused later, and defaults derived from them would only add confusing errors.
    let filled = |key: &str| text(key).filter(|text| !text.trim().is_empty());
    let listeners = filled("listeners");
    let advertised = filled("advertised.listeners");
    if combined {
        add_default_listeners(defaults, set, &listeners, &advertised);
    } else if let (None, Some(advertised), Some("broker")) = (listeners, advertised, roles.as_deref()) {
        defaults.set("listeners", on_all_addresses(&advertised).join(","), Origin::ZeroConfig);
    }
}

/// Gives the internal topics one replica, because there is no other node for a second one.
fn use_one_replica(defaults: &mut FlatSource) {
    for key in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
        defaults.set(format!("{key}.replication.factor"), "1", Origin::ZeroConfig);
    }
    for key in ["transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr"] {
        defaults.set(key, "1", Origin::ZeroConfig);
    }
}

/// Returns listeners on all addresses with the advertised ports, like the scripts of the `apache/kafka`
/// image.
fn on_all_addresses(advertised: &str) -> Vec<String> {
    let endpoints = advertised.split(',').filter_map(|entry| Endpoint::parse(entry.trim()));
    endpoints.map(|endpoint| format!("{}://0.0.0.0:{}", endpoint.name, endpoint.port)).collect()
}

const MAP: &str = "listener.security.protocol.map";

/// Adds the default listeners: port 9092 for clients, advertised as localhost, and the controller on
/// loopback.
///
/// If the client listeners are set explicitly, the controller gets an ephemeral port, so that two nodes can
/// run on one machine.
fn add_default_listeners(
    defaults: &mut FlatSource,
    explicit_sources: &mut [FlatSource],
    listeners: &Option<String>,
    advertised: &Option<String>,
) {
    let is_set = |key: &str| explicit_sources.iter().any(|source| source.settings.contains_key(key));
    let names_controller = is_set("controller.listener.names");
    // Port 0 lets the kernel choose the controller's port. The last arm is for operators who have configured
    // the controller listener themselves.
    match (listeners, advertised) {
        (None, None) => {
            defaults.set("listeners", "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093", Origin::ZeroConfig);
            defaults.set("advertised.listeners", "PLAINTEXT://localhost:9092", Origin::ZeroConfig);
        }
        (None, Some(advertised)) => {
            let mut entries = on_all_addresses(advertised);
            entries.push("CONTROLLER://127.0.0.1:0".into());
            defaults.set("listeners", entries.join(","), Origin::ZeroConfig);
        }
        (Some(listeners), _) if !names_controller && !listeners.to_uppercase().contains("CONTROLLER://") => {
            append(explicit_sources, "listeners", "CONTROLLER://127.0.0.1:0");
        }
        (Some(_), _) => return,
    }
    if !names_controller {
        map_controller(defaults, explicit_sources);
    }
}

/// Adds the default controller listener to the protocol map. The operator did not configure this listener, so
/// their map has no entry for it.
fn map_controller(defaults: &mut FlatSource, explicit_sources: &mut [FlatSource]) {
    let Some(map) = explicit_sources.iter().rev().find_map(|source| source.settings.get(MAP)) else {
        // The default map lacks the controller's listener if the operator's listeners use SSL or SASL.
        let default = find(Scope::Broker, MAP).and_then(Key::default_text).unwrap_or_default();
        defaults.set(MAP, format!("{default},CONTROLLER:PLAINTEXT"), Origin::ZeroConfig);
        return;
    };
    if map.text.trim().is_empty() {
        return;
    }
    let mut names = map.text.split(',').filter_map(|entry| entry.split(':').next());
    if !names.any(|name| name.trim().eq_ignore_ascii_case("CONTROLLER")) {
        append(explicit_sources, MAP, "CONTROLLER:PLAINTEXT");
    }
}

/// Appends an entry to a list that the operator has set. It edits the source whose value is in effect,
/// because that value would override an entry among the defaults.
fn append(explicit_sources: &mut [FlatSource], key: &str, entry: &str) {
    let settings = explicit_sources.iter_mut().rev().find_map(|source| source.settings.get_mut(key));
    let setting = settings.expect("the caller has read it");
    setting.text = format!("{},{entry}", setting.text.trim_end_matches([',', ' ']));
}
