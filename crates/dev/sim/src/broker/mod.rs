//! A broker: the real cores of replicas and coordinators, and its communication with other nodes.
//!
//! Simulates `ottla-replica-manager`, `ottla-coordinator-manager` and the broker's life cycle without threads
//! and sockets.

mod connectivity;
mod coordinator;
mod deletion;
mod dirs;
mod eligibility;
mod fetch;
mod groups;
mod hosting;
mod isr;
mod lifecycle;
mod metadata_fetcher;
mod mirror;
mod pending_leader;
mod queues;
mod remote_reads;
mod repair;
mod requests;
mod serve;
mod sessions;
mod share_states;
mod tasks;
mod tiers;
mod transactions;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_groups::{self as groups_core, Groups};
use ottla_metadata::Image;
use ottla_replica_core::{Event, refused::RecentRefusals};
use ottla_share_state::state::ShareStates;
use ottla_transactions::{MarkerQueue, ProducerIds, Transactions};
use ottla_types::{ErrorCode, Millis, NodeId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use crate::{
    balancer::BrokerDescription,
    disk::Disk,
    env::{Addr, Env, Observation},
    log::Log,
    message::Message,
    mirroring::OUTSIDE,
    replica::{CompletedAck, PendingAck, Replica},
};

pub(crate) use coordinator::{ShardId, marker_batch};
pub(crate) use deletion::RETENTION_BYTES;
pub(crate) use hosting::{CORDONED_DIRS, UNCLEAN_ELECTION, rules};
pub(crate) use lifecycle::CLUSTER;
pub(crate) use requests::REQUEST_TIMEOUT_MS;
use requests::{InFlightRequest, ResponseHandler};
pub(crate) use serve::no_records;
pub(crate) use transactions::MarkerResult;
pub(crate) use writes::Write;

/// The sender of a request, and the id of that request.
pub(crate) type ReplyTo = (Addr, u64);

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) id: NodeId,
    /// The node's disk, which the broker holds only while it handles an event. Between events the node owns
    /// it, because the disk outlives the process.
    disk: Disk,
    pub(crate) incarnation: Uuid,
    /// True while this broker waits for the controller's permission to exit.
    is_leaving: bool,
    /// The broker epoch that the controller assigned. -1 before that.
    pub(crate) epoch: i64,
    previous_epoch: i64,
    /// True if the last process on this disk did not shut down cleanly.
    has_crashed: bool,
    /// All nodes with a controller.
    controllers: Vec<NodeId>,
    /// The node that is believed to be the active controller.
    pub(crate) controller_hint: NodeId,
    requests: Vec<(InFlightRequest, ResponseHandler)>,
    /// Time of the next registration or heartbeat. `None` while one is outstanding.
    next_heartbeat: Option<Millis>,
    connectivity: connectivity::OwnConnectivity,
    /// Time of the next connectivity check. `None` in runs that do not simulate these checks.
    next_tick: Option<Millis>,
    /// `None` if this process is also a controller, which passes on its metadata.
    metadata_fetcher: Option<metadata_fetcher::MetadataFetcher>,
    /// This broker's epoch in the latest metadata, which may be the epoch of an earlier process.
    last_epoch: i64,
    /// The metadata that this broker acts on. Empty before it is registered.
    pub(crate) image: Arc<Image>,
    pub(crate) replicas: BTreeMap<TopicPartitionId, Replica>,
    fetchers: BTreeMap<NodeId, fetch::Fetcher>,
    /// Earliest time of the next AlterPartition. `None` while one is outstanding.
    next_proposals: Option<Millis>,
    parked: Vec<serve::DelayedFetch>,
    refused: RecentRefusals,
    /// The fetch session of each follower.
    sessions: BTreeMap<NodeId, sessions::Session>,
    deletions: Vec<deletion::Deletion>,
    /// By partition of `__consumer_offsets`.
    groups: BTreeMap<i32, coordinator::LeaderShard<Groups>>,
    group_work: Vec<groups::BackgroundComputation>,
    /// By partition of `__transaction_state`.
    transactions: BTreeMap<i32, coordinator::LeaderShard<Transactions>>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    markers: MarkerQueue<ShardId>,
    writing: Vec<writes::MarkerWrite>,
    /// By partition of `__share_group_state`.
    share_states: BTreeMap<i32, coordinator::LeaderShard<ShareStates>>,
    state_store: share_states::StateStore,
    queues: BTreeMap<TopicPartitionId, queues::Queue>,
    hang: Option<eligibility::Hang>,
    /// The log directories that were requested for replicas that do not exist yet.
    wanted_dirs: BTreeMap<TopicPartition, usize>,
    /// Replicas whose log directories the controller may not know.
    unreported: BTreeSet<TopicPartitionId>,
    /// Replicas that mark themselves ineligible because they have lost synced records.
    broken: BTreeSet<TopicPartitionId>,
    /// Earliest time of the next AssignReplicasToDirs. `None` while one is outstanding.
    next_dirs: Option<Millis>,
    repairs: BTreeMap<TopicPartitionId, repair::ReplicaRepair>,
    tiers: tiers::Tiers,
    link: mirror::MirrorTasksState,
    tasks: Vec<tasks::Task>,
    next_checkpoint: Millis,
}

