//! Requests to the source cluster, in API versions that Kafka 2.1 and all later releases support.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::try_join_all;
use ottla_bucket::aws_identity;
use ottla_client::{
    Client, ClientOptions, ConfigScope, Destination, Error, Node, PeerOptions, Resource, topic_name,
};
use ottla_codec::messages::{MetadataRequest, MetadataResponse, metadata_request::MetadataRequestTopic};
use ottla_config::{ConfigSource, MemoryPool};
use ottla_mirror_core::{
    Note,
    drain::SourceLeaders,
    topics::{CopiedConfigs, SourceTopic},
};
use ottla_mirror_state::{Acl, Settings, Values};
use ottla_net::peer::{Connections, PeerSecurity};
use ottla_sasl_providers::{MskSigner, client_security};
use ottla_service::block_in_place;
use ottla_types::{ErrorCode, NodeId, TopicId, is_topic_name};
use parking_lot::Mutex;

use crate::MirrorContext;

/// Timeout for a request that makes no progress, and for all attempts of a call together.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a Metadata request to the current [`MetadataBroker`]. After it, any broker is used.
const METADATA_BROKER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a connection without any packet. It is generous, because a network link between regions stalls
/// for longer than one within a cluster.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(20);
/// A response of the source may fill the broker's memory divided by this. A longer one is skipped, and its
/// request fails.
const RESPONSE_DIVISOR: usize = 16;
/// Upper bound in bytes for that size.
const MAX_RESPONSE_BYTES: usize = 100 << 20;
/// First version of Metadata whose leader epochs are always current (KAFKA-9212).
const RELIABLE_EPOCHS: i16 = 9;
/// Maximum number of topics in one DescribeConfigs request. Longer lists are split.
pub(crate) const MAX_DESCRIBED: usize = 200;
/// Maximum number of brokers whose metadata is checked concurrently.
const MAX_CONFIRMING: usize = 8;

const NO_CONFIGS: &str = "the source does not describe the configs of its topics, so they are created here \
    with cleanup.policy=delete and unlimited retention. Set their configs after the cutover";
const NO_ACLS: &str = "the source does not list ACLs, so none are copied. Grant the permissions here";

/// True if the source lacks an API. Hosted services also advertise some that they then refuse for everyone.
pub(crate) fn is_unsupported(error: &Error) -> bool {
    [ErrorCode::UNSUPPORTED_VERSION, ErrorCode::INVALID_REQUEST, ErrorCode::POLICY_VIOLATION]
        .contains(&error.code())
}

/// The connections to a source.
pub(crate) struct Source {
    pub(crate) settings: Settings,
    pub(crate) client: Client,
    /// Creates dedicated connections for the fetchers, because their requests block while they wait for
    /// records.
    pub(crate) fetchers: Connections<NodeId>,
    security: Arc<PeerSecurity>,
    /// The warnings about missing APIs, each with true if it applied to the last request.
    missing_apis: Mutex<BTreeMap<&'static str, bool>>,
    metadata_broker: Mutex<MetadataBroker>,
}

/// The source broker that currently receives the Metadata requests. See
/// [`SourceMetadata::rotate_metadata_broker`].
#[derive(Clone, Copy, Default)]
struct MetadataBroker {
    broker: Option<NodeId>,
    /// False if any broker is used instead. That is the case after a request to this broker has failed, and
    /// as long as the source has only ever had one broker.
    is_usable: bool,
}

/// The metadata of a source.
pub(crate) struct SourceMetadata {
    pub(crate) source: Arc<Source>,
    pub(crate) cluster_id: String,
    pub(crate) brokers: Vec<Node>,
    pub(crate) topics: BTreeMap<String, SourceTopic>,
}

impl PartialEq for SourceMetadata {
    fn eq(&self, other: &Self) -> bool {
        self.brokers == other.brokers && self.topics == other.topics
    }
}

impl SourceMetadata {
    /// Checks that all brokers in this metadata report the same set of brokers, and the same leaders for
    /// these topics.
    pub(crate) async fn confirm(&self, topics: &BTreeSet<Arc<str>>) -> Result<(), String> {
        for brokers in self.brokers.chunks(MAX_CONFIRMING) {
            try_join_all(brokers.iter().map(|broker| self.confirm_at(broker.id, topics))).await?;
        }
        Ok(())
    }

    async fn confirm_at(&self, broker: NodeId, topics: &BTreeSet<Arc<str>>) -> Result<(), String> {
        let result = self.source.describe_topics(Destination::Node(broker), topics).await;
        let (version, response) =
            result.map_err(|error| format!("cannot reach the source's broker {broker}: {error}"))?;
        self.leaders(topics).confirm(&self.source.parse_metadata(version, response).leaders(topics))
    }

