//! A broker: the real cores of replicas and coordinators, and its communication with other nodes.
//!
//! Simulates `ottla-replica-manager`, `ottla-coordinator-manager` and the broker's life cycle without threads
//! and sockets.

mod coordinator;
mod deletion;
mod dirs;
mod feed;
mod fetch;
mod groups;
mod held;
mod hosting;
mod isr;
mod lifecycle;
mod queues;
mod remote_reads;
mod repair;
mod serve;
mod sessions;
mod share_states;
mod standing;
mod tiers;
mod transactions;
mod withdrawal;
mod writes;

use std::{collections::BTreeMap, sync::Arc};

use ottla_groups::{self as groups_core, Groups};
use ottla_metadata::Image;
use ottla_replica_core::{Event, IsrProposal, refused::Refused, standing::Standing};
use ottla_share_core::state::ShareStates;
use ottla_transactions::Transactions;
use ottla_types::{ErrorCode, Millis, NodeId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use crate::{
    balancer::Described,
    disk::Disk,
    env::{Addr, Env, Note},
    message::Message,
    replica::{Done, Replica, Ticket},
};

pub(crate) use coordinator::ShardId;
pub(crate) use deletion::RETENTION_BYTES;
pub(crate) use hosting::{CORDONED_DIRS, UNCLEAN_ELECTION, rules};
pub(crate) use lifecycle::{CLUSTER, Lifecycle};
pub(crate) use serve::no_records;
pub(crate) use transactions::MarkerResult;
pub(crate) use writes::Write;

/// Longest time to wait for a response.
pub(crate) const REQUEST_TIMEOUT_MS: i64 = 500;

/// An outstanding request to a controller.
#[derive(Debug)]
pub(crate) struct Asked {
    id: u64,
    deadline: Millis,
}

pub(crate) struct Broker {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Uuid,
    pub(crate) lifecycle: Lifecycle,
    /// The broker epoch that the controller assigned. -1 before that.
    pub(crate) epoch: i64,
    previous_epoch: i64,
    /// True if the last process on this disk did not stop cleanly.
    has_crashed: bool,
    /// All nodes with a controller.
    controllers: Vec<NodeId>,
    /// The node that is believed to be the active controller.
    pub(crate) hint: NodeId,
    asked: Option<Asked>,
    next_heartbeat: Millis,
    standing: Standing,
    /// Time of the next tick of the standing. `None` in runs without its rules.
    next_tick: Option<Millis>,
    /// `None` if this process is also a controller, which passes on its metadata.
    feed: Option<feed::Feed>,
    /// This broker's epoch in the latest metadata, perhaps that of an earlier run.
    last_epoch: i64,
    /// The metadata that this broker acts on. Empty before it is registered.
    pub(crate) image: Arc<Image>,
    pub(crate) replicas: BTreeMap<TopicPartitionId, Replica>,
    fetchers: BTreeMap<NodeId, fetch::Fetcher>,
    proposals: BTreeMap<TopicPartitionId, IsrProposal>,
    altering: Option<isr::Altering>,
    alter_retry: Millis,
    parked: Vec<serve::Parked>,
    refused: Refused,
    /// The fetch session of each follower.
    sessions: BTreeMap<NodeId, sessions::Session>,
    deletions: Vec<deletion::Deletion>,
    /// By partition of `__consumer_offsets`.
    groups: BTreeMap<i32, coordinator::Led<Groups>>,
    group_work: Vec<groups::Running>,
    /// By partition of `__transaction_state`.
    transactions: BTreeMap<i32, coordinator::Led<Transactions>>,
    transaction_parts: transactions::TransactionParts,
    /// By partition of `__share_group_state`.
    share_states: BTreeMap<i32, coordinator::Led<ShareStates>>,
    state_store: share_states::StateStore,
    queues: BTreeMap<TopicPartitionId, queues::Queue>,
    hang: Option<withdrawal::Hang>,
    failed_dir: Option<Uuid>,
    /// The requested log dirs of replicas that do not exist yet.
    wanted_dirs: BTreeMap<TopicPartition, usize>,
    assignments: withdrawal::Assignments,
    repairs: BTreeMap<TopicPartitionId, repair::Case>,
    tiers: tiers::Tiers,
    next_checkpoint: Millis,
    /// The tickets of stopped replicas.
    done: Vec<Done>,
}

impl Broker {
    /// Starts a process on its disk.
    pub(crate) fn start(env: &mut Env<'_>, disk: &mut Disk, controllers: &[NodeId]) -> Self {
        let id = env.node;
        let random = env.with_ctx(|ctx| ctx.random_u128());
        let incarnation = uuid::Builder::from_custom_bytes(random.to_be_bytes()).into_uuid();
        let has_crashed = disk.clean.is_none();
        let previous_epoch = disk.recover(env).unwrap_or(-1);
        let combined = controllers.contains(&id);
        let hint = if combined { id } else { controllers[env.rng.index(controllers.len())] };
        Self {
            id,
            incarnation,
            lifecycle: Lifecycle::Registering,
            epoch: -1,
            previous_epoch,
            has_crashed,
            controllers: controllers.to_vec(),
            hint,
            asked: None,
            next_heartbeat: env.now,
            standing: standing::new(env.now),
            next_tick: env.variant.cuts.then_some(env.now),
            feed: (!combined).then(|| feed::Feed::new(env, controllers)),
            last_epoch: -1,
            image: Arc::new(Image::new()),
            replicas: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            proposals: BTreeMap::new(),
            altering: None,
            alter_retry: env.now,
            parked: Vec::new(),
            refused: Refused::default(),
            sessions: BTreeMap::new(),
            deletions: Vec::new(),
            groups: BTreeMap::new(),
            group_work: Vec::new(),
            transactions: BTreeMap::new(),
            transaction_parts: transactions::TransactionParts::new(env),
            share_states: BTreeMap::new(),
            state_store: share_states::StateStore::default(),
            queues: BTreeMap::new(),
            hang: None,
            failed_dir: None,
            wanted_dirs: BTreeMap::new(),
            assignments: withdrawal::Assignments::default(),
            repairs: BTreeMap::new(),
            tiers: tiers::Tiers::default(),
            next_checkpoint: env.now.plus(500),
            done: Vec::new(),
        }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, disk: &mut Disk, from: Addr, message: Message) {
        self.watch_disk(env, disk);
        match message {
            Message::Answer { id, answer } => {
                self.answered(env, id, answer);
                self.take_answers(env, disk);
            }
            Message::Committed(image) => self.on_metadata(env, disk, image),
            Message::LogFetched { .. } | Message::SnapshotFetched { .. } => {
                if let Some(image) = self.feed.as_mut().and_then(|feed| feed.answered(env, message)) {
                    self.on_metadata(env, disk, image);
                }
            }
            Message::Fetch { id, reader, partitions } => {
                self.serve_fetch(env, disk, (from, id), (reader, None), partitions)
            }
            Message::Fetched { id, partitions } => {
                self.repairs.values_mut().for_each(|case| case.fetched(id, &partitions))
            }
            Message::Replicate { id, broker_epoch, request } => {
                self.serve_follower(env, disk, (from, id), broker_epoch, request)
            }
            Message::Locate { id, partitions } => self.serve_ranges(env, disk, (from, id), partitions),
            Message::Replicated { .. } | Message::Located { .. } => {
                self.leader_answered(env, disk, from, message)
            }
            Message::Produce { turn, id, tp, batch } => {
                self.produce(env, disk, (from, id), (turn.connection, tp), &batch)
            }
            Message::DeleteRecords { id, tp, before } => {
                self.delete_records(env, disk, (from, id), tp, before)
            }
            Message::Group { id, partition, command } => {
                self.submit::<Groups>(env, disk, (from, id), partition, *command)
            }
            Message::Transaction { id, partition, command } => {
                self.transaction(env, disk, (from, id), partition, *command)
            }
            Message::Write { id, producer, adds, write } => {
                self.write(env, disk, (from, id), (producer, adds), *write)
            }
            Message::TransactionAnswer { id, answer } => self.joined(env, disk, id, answer),
            Message::WriteMarkers { id, markers } => self.write_markers(env, disk, (from, id), markers),
            Message::MarkersWritten { id, results } => self.markers_written(env, disk, id, results),
            Message::Share { id, request } => self.serve_share(env, disk, (from, id), request),
            Message::ShareState { id, partition, command } => {
                self.submit::<ShareStates>(env, disk, (from, id), partition, *command)
            }
            Message::ShareStateAnswer { id, answer } => self.state_answered(env, id, answer),
            // This broker writes markers as a client of itself, and dead letters as a client of any broker.
            Message::Produced { id, result } => {
                if result.is_ok() {
                    self.queues.values_mut().for_each(|queue| queue.letters_written(id));
                }
                self.marker_written(env, id, result.err().unwrap_or(ErrorCode::NONE))
            }
            Message::GroupAnswer { id, answer } => match answer.map(|answer| *answer) {
                Ok(groups_core::Answer::Done(error)) | Err(error) => self.marker_written(env, id, error),
                Ok(groups_core::Answer::ShareDescribe(Ok(group))) => {
                    self.state_store.group_answered(env, id, &group)
                }
                Ok(_) => {}
            },
            Message::Metadata { id } => {
                let image = Arc::clone(&self.image);
                env.send(from, Message::MetadataIs { id, image });
            }
            Message::MetadataIs { image, .. } => self.probe_answered(from, &image),
            // A broker listens only when it has its metadata.
            Message::Describe { id } if self.image.position.offset >= 0 => {
                let described = Described::new(env, disk, self.image.configs.broker(self.id));
                env.send(from, Message::Described { id, described });
            }
            Message::MoveToDir { name, dir } => self.move_to_dir(env, disk, name, dir),
            Message::Disconnected => self.disconnected(env, from),
            _ => {}
        }
        self.follow_up(env, disk);
    }

    /// Ends the wait for responses over a broken connection.
    fn disconnected(&mut self, env: &mut Env<'_>, from: Addr) {
        self.transaction_parts.disconnected(env, from);
        if self.hint == from {
            if let Some(asked) = &mut self.asked {
                asked.deadline = env.now;
            }
            if let Some(altering) = &mut self.altering {
                altering.deadline = env.now;
            }
        }
        if let Some(feed) = &mut self.feed {
            feed.disconnected(env.now, from);
        }
        if let Some(fetcher) = self.fetchers.get_mut(&from) {
            fetcher.disconnected(env.now);
        }
    }

    /// Runs everything that is due.
    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        self.watch_disk(env, disk);
        self.tick_standing(env);
        let tps: Vec<TopicPartitionId> =
            if env.hangs { Vec::new() } else { self.replicas.keys().copied().collect() };
        for tp in tps {
            self.with_replica(env, disk, tp, |replica, env, log| replica.on_time(env, log));
        }
        if self.next_checkpoint <= env.now {
            self.next_checkpoint = env.now.plus(500);
            if !env.hangs {
                self.checkpoint(env, disk);
                self.delete_old_batches(env, disk);
            }
        }
        self.shards_on_time::<Groups>(env, disk);
        self.finish_group_work(env, disk);
        self.shards_on_time::<Transactions>(env, disk);
        self.transactions_on_time(env, disk);
        self.shards_on_time::<ShareStates>(env, disk);
        self.follow_up(env, disk);
    }

    /// Stores the high watermarks, and scrubs. Less often, syncs rolled segments and stores the recovery
    /// points.
    fn checkpoint(&self, env: &mut Env<'_>, disk: &mut Disk) {
        let flushes = env.rng.permille(200);
        let stores = env.rng.permille(300);
        for (tp, replica) in &self.replicas {
            let Some(log) = disk.logs.get_mut(tp) else { continue };
            log.checkpoint_high_watermark(replica.partition.high_watermark());
            log.scrub(env);
            if flushes {
                log.sync_rolled();
            }
            if stores {
                log.checkpoint_recovery_point();
            }
        }
    }

    /// Sends acknowledgements, answers waiting fetches and sends new requests, after every event.
    fn follow_up(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        if env.variant.tiers {
            self.run_tiers(env, disk);
        }
        self.run_queues(env);
        self.ask_share_coordinators(env, disk);
        loop {
            let mut done = std::mem::take(&mut self.done);
            self.replicas.values_mut().for_each(|replica| done.append(&mut replica.done));
            if done.is_empty() {
                break;
            }
            for (tp, ticket, code) in done {
                self.acknowledge(env, disk, tp, ticket, code);
            }
        }
        self.serve_parked(env, disk);
        self.answer_deletions(env);
        self.ask_controller(env, disk);
        if let Some(feed) = &mut self.feed {
            feed.ask(env);
        }
        self.send_proposals(env, disk);
        if !env.hangs {
            self.run_scrubs(env, disk);
            self.run_repairs(env, disk);
            self.run_fetchers(env, disk);
        }
        self.report_dirs(env, disk);
    }

    fn acknowledge(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        tp: TopicPartitionId,
        ticket: Ticket,
        code: ErrorCode,
    ) {
        match ticket {
            Ticket::Produce { to, id, base_offset } => {
                let result = if code == ErrorCode::NONE { Ok(base_offset) } else { Err(code) };
                if result.is_ok() {
                    env.note(Note::Served { topic: tp.topic, position: self.image.position.offset });
                }
                env.send(to, Message::Produced { id, result });
            }
            Ticket::Records { shard, position } if code == ErrorCode::NONE => {
                self.records_durable::<Groups>(env, disk, shard, position);
                self.records_durable::<Transactions>(env, disk, shard, position);
                self.records_durable::<ShareStates>(env, disk, shard, position);
            }
            // Leadership is lost, and the shard was dropped with it.
            Ticket::Records { .. } => {}
        }
    }

    fn tell(&mut self, env: &mut Env<'_>, disk: &mut Disk, tp: TopicPartitionId, event: Event) {
        self.with_replica(env, disk, tp, |replica, env, log| replica.on(env, log, event));
    }

    /// Runs `work` on a replica. Keeps the proposed in-sync set.
    fn with_replica(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        tp: TopicPartitionId,
        work: impl FnOnce(&mut Replica, &mut Env<'_>, &mut crate::log::Log) -> Option<IsrProposal>,
    ) {
        let (Some(replica), Some(log)) = (self.replicas.get_mut(&tp), disk.logs.get_mut(&tp)) else { return };
        if let Some(proposal) = work(replica, env, log) {
            self.proposals.insert(tp, proposal);
        }
    }

    /// Returns when [`on_time`](Self::on_time) must be called next.
    pub(crate) fn deadline(&self) -> Millis {
        let asked = self.asked.iter().map(|asked| asked.deadline);
        let heartbeat = self.asked.is_none().then_some(self.next_heartbeat);
        let feed = self.feed.as_ref().map(feed::Feed::deadline);
        let alter = match &self.altering {
            Some(altering) => Some(altering.deadline),
            None => (!self.proposals.is_empty()).then_some(self.alter_retry),
        };
        let fetchers = self.fetchers.values().filter_map(fetch::Fetcher::deadline);
        let parked = self.parked.iter().map(|parked| parked.deadline);
        let replicas = self.replicas.values().filter_map(Replica::deadline);
        let shards = self.groups.values().filter_map(coordinator::Led::deadline);
        let shards = shards.chain(self.transactions.values().filter_map(coordinator::Led::deadline));
        let shards = shards.chain(self.transaction_parts.deadline());
        let shards = shards.chain(self.group_work.iter().map(|running| running.done_at));
        let shards = shards.chain(self.share_states.values().filter_map(coordinator::Led::deadline));
        let shards = shards.chain(self.queues.values().filter_map(queues::Queue::deadline));
        let own =
            [heartbeat, self.next_tick, feed, alter, self.state_store.deadline(), Some(self.next_checkpoint)]
                .into_iter()
                .flatten();
        let on_disk = if self.hang.is_none() { fetchers.chain(replicas).min() } else { None };
        let all = asked.chain(own).chain(on_disk).chain(parked).chain(shards);
        all.min().expect("the next checkpoint is always planned")
    }
}
