//! Describes the records that each make up a complete change: nodes, configs, ACLs, users, tokens and quotas.

use ottla_config::{Scope, state, table};
use ottla_security_core::{
    acl::{Operation, ResourceKind},
    sasl::scram::Hash,
};
use ottla_types::show_id;

use super::{ChangesByEvent, Event, QuotedIfNeeded};
use crate::prelude::*;

/// Kafka's code for the permission type ALLOW.
const ALLOW: i8 = 3;
/// Kafka's code for the pattern type PREFIXED.
const PREFIXED: i8 = 4;
/// The topic configs that list throttled replicas.
const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Describes one record. `image` is the metadata before the decision.
pub(super) fn describe(image: &Image, record: &MetadataRecord, changes: &mut ChangesByEvent) {
    match record {
        MetadataRecord::RegisterBroker(it) => {
            changes.add(Event::Registered, format_args!("{} (epoch {})", it.broker_id, it.broker_epoch));
        }
        MetadataRecord::UnregisterBroker(it) => changes.add(Event::Unregistered, it.broker_id),
        MetadataRecord::FenceBroker(it) => changes.add(Event::Fenced, it.id),
        MetadataRecord::UnfenceBroker(it) => changes.add(Event::Unfenced, it.id),
        MetadataRecord::BrokerRegistrationChange(it) => describe_registration(image, it, changes),
        MetadataRecord::RegisterController(it) if it.incarnation_id.is_nil() => {
            changes.add(Event::ControllerStopping, it.controller_id);
        }
        MetadataRecord::RegisterController(it) => changes.add(Event::ControllerRegistered, it.controller_id),
        MetadataRecord::UnregisterController(it) => {
            changes.add(Event::ControllerUnregistered, it.controller_id);
        }
        MetadataRecord::FeatureLevel(it) => {
            let name = QuotedIfNeeded(&it.name);
            let before = image.feature_level(&it.name);
            changes.add(Event::Feature, format_args!("{name} ({before} -> {})", it.feature_level));
        }
        MetadataRecord::RemoveTopic(it) => {
            if let Some(topic) = image.topic_by_id(TopicId(it.topic_id)) {
                let name = QuotedIfNeeded(&topic.name);
                let count = topic.partitions.len();
                changes.add(Event::TopicDeleted, format_args!("{name} (partitions {count})"));
            }
        }
        MetadataRecord::Config(it) => describe_config(it, changes),
        MetadataRecord::AccessControlEntry(it) => describe_acl(Event::AclCreated, it, changes),
        MetadataRecord::RemoveAccessControlEntry(it) => {
            if let Some(gone) = image.security.acls.get(&it.id) {
                describe_acl(Event::AclDeleted, gone, changes);
            }
        }
        MetadataRecord::UserScramCredential(it) => {
            describe_credential(Event::CredentialSet, &it.name, it.mechanism, changes);
        }
        MetadataRecord::RemoveUserScramCredential(it) => {
            describe_credential(Event::CredentialDeleted, &it.name, it.mechanism, changes);
        }
        MetadataRecord::DelegationToken(it) => {
            let exists = image.security.tokens.contains_key(it.token_id.as_str());
            describe_token(if exists { Event::TokenChanged } else { Event::TokenCreated }, it, changes);
        }
        MetadataRecord::RemoveDelegationToken(it) => {
            if let Some(gone) = image.security.tokens.get(it.token_id.as_str()) {
                describe_token(Event::TokenDeleted, gone, changes);
            }
        }
        MetadataRecord::ClientQuota(it) => describe_quota(it, changes),
        // The module `partitions` describes these.
        MetadataRecord::Topic(_) | MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => {}
        // These are bookkeeping.
        MetadataRecord::NoOp(_)
        | MetadataRecord::ProducerIds(_)
        | MetadataRecord::ClearElr(_)
        | MetadataRecord::ZkMigrationState(_)
        | MetadataRecord::BeginTransaction(_)
        | MetadataRecord::EndTransaction(_)
        | MetadataRecord::AbortTransaction(_) => {}
    }
}

/// Describes a change of a broker's registration: fencing, shutdown, and failed or cordoned log directories.
fn describe_registration(
    image: &Image,
    change: &BrokerRegistrationChangeRecord,
    changes: &mut ChangesByEvent,
) {
    let id = change.broker_id;
    match change.fenced {
        1 => changes.add(Event::Fenced, id),
        -1 => changes.add(Event::Unfenced, id),
        _ => {}
    }
    if change.in_controlled_shutdown == 1 {
        changes.add(Event::ShuttingDown, id);
    }
    let Some(broker) = image.broker(id) else { return };
    // Iterate over the broker's registered directories, because a heartbeat can list any number of others.
    for dir in &broker.log_dirs {
        let mut add = |event| changes.add(event, format_args!("{} of broker {id}", show_id(*dir)));
        // The record lists the directories that are still online, or none if they are unchanged.
        if !change.log_dirs.is_empty() && !change.log_dirs.contains(dir) {
            add(Event::DirFailed);
        }
        let was_cordoned = broker.cordoned_log_dirs.as_ref().is_some_and(|dirs| dirs.contains(dir));
        match change.cordoned_log_dirs.as_ref().map(|dirs| dirs.contains(dir)) {
            Some(true) if !was_cordoned => add(Event::Cordoned),
            Some(false) if was_cordoned => add(Event::Uncordoned),
            _ => {}
        }
    }
}

/// Length in bytes up to which a value is never truncated, even if each byte must be escaped.
const SHORT_VALUE: usize = 40;