impl Broker {
    /// Starts a broker process on the node's disk.
    pub(crate) fn start(env: &mut Env<'_>, disk: &mut Disk, controllers: &[NodeId]) -> Self {
        let random = env.with_ctx(|ctx| ctx.random_u128());
        let has_crashed = disk.clean.is_none();
        let combined = controllers.contains(&env.node);
        Self {
            id: env.node,
            incarnation: uuid::Builder::from_custom_bytes(random.to_be_bytes()).into_uuid(),
            epoch: -1,
            previous_epoch: disk.recover(env).unwrap_or(-1),
            has_crashed,
            controllers: controllers.to_vec(),
            controller_hint: if combined { env.node } else { controllers[env.rng.index(controllers.len())] },
            next_heartbeat: Some(env.now),
            next_proposals: Some(env.now),
            next_dirs: Some(env.now),
            next_tick: env.variant.blocks_ports.then_some(env.now),
            metadata_fetcher: (!combined).then(|| metadata_fetcher::MetadataFetcher::new(env, controllers)),
            last_epoch: -1,
            producer_ids: transactions::producer_ids(env),
            next_checkpoint: env.now.plus(500),
            ..Self::default()
        }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, disk: &mut Disk, from: Addr, message: Message) {
        self.on_event(env, disk, |broker, env| broker.receive(env, from, message));
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        self.on_event(env, disk, Self::run_due);
    }