    fn leaders(&self, topics: &BTreeSet<Arc<str>>) -> SourceLeaders {
        let leaders_of = |topic: &SourceTopic| topic.leaders.values().map(|(leader, _)| *leader).collect();
        SourceLeaders {
            brokers: self.brokers.iter().map(|broker| broker.id).collect(),
            topics: topics.iter().map(|name| self.topics.get(&**name).map(leaders_of)).collect(),
        }
    }

    /// Directs the following Metadata requests to the next broker in this metadata.
    ///
    /// The rotation protects against stale metadata. A broker that is isolated from its controller still
    /// lists the other brokers, but they no longer list it, so the rotation moves away from it and does not
    /// return.
    pub(crate) fn rotate_metadata_broker(&self) {
        let mut metadata_broker = self.source.metadata_broker.lock();
        let later = self.brokers.iter().find(|broker| Some(broker.id) > metadata_broker.broker);
        metadata_broker.broker = later.or(self.brokers.first()).map(|broker| broker.id);
        metadata_broker.is_usable = self.brokers.len() > 1 || metadata_broker.is_usable;
    }
}

impl Source {
    /// Validates the settings and reads their key stores. No connection is made before the first request.
    pub(crate) fn open(name: &str, values: &Values, context: &MirrorContext) -> Result<Arc<Self>, String> {
        let settings = block_in_place(|| Settings::parse(values))?;
        let config = context.replicas.config();
        let security = settings.security.clone().on_broker(&config)?;
        let msk =
            MskSigner { identity: aws_identity, allowed_domains: Some(config.mirror_iam_domains.clone()) };
        let security =
            block_in_place(|| client_security(security, msk, context.clock.clone(), (context.random)()));
        let security = Arc::new(security?);
        let memory = config.memory.of(MemoryPool::Followers);
        let max_response_bytes =
            (memory.max(config.memory.total.bytes / RESPONSE_DIVISOR) + (1 << 20)).min(MAX_RESPONSE_BYTES);
        // The tail cache and its readers keep responses alive, up to twice its size.
        let budget = max_response_bytes + memory + 2 * config.memory.of(MemoryPool::TailCache);
        let peers = PeerOptions {
            max_response_bytes,
            response_memory: Some(Arc::new(tokio::sync::Semaphore::new(budget))),
            client_id: format!("ottla-mirror-{name}").into(),
            request_timeout: TIMEOUT,
            network_timeout: NETWORK_TIMEOUT,
            security: security.clone(),
            is_optional: true,
            ..PeerOptions::default()
        };
        let fetchers = Connections::new(peers.clone(), memory.min(4 * settings.response_bytes));
        let bootstrap = settings.servers.clone();
        let options = ClientOptions { bootstrap, controllers: false, peers, timeout: TIMEOUT, notice: None };
        Ok(Arc::new(Self {
            settings,
            client: Client::new(options),
            fetchers,
            security,
            missing_apis: Mutex::default(),
            metadata_broker: Mutex::default(),
        }))
    }

    /// Requests the source's metadata. Fails if the cluster id differs from `expected`.
    pub(crate) async fn verified_metadata(
        self: &Arc<Self>,
        expected: Option<&str>,
    ) -> Result<SourceMetadata, String> {
        block_in_place(|| self.security.reload_files());
        let metadata = self.metadata().await.map_err(|error| format!("cannot reach the source: {error}"))?;
        if let Some(expected) = expected.filter(|id| **id != metadata.cluster_id) {
            self.metadata_broker.lock().is_usable = false;
            return Err(format!(
                "cluster {} answers in place of the source {expected}. Correct bootstrap.servers with --alter",
                metadata.cluster_id
            ));
        }
        self.client.set_nodes(metadata.brokers.clone());
        Ok(metadata)
    }

    async fn metadata(self: &Arc<Self>) -> Result<SourceMetadata, Error> {
        let request = |_| MetadataRequest::default().with_topics(None);
        let metadata_broker = *self.metadata_broker.lock();
        if let MetadataBroker { broker: Some(broker), is_usable: true } = metadata_broker {
            let to = Destination::Node(broker);
            match self.client.once("Metadata", to, METADATA_BROKER_TIMEOUT, request).await {
                Ok((version, response)) if !response.brokers.is_empty() => {
                    return Ok(self.parse_metadata(version, response));
                }
                _ => self.metadata_broker.lock().is_usable = false,
            }
        }
        self.client
            .call("Metadata", Destination::Any, request, |version, response| {
                Ok(self.parse_metadata(version, response))
            })
            .await
    }

