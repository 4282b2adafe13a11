//! The cluster's controller: turns requests into metadata records and responses. Pure: no I/O, no clock, no
//! random numbers of its own.
//!
//! [`Controller`] is a replicated state [`StateMachine`]. Its hard state is the metadata [`Image`], which
//! every node derives from the log, plus this node's static settings. Its soft state, such as broker sessions
//! and timers, exists only on the active controller and is not replicated. A [`Command`] carries a request as
//! it came over the wire, and a [`CommandResponse`] carries the response.
//!
//! Handling one command is a *decision*. It reads the state and returns metadata records ([`MetadataEntry`]),
//! which the quorum commits and every node applies.
//!
//! | Module | Concern |
//! |---|---|
//! | `brokers` | registration, heartbeats, fencing |
//! | `controllers` | registration of controllers |
//! | `topics` | create, delete, add partitions |
//! | `placement` | choice of brokers for new replicas |
//! | `leadership` | rules for one partition: leader, ISR, eligible leader replicas |
//! | `partitions` | all partitions that one event changes |
//! | `alter_partition` | ISR changes that leaders request |
//! | `elections` | elections that operators request, and periodic ones |
//! | `members` | replicas that have received every committed record |
//! | `recovery` | elections of the most complete log, if no replica is known to have all records |
//! | `reachability` | leaders that their followers cannot reach |
//! | `reassign` | replicas that move between brokers |
//! | `directories` | log directories of replicas |
//! | `acls` | access control lists |
//! | `configs`, `features` | dynamic configuration, finalized features |
//! | `releases` | levels of `metadata.version`, and what each level allows |
//! | `scram`, `tokens` | credentials of users for SCRAM, delegation tokens |
//! | `producer_ids` | blocks of producer ids |
//! | `mirrors` | mirroring of other clusters |
//! | `quotas` | quotas of clients |
//! | `bootstrap` | first records of a new cluster |
//! | `audit` | lines of the audit log about each decision |
//! | `errors`, `prelude` | errors and imports that many modules share |

mod acls;
mod alter_partition;
mod audit;
mod bootstrap;
mod brokers;
mod command;
mod configs;
mod controllers;
mod directories;
mod elections;
mod errors;
mod features;
mod invariants;
mod leadership;
mod members;
mod mirrors;
mod no_op;
mod partitions;
mod placement;
mod prelude;
mod producer_ids;
mod quotas;
mod reachability;
mod reassign;
mod recovery;
mod releases;
mod scram;
mod settings;
mod tokens;
mod topics;

use std::{collections::BTreeSet, sync::Arc};

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_metadata::{Image, MetadataEntry, feature};
use ottla_state_machine::{AuditLine, Ctx, Decision, RequestToken, StateMachine};
use ottla_types::{LeaderEpoch, Millis, Offset, show_id};
use uuid::Uuid;

use brokers::ReplacedDirs;
use partitions::ChangedPartitions;

pub use audit::RequestSender;
pub use brokers::{SoftState, check_features, registration_refusal};
pub use command::{
    BrokerLossEvidence, Command, CommandResponse, FeatureUpdate, Metered, WithPrincipal, WithSender,
};
pub use configs::{
    apply_config_operation, check_config_operations,
    cordons::check_direct_change,
    duplicate_resource_error,
    internal_state::{delete_state_request, state_request, writes_state},
};
pub use placement::{PlacementSpec, UsableBroker, place};
pub use producer_ids::BLOCK_LEN as PRODUCER_ID_BLOCK_LEN;
pub use reassign::list_reassignments;
pub use releases::{
    LATEST, MIN_RELEASE_FOR_CONTROLLER_CLIENTS, MIN_RELEASE_FOR_ELR, MIN_RELEASE_FOR_SCRAM, RELEASES, Release,
};
pub use settings::{Settings, bootstrap_features, registration_request, supported_features};
pub use topics::{MAX_PARTITIONS_PER_REQUEST, check_topic_name};

/// Hard state: the committed metadata and this node's static settings.
#[derive(Clone, Debug)]
pub struct State {
    /// Metadata as of the last applied record.
    pub image: Image,
    /// Static settings that this node was started with.
    pub settings: Arc<Settings>,
    replaced_dirs: ReplacedDirs,
}

impl State {
    /// Returns the state before the first record.
    #[must_use]
    pub fn new(settings: Arc<Settings>) -> Self {
        Self { image: Image::new(), settings, replaced_dirs: ReplacedDirs::default() }
    }

