//! A simulated controller, which runs the real Raft core as a member of the metadata quorum and serves
//! metadata to brokers.

mod observers;

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::messages::BrokerHeartbeatRequest;
use ottla_controller_core::{
    BrokerLossEvidence, Command, CommandResponse, Settings, State, bootstrap_features,
};
use ottla_metadata::{MetadataEntry, records};
use ottla_raft::{
    Codec, Core, InitialVoters, KeyChange, KeyValueStore, MemoryDisk, MessageType, MetadataLog, Options,
    Output, Pair, PeerInfo, RaftError, SubmitError, Visitor, Voter, VoterEndpoint, node_of, raft_id,
};
use ottla_replica_core::election::{REPORTS_TAG, decode_reports};
use ottla_state_machine::RequestToken;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};
use uuid::Uuid;

use crate::{
    InjectedBug,
    broker::CLUSTER,
    disk::Disk,
    env::{Addr, Env, Observation},
    faulty_controller::{self, FaultyController},
    message::Message,
};

/// A raft message between controllers.
pub(crate) type RaftMessage = ottla_raft::Message;

/// Describes a message for the trace.
pub(crate) fn describe(message: &RaftMessage) -> String {
    format!("Raft type {} term {} index {}", message.msg_type, message.term, message.index)
}

/// One committed batch of the metadata log.
#[derive(Debug)]
pub(crate) struct MetadataBatch {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// The records. The first one holds the timestamp and epoch of the batch.
    pub(crate) metadata: Vec<MetadataEntry>,
}

impl MetadataBatch {
    pub(crate) fn decode(batch: &ottla_records::Batch) -> Self {
        let header = &batch.header;
        let epoch = header.partition_leader_epoch;
        let metadata = records::decode(batch, epoch).expect("the controller writes valid records");
        Self { base: header.base_offset, next: header.next_offset(), epoch, metadata }
    }
}

/// The disk of a controller.
#[derive(Default)]
pub(crate) struct QuorumDisk {
    disk: MemoryDisk,
    /// The committed batches of the log, decoded.
    pub(crate) metadata: Vec<Arc<MetadataBatch>>,
    /// The number of uncommitted batches at the end of `metadata`. Always 0 unless the bug
    /// `apply-uncommitted` is injected.
    premature: usize,
    /// Number of disks that this node has lost.
    pub(crate) replacements: i32,
}

impl std::fmt::Debug for QuorumDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "QuorumDisk of {} batches", self.metadata.len())
    }
}

impl QuorumDisk {
    pub(crate) fn power_cut(&mut self) {
        self.disk.crash();
    }

    /// Returns the empty disk that replaces this one.
    pub(crate) fn successor(&self) -> Self {
        Self { replacements: self.replacements + 1, ..Self::default() }
    }

    fn end(&self) -> Offset {
        self.metadata.last().map_or(0, |batch| batch.next)
    }

    /// Returns the files that a Kafka controller would use.
    pub(crate) fn files(&self) -> MemoryDisk {
        self.disk.clone()
    }

    /// Adds the batches before `high_watermark` that are new in the log. Returns the index of the first one.
    fn follow(&mut self, log: &dyn MetadataLog, high_watermark: Offset) -> usize {
        self.metadata.truncate(self.metadata.len() - self.premature);
        self.premature = 0;
        if log.start() > self.end() {
            // A snapshot replaced the older batches.
            self.metadata.clear();
        }
        let first = self.metadata.len();
        let from = self.end().max(log.start());
        let metadata = &mut self.metadata;
        log.read(from, &mut |batch| {
            if batch.header.base_offset < high_watermark {
                metadata.push(Arc::new(MetadataBatch::decode(&batch)));
            }
            Ok(())
        })
        .expect("reads from memory cannot fail");
        first
    }
}

/// A wrapper of Raft's key-value store that never syncs, for an injected bug.
struct Unsynced(Box<dyn KeyValueStore>);