    fn parse_metadata(self: &Arc<Self>, version: i16, response: MetadataResponse) -> SourceMetadata {
        let brokers = response.brokers.iter().map(|broker| {
            let address = (broker.host.as_str().into(), u16::try_from(broker.port).unwrap_or(0));
            Node { id: broker.node_id.0, address, rack: None, fenced: false }
        });
        let mut brokers: Vec<Node> = brokers.collect();
        brokers.sort_by_key(|broker| broker.id);
        let reliable = |epoch| if version >= RELIABLE_EPOCHS { epoch } else { -1 };
        let topics = response.topics.iter().filter_map(|topic| {
            let name = topic.name.as_ref().filter(|name| is_topic_name(name))?.to_string();
            let partitions = topic.partitions.iter();
            let replicas = partitions.clone().map(|partition| partition.replica_nodes.len()).min()?;
            let leaders =
                partitions.map(|it| (it.partition_index, (it.leader_id.0, reliable(it.leader_epoch))));
            Some((name, SourceTopic { id: TopicId(topic.topic_id), leaders: leaders.collect(), replicas }))
        });
        let cluster_id = response.cluster_id.as_deref().unwrap_or_default().escape_debug().to_string();
        SourceMetadata { source: self.clone(), cluster_id, brokers, topics: topics.collect() }
    }

    /// Requests the metadata of topics by name, without creating them. Also returns the response's version.
    pub(crate) async fn describe_topics(
        &self,
        to: Destination<'_>,
        names: &BTreeSet<Arc<str>>,
    ) -> Result<(i16, MetadataResponse), Error> {
        let topics = names.iter().map(|it| MetadataRequestTopic::default().with_name(Some(topic_name(it))));
        let request = MetadataRequest::default().with_topics(Some(topics.collect()));
        let request = request.with_allow_auto_topic_creation(false);
        self.client.once_in_versions(4..=RELIABLE_EPOCHS, to, |_| request).await
    }

    /// Returns the configs to copy for each topic, in their order.
    pub(crate) async fn configs(
        &self,
        topics: &[&str],
    ) -> Result<Vec<Result<CopiedConfigs, String>>, String> {
        let mut all = Vec::new();
        for names in topics.chunks(MAX_DESCRIBED) {
            let resources: Vec<_> =
                names.iter().map(|name| Resource::new(ConfigScope::Topic, *name)).collect();
            let described = self.client.describe_configs(&resources, None, false).await;
            let described = match described {
                Err(error) if is_unsupported(&error) => vec![Err(error); names.len()],
                other => other.map_err(|error| format!("cannot read the source's configs: {error}"))?,
            };
            all.extend(described.into_iter().map(|config| match config {
                Err(error) if is_unsupported(&error) => Ok(CopiedConfigs::unknown(&self.settings)),
                Err(error) => Err(format!("DescribeConfigs fails at the source: {error}")),
                Ok(config) => {
                    let entries = config.0.iter().filter_map(|entry| {
                        let is_own = entry.config_source == ConfigSource::DynamicTopic as i8;
                        Some((entry.name.as_str(), entry.value.as_deref()?, is_own))
                    });
                    CopiedConfigs::choose(&self.settings, &entries.collect::<Vec<_>>())
                }
            }));
        }
        self.missing_apis.lock().insert(NO_CONFIGS, all.iter().flatten().any(|it| it.is_unknown));
        Ok(all)
    }

    /// Returns a warning for each API that the source lacks.
    pub(crate) fn warnings(&self) -> Vec<Note> {
        let apis = self.missing_apis.lock();
        apis.iter().filter(|it| *it.1).map(|it| Note::warning((*it.0).to_owned())).collect()
    }

    /// True if the last call of [`acls`](Self::acls) has asked the source, and it knows that request.
    pub(crate) fn lists_acls(&self) -> bool {
        self.missing_apis.lock().get(NO_ACLS) == Some(&false)
    }

    /// Returns the ACLs to copy. `None` if the source has no authorizer or no such API, or if ACLs are not
    /// copied.
    pub(crate) async fn acls(&self) -> Result<Option<BTreeSet<Acl>>, String> {
        if self.settings.acls.is_off() {
            return Ok(None);
        }
        let listed = self.client.acls(None).await;
        self.missing_apis.lock().insert(NO_ACLS, listed.as_ref().is_err_and(is_unsupported));
        let resources = match listed {
            Err(error) if error.code() == ErrorCode::SECURITY_DISABLED || is_unsupported(&error) => return Ok(None),
            listed => listed.map_err(|error| {
                format!("cannot list the source's ACLs: {error}. Allow Describe on that cluster, or set acls.include=")
            })?,
        };
        let all = resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|acl| Acl {
                resource_type: resource.resource_type,
                name: resource.resource_name.to_string(),
                pattern_type: resource.pattern_type,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: acl.operation,
                permission: acl.permission_type,
            })
        });
        Ok(Some(all.filter(|acl| self.settings.acls.selects(acl)).collect()))
    }
}
