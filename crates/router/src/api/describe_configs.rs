//! DescribeConfigs (32), versions 1–4 (KIP-133, KIP-226, KIP-569).
//!
//! Describes the configs of topics, groups, client metrics subscriptions, this node and its loggers, and the
//! cluster-wide broker defaults (the broker resource with an empty name). Each node answers from its own
//! metadata image and static configuration.
//!
//! Versions: 3 adds the type and the documentation; 4 is flexible. Encoding drops the fields that older
//! versions lack.

use std::collections::{HashMap, HashSet};

use ottla_codec::messages::{
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::{
        DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
    },
};
use ottla_config::{
    ConfigEntry, ConfigSynonym, Layers, Settings, describe_broker, describe_broker_default,
    describe_client_metrics, describe_group, describe_topic,
};
use ottla_controller_core::check_topic_name;
use ottla_metadata::{ConfigResource, ConfigValues, ResourceType};

use crate::{
    access::denied::check_config, configs::loggers::Loggers, prelude::*, repeats::merge_repeats,
    text::MALFORMED, topics::topic_ref::take_refused,
};

/// Types of resources with configurations.
const DESCRIBED: [ResourceType; 5] = [
    ResourceType::TOPIC,
    ResourceType::BROKER,
    ResourceType::BROKER_LOGGER,
    ResourceType::CLIENT_METRICS,
    ResourceType::GROUP,
];

/// Everything that determines a resource's config entries: its type, whether its name is empty, and its
/// overrides.
type EntriesCacheKey<'a> = (ResourceType, bool, &'a ConfigValues);

pub(crate) struct DescribeConfigs {
    pub(crate) image: Arc<ImageCell>,
    /// The static configuration, as read at startup from the file, the environment and the arguments.
    pub(crate) static_settings: Arc<Settings>,
    pub(crate) node_id: NodeId,
    pub(crate) loggers: Loggers,
}

impl DescribeConfigs {
    /// Checks that this node can describe a resource.
    fn check(&self, image: &Image, kind: ResourceType, name: &str) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        let node_id = self.node_id;
        match kind {
            ResourceType::TOPIC => {
                let bad = |message| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message);
                check_topic_name(name).map_err(bad)?;
                if image.topic(name).is_none() {
                    return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ""));
                }
                Ok(())
            }
            ResourceType::BROKER if name.is_empty() => Ok(()),
            ResourceType::BROKER_LOGGER if name.is_empty() => invalid("Broker id must not be empty".into()),
            ResourceType::BROKER | ResourceType::BROKER_LOGGER => match name.parse::<NodeId>() {
                Ok(id) if id == node_id => Ok(()),
                Ok(_) if kind == ResourceType::BROKER => invalid(format!(
                    "Unexpected broker id, expected {node_id} or empty string, but received {name}"
                )),
                Ok(_) => invalid(format!("Unexpected broker id, expected {node_id} but received {name}")),
                Err(_) => invalid(format!("Broker id must be an integer, but it is: {name}")),
            },
            ResourceType::CLIENT_METRICS if name.is_empty() => {
                invalid("Client metrics subscription name must not be empty".into())
            }
            ResourceType::GROUP if name.is_empty() => invalid("Group name must not be empty".into()),
            ResourceType::CLIENT_METRICS | ResourceType::GROUP => Ok(()),
            ResourceType(_) => invalid(MALFORMED.into()),
        }
    }

    /// Returns all entries of a valid resource.
    fn entries(
        &self,
        (kind, is_default, overrides): EntriesCacheKey<'_>,
        layers: &Layers,
        request: &DescribeConfigsRequest,
    ) -> Vec<DescribeConfigsResourceResult> {
        let entries = match kind {
            ResourceType::TOPIC => describe_topic(overrides, layers),
            ResourceType::GROUP => describe_group(overrides, layers),
            ResourceType::CLIENT_METRICS => describe_client_metrics(overrides),
            ResourceType::BROKER_LOGGER => return self.loggers.describe(),
            _ if is_default => describe_broker_default(layers),
            _ => describe_broker(layers),
        };
        entries.into_iter().map(|entry| result(entry, request)).collect()
    }
}

