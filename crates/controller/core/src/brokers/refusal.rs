//! Explains refused broker registrations in the controller's log, because the response has no field for an
//! error message.

use ottla_codec::messages::BrokerRegistrationRequest;
use ottla_metadata::Image;
use ottla_types::ErrorCode;

use super::check_features;
use crate::directories::is_reserved;

/// Returns a log line that says why a broker was not registered. `image` is the metadata that the decision
/// was based on.
#[must_use]
pub fn registration_refusal(image: &Image, request: &BrokerRegistrationRequest, code: ErrorCode) -> String {
    let explanation = match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            Some(format!("its log dirs are formatted for cluster {}", request.cluster_id.as_str()))
        }
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => {
            Some("another process with this node.id still has a session, or has replaced this broker".into())
        }
        ErrorCode::INVALID_REGISTRATION | ErrorCode::UNSUPPORTED_VERSION => {
            foreign_dir(image, request).or_else(|| explain_invalid_registration(image, request))
        }
        _ => None,
    };
    let id = request.broker_id.0;
    match explanation {
        Some(why) => format!("Broker {id} was not registered: {why} ({code})"),
        None => format!("Broker {id} was not registered: {code}"),
    }
}

/// Returns an explanation if one of the directory ids belongs to another broker, which suggests that a log
/// directory was copied.
fn foreign_dir(image: &Image, request: &BrokerRegistrationRequest) -> Option<String> {
    let others = image.brokers.values().filter(|broker| broker.id != request.broker_id.0);
    let mut dirs = others.flat_map(|broker| broker.log_dirs.iter().map(|dir| (*dir, broker.id)));
    let (dir, owner) = dirs.find(|(dir, _)| request.log_dirs.contains(dir))?;
    Some(format!("its log dir with the directory id {dir} belongs to broker {owner}"))
}

/// Explains the other reasons why a registration can be invalid.
fn explain_invalid_registration(image: &Image, request: &BrokerRegistrationRequest) -> Option<String> {
    if request.listeners.is_empty() {
        return Some("it has no listeners".into());
    }
    if request.log_dirs.iter().any(|dir| is_reserved(*dir)) {
        return Some("a log dir has a directory id that is reserved".into());
    }
    let lacks = check_features(image, request).err().and_then(|error| error.message);
    lacks.map(Into::into).or_else(|| Some("its log dirs have no directory ids, or the same id twice".into()))
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        messages::{BrokerId, broker_registration_request::Listener},
        persisted::metadata::RegisterBrokerRecord,
    };
    use ottla_metadata::MetadataEntry;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn explains_refused_registration() {
        let mut image = Image::new();
        let record =
            RegisterBrokerRecord { broker_id: 1, log_dirs: vec![Uuid::from_u128(500)], ..Default::default() };
        image.apply(&MetadataEntry::at_level(record, 25));
        let request = BrokerRegistrationRequest::default()
            .with_broker_id(BrokerId(2))
            .with_cluster_id("elsewhere".into())
            .with_listeners(vec![Listener::default()]);
        let refusal = |request: &BrokerRegistrationRequest, code| registration_refusal(&image, request, code);
        let cluster = refusal(&request, ErrorCode::INCONSISTENT_CLUSTER_ID);
        assert!(cluster.contains("Broker 2") && cluster.contains("elsewhere"), "{cluster}");
        assert!(refusal(&request, ErrorCode::DUPLICATE_BROKER_REGISTRATION).contains("another process"));
        let copied = request.clone().with_log_dirs(vec![Uuid::from_u128(500)]);
        let copied = refusal(&copied, ErrorCode::INVALID_REGISTRATION);
        assert!(copied.contains("belongs to broker 1"), "{copied}");
        let reserved = request.clone().with_log_dirs(vec![Uuid::from_u128(5)]);
        assert!(refusal(&reserved, ErrorCode::INVALID_REGISTRATION).contains("reserved"));
        assert!(refusal(&request, ErrorCode::UNSUPPORTED_VERSION).contains("metadata.version"));
    }
}