impl KeyValueStore for Unsynced {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RaftError> {
        self.0.get(key)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, RaftError> {
        self.0.last(from, to)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<(), RaftError> {
        self.0.scan(from, to, visit)
    }

    fn write(&self, changes: Vec<KeyChange>, _: bool) -> Result<(), RaftError> {
        self.0.write(changes, false)
    }
}

/// `broker.session.timeout.ms`.
pub(crate) const SESSION_MS: i64 = 900;
/// The shortened `ottla.unclean.recovery.timeout.ms`. As in a real cluster, a dead broker is fenced before it
/// expires.
pub(crate) const RECOVERY_TIMEOUT_MS: i64 = SESSION_MS + 100;
/// Time between two announcements of a controller to the others.
const ANNOUNCE_MS: i64 = 300;
/// Time after which a snapshot without confirmation counts as lost.
const SNAPSHOT_MS: i64 = 1_000;

/// A running controller.
pub(crate) struct Controller {
    core: Core<FaultyController>,
    /// Id of the metadata log's directory.
    directory: Uuid,
    asked: BTreeMap<RequestToken, (Addr, u64)>,
    waiting: Vec<observers::PendingFetch>,
    /// True if this process is also a broker.
    has_broker: bool,
    /// The other controllers, if the quorum is dynamic. Else empty.
    others: Vec<NodeId>,
    next_announcement: Millis,
    /// Snapshots that are not confirmed yet, by the receiver's raft id, each with the time at which it counts
    /// as lost.
    snapshots: BTreeMap<u64, Millis>,
    /// Brokers that sent heartbeats to this controller, with the broker epoch of the last one.
    heard: BTreeMap<NodeId, i64>,
    /// The last term in which this controller was active.
    active_term: LeaderEpoch,
}

/// Encodes a number as protocol buffers do.
fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 127 {
        bytes.push(0x80 | u8::try_from(number & 127).expect("at most seven bits"));
        number >>= 7;
    }
    bytes.push(u8::try_from(number).expect("at most seven bits"));
    bytes
}

fn settings(env: &Env<'_>) -> Arc<Settings> {
    let mut config = ottla_config::Settings::default();
    if env.variant.ends_recovery_wait {
        let timeout_ms =
            if env.has_bug(InjectedBug::EndWaitEarly) { 1 } else { RECOVERY_TIMEOUT_MS }.to_string();
        config.set("ottla.unclean.recovery.timeout.ms", &timeout_ms, ottla_config::Origin::Argument);
    }
    Arc::new(Settings {
        node_id: env.node,
        cluster_id: CLUSTER.into(),
        num_partitions: 1,
        default_replication_factor: 3,
        delete_topic_enable: true,
        broker_session_timeout_ms: SESSION_MS,
        bootstrap: bootstrap_features(),
        bootstrap_records: Vec::new(),
        config: Arc::new(ottla_config::BrokerConfig::unchecked(config)),
    })
}

fn codec() -> Codec<FaultyController> {
    Codec {
        encode: records::encode,
        decode: records::decode,
        stamp: MetadataEntry::batch,
        snapshot: State::snapshot,
        is_in_transaction: |state| state.image.open_transaction.is_some(),
        forced_snapshots: State::forced_snapshots,
        empty: State::emptied,
        set_position: State::set_snapshot_position,
    }
}

/// Returns the logs that a heartbeat reports, each with its leader epoch.
pub(crate) fn reported(request: &BrokerHeartbeatRequest) -> Vec<(TopicPartitionId, LeaderEpoch)> {
    let reports = request.unknown_tagged_fields.get(&REPORTS_TAG).and_then(|bytes| decode_reports(bytes));
    reports.into_iter().flatten().map(|(tp, report)| (tp, report.leader_epoch)).collect()
}

fn directory(node: NodeId) -> Uuid {
    Uuid::from_u128(u128::from(node.unsigned_abs()))
}

/// Returns the directory id of a controller that has lost this number of disks.
pub(crate) fn directory_after(env: &Env<'_>, node: NodeId, replacements: i32) -> Uuid {
    directory(if env.variant.changes_directory { node + 100 * replacements } else { node })
}

/// Returns a voter of a dynamic quorum.
pub(crate) fn voter(id: NodeId) -> Voter {
    let endpoint = VoterEndpoint { name: "CONTROLLER".into(), host: "simulated".into(), port: 9093 };
    Voter { id, directory_id: directory(id), endpoints: vec![endpoint] }
}

/// Number of controllers that are voters from the start.
pub(crate) const INITIAL_VOTERS: usize = 3;

/// Returns the Raft options of a controller. Snapshots are frequent and logs are short, so that runs exercise
/// both often.
fn options(env: &Env<'_>, controllers: &[NodeId], disk: &QuorumDisk) -> Options {
    let node = env.node;
    let dynamic = env.variant.is_dynamic();
    // An operator formats a new disk either with the original command, or with a new directory id and no
    // initial voters.
    let is_new = disk.replacements > 0 && env.variant.changes_directory;
    let fixed = |id: &NodeId| Voter { id: *id, directory_id: Uuid::nil(), endpoints: Vec::new() };
    let founders = &controllers[..INITIAL_VOTERS.min(controllers.len())];
    let initial_voters = match (dynamic, founders.contains(&node) && !is_new) {
        (false, _) => InitialVoters::Static(controllers.iter().map(fixed).collect()),
        (true, true) => InitialVoters::Dynamic(founders.iter().map(|id| voter(*id)).collect()),
        (true, false) if env.has_bug(InjectedBug::JoinerBootstraps) => {
            InitialVoters::Dynamic(vec![voter(node)])
        }
        (true, false) => InitialVoters::Join,
    };
    let mut options = Options::new(node, directory_after(env, node, disk.replacements), initial_voters);
    options.endpoints = if dynamic { voter(node).endpoints } else { Vec::new() };
    options.max_bytes_between_snapshots = 5_000;
    options.max_entries = 60;
    options.fetch_timeout_ms = 1_200;
    options
}

fn open(env: &mut Env<'_>, options: Options, disk: ottla_raft::Disk) -> Core<FaultyController> {
    let initial = State::new(settings(env));
    let core = env.with_ctx(|ctx| Core::open(options, codec(), initial, disk, ctx));
    core.unwrap_or_else(|error| panic!("the controller failed to start: {error}"))
}

impl Controller {
    /// Starts a controller on its disk.
    pub(crate) fn start(
        env: &mut Env<'_>,
        disk: &mut Disk,
        controllers: &[NodeId],
        has_broker: bool,
    ) -> Self {
        let dynamic = env.variant.is_dynamic();
        let mut raft_disk = disk.quorum.disk.open();
        let keys = &raft_disk.keys;
        if env.has_bug(InjectedBug::MetadataLogUnsynced) || env.has_bug(InjectedBug::RaftForgetsToSync) {
            disk.quorum.disk.ignore_log_syncs();
        }
        if env.has_bug(InjectedBug::VoteAlone)
            && keys.get(b"c").expect("reads from memory cannot fail").is_some()
        {
            // Raft's members have the key `c`. Voters are field 1 of the value.
            let directory = if dynamic { directory(env.node) } else { Uuid::nil() };
            let alone = [vec![8], varint(raft_id(env.node, directory))].concat();
            keys.write(vec![KeyChange::Put(b"c".to_vec(), alone)], true)
                .expect("writes to memory cannot fail");
        }
        if env.has_bug(InjectedBug::RaftForgetsToSync) {
            raft_disk.keys = Box::new(Unsynced(raft_disk.keys));
        }
        let options = options(env, controllers, &disk.quorum);
        let directory = options.directory_id;
        if env.has_bug(InjectedBug::WipedVoterVotes) && disk.quorum.replacements > 0 {
            // The first startup creates Raft's state, in which the key `r` marks a member that is rejoining.
            drop(open(env, options.clone(), disk.quorum.disk.open()));
            let forget = vec![KeyChange::DeleteRange(b"r".to_vec(), b"s".to_vec())];
            raft_disk.keys.write(forget, true).expect("writes to memory cannot fail");
        }
        let core = open(env, options, raft_disk);
        disk.quorum.metadata.clear();
        disk.quorum.premature = 0;
        disk.quorum.follow(core.log(), core.status().high_watermark);
        env.note(Observation::MetadataCommitted { from: 0 });
        let others = controllers.iter().copied().filter(|id| dynamic && *id != env.node).collect();
        let mut controller = Self {
            core,
            directory,
            asked: BTreeMap::new(),
            waiting: Vec::new(),
            has_broker,
            others,
            next_announcement: env.now,
            snapshots: BTreeMap::new(),
            heard: BTreeMap::new(),
            active_term: -1,
        };
        controller.publish(env);
        controller.process(env, disk);
        controller
    }