    /// Returns the state before the first record, with this node's settings.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self::new(Arc::clone(&self.settings))
    }

    /// Sets the position up to which the log is applied. Records of a snapshot have no offsets, so the caller
    /// sets the position after the last one.
    pub fn set_snapshot_position(&mut self, next: Offset, epoch: LeaderEpoch) {
        self.image.end_snapshot(next, epoch);
    }

    /// Returns the records that rebuild this state from [`State::emptied`].
    #[must_use]
    pub fn snapshot(&self) -> Vec<MetadataEntry> {
        let mut records = self.image.snapshot();
        records.extend(self.replaced_dirs.record().map(|record| self.entry(record)));
        records
    }

    /// Returns a counter that changes whenever the node must write a snapshot immediately. This is the case
    /// when a deleted topic is restored with its old id, because Kafka loses a topic whose deletion and
    /// restoration it replays together.
    #[must_use]
    pub fn forced_snapshots(&self) -> u64 {
        self.image.removed_topics.recreations()
    }

    /// Returns the offset that the first record of a decision on this state will get.
    fn next_offset(&self) -> Offset {
        self.image.position.offset + 1
    }

    /// Returns a record in the version that the finalized `metadata.version` requires.
    fn entry(&self, record: impl Into<MetadataRecord>) -> MetadataEntry {
        MetadataEntry::at_level(record, self.metadata_version())
    }

    fn elr_enabled(&self) -> bool {
        self.image.feature_level(feature::ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
    }
}

/// The controller's logic, as a replicated state machine.
#[derive(Debug)]
pub struct Controller;

impl StateMachine for Controller {
    type State = State;
    type SoftState = SoftState;
    type Command = Command;
    type Record = MetadataEntry;
    type Response = CommandResponse;

    fn lead(state: &State, now: Millis) -> SoftState {
        SoftState::new(state, now)
    }

    fn decide(
        state: &State,
        soft_state: &mut SoftState,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: Command,
    ) -> Decision<MetadataEntry, CommandResponse> {
        let cause = audit::AuditCause::from_command(&state.image, &command);
        let mut builder = DecisionBuilder {
            state,
            soft_state,
            ctx,
            records: Vec::new(),
            changed: ChangedPartitions::new(),
            default_election_config: None,
            charged_client: None,
        };
        let response = builder.execute(command);
        let responses = response.map(|response| (from, response)).into_iter().collect();
        builder.soft_state.audit = audit::describe(state, &cause, &builder.records);
        Decision { records: builder.records, responses }
    }

    fn take_audit(soft: &mut SoftState) -> Vec<AuditLine> {
        std::mem::take(&mut soft.audit)
    }

    fn is_divisible(command: &Command) -> bool {
        command.is_divisible()
    }

    fn apply(state: &mut State, record: &MetadataEntry) {
        state.replaced_dirs.apply(&mut state.image, record);
    }

    fn on_paused(state: &State, soft: &mut SoftState, now: Millis, ms: i64) {
        soft.extend_sessions(state, now, ms);
        soft.recovery.extend_waits(now, ms);
    }

    fn deadline(soft: &SoftState) -> Option<Millis> {
        soft.deadline()
    }

    fn due(state: &State, soft: &mut SoftState, now: Millis) -> Vec<Command> {
        soft.take_due_commands(state, now)
    }
}

/// One decision in progress: its inputs, and the records decided so far.
struct DecisionBuilder<'a, 'c> {
    state: &'a State,
    soft_state: &'a mut SoftState,
    ctx: &'a mut Ctx<'c>,
    records: Vec<MetadataEntry>,
    /// Partitions that this decision has changed already. Later parts of the same request must see these
    /// changes.
    changed: ChangedPartitions,
    /// The election settings of topics without overrides, read from the configuration at most once per
    /// decision.
    default_election_config: Option<leadership::ElectionConfig>,
    /// The client whose quota is charged for created and deleted partitions. `None` if no quota applies.
    charged_client: Option<quotas::ChargedClient>,
}

impl DecisionBuilder<'_, '_> {
    /// Adds a record to the decision.
    fn add(&mut self, record: impl Into<MetadataRecord>) {
        self.records.push(self.state.entry(record));
    }

    fn image(&self) -> &Image {
        &self.state.image
    }

