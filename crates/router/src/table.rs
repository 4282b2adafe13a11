//! The dispatch table of a broker's listeners, with one line per API. ApiVersions and `docs/API-SUPPORT.md`
//! are derived from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client_metrics::Telemetry;
use ottla_codec::{
    DecodeError, Message, Request, VersionRange, api,
    guard::{self, Limits},
};
use ottla_config::{BrokerConfig, Settings};
use ottla_coordinator_manager::{
    MarkerWriter, ShareStateClient,
    transactions::{ProducerIds, Transactions},
};
use ottla_membership::controller::has_not_controller;
use ottla_metrics::{ApiMetrics, Metrics, RequestMetrics};
use ottla_net::peer::PeerOptions;
use ottla_share_manager::Deliveries;
use ottla_share_state::state::ShareStates;
use ottla_types::Clock;

use crate::{
    ControllerForwarder, DeletedTopics, Loggers, PeerHealth,
    api::{fetch::FetchOptions, *},
    configs::broker_config::{BrokerConfigValidator, CheckFiles},
    controller_request::OnController,
    controllers::{Forwarded, StreamsTopics},
    coordinators::{
        modern::ModernGroups,
        producer_ids::ProducerIdBlocks,
        share_states::{OnShareCoordinator, StateApi},
    },
    erased::{AnyHandler, AnyResponse, Encoded},
    prelude::*,
    quorum::voters::Voters,
    revocations::{AwaitBackup, ConfirmBackup},
    share::ShareServices,
    tokens::{TokenRequest, TokensOnController},
    topics::log_ends::OffsetLookup,
    wrong_broker::{WrongBrokerDetector, is_redirect},
};

/// A request may have one entry, such as a topic or a partition, for this many bytes of the memory budget. A
/// request with more entries closes its connection. A decoded entry and its part of the response take a few
/// hundred bytes.
const BUDGET_PER_ENTRY: usize = 2 << 10;

/// The components of a broker that handlers use.
pub struct Services {
    /// Id of this broker.
    pub node_id: NodeId,
    /// Id of the cluster.
    pub cluster_id: Arc<str>,
    /// The configuration at startup.
    pub config: Arc<BrokerConfig>,
    /// Every configured value with its source.
    pub settings: Arc<Settings>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Random number, for fetch session ids.
    pub seed: u64,
    /// The metadata image that this broker has applied.
    pub image: Arc<ImageCell>,
    /// This broker's replicas.
    pub replicas: Arc<ReplicaManager>,
    /// Checks records against their schemas.
    pub schemas: Arc<dyn crate::SchemaChecks>,
    /// This broker's group coordinators.
    pub coordinators: Arc<Coordinators>,
    /// This broker's transaction coordinators.
    pub transactions: Arc<Coordinators<Transactions>>,
    /// This broker's share sessions and share partitions.
    pub deliveries: Arc<Deliveries>,
    /// This broker's share coordinators.
    pub share_states: Arc<Coordinators<ShareStates>>,
    /// The client of the share coordinators of all brokers.
    pub state_store: Arc<ShareStateClient>,
    /// Producer ids that the controller allocated to this broker.
    pub producer_ids: Arc<ProducerIds>,
    /// Sends requests to the active controller.
    pub controllers: Arc<ControllerForwarder>,
    /// Settings for connections to other brokers.
    pub peers: PeerOptions,
    /// Brokers that were lost recently.
    pub health: Arc<PeerHealth>,
    /// Names of recently deleted topics.
    pub deleted_topics: Arc<DeletedTopics>,
    /// Counters of the node.
    pub metrics: Arc<Metrics>,
    /// Metrics that clients push. `None` if no page exposes them, in which case the telemetry APIs are not
    /// advertised.
    pub telemetry: Option<Arc<Telemetry>>,
    /// Validates key stores before a dynamic setting refers to them.
    pub check_files: CheckFiles,
    /// Levels of this process's loggers.
    pub loggers: Loggers,
    /// Waits for the backup of ACLs and users. `None` without backups.
    pub confirm_backup: Option<ConfirmBackup>,
    /// Collects this node's reports for the console.
    pub reporter: crate::Reporter,
    /// Answers the queries about mirrors.
    pub mirrors: crate::MirrorQueries,
    /// Reports this node's clock and the peers that it cannot reach.
    pub network_watch: Arc<ottla_membership::network::NetworkWatch>,
}