impl Handler for DescribeConfigs {
    type Request = DescribeConfigsRequest;
    type Response = DescribeConfigsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=4;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let refused = take_refused(&mut request.resources, |it| {
            check_config(ctx, Operation::DescribeConfigs, it.resource_type, &it.resource_name)
        });
        Authorization::without(refused, |response: &mut DescribeConfigsResponse, refused| {
            response.results.extend(refused.iter().map(|(it, error)| resource_result(it, error)));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let image = self.image.get();
        let configs = &image.configs;
        let cluster = configs.broker_default().as_ref().clone();
        let layers =
            Layers::new(self.static_settings.clone(), cluster, configs.broker(self.node_id).as_ref().clone());
        let resources = dedup_resources(&request.resources);
        // As in Kafka, an unknown type fails the whole request.
        let mut kinds = resources.iter().map(|resource| ResourceType(resource.resource_type));
        let unknown = kinds.find(|kind| !DESCRIBED.contains(kind));
        // Most resources have identical overrides, so cache their entries and share the strings.
        let mut described: HashMap<EntriesCacheKey<'_>, Vec<DescribeConfigsResourceResult>> = HashMap::new();
        let results = resources.iter().map(|resource| {
            let kind = unknown.unwrap_or(ResourceType(resource.resource_type));
            let name = resource.resource_name.as_str();
            if let Err(error) = self.check(&image, kind, name) {
                return resource_result(resource, &error);
            }
            let overrides: &ConfigValues = configs.get(&ConfigResource { kind, name: name.into() });
            let key = (kind, name.is_empty(), overrides);
            let entries = described.entry(key).or_insert_with(|| self.entries(key, &layers, &request));
            resource_result(resource, &ApiError::new(ErrorCode::NONE, ""))
                .with_configs(requested_entries(entries, resource))
        });
        Reply::Now(DescribeConfigsResponse::default().with_results(results.collect()))
    }
}

fn resource_result(resource: &DescribeConfigsResource, error: &ApiError) -> DescribeConfigsResult {
    DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_error_code(error.code.0)
        .with_error_message(message(error))
}

/// Merges duplicate resources, so that a small request cannot cause a huge response. Brokers are compared by
/// their parsed id, because an id has several spellings (`1`, `01`).
fn dedup_resources(resources: &[DescribeConfigsResource]) -> Vec<DescribeConfigsResource> {
    let key = |resource: &DescribeConfigsResource| {
        let kind = resource.resource_type;
        let name = &resource.resource_name;
        let is_broker = matches!(ResourceType(kind), ResourceType::BROKER | ResourceType::BROKER_LOGGER);
        let number = if is_broker { name.parse::<NodeId>().ok() } else { None };
        (kind, number, number.is_none().then(|| name.clone()))
    };
    merge_repeats(resources.iter().cloned(), key, |first, repeat| {
        // A null or empty list requests all keys, so it overrides any other list.
        let first = &mut first.configuration_keys;
        let more = repeat.configuration_keys.filter(|keys| !keys.is_empty());
        match (first.as_mut().filter(|keys| !keys.is_empty()), more) {
            (Some(keys), Some(more)) => keys.extend(more),
            _ => *first = None,
        }
    })
}

/// Returns the requested entries. Returns all entries if the request names no keys.
fn requested_entries(
    entries: &[DescribeConfigsResourceResult],
    resource: &DescribeConfigsResource,
) -> Vec<DescribeConfigsResourceResult> {
    let keys: HashSet<&str> = resource.configuration_keys.iter().flatten().map(StrBytes::as_str).collect();
    if keys.is_empty() {
        return entries.to_vec();
    }
    entries.iter().filter(|entry| keys.contains(entry.name.as_str())).cloned().collect()
}

fn result(entry: ConfigEntry, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonym = |synonym: ConfigSynonym| {
        DescribeConfigsSynonym::default()
            .with_name(StrBytes::from_string(synonym.name))
            .with_value(synonym.value.map(StrBytes::from_string))
            .with_source(synonym.source as i8)
    };
    let synonyms = if request.include_synonyms { entry.synonyms } else { Vec::new() };
    let documentation = if request.include_documentation { entry.documentation } else { None };
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_string(entry.name))
        .with_value(entry.value.map(StrBytes::from_string))
        .with_read_only(entry.read_only)
        .with_config_source(entry.source as i8)
        .with_is_sensitive(entry.is_sensitive)
        .with_synonyms(synonyms.into_iter().map(synonym).collect())
        .with_config_type(entry.kind.wire())
        .with_documentation(documentation.map(StrBytes::from_static_str))
}

#[cfg(test)]
mod tests {
    use ottla_codec::{api, encode_response};

    use super::*;

    #[test]
    fn encodes_the_response_in_every_version() {
        let layers = Layers::static_only(Settings::default());
        let request =
            DescribeConfigsRequest::default().with_include_synonyms(true).with_include_documentation(true);
        let resource = DescribeConfigsResource::default().with_configuration_keys(None);
        let entries = describe_topic(&Default::default(), &layers).into_iter();
        let entries: Vec<_> = entries.map(|entry| result(entry, &request)).collect();
        let configs = requested_entries(&entries, &resource);
        assert_eq!(configs.len(), 37);
        let response = DescribeConfigsResponse::default()
            .with_results(vec![DescribeConfigsResult::default().with_configs(configs)]);
        for version in DescribeConfigs::VERSIONS {
            encode_response(api::DESCRIBE_CONFIGS, version, 1, &response).expect("encodes");
        }
    }
}