    /// Returns a random UUID of version 4, as Kafka does. Such ids are never in the reserved range. Skips ids
    /// that begin with a dash, which command line tools would read as an option.
    fn new_id(&mut self) -> Uuid {
        loop {
            let id = uuid::Builder::from_random_bytes(self.ctx.random_u128().to_be_bytes()).into_uuid();
            if !show_id(id).starts_with('-') {
                return id;
            }
        }
    }

    /// Dispatches a command. Returns `None` for commands that carry no request and so have no response.
    fn execute(&mut self, command: Command) -> Option<CommandResponse> {
        use CommandResponse as R;
        let mut response = None;
        let mut reply = |with| response = Some(with);
        match command {
            Command::Activate => self.activate(),
            Command::FenceStale(broker) => self.fence_stale(broker),
            Command::BrokerLost { id, epoch, since, evidence } => {
                self.on_broker_lost(id, epoch, since, evidence)
            }
            Command::ElectPreferredLeaders => self.elect_preferred_leaders(),
            Command::ElectLeaderless => self.elect_leaderless(),
            Command::UncleanRecovery => self.recover(),
            Command::WriteNoOp => self.write_no_op(),
            Command::RemoveExpiredTokens => self.remove_expired_tokens(),
            Command::RegisterBroker(it) => reply(R::RegisterBroker(self.register_broker(&it))),
            Command::UnregisterBroker(it) => reply(R::UnregisterBroker(self.unregister_broker(&it))),
            Command::BrokerHeartbeat(it) => reply(R::BrokerHeartbeat(self.heartbeat(&it))),
            Command::RegisterController(it) => reply(R::RegisterController(self.register_controller(&it))),
            Command::CreateTopics(it) => reply(R::CreateTopics(self.create_topics(&it))),
            Command::DeleteTopics(it) => reply(R::DeleteTopics(self.delete_topics(&it))),
            Command::CreatePartitions(it) => reply(R::CreatePartitions(self.create_partitions(&it))),
            Command::IncrementalAlterConfigs(it) => {
                reply(R::IncrementalAlterConfigs(self.incremental_alter_configs(&it)))
            }
            Command::UnregisterController(it) => {
                reply(R::UnregisterController(self.unregister_controller(&it)))
            }
            Command::AlterConfigs(it) => reply(R::AlterConfigs(self.alter_configs(&it))),
            Command::ElectLeaders(it) => reply(R::ElectLeaders(self.elect_leaders(&it))),
            Command::AlterPartitionReassignments(it) => {
                reply(R::AlterPartitionReassignments(self.alter_reassignments(&it)))
            }
            Command::ListPartitionReassignments(it) => {
                reply(R::ListPartitionReassignments(list_reassignments(&self.state.image, &it)))
            }
            Command::UpdateFeatures(it, kraft_version) => {
                reply(R::UpdateFeatures(self.update_features(&it, kraft_version)))
            }
            Command::AssignReplicasToDirs(it) => {
                reply(R::AssignReplicasToDirs(self.assign_replicas_to_dirs(&it)))
            }
            Command::AlterPartition(it) => reply(R::AlterPartition(self.alter_partition(&it))),
            Command::CreateAcls(it) => reply(R::CreateAcls(self.create_acls(&it))),
            Command::DeleteAcls(it) => reply(R::DeleteAcls(self.delete_acls(&it))),
            Command::AllocateProducerIds(it) => {
                reply(R::AllocateProducerIds(self.allocate_producer_ids(&it)))
            }
            Command::CreateToken(it, client) => reply(R::CreateToken(self.create_token(&it, &client))),
            Command::RenewToken(it, client) => reply(R::RenewToken(self.renew_token(&it, &client))),
            Command::ExpireToken(it, client) => reply(R::ExpireToken(self.expire_token(&it, &client))),
            Command::AlterScramCredentials(it) => {
                reply(R::AlterScramCredentials(self.alter_scram_credentials(&it)))
            }
            Command::AlterClientQuotas(it) => reply(R::AlterClientQuotas(self.alter_client_quotas(&it))),
            Command::AlterMirror(it) => reply(R::AlterMirror(self.alter_mirror(&it))),
            Command::Metered(client, command) => return self.execute_metered(client, *command),
            Command::WithSender(_, command) => return self.execute(*command),
        }
        response
    }
}

/// Truncates a topic name to 500 bytes for use in an error message, because a response may repeat the message
/// for each partition.
fn truncate_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(500)]
}

/// Returns the items that occur more than once.
fn duplicates<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(|item| !seen.insert(*item)).collect()
}