/// An API with its supported versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupportedApi {
    /// API key.
    pub key: i16,
    /// Kafka's name of the API.
    pub name: &'static str,
    /// Supported versions.
    pub versions: RangeInclusive<i16>,
    /// Versions in ApiVersions.
    pub advertised: RangeInclusive<i16>,
}

impl SupportedApi {
    /// Returns the API of a handler.
    ///
    /// # Panics
    /// If the handler claims a version that Kafka does not have.
    fn by<H: Handler>() -> Self {
        Self::checked(H::Request::KEY, <H::Request as Message>::VERSIONS, H::VERSIONS, H::ADVERTISED_FROM)
    }

    fn checked(key: i16, schema: VersionRange, versions: RangeInclusive<i16>, advertised_from: i16) -> Self {
        let api_info = api::by_key(key).expect("every request type has a key");
        let from = *versions.start();
        let to = *versions.end();
        assert!(
            schema.min <= from && to <= schema.max,
            "{}: versions {from}-{to} are not all in the schema",
            api_info.name
        );
        assert!(
            api_info.has(from) && to <= api_info.max,
            "{}: Kafka does not serve all of the versions {from}-{to}",
            api_info.name
        );
        Self { key, name: api_info.name, versions, advertised: advertised_from..=to }
    }
}

/// An API with its handler.
pub struct ApiEntry {
    /// The API and its versions.
    pub served: SupportedApi,
    handler: Box<dyn AnyHandler>,
    pub(crate) metrics: Arc<ApiMetrics>,
    /// True if quotas apply to the API.
    pub(crate) has_quotas: bool,
    /// Maximum number of entries in a request. It applies in addition to Kafka's limits.
    max_entries: u32,
}

impl ApiEntry {
    fn new(served: SupportedApi, handler: Box<dyn AnyHandler>) -> Self {
        let has_quotas = handler.has_quotas();
        Self { served, handler, metrics: Arc::default(), has_quotas, max_entries: u32::MAX }
    }

    /// Returns the work that a request of a served version may cause.
    pub(crate) fn work(&self, frame: &Bytes) -> WorkClass {
        self.handler.work_of(RawRequest(frame))
    }

    /// Decodes a request's body, calls the handler, and counts the errors of the response. Errors that
    /// redirect the client to another broker are also reported to the connection's [`WrongBrokerDetector`].
    pub(crate) fn serve(
        &self,
        ctx: &RequestContext,
        body: Bytes,
        detector: Option<Arc<WrongBrokerDetector>>,
    ) -> Result<Reply<Encoded>, DecodeError> {
        let RequestContext { api_key, api_version, correlation_id, .. } = *ctx;
        let metrics = Arc::clone(&self.metrics);
        self.serve_throttled(ctx, body, move |mut response| {
            metrics.record_throttle_time(response.throttle_time_ms().map_or(0, |ms| *ms));
            let mut redirect = None;
            metrics.count_errors(|each| {
                response.error_codes(api_version, &mut |code| {
                    if is_redirect(code) {
                        redirect = Some(ErrorCode(code));
                    }
                    each(code);
                });
            });
            if let Some((code, detector)) = redirect.zip(detector) {
                detector.record_redirect(code, &*response);
            }
            response.encode_frame(api_key, api_version, correlation_id)
        })
    }

    /// Serves a request in an Envelope. The metrics count only the Envelope. The response is `None` if any
    /// part of it says that this node is not the active controller. The Envelope then fails as a whole, so
    /// that the forwarding broker looks for the active one.
    pub(crate) fn serve_inner(
        &self,
        ctx: &RequestContext,
        body: Bytes,
    ) -> Result<Reply<Option<Encoded>>, DecodeError> {
        let RequestContext { api_key, api_version, correlation_id, .. } = *ctx;
        self.serve_throttled(ctx, body, move |response| {
            let is_active = !has_not_controller(&*response);
            is_active.then(|| response.encode_frame(api_key, api_version, correlation_id))
        })
    }

