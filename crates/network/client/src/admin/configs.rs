//! Configurations of topics, brokers and other resources.

use std::collections::HashMap;

use futures::{StreamExt as _, future::BoxFuture, stream};
use ottla_codec::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use ottla_types::ErrorCode;

use super::text;
use crate::{Client, Destination, Error};

/// Maximum number of topics in one IncrementalAlterConfigs request. Larger changes are split.
const MAX_TOPICS: usize = 200;
/// Maximum number of concurrent requests for one change.
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// A resource with new values for its keys. `None` removes a value.
pub type ConfigChange = (Resource, Vec<(String, Option<String>)>);

/// The type of a config resource, with Kafka's numeric code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigScope {
    /// A topic.
    Topic = 2,
    /// A broker by its id, or all brokers with an empty name.
    Broker = 4,
    /// Log levels of a broker.
    BrokerLogger = 8,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

/// A config resource, such as a topic or a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// Kind of the resource.
    pub kind: ConfigScope,
    /// Its name or id.
    pub name: String,
}

impl Resource {
    /// Returns the resource with this name.
    pub fn new(kind: ConfigScope, name: impl Into<String>) -> Self {
        Self { kind, name: name.into() }
    }

    /// Returns the node to send the request to. Only a broker itself knows its static configuration.
    fn node(&self) -> Destination<'_> {
        match (self.kind, self.name.parse()) {
            (ConfigScope::Broker | ConfigScope::BrokerLogger, Ok(id)) => Destination::Broker(id),
            _ => Destination::Controller,
        }
    }
}

/// A configuration as returned by DescribeConfigs, with the entries in response order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config(pub Vec<DescribeConfigsResourceResult>);

/// Kafka's code for the config source `DEFAULT_CONFIG`, which means that the value was not set.
const DEFAULT: i8 = 5;

impl Config {
    /// Returns the entries that were set explicitly.
    pub fn explicit_entries(&self) -> impl Iterator<Item = &DescribeConfigsResourceResult> {
        self.0.iter().filter(|entry| entry.config_source != DEFAULT)
    }

    /// Returns the value of a key.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|entry| entry.name.as_str() == key)?.value.as_deref()
    }
}

impl Client {
    /// Returns the configurations of several resources, in the given order. `synonyms` adds the values that
    /// each value overrides. All resources must be of one kind, and each broker needs a separate call.
    ///
    /// # Errors
    /// The first error of a resource.
    pub async fn configs(&self, resources: &[Resource], synonyms: bool) -> Result<Vec<Config>, Error> {
        self.describe_configs(resources, None, synonyms).await?.into_iter().collect()
    }

    /// Like [`configs`](Self::configs), but returns only `keys` if they are given, and a separate result for
    /// each resource.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn describe_configs(
        &self,
        resources: &[Resource],
        keys: Option<&[&str]>,
        synonyms: bool,
    ) -> Result<Vec<Result<Config, Error>>, Error> {
        let Some(first) = resources.first() else { return Ok(Vec::new()) };
        let keys: Option<Vec<_>> = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
        let request = |_| {
            let resources = resources.iter().map(|resource| {
                let request_resource =
                    DescribeConfigsResource::default().with_resource_type(resource.kind as i8);
                request_resource
                    .with_resource_name(text(&resource.name))
                    .with_configuration_keys(keys.clone())
            });
            DescribeConfigsRequest::default()
                .with_resources(resources.collect())
                .with_include_synonyms(synonyms)
        };
        let index_by_name: HashMap<&str, usize> = resources.iter().map(|one| &*one.name).zip(0..).collect();
        self.call("describeConfigs", first.node(), request, |_, response| {
            let mut configs = vec![Ok(Config::default()); resources.len()];
            for result in response.results {
                let Some(at) = index_by_name.get(result.resource_name.as_str()) else { continue };
                match Error::check(result.error_code, result.error_message.as_deref()) {
                    Err(error) if error.is_retriable() => return Err(error),
                    checked => configs[*at] = checked.map(|()| Config(result.configs)),
                }
            }
            Ok(configs)
        })
        .await
    }

    /// Changes values of a resource. `None` removes a value.
    ///
    /// # Errors
    /// The error of the resource.
    pub async fn alter_configs(
        &self,
        resource: &Resource,
        changes: &[(String, Option<String>)],
    ) -> Result<(), Error> {
        self.alter_batch(&[(resource.clone(), changes.to_vec())]).await.into_iter().collect()
    }

    /// Changes the configurations of many resources, and returns a result for each, in the given order.
    /// Consecutive topics are batched into one request, which the controller handles in one decision. No
    /// resource may appear twice.
    pub fn alter_all_configs<'a>(
        &'a self,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        Box::pin(async move {
            let requests: Vec<_> = batches(changes).map(|batch| self.alter_batch(batch)).collect();
            stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).concat().await
        })
    }

    /// Sends one request for resources of one kind and one node. Returns a result for each resource.
    async fn alter_batch(&self, batch: &[ConfigChange]) -> Vec<Result<(), Error>> {
        let Some((first, _)) = batch.first() else { return Vec::new() };
        let request = |_| {
            IncrementalAlterConfigsRequest::default()
                .with_resources(batch.iter().map(to_request_resource).collect())
        };
        let results = self
            .call("incrementalAlterConfigs", first.node(), request, |_, response| results(batch, &response));
        results.await.unwrap_or_else(|error| vec![Err(error); batch.len()])
    }

    /// Returns the names of all resources of a kind that have a configuration.
    ///
    /// # Errors
    /// The cluster's error. Old brokers only know the kind `ClientMetrics`.
    pub async fn config_resources(&self, kind: ConfigScope) -> Result<Vec<String>, Error> {
        let request = |version: i16| match version {
            0 => ListConfigResourcesRequest::default(),
            _ => ListConfigResourcesRequest::default().with_resource_types(vec![kind as i8]),
        };
        self.call("listConfigResources", Destination::Any, request, |version, response| {
            Error::check(response.error_code, None)?;
            if version == 0 && kind != ConfigScope::ClientMetrics {
                return Err(Error::from_code(ErrorCode::UNSUPPORTED_VERSION, None));
            }
            Ok(response.config_resources.iter().map(|resource| resource.resource_name.to_string()).collect())
        })
        .await
    }
}