    /// Returns the voters that this controller knows.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.core.quorum(Millis(0)).voters.iter().map(|voter| voter.id).collect()
    }

    /// True if this controller has caught up, and the voter entry of its old disk, if any, has been replaced.
    /// The manual tells operators to wait for both.
    pub(crate) fn has_returned(&self, node: NodeId) -> bool {
        let view = self.core.quorum(Millis(0));
        let is_observer = view.observers.iter().any(|it| it.id == node);
        let is_own = |id: Uuid| id.is_nil() || id == self.directory;
        let voter = view.voters.iter().find(|voter| voter.id == node);
        !self.core.is_rejoining() && voter.map_or(is_observer, |it| is_own(it.directory_id) && !is_observer)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.core.status().is_active
    }

    pub(crate) fn term(&self) -> LeaderEpoch {
        self.core.status().epoch
    }

    pub(crate) fn has_answered_all(&self) -> bool {
        self.asked.is_empty()
    }

    fn leader(&self) -> Option<NodeId> {
        self.core.leader()
    }

    /// Passes a command to the core. Tells the oracle about the log reports in a heartbeat, except those that
    /// arrive after their election was decided.
    fn command(&mut self, env: &mut Env<'_>, sender: (Addr, u64), command: Command) {
        let mut reports = Vec::new();
        if let Command::BrokerHeartbeat(request) = &command {
            self.heard.insert(request.broker_id.0, request.broker_epoch);
            reports.extend(reported(request).into_iter().map(|report| (request.broker_epoch, report)));
        }
        let token = RequestToken(env.id());
        self.asked.insert(token, sender);
        env.with_ctx(|ctx| self.core.command(token, command, ctx));
        let late = faulty_controller::take_late_reports();
        for (broker_epoch, (tp, epoch)) in reports {
            if !late.contains(&tp) {
                env.note(Observation::Reported { broker_epoch, tp, epoch });
            }
        }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, disk: &mut Disk, from: Addr, message: Message) {
        match message {
            Message::Raft(directory, message) => {
                self.note_alive(from, directory, Some(message.from));
                if message.msg_type == MessageType::MsgSnapshot as i32 {
                    env.send(from, Message::SnapshotArrived { name: message.to });
                }
                env.with_ctx(|ctx| self.core.step(RaftMessage::clone(&message), ctx));
            }
            Message::Announce(directory) => self.note_alive(from, directory, None),
            Message::SnapshotArrived { name } if self.snapshots.remove(&name).is_some() => {
                self.core.report_snapshot(name, true);
            }
            Message::ChangeVoters { id, change } => {
                let token = RequestToken(env.id());
                self.asked.insert(token, (from, id));
                env.with_ctx(|ctx| self.core.change_voters(token, *change, ctx));
            }
            Message::Command { id, command } => {
                self.command(env, (from, id), *command);
                if env.has_bug(InjectedBug::ApplyUncommitted) {
                    self.publish_early(env, disk);
                }
            }
            Message::BrokerGone => {
                if let Some(epoch) = self.heard.remove(&from) {
                    let evidence = BrokerLossEvidence::RefusedConnection;
                    let lost = Command::BrokerLost { id: from, epoch, since: env.now, evidence };
                    let token = RequestToken(env.id());
                    env.with_ctx(|ctx| self.core.command(token, lost, ctx));
                }
            }
            Message::ListReassignments { id } if self.core.status().is_active => {
                let image = Arc::new(self.core.committed().image.clone());
                env.send(from, Message::MetadataResponse { id, image });
            }
            Message::FetchLog { id, request } => self.fetch_log(env, (from, id), request),
            Message::FetchSnapshot { id, request } => {
                let response = Box::new(self.fetch_snapshot(&disk.quorum, &request));
                env.send(from, Message::SnapshotFetched { id, response });
            }
            _ => {}
        }
        self.process(env, disk);
    }