    fn on_event(&mut self, env: &mut Env<'_>, disk: &mut Disk, work: impl FnOnce(&mut Self, &mut Env<'_>)) {
        std::mem::swap(&mut self.disk, disk);
        self.watch_disk(env);
        work(self, env);
        self.follow_up(env);
        std::mem::swap(&mut self.disk, disk);
    }

    fn receive(&mut self, env: &mut Env<'_>, from: Addr, message: Message) {
        if self.tasks.iter().any(|task| task.offer(from, &message)) {
            return;
        }
        match message {
            Message::Answer { id, .. }
            | Message::FollowerFetchResponse { id, .. }
            | Message::ListOffsetsResponse { id, .. }
            | Message::LogFetched { id, .. }
            | Message::SnapshotFetched { id, .. }
            | Message::TransactionAnswer { id, .. }
            | Message::MarkersWritten { id, .. } => self.end_request(env, id, message),
            Message::Committed(image) => self.on_metadata(env, image),
            Message::Fetch { id, reader, partitions } => {
                self.serve_fetch(env, (from, id), reader, partitions)
            }
            Message::Fetched { id, partitions } => {
                self.repairs.values_mut().for_each(|case| case.fetched(id, &partitions))
            }
            Message::FollowerFetch { id, broker_epoch, request } => {
                self.serve_follower(env, (from, id), broker_epoch, request)
            }
            Message::ListOffsets { id, partitions } => self.serve_ranges(env, (from, id), partitions),
            Message::Produce { turn, id, tp, batch } => {
                self.produce(env, (from, id), (turn.connection, tp), &batch)
            }
            Message::DeleteRecords { id, tp, before } => self.delete_records(env, (from, id), tp, before),
            Message::Group { id, partition, command } => {
                self.submit::<Groups>(env, (from, id), partition, *command)
            }
            Message::Transaction { id, partition, command } => {
                self.transaction(env, (from, id), partition, *command)
            }
            Message::Write { id, producer, adds, write } => {
                self.write(env, (from, id), producer, adds, *write)
            }
            Message::WriteMarkers { id, markers } => self.write_markers(env, (from, id), markers),
            Message::Share { id, request } => self.serve_share(env, (from, id), request),
            Message::ShareState { id, partition, command } => {
                self.submit::<ShareStates>(env, (from, id), partition, *command)
            }
            Message::ShareStateAnswer { id, answer } => self.state_answered(env, id, answer.map(|it| *it)),
            // This broker writes markers as a client of itself, and dead letters as a client of any broker.
            Message::Produced { id, result } => {
                if result.is_ok() {
                    self.queues.values_mut().for_each(|queue| queue.letters_written(id));
                }
                self.marker_written(env, id, result.err().unwrap_or(ErrorCode::NONE))
            }
            Message::GroupAnswer { id, answer } => match answer.map(|answer| *answer) {
                Ok(groups_core::GroupResponse::Done(error)) | Err(error) => {
                    self.marker_written(env, id, error)
                }
                Ok(groups_core::GroupResponse::ShareDescribe(Ok(group))) => {
                    self.state_store.group_answered(env, id, &group)
                }
                Ok(_) => {}
            },
            Message::Metadata { id } => {
                env.send(from, Message::MetadataResponse { id, image: self.image.clone() })
            }
            Message::MetadataResponse { image, .. } if from < OUTSIDE => self.probe_answered(from, &image),
            // A broker does not accept requests until it has its metadata.
            Message::Describe { id } if self.image.position.offset >= 0 => {
                let described = BrokerDescription::new(env, &self.disk, self.image.configs.broker(self.id));
                env.send(from, Message::Described { id, described });
            }
            Message::Mirror { id, request } => self.serve_mirror(env, (from, id), request),
            Message::MoveToDir { name, dir } => self.move_to_dir(env, name, dir),
            Message::Disconnected => self.disconnected(env.now, from),
            _ => {}
        }
    }

    /// Runs everything that is due.
    fn run_due(&mut self, env: &mut Env<'_>) {
        self.tick_connectivity(env);
        if !env.hangs {
            self.each_replica().for_each(|(replica, log)| replica.on_time(env, log));
        }
        if self.next_checkpoint <= env.now {
            self.next_checkpoint = env.now.plus(500);
            if !env.hangs {
                self.checkpoint(env);
                self.delete_old_batches(env);
            }
        }
        self.shards_on_time::<Groups>(env);
        self.finish_group_work(env);
        self.shards_on_time::<Transactions>(env);
        let due = self.markers.due(env.now);
        self.send_markers(env, due);
        self.shards_on_time::<ShareStates>(env);
    }

    /// Checkpoints the high watermarks and scrubs the logs. At random, it also checkpoints the journals,
    /// syncs the rolled segments, and checkpoints the recovery points.
    fn checkpoint(&mut self, env: &mut Env<'_>) {
        let flushes = env.rng.permille(200);
        let stores = env.rng.permille(300);
        for (replica, log) in self.each_replica() {
            log.checkpoint_high_watermark(replica.partition.high_watermark());
            log.scrub(env);
            if flushes {
                log.checkpoint_journal(env);
                log.sync_rolled();
            }
            if stores {
                log.checkpoint_recovery_point();
            }
        }
    }

    /// Runs after every event to send acknowledgements, complete delayed fetches and send new requests.
    fn follow_up(&mut self, env: &mut Env<'_>) {
        while let Some((asked, _)) = self.requests.iter().find(|(asked, _)| asked.deadline <= env.now) {
            self.end_request(env, asked.id, Message::Disconnected);
        }
        if env.variant.tiers {
            self.run_tiers(env);
        }
        if env.variant.mirrors {
            self.run_mirror(env);
        }
        self.run_queues(env);
        self.ask_share_coordinators(env);
        while let Some(done) = self.replicas.values_mut().find_map(|replica| replica.done.pop_front()) {
            self.acknowledge(env, done);
        }
        self.serve_parked(env);
        self.answer_deletions(env);
        self.send_heartbeat(env);
        self.fetch_metadata(env);
        self.send_proposals(env);
        if !env.hangs {
            self.run_scrubs(env);
            self.run_repairs(env);
            self.run_fetchers(env);
        }
        self.report_dirs(env);
    }

    fn acknowledge(&mut self, env: &mut Env<'_>, (tp, pending_ack, code): CompletedAck) {
        match pending_ack {
            PendingAck::Produce((to, id), base_offset) => {
                let result = if code == ErrorCode::NONE { Ok(base_offset) } else { Err(code) };
                if result.is_ok() {
                    env.note(Observation::Served { topic: tp.topic, position: self.image.position.offset });
                }
                env.send(to, Message::Produced { id, result });
            }
            PendingAck::Records(shard, position) if code == ErrorCode::NONE => {
                self.records_durable::<Groups>(env, shard, position);
                self.records_durable::<Transactions>(env, shard, position);
                self.records_durable::<ShareStates>(env, shard, position);
            }
            // Leadership is lost, and the shard was dropped with it.
            PendingAck::Records(..) => {}
        }
    }

    fn notify_replica(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, event: Event) {
        if let Some((replica, log)) = self.replica(tp) {
            replica.on(env, log, event);
        }
    }

    fn replica(&mut self, tp: TopicPartitionId) -> Option<(&mut Replica, &mut Log)> {
        self.replicas.get_mut(&tp).zip(self.disk.logs.get_mut(&tp))
    }

    fn each_replica(&mut self) -> impl Iterator<Item = (&mut Replica, &mut Log)> {
        // Both maps are sorted by the same key.
        let mut logs = self.disk.logs.iter_mut().peekable();
        self.replicas.iter_mut().filter_map(move |(tp, replica)| {
            while logs.next_if(|it| it.0 < tp).is_some() {}
            Some((replica, logs.next_if(|it| it.0 == tp)?.1))
        })
    }

    /// Returns when [`on_time`](Self::on_time) must be called next.
    pub(crate) fn deadline(&self) -> Millis {
        let asked = self.requests.iter().map(|(asked, _)| asked.deadline);
        let metadata_fetcher =
            self.metadata_fetcher.as_ref().and_then(|metadata_fetcher| metadata_fetcher.next_fetch);
        let alter = if self.replicas.values().any(|it| it.proposes) { self.next_proposals } else { None };
        let fetchers = self.fetchers.values().filter_map(fetch::Fetcher::deadline);
        let parked = self.parked.iter().map(|parked| parked.deadline);
        let replicas = self.replicas.values().filter_map(Replica::deadline);
        let shards = self.groups.values().filter_map(coordinator::LeaderShard::deadline);
        let shards = shards.chain(self.transactions.values().filter_map(coordinator::LeaderShard::deadline));
        let shards = shards.chain(self.markers.deadline());
        let shards = shards.chain(self.group_work.iter().map(|running| running.done_at));
        let shards = shards.chain(self.share_states.values().filter_map(coordinator::LeaderShard::deadline));
        let shards = shards.chain(self.queues.values().filter_map(queues::Queue::deadline));
        let own = [self.next_heartbeat, self.next_tick, metadata_fetcher, alter, self.state_store.deadline()];
        let on_disk = if self.hang.is_none() { fetchers.chain(replicas).min() } else { None };
        let all = asked.chain(own.into_iter().flatten()).chain(on_disk).chain(parked).chain(shards);
        all.chain(self.tasks.iter().map(tasks::Task::deadline)).fold(self.next_checkpoint, Millis::min)
    }
}