/// Splits changes into requests. Only topics are batched, because each broker validates its own
/// configuration.
fn batches(changes: &[ConfigChange]) -> impl Iterator<Item = &[ConfigChange]> {
    let runs = changes
        .chunk_by(|(one, _), (next, _)| one.kind == ConfigScope::Topic && next.kind == ConfigScope::Topic);
    runs.flat_map(|run| run.chunks(MAX_TOPICS))
}

fn to_request_resource((resource, changes): &ConfigChange) -> AlterConfigsResource {
    let changes = changes.iter().map(|(key, value)| {
        let change = AlterableConfig::default().with_name(text(key));
        match value {
            // Operation 0 is SET, and 1 is DELETE.
            Some(value) => change.with_config_operation(0).with_value(Some(text(value))),
            None => change.with_config_operation(1).with_value(Some(text(""))),
        }
    });
    let altered = AlterConfigsResource::default().with_resource_type(resource.kind as i8);
    altered.with_resource_name(text(&resource.name)).with_configs(changes.collect())
}

/// Returns the result of each resource. A retriable error fails the whole batch so that it is retried, which
/// is safe because repeating a change is harmless.
fn results(
    batch: &[ConfigChange],
    response: &IncrementalAlterConfigsResponse,
) -> Result<Vec<Result<(), Error>>, Error> {
    let by_name: HashMap<_, _> =
        response.responses.iter().map(|one| (one.resource_name.as_str(), one)).collect();
    let result = |(resource, _): &ConfigChange| {
        let result = match by_name.get(resource.name.as_str()) {
            Some(one) => Error::check(one.error_code, one.error_message.as_deref()),
            None => {
                Err(Error::from_code(ErrorCode::UNKNOWN_SERVER_ERROR, Some("The response has no result.")))
            }
        };
        match result {
            Err(error) if error.is_retriable() => Err(error),
            result => Ok(result),
        }
    };
    batch.iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;

    use super::*;

    fn changes(kind: ConfigScope, count: usize) -> Vec<ConfigChange> {
        (0..count).map(|name| (Resource::new(kind, name.to_string()), Vec::new())).collect()
    }

    #[test]
    fn shares_requests_when_resources_are_topics() {
        let all = [changes(ConfigScope::Topic, MAX_TOPICS + 5), changes(ConfigScope::Broker, 2)].concat();
        assert_eq!(batches(&all).map(<[_]>::len).collect::<Vec<_>>(), [MAX_TOPICS, 5, 1, 1]);
    }

    #[test]
    fn gives_each_topic_its_result_when_one_fails() {
        let codes = |code: ErrorCode| {
            let one = |name| AlterConfigsResourceResponse::default().with_resource_name(text(name));
            let responses = vec![one("1").with_error_code(code.0), one("0")];
            let response = IncrementalAlterConfigsResponse::default().with_responses(responses);
            let results = results(&changes(ConfigScope::Topic, 3), &response).ok()?;
            Some(results.into_iter().map(|result| result.map_err(|error| error.code())).collect::<Vec<_>>())
        };
        let gone = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        assert_eq!(codes(gone), Some(vec![Ok(()), Err(gone), Err(ErrorCode::UNKNOWN_SERVER_ERROR)]));
        assert_eq!(codes(ErrorCode::NOT_CONTROLLER), None, "the request is repeated");
    }
}