    /// Calls the handler, writes the throttle time into its response, and passes the response to `finish`.
    fn serve_throttled<T: 'static>(
        &self,
        ctx: &RequestContext,
        body: Bytes,
        finish: impl FnOnce(Box<dyn AnyResponse>) -> T + Send + 'static,
    ) -> Result<Reply<T>, DecodeError> {
        // Each entry takes at least one byte, so a shorter body cannot exceed the limit.
        if body.len() > self.max_entries as usize {
            let max_entries = self.max_entries;
            let limits = Limits { max_elements: max_entries, max_numbers: max_entries, ..Limits::KAFKA };
            guard::check(ctx.api_key, ctx.api_version, &body, &limits)?;
        }
        let charge = ctx.charge.clone();
        Ok(self.handler.serve_body(ctx, body)?.map(move |mut response| {
            if let Some(charge) = charge {
                charge.throttle(&mut *response);
            }
            finish(response)
        }))
    }
}

/// APIs by key.
#[derive(Default)]
pub struct DispatchTable {
    entries: BTreeMap<i16, ApiEntry>,
}

impl DispatchTable {
    /// Creates the handlers of all lines.
    pub(crate) fn of<S>(lines: Vec<ApiRegistration<S>>, services: &S) -> Self {
        let entries = lines.into_iter().map(|line| {
            let handler = (line.handler)(services);
            (line.served.key, ApiEntry::new(line.served, handler))
        });
        Self { entries: entries.collect() }
    }

    /// Counts the requests of all APIs in `metrics`.
    pub(crate) fn count_in(&mut self, metrics: &RequestMetrics) {
        for entry in self.entries.values_mut() {
            entry.metrics = metrics.api(entry.served.name);
        }
    }

    /// Returns the API with a key.
    #[must_use]
    pub fn get(&self, key: i16) -> Option<&ApiEntry> {
        self.entries.get(&key)
    }
}

/// Returns the APIs of a broker's listeners.
#[must_use]
pub fn table(services: &Services) -> DispatchTable {
    let mut lines = lines();
    lines.retain(|line| is_enabled(services, line.served.key));
    lines.extend(private_lines());
    let mut table = DispatchTable::of(lines, services);
    let max_entries =
        u32::try_from(services.config.memory.total.bytes / BUDGET_PER_ENTRY).unwrap_or(u32::MAX);
    table.entries.values_mut().for_each(|entry| entry.max_entries = max_entries);
    table
}

/// Ottla's private APIs, which ApiVersions advertises only to Ottla's own clients.
fn private_lines() -> Vec<ApiRegistration<Services>> {
    vec![
        line(|s| ottla_act_as::OttlaActAs {
            listener: s.config.listeners.to_brokers.clone(),
            image: s.image.clone(),
        }),
        line(|s| ottla_report::OttlaReport::new(s.reporter.clone())),
        line(|s| ottla_network::OttlaNetwork(s.network_watch.clone())),
        line(|s| ottla_mirror::OttlaMirror(s.mirrors.clone())),
        line(command::<OttlaAlterMirrorRequest>),
        line(|s| ottla_schemas::OttlaSchemas {
            listener: s.config.listeners.to_brokers.as_str().into(),
            replicas: s.replicas.clone(),
            groups: s.coordinators.clone(),
        }),
    ]
}

/// True if the broker serves an API. The telemetry APIs are off if no page exposes client metrics, just as
/// they are in Kafka without a metrics reporter for them.
fn is_enabled(services: &Services, key: i16) -> bool {
    services.telemetry.is_some() || !matches!(key, api::GET_TELEMETRY_SUBSCRIPTIONS | api::PUSH_TELEMETRY)
}

/// Returns all APIs and their versions, sorted by key. Needs no running broker.
#[must_use]
pub fn served() -> Vec<SupportedApi> {
    all_served(lines())
}

/// Returns the APIs and versions of the lines, sorted by key.
pub(crate) fn all_served<S>(lines: Vec<ApiRegistration<S>>) -> Vec<SupportedApi> {
    let mut served: Vec<_> = lines.into_iter().map(|line| line.served).collect();
    served.sort_by_key(|api| api.key);
    served
}

/// A line of a table: an API, and the constructor of its handler.
pub(crate) struct ApiRegistration<S> {
    pub(crate) served: SupportedApi,
    handler: MakeHandler<S>,
}

type MakeHandler<S> = Box<dyn Fn(&S) -> Box<dyn AnyHandler>>;