    /// Tells the core that another controller is alive, like `Event::PeerAnnounced` of `ottla-raft`.
    fn note_alive(&mut self, id: Addr, directory_id: Uuid, raft_id: Option<u64>) {
        if self.others.contains(&id) {
            self.core.record_peer(PeerInfo { id, directory_id, endpoints: voter(id).endpoints }, raft_id);
        }
    }

    /// Announces this controller while no leader is known, and reports snapshots that have timed out as
    /// failed.
    fn announce_and_clean_up(&mut self, env: &mut Env<'_>) {
        if self.next_announcement <= env.now {
            self.next_announcement = env.now.plus(ANNOUNCE_MS);
            if self.leader().is_none() {
                self.others.iter().for_each(|other| env.send(*other, Message::Announce(self.directory)));
            }
        }
        let lost: Vec<u64> =
            self.snapshots.iter().filter(|(_, until)| **until <= env.now).map(|(name, _)| *name).collect();
        for name in lost {
            self.snapshots.remove(&name);
            self.core.report_snapshot(name, false);
        }
    }

    /// Publishes metadata records before they are committed. This is the injected bug `apply-uncommitted`.
    fn publish_early(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        let decided = faulty_controller::take_records();
        if decided.is_empty() {
            return;
        }
        let epoch = self.core.status().epoch;
        let count = i64::try_from(decided.len()).expect("few");
        let mut metadata = vec![MetadataEntry::batch(epoch, env.wall)];
        metadata.extend(decided);
        let base = disk.quorum.end();
        env.note(Observation::MetadataCommitted { from: disk.quorum.metadata.len() });
        disk.quorum.metadata.push(Arc::new(MetadataBatch { base, next: base + count, epoch, metadata }));
        disk.quorum.premature += 1;
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        self.announce_and_clean_up(env);
        self.process(env, disk);
    }