/// Removes the whitespace and zeros that brokers ignore in a config value. A client could otherwise pad a
/// value so that truncation hides its meaningful part.
fn without_padding(value: &str) -> String {
    let words: Vec<&str> = value.split(|c| c <= ' ').filter(|word| !word.is_empty()).collect();
    let text = words.join(" ");
    let number = text.parse::<i64>().map(|it| it.to_string());
    number.or_else(|_| text.parse::<f64>().map(|it| it.to_string())).unwrap_or(text)
}

/// Describes a config change, and hides values that may be secret.
fn describe_config(record: &ConfigRecord, changes: &mut ChangesByEvent) {
    let name = record.name.as_str();
    let resource = record.resource_name.as_str();
    let (kind, key) = match ResourceType(record.resource_type) {
        ResourceType::TOPIC => ("topic ", table::find(Scope::Topic, name)),
        ResourceType::BROKER if resource.is_empty() => ("all brokers", table::find_broker(name)),
        ResourceType::BROKER => ("broker ", table::find_broker(name)),
        ResourceType::GROUP => ("group ", table::find(Scope::Group, name)),
        ResourceType::CLIENT_METRICS => ("subscription ", table::find(Scope::ClientMetrics, name)),
        _ => ("resource ", None),
    };
    // An unknown config may hold a plugin's secret.
    let is_secret = |value: &str| {
        key.map_or(!state::is_public(name), |key| key.kind.is_sensitive())
            || ottla_config::Location::may_contain_secret(name, value)
    };
    let unpadded = record.value.as_deref().filter(|value| value.len() > SHORT_VALUE).map(without_padding);
    let (sign, value) = match unpadded.as_deref().or(record.value.as_deref()) {
        None => (" (deleted)", ""),
        Some(value) if is_secret(value) => ("=", "[hidden]"),
        Some(value) => ("=", value),
    };
    let event = if THROTTLED_REPLICAS.contains(&name) { Event::Throttle } else { Event::Config };
    let name = QuotedIfNeeded(name);
    let value = QuotedIfNeeded(value);
    let resource = QuotedIfNeeded(resource);
    changes.add(event, format_args!("{name}{sign}{value} of {kind}{resource}"));
}

fn describe_acl(event: Event, acl: &AccessControlEntryRecord, changes: &mut ChangesByEvent) {
    let permission = if acl.permission_type == ALLOW { "allow" } else { "deny" };
    let operation = Operation::ALL.into_iter().find(|operation| *operation as i8 == acl.operation);
    let operation = operation.map_or("ALL", Operation::name);
    let kind = ResourceKind::ALL.into_iter().find(|kind| *kind as i8 == acl.resource_type);
    let kind = kind.map_or("Unknown", ResourceKind::name);
    let pattern = if acl.pattern_type == PREFIXED { "PREFIXED" } else { "LITERAL" };
    let principal = QuotedIfNeeded(&acl.principal);
    let host = QuotedIfNeeded(&acl.host);
    let name = QuotedIfNeeded(&acl.resource_name);
    let text = format_args!("({permission} {principal} from {host} to {operation} {kind}:{pattern}:{name})");
    changes.add(event, text);
}

fn describe_credential(event: Event, user: &str, mechanism: i8, changes: &mut ChangesByEvent) {
    let bits = if mechanism == Hash::Sha256.id() { 256 } else { 512 };
    changes.add(event, format_args!("SCRAM-SHA-{bits} of user {}", QuotedIfNeeded(user)));
}

/// Describes a token by its id, which is public. The token's secret is its HMAC, which no record contains.
fn describe_token(event: Event, token: &DelegationTokenRecord, changes: &mut ChangesByEvent) {
    let id = QuotedIfNeeded(&token.token_id);
    let owner = QuotedIfNeeded(&token.owner);
    let expiry = token.expiration_timestamp;
    changes.add(event, format_args!("{id} (owner {owner}, expiry timestamp {expiry})"));
}

fn describe_quota(record: &ClientQuotaRecord, changes: &mut ChangesByEvent) {
    let parts = record.entity.iter().map(|part| match part.entity_name.as_deref() {
        Some("<default>") => format!("{} \"<default>\"", QuotedIfNeeded(&part.entity_type)),
        name => {
            format!("{} {}", QuotedIfNeeded(&part.entity_type), QuotedIfNeeded(name.unwrap_or("<default>")))
        }
    });
    let key = QuotedIfNeeded(&record.key);
    let entity = parts.collect::<Vec<_>>().join(" and ");
    match record.remove {
        true => changes.add(Event::Quota, format_args!("{key} (deleted) of {entity}")),
        false => changes.add(Event::Quota, format_args!("{key}={} of {entity}", record.value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_a_url_when_it_can_have_a_secret() {
        let key = "sasl.oauthbearer.jwks.endpoint.url";
        for (url, shown) in [
            ("https://host/keys", "https://host/keys"),
            ("https://ann:hush@host/keys", "[hidden]"),
            ("https://host/keys?signature=hush", "[hidden]"),
        ] {
            let record = ConfigRecord::default().with_resource_type(ResourceType::BROKER.0);
            let mut changes = ChangesByEvent::default();
            describe_config(&record.with_name(key.into()).with_value(Some(url.into())), &mut changes);
            assert_eq!(changes.0[&Event::Config][0].to_string(), format!("{key}={shown} of all brokers"));
        }
    }

    #[test]
    fn shows_the_value_when_it_is_padded() {
        for (padding, value) in [(" ", "true"), ("\u{1}", "true"), ("0", "1"), ("0", "0.5")] {
            assert_eq!(without_padding(&(padding.repeat(300) + value)), value);
        }
    }
}