impl<S: 'static> ApiRegistration<S> {
    pub(crate) fn new<H: Handler>(handler: impl Fn(&S) -> H + 'static) -> Self {
        Self {
            served: SupportedApi::by::<H>(),
            handler: Box::new(move |services| Box::new(handler(services))),
        }
    }
}

fn line<H: Handler>(handler: impl Fn(&Services) -> H + 'static) -> ApiRegistration<Services> {
    ApiRegistration::new(handler)
}

/// Returns a handler that uses this node's controller while it is active, and forwards requests otherwise.
fn forwarded<H>(s: &Services, local_handler: impl FnOnce(Arc<dyn Quorum>) -> H) -> Forwarded<H> {
    Forwarded::new(s.controllers.clone(), local_handler)
}

/// Wraps a handler so that a revocation of access is answered only after it is backed up.
fn awaiting_backup<H>(s: &Services, inner: H) -> AwaitBackup<H> {
    AwaitBackup { inner, config: s.config.clone(), image: s.image.clone(), confirm: s.confirm_backup.clone() }
}

fn tokens<R: TokenRequest>(s: &Services) -> Forwarded<TokensOnController<R>> {
    forwarded(s, TokensOnController::new)
}

fn command<R>(s: &Services) -> Forwarded<OnController<R>> {
    forwarded(s, OnController::new)
}

fn share_state<A: StateApi>(s: &Services) -> OnShareCoordinator<A> {
    OnShareCoordinator::new(s.share_states.clone())
}

fn config_validator(s: &Services) -> BrokerConfigValidator {
    BrokerConfigValidator {
        image: s.image.clone(),
        static_settings: s.settings.clone(),
        node_id: s.node_id,
        check_files: s.check_files.clone(),
    }
}