    pub(crate) fn deadline(&self) -> Option<Millis> {
        let waiting = self.waiting.iter().map(|waiting| waiting.deadline);
        let announcement = (!self.others.is_empty()).then_some(self.next_announcement);
        let own = self.core.deadline().into_iter().chain(announcement);
        own.chain(waiting).chain(self.snapshots.values().copied()).min()
    }

    fn process(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        let mut messages = Vec::new();
        let mut answers = Vec::new();
        let mut first_new: Option<usize> = None;
        let log = disk.quorum.disk.clone();
        let mut changed = Vec::new();
        let core = &mut self.core;
        let settled = env.with_ctx(|ctx| {
            core.process(ctx, &mut |output| match output {
                Output::Send(more) => messages.extend(more),
                // A snapshot may replace these batches before the call returns.
                Output::Committed(state) => {
                    let from = disk.quorum.follow(&log, state.image.position.offset + 1);
                    first_new = Some(first_new.map_or(from, |first| first.min(from)));
                }
                Output::Response(token, answer) => answers.push((token, answer)),
                Output::VoterChangeResult(token, result) => changed.push((token, result)),
                Output::Addresses(_) | Output::Audited(_) => {}
            })
        });
        if let Err(error) = settled {
            panic!("the controller failed: {error}");
        }
        for message in messages {
            if let Some(to) = node_of(message.to) {
                if message.msg_type == MessageType::MsgSnapshot as i32 {
                    self.snapshots.insert(message.to, env.now.plus(SNAPSHOT_MS));
                }
                env.send(to, Message::Raft(self.directory, Arc::new(message)));
            }
        }
        if let Some(from) = first_new {
            env.note(Observation::MetadataCommitted { from });
            self.publish(env);
        }
        let status = self.core.status();
        if status.is_active && status.epoch != self.active_term {
            self.active_term = status.epoch;
            env.note(Observation::Active { term: status.epoch });
        }
        for (token, result) in changed {
            if let Some((to, id)) = self.asked.remove(&token) {
                env.send(to, Message::VotersChanged { id, result: result.map_err(|error| error.code) });
            }
        }
        for (token, answer) in answers {
            let answer = match answer {
                Ok(answer) => Ok(Box::new(answer)),
                Err(SubmitError::NotLeader { leader }) => Err(leader),
                Err(_) => Err(None),
            };
            self.answer(env, token, answer);
        }
        self.serve_observers(env, &disk.quorum);
    }

    /// Passes the committed metadata to the broker of this process, if there is one.
    fn publish(&self, env: &mut Env<'_>) {
        if self.has_broker {
            env.send(env.node, Message::Committed(Arc::new(self.core.committed().image.clone())));
        }
    }

    fn answer(
        &mut self,
        env: &mut Env<'_>,
        token: RequestToken,
        answer: Result<Box<CommandResponse>, Option<NodeId>>,
    ) {
        if let Some((to, id)) = self.asked.remove(&token) {
            env.send(to, Message::Answer { id, answer });
        }
    }
}
