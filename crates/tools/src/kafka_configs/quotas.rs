//! Quotas of users, clients and IP addresses.

use ottla_client::{Client, text};
use ottla_codec::messages::{
    alter_client_quotas_request as altered, describe_client_quotas_request::ComponentData,
    describe_client_quotas_response::EntryData,
};
use ottla_types::{ErrorCode, java_double, java_string_hash};

use super::{credentials, entities::Entities, values::Changes};
use crate::{Console, Exception, Result, java};

/// Quotas that users and clients can have.
const QUOTAS: [&str; 4] =
    ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];

fn is_quota(key: &str) -> bool {
    QUOTAS.contains(&key)
}

fn is_mechanism(key: &str) -> bool {
    credentials::mechanism(key).is_some()
}

/// Returns the two names that Kafka uses for an entity type: the one in requests, and the one in the output.
fn entity_type(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "users" => ("user", "user-principal"),
        "clients" => ("client-id", "client-id"),
        _ => ("ip", "ip"),
    }
}

pub(super) async fn describe(client: &Client, entities: &Entities, console: &mut Console) -> Result<()> {
    for entry in quotas(client, entities).await? {
        let entity: Vec<String> = ["users", "clients", "ips"]
            .into_iter()
            .filter_map(|kind| {
                let (name, label) = entity_type(kind);
                let component = entry.entity.iter().find(|one| one.entity_type.as_str() == name)?;
                Some(match component.entity_name.as_deref() {
                    Some(name) => format!("{label} '{name}'"),
                    None => format!("the default {label}"),
                })
            })
            .collect();
        let size = entry.values.len();
        let values = java::hash_order(entry.values, size, |value| java_string_hash(&value.key));
        let values = values.iter().map(|value| format!("{}={}", &*value.key, java_double(value.value)));
        console.line(format_args!(
            "Quota configs for {} are {}",
            entity.join(", "),
            java::join(values, ", ")
        ));
    }
    Ok(())
}

/// Returns the quotas of the entities, in the order of Kafka's tool.
async fn quotas(client: &Client, entities: &Entities) -> Result<Vec<EntryData>> {
    if entities.names.len() > entities.kinds.len() {
        return Err(Exception::illegal_argument("More entity names specified than entity types"));
    }
    let components = entities.kinds.iter().enumerate().map(|(at, kind)| {
        // Match types: 0 for this exact name, 1 for the default entity, 2 for all entities of the type.
        let (match_type, name) = match entities.names.get(at).map(String::as_str) {
            None => (2, None),
            Some("") => (1, None),
            Some(name) => (0, Some(text(name))),
        };
        ComponentData::default()
            .with_entity_type(text(entity_type(kind).0))
            .with_match_type(match_type)
            .with_match(name)
    });
    let entries = client.quotas(Some(components.collect())).await.map_err(Exception::from_future)?;
    let size = entries.len();
    Ok(java::hash_order(entries, size, |entry| {
        // `ClientQuotaEntity.hashCode`, which is based on the hash of a map from entity types to names.
        let pairs = entry.entity.iter().map(|one| {
            java_string_hash(&one.entity_type) ^ one.entity_name.as_deref().map_or(0, java_string_hash)
        });
        31_i32.wrapping_add(pairs.fold(0, i32::wrapping_add))
    }))
}

/// Changes either the quotas of a user or client, or the SCRAM credentials of a user, depending on the keys.
/// One command cannot change both.
pub(super) async fn alter_user_or_client(
    client: &Client,
    entities: &Entities,
    changes: &Changes,
) -> Result<()> {
    let is_client = entities.kinds.contains(&"clients");
    let keys: Vec<&str> = changes.added.iter().map(|(key, _)| key.as_str()).collect();
    let removed: Vec<&str> = changes.deleted.iter().map(String::as_str).collect();
    let allowed = |key: &str| is_quota(key) || !is_client && is_mechanism(key);
    let (what, kind) = if is_client { ("quota", "clients") } else { ("quota and SCRAM credential", "users") };
    // The error message names the type of a Scala collection, as that of Kafka's tool does.
    for (keys, verb, scala_collection) in [(&keys, "added", "Set"), (&removed, "deleted", "ArrayBuffer")] {
        let unknown: Vec<&str> = keys.iter().copied().filter(|key| !allowed(key)).collect();
        if !unknown.is_empty() {
            return Err(Exception::illegal_argument(format!(
                "Only {what} configs can be {verb} for '{kind}' using --bootstrap-server. Unexpected config names: \
                 {scala_collection}({})",
                unknown.join(", ")
            )));
        }
    }
    let all = || keys.iter().chain(&removed);
    if !all().any(|key| is_mechanism(key)) {
        return alter(client, entities, changes).await;
    }
    if entities.names.iter().any(String::is_empty) {
        return Err(Exception::illegal_argument(
            "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
             --bootstrap-server.",
        ));
    }
    if all().any(|key| is_quota(key)) {
        return Err(Exception::illegal_argument(
            "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using --bootstrap-server.",
        ));
    }
    credentials::alter(client, &entities.names[0], changes).await
}

pub(super) async fn alter_ip(client: &Client, entities: &Entities, changes: &Changes) -> Result<()> {
    let keys = changes.added.iter().map(|(key, _)| key).chain(&changes.deleted);
    let unknown: Vec<&String> = keys.filter(|key| *key != "connection_creation_rate").collect();
    if !unknown.is_empty() {
        return Err(Exception::illegal_argument(format!(
            "Only connection quota configs can be added for 'ips' using --bootstrap-server. Unexpected config names: {}",
            java::join(&unknown, ",")
        )));
    }
    alter(client, entities, changes).await
}

/// Sets and removes quotas of one entity. Fails if a quota to remove is not set.
async fn alter(client: &Client, entities: &Entities, changes: &Changes) -> Result<()> {
    let old = quotas(client, entities).await?;
    let is_set = |key: &&String| {
        old.first().is_some_and(|entry| entry.values.iter().any(|value| *value.key == ***key))
    };
    let missing: Vec<&String> = changes.deleted.iter().filter(|key| !is_set(key)).collect();
    if !missing.is_empty() {
        let text = format!("Invalid config(s): {}", java::join(&missing, ","));
        return Err(Exception::from_code(ErrorCode::INVALID_CONFIG, Some(&text)));
    }
    let mut ops = Vec::new();
    for (key, value) in &changes.added {
        let number = value.trim().parse().map_err(|_| {
            Exception::illegal_argument(format!("Cannot parse quota configuration value for {key}: {value}"))
        })?;
        ops.push(altered::OpData::default().with_key(text(key)).with_value(number));
    }
    ops.extend(
        changes.deleted.iter().map(|key| altered::OpData::default().with_key(text(key)).with_remove(true)),
    );
    let entity = entities.kinds.iter().zip(&entities.names).map(|(kind, name)| {
        let name = Some(text(name)).filter(|name| !name.is_empty());
        altered::EntityData::default().with_entity_type(text(entity_type(kind).0)).with_entity_name(name)
    });
    let entry = altered::EntryData::default().with_entity(entity.collect()).with_ops(ops);
    client.alter_quotas(entry).await.map_err(Exception::from_future)
}