/// One line per API. Each line creates a handler, which declares request type and versions.
fn lines() -> Vec<ApiRegistration<Services>> {
    vec![
        line(|s| produce::Produce::new(s.replicas.clone(), s.transactions.clone(), s.schemas.clone())),
        line(|s| fetch::Fetch::new(s.replicas.clone(), &fetch_options(s))),
        line(list_offsets::ListOffsets::new),
        line(|s| metadata::Metadata {
            image: s.image.clone(),
            is_hosted: {
                let replicas = s.replicas.clone();
                Arc::new(move |topic| topic.hosted(&replicas).is_some())
            },
            controllers: s.controllers.clone(),
            health: s.health.clone(),
            deleted_topics: s.deleted_topics.clone(),
            cluster_id: wire(&s.cluster_id),
            auto_create: s.config.new_topics.auto_create_topics_enable,
        }),
        line(|s| offset_commit::OffsetCommit {
            image: s.image.clone(),
            coordinators: s.coordinators.clone(),
        }),
        line(|s| offset_fetch::OffsetFetch {
            image: s.image.clone(),
            clock: s.clock.clone(),
            coordinators: s.coordinators.clone(),
        }),
        line(|s| find_coordinator::FindCoordinator {
            image: s.image.clone(),
            controllers: s.controllers.clone(),
            health: s.health.clone(),
        }),
        line(|s| join_group::JoinGroup { coordinators: s.coordinators.clone() }),
        line(|s| heartbeat::Heartbeat { coordinators: s.coordinators.clone() }),
        line(|s| leave_group::LeaveGroup { coordinators: s.coordinators.clone() }),
        line(|s| sync_group::SyncGroup { coordinators: s.coordinators.clone() }),
        line(|s| describe_groups::DescribeGroups { coordinators: s.coordinators.clone() }),
        line(|s| list_groups::ListGroups { coordinators: s.coordinators.clone() }),
        line(|s| delete_groups::DeleteGroups { coordinators: s.coordinators.clone() }),
        line(|s| offset_delete::OffsetDelete {
            image: s.image.clone(),
            coordinators: s.coordinators.clone(),
        }),
        line(|s| consumer_group_heartbeat::ConsumerGroupHeartbeat(ModernGroups::consumer(s))),
        line(|s| consumer_group_describe::ConsumerGroupDescribe(ModernGroups::consumer(s))),
        line(|s| streams_group_heartbeat::StreamsGroupHeartbeat {
            groups: ModernGroups::streams(s),
            topics: Arc::new(StreamsTopics::new(s.controllers.clone())),
        }),
        line(|s| streams_group_describe::StreamsGroupDescribe(ModernGroups::streams(s))),
        line(|s| streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdate {
            groups: ModernGroups::streams(s),
            has_plugin: s.config.groups.streams.description_plugin.is_some(),
        }),
        line(|s| share_group_heartbeat::ShareGroupHeartbeat(ModernGroups::share(s))),
        line(|s| share_group_describe::ShareGroupDescribe(ModernGroups::share(s))),
        line(|s| share_fetch::ShareFetch {
            services: ShareServices::of(s),
            max_bytes: usize::try_from(s.config.fetch_max_bytes).unwrap_or(0),
        }),
        line(|s| share_acknowledge::ShareAcknowledge(ShareServices::of(s))),
        line(|s| describe_share_group_offsets::DescribeShareGroupOffsets {
            groups: ModernGroups::share(s),
            state_client: s.state_store.clone(),
            log_ends: Arc::new(OffsetLookup::new(s)),
        }),
        line(|s| alter_share_group_offsets::AlterShareGroupOffsets(ModernGroups::share(s))),
        line(|s| delete_share_group_offsets::DeleteShareGroupOffsets(ModernGroups::share(s))),
        line(share_state::<initialize_share_group_state::InitializeShareGroupState>),
        line(share_state::<read_share_group_state::ReadShareGroupState>),
        line(share_state::<write_share_group_state::WriteShareGroupState>),
        line(share_state::<delete_share_group_state::DeleteShareGroupState>),
        line(share_state::<read_share_group_state_summary::ReadShareGroupStateSummary>),
        line(|_| sasl_handshake::SaslHandshake),
        line(|_| sasl_authenticate::SaslAuthenticate),
        line(|s| {
            let image = s.image.clone();
            let kraft_version = s.controllers.active.access().kraft_version.clone();
            let mut served = served();
            served.retain(|api| is_enabled(s, api.key));
            served.extend(all_served(private_lines()));
            api_versions::ApiVersions::new(&served, image, &s.cluster_id, s.node_id, kraft_version)
        }),
        line(|s| describe_acls::DescribeAcls { image: s.image.clone() }),
        line(|s| awaiting_backup(s, command::<CreateAclsRequest>(s))),
        line(|s| awaiting_backup(s, command::<DeleteAclsRequest>(s))),
        line(command::<CreateTopicsRequest>),
        line(|s| {
            let enabled = s.config.new_topics.delete_topic_enable;
            let image = s.image.clone();
            forwarded(s, |quorum| delete_topics::DeleteTopics::new(quorum, enabled, image))
        }),
        line(|s| delete_records::DeleteRecords { replicas: s.replicas.clone() }),
        line(|s| add_partitions_to_txn::AddPartitionsToTxn {
            image: s.image.clone(),
            coordinators: s.transactions.clone(),
        }),
        line(|s| add_offsets_to_txn::AddOffsetsToTxn {
            groups: s.coordinators.clone(),
            coordinators: s.transactions.clone(),
        }),
        line(|s| end_txn::EndTxn { coordinators: s.transactions.clone() }),
        line(|s| write_txn_markers::WriteTxnMarkers {
            writer: MarkerWriter::new(s.replicas.clone(), s.coordinators.clone()),
        }),
        line(|s| txn_offset_commit::TxnOffsetCommit {
            replicas: s.replicas.clone(),
            groups: s.coordinators.clone(),
            transactions: s.transactions.clone(),
        }),
        line(|s| describe_transactions::DescribeTransactions { coordinators: s.transactions.clone() }),
        line(|s| list_transactions::ListTransactions { coordinators: s.transactions.clone() }),
        line(|s| init_producer_id::InitProducerId {
            coordinators: s.transactions.clone(),
            producer_ids: s.producer_ids.clone(),
            blocks: ProducerIdBlocks::new(s),
        }),
        line(|s| describe_configs::DescribeConfigs {
            image: s.image.clone(),
            static_settings: s.settings.clone(),
            node_id: s.node_id,
            loggers: s.loggers.clone(),
        }),
        line(|s| alter_replica_log_dirs::AlterReplicaLogDirs { replicas: s.replicas.clone() }),
        line(|s| describe_log_dirs::DescribeLogDirs::new(s.replicas.clone(), &s.config.dirs.log_dirs)),
        line(command::<CreatePartitionsRequest>),
        line(|s| {
            incremental_alter_configs::IncrementalAlterConfigs::on_broker(
                command(s),
                s.node_id,
                config_validator(s),
                s.loggers.clone(),
            )
        }),
        line(|s| offset_for_leader_epoch::OffsetForLeaderEpoch {
            replicas: s.replicas.clone(),
            image: s.image.clone(),
        }),
        line(|s| {
            let image = s.image.clone();
            let clock = s.clock.clone();
            forwarded(s, |quorum| describe_quorum::DescribeQuorum { quorum, image, clock })
        }),
        line(|s| {
            forwarded(s, |quorum| add_raft_voter::AddRaftVoter(Voters::new(quorum, &s.cluster_id, &s.config)))
        }),
        line(|s| {
            forwarded(s, |quorum| {
                remove_raft_voter::RemoveRaftVoter(Voters::new(quorum, &s.cluster_id, &s.config))
            })
        }),
        line(|s| list_config_resources::ListConfigResources { image: s.image.clone() }),
        line(|s| get_telemetry_subscriptions::GetTelemetrySubscriptions {
            telemetry: telemetry(s),
            image: s.image.clone(),
        }),
        line(|s| push_telemetry::PushTelemetry { telemetry: telemetry(s), image: s.image.clone() }),
        line(|s| {
            let controller = command::<AlterConfigsRequest>(s);
            alter_configs::AlterConfigsOnBroker { validator: config_validator(s), controller }
        }),
        line(command::<ElectLeadersRequest>),
        line(|s| alter_partition_reassignments::AwaitSync {
            inner: command::<AlterPartitionReassignmentsRequest>(s),
            image: s.image.clone(),
        }),
        line(command::<ListPartitionReassignmentsRequest>),
        line(|s| forwarded(s, update_features::UpdateFeatures::new)),
        line(command::<UnregisterBrokerRequest>),
        line(|s| describe_client_quotas::DescribeClientQuotas { image: s.image.clone() }),
        line(command::<AlterClientQuotasRequest>),
        line(|s| describe_user_scram_credentials::DescribeUserScramCredentials { image: s.image.clone() }),
        line(|s| awaiting_backup(s, command::<AlterUserScramCredentialsRequest>(s))),
        line(tokens::<CreateDelegationTokenRequest>),
        line(tokens::<RenewDelegationTokenRequest>),
        line(tokens::<ExpireDelegationTokenRequest>),
        line(|s| {
            let secret = s.config.tokens.secret_text();
            describe_delegation_token::DescribeDelegationToken::new(s.image.clone(), secret)
        }),
        line(command::<UnregisterControllerRequest>),
        line(|s| describe_producers::DescribeProducers { replicas: s.replicas.clone() }),
        line(|s| describe_cluster::DescribeCluster {
            image: s.image.clone(),
            cluster_id: wire(&s.cluster_id),
        }),
        line(|s| {
            let limit = s.config.max_request_partition_size_limit;
            describe_topic_partitions::DescribeTopicPartitions { image: s.image.clone(), limit }
        }),
    ]
}

fn telemetry(s: &Services) -> Arc<Telemetry> {
    s.telemetry.clone().expect("`is_enabled` is true")
}

fn fetch_options(s: &Services) -> FetchOptions {
    let slots = s.config.max_incremental_fetch_session_cache_slots;
    FetchOptions {
        max_bytes: usize::try_from(s.config.fetch_max_bytes).unwrap_or(0),
        session_slots: usize::try_from(slots).unwrap_or(0),
        session_bytes: s.config.memory.of(ottla_config::MemoryPool::FetchSessions),
        seed: s.seed,
        metrics: s.metrics.clone(),
        by_rack: s.settings.text("replica.selector.class") == Some(fetch::RACK_AWARE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_one_line_per_api() {
        // `served` panics if Kafka does not have one of the versions.
        let served = served();
        assert!(served.windows(2).all(|two| two[0].key < two[1].key), "two lines for one API");
        assert!(served.iter().all(|api| api.advertised.start() <= api.versions.start()));
        assert!(served.iter().all(|api| api.advertised.end() == api.versions.end()));
    }
}
