//! Follower replication. Runs one instance of the real fetcher core for each leader that this broker follows.
//!
//! Simulates `fetcher/task.rs` and `fetcher/manager.rs` of `ottla-replica-manager`.

use std::ops::Range;

use ottla_metadata::Image;
use ottla_replica_core::{
    Event,
    fetcher::{FetchLimits, FetcherCore, PartitionFetch, Step},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use super::{Broker, InFlightRequest, ResponseHandler};
use crate::{
    InjectedBug,
    disk::Disk,
    env::Env,
    message::{FetchedPartition, Message},
    replica::SYNC_MS,
    tiering::LocalStart,
};

/// `replica.fetch.backoff.ms`.
const BACKOFF_MS: i64 = 80;
/// Maximum delay in ms until a background task has appended a partition's fetched records.
const APPEND_MS: i64 = 15;
/// The limits for runs that append in the background (`appends_later`). The records of any one partition
/// count as a full response.
const LIMITS: FetchLimits = FetchLimits { response_bytes: 1 << 20, appenders: 2, ..FetchLimits::KAFKA };

/// The replica fetcher for one leader.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) core: FetcherCore,
    activity: Activity,
    /// The time at which the fetcher must run again.
    wake: Option<Millis>,
    /// Fetched partitions that background tasks will append, each with the time of its append.
    appends: Vec<(Millis, PartitionFetch, FetchedPartition)>,
}

/// The step of the core that is in progress.
#[derive(Debug)]
enum Activity {
    Idle,
    Fetching(InFlightRequest),
    Locating(InFlightRequest),
    /// The logs are being synced up to these offsets. The sync completes at the given time.
    Syncing(Millis, Vec<(TopicPartitionId, Offset)>),
}

impl Fetcher {
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.appends.iter().map(|(due, ..)| *due).chain(self.wake).min()
    }

    /// Ends the current step if it is due. Otherwise returns when to check again.
    fn busy_until(&mut self, disk: &mut Disk, now: Millis) -> Option<Millis> {
        match &self.activity {
            Activity::Idle => {}
            Activity::Syncing(due, _) if *due > now => return Some(*due),
            Activity::Syncing(_, ends) => {
                for (tp, end) in ends {
                    disk.logs.get_mut(tp).into_iter().for_each(|log| log.make_durable(*end));
                }
            }
            Activity::Locating(asked) => return Some(asked.deadline),
            Activity::Fetching(asked) => {
                let at = self.core.interrupt_at(now).map_or(asked.deadline, |at| at.min(asked.deadline));
                if at > now || !self.core.wants_interrupt() {
                    return Some(at);
                }
                self.core.on_interrupted(now);
            }
        }
        self.activity = Activity::Idle;
        None
    }
}

impl Broker {
    /// Moves a replica to the fetcher of its leader, or to none.
    pub(super) fn follow(&mut self, env: &Env<'_>, tp: TopicPartitionId) {
        self.fetchers.values_mut().for_each(|fetcher| fetcher.core.remove(&tp));
        if let Some(replica) = self.replicas.get(&tp)
            && let Some((leader, epoch)) = replica.partition.follows()
        {
            let syncs = env.variant.always_syncs && !env.has_bug(InjectedBug::FollowerSkipsSync);
            let new = || Fetcher {
                core: FetcherCore::new(BACKOFF_MS).with_sync(syncs),
                activity: Activity::Idle,
                wake: None,
                appends: Vec::new(),
            };
            let fetcher = self.fetchers.entry(leader).or_insert_with(new);
            fetcher.core.assign(tp, epoch, replica.partition.position());
        }
        self.fetchers.retain(|_, fetcher| !fetcher.core.is_empty());
    }

    /// Tells a replica's fetcher that a repair has changed the log.
    pub(super) fn log_moved(&mut self, env: &Env<'_>, tp: TopicPartitionId) {
        let replica = &self.replicas[&tp];
        for fetcher in self.fetchers.values_mut() {
            fetcher.core.pause_without_full_progress(
                &tp,
                replica.partition.leader_epoch(),
                replica.partition.position(),
                env.now,
            );
        }
    }

    /// Starts new sessions with the leaders that have restarted since the image `before`.
    pub(super) fn reconnect_fetchers(&mut self, before: &Image) {
        for (leader, fetcher) in &mut self.fetchers {
            let epoch = |image: &Image| image.broker(*leader).map(|broker| broker.epoch);
            if epoch(before) != epoch(&self.image) {
                fetcher.core.reconnect();
                if matches!(fetcher.activity, Activity::Fetching(_)) {
                    fetcher.activity = Activity::Idle;
                }
            }
        }
    }

    /// Runs all fetchers. They send nothing before the broker is registered.
    pub(super) fn run_fetchers(&mut self, env: &mut Env<'_>) {
        for (leader, mut fetcher) in std::mem::take(&mut self.fetchers) {
            self.run_appends(env, leader, &mut fetcher);
            if self.epoch >= 0 {
                fetcher.wake = self.run_steps(env, leader, &mut fetcher);
            }
            self.fetchers.insert(leader, fetcher);
        }
    }

    /// Starts the core's next steps until one has to wait. Returns when to check again.
    fn run_steps(&mut self, env: &mut Env<'_>, leader: NodeId, fetcher: &mut Fetcher) -> Option<Millis> {
        let broker_epoch = self.epoch;
        loop {
            if let Some(until) = fetcher.busy_until(&mut self.disk, env.now) {
                return Some(until);
            }
            fetcher.activity = match fetcher.core.next(env.now) {
                Step::Wait(until) => return until,
                Step::ListOffsets(partitions) => {
                    Activity::Locating(InFlightRequest::send(env, leader, |id| Message::ListOffsets {
                        id,
                        partitions,
                    }))
                }
                Step::Sync(tps) => {
                    let ends = tps.into_iter().filter_map(|tp| Some((tp, self.disk.logs.get(&tp)?.end())));
                    Activity::Syncing(env.now.plus(env.rng.between(1, SYNC_MS)), ends.collect())
                }
                Step::Fetch(request) => {
                    let request = |id| Message::FollowerFetch { id, broker_epoch, request };
                    Activity::Fetching(InFlightRequest::send(env, leader, request))
                }
            };
            if let Activity::Fetching(asked) | Activity::Locating(asked) = fetcher.activity {
                self.requests.push((asked, ResponseHandler::Fetcher));
            }
        }
    }

    /// Runs the background appends that are due.
    fn run_appends(&mut self, env: &mut Env<'_>, leader: NodeId, fetcher: &mut Fetcher) {
        let now = env.now;
        for (_, sent, found) in fetcher.appends.extract_if(.., |(due, ..)| *due <= now) {
            let Some(own) = self.replicas.get(&found.tp).map(|it| &it.partition) else { continue };
            if own.follows() == Some((leader, sent.leader_epoch)) && own.position().log_end == sent.offset {
                self.append(env, &mut fetcher.core, sent, found);
            } else {
                fetcher.core.pause_without_full_progress(&found.tp, sent.leader_epoch, own.position(), now);
            }
        }
    }

    /// Handles the response to a fetcher's request.
    pub(super) fn leader_answered(&mut self, env: &mut Env<'_>, asked: InFlightRequest, response: Message) {
        let activity = self.fetchers.get(&asked.to).map(|fetcher| &fetcher.activity);
        if !matches!(activity, Some(Activity::Fetching(it) | Activity::Locating(it)) if it.id == asked.id) {
            return;
        }
        let Some(mut fetcher) = self.fetchers.remove(&asked.to) else { return };
        fetcher.activity = Activity::Idle;
        let core = &mut fetcher.core;
        match response {
            Message::FollowerFetchResponse { session, partitions, .. } => {
                if core.on_response(env.now, session.err().unwrap_or(ErrorCode::NONE), session.unwrap_or(0)) {
                    self.dispatch_fetched(env, &mut fetcher, partitions);
                }
            }
            Message::ListOffsetsResponse { ranges, local_starts, .. } => {
                ranges.into_iter().for_each(|range| self.locate(env, core, range, &local_starts));
            }
            _ => core.request_failed(env.now),
        }
        self.fetchers.insert(asked.to, fetcher);
    }

    /// Passes the partitions of a response to their replicas, either immediately or through a background
    /// append.
    fn dispatch_fetched(
        &mut self,
        env: &mut Env<'_>,
        fetcher: &mut Fetcher,
        partitions: Vec<FetchedPartition>,
    ) {
        let Fetcher { core, appends, .. } = fetcher;
        let hands_over = env.variant.appends_later && {
            let with_records = partitions.iter().filter(|found| !found.batches.is_empty());
            let sizes: Vec<_> = with_records.map(|found| (found.tp, LIMITS.partition_bytes)).collect();
            core.set_limits(LIMITS);
            core.record_response_sizes(&sizes, |_| false)
        };
        for found in partitions {
            let Some(sent) = core.check(&found.tp, found.error, env.now) else { continue };
            if hands_over && !found.batches.is_empty() && found.log_start <= sent.log_start {
                core.hand_over(&found.tp, sent.leader_epoch);
                appends.push((env.now.plus(env.rng.between(1, APPEND_MS)), sent, found));
            } else {
                self.append(env, core, sent, found);
            }
        }
    }

    /// Passes one partition of a response to its replica.
    fn append(
        &mut self,
        env: &mut Env<'_>,
        core: &mut FetcherCore,
        sent: PartitionFetch,
        found: FetchedPartition,
    ) {
        let FetchedPartition { tp, diverging, high_watermark, log_start, batches, .. } = found;
        if env.hangs || (env.is_full && !batches.is_empty()) {
            return core.pause(&tp, false, env.now);
        }
        let assigned = self.image.partition_by_id(tp.topic, tp.partition);
        let is_newcomer =
            assigned.is_some_and(|it| it.adding_replicas_catching_up().any(|node| node == self.id));
        let epoch = sent.leader_epoch;
        let Some((replica, log)) = self.replica(tp) else { return };
        if let Some(end) = diverging {
            replica.on(env, log, Event::Diverged(end));
            core.on_truncated(&tp, &sent, replica.partition.position(), env.now);
        } else {
            replica.on(env, log, Event::LeaderAnswered { log_start });
            // If the event made the replica discard its log, the fetched batches may no longer follow its
            // end.
            if replica.partition.log_end() == sent.offset {
                replica.append_as_follower(env, log, (batches, log_start));
                if is_newcomer && log.end() >= high_watermark {
                    log.sync_to(log.end());
                }
                replica.on(env, log, Event::LeaderProgress { high_watermark, log_start });
            }
            core.record_progress(&tp, epoch, replica.partition.position());
        }
        let position = replica.partition.position();
        if position.log_start > sent.log_start {
            core.log_start_synced(&tp, epoch, position.log_start);
        }
    }

    /// Handles an out-of-range fetch offset by bringing the replica's log into the range of the leader's
    /// local log.
    fn locate(
        &mut self,
        env: &mut Env<'_>,
        core: &mut FetcherCore,
        (tp, epoch, range): (TopicPartitionId, LeaderEpoch, Option<Range<Offset>>),
        local_starts: &[LocalStart],
    ) {
        let Some(Range { start, end }) = range else { return core.pause(&tp, true, env.now) };
        let followed = self.replicas.get(&tp).and_then(|replica| replica.partition.follows());
        if env.hangs || followed.is_none_or(|(_, now)| now != epoch) {
            return core.pause(&tp, false, env.now);
        }
        let log_end = self.replicas[&tp].partition.position().log_end;
        match local_starts.iter().find(|local| local.tp == tp && local.offset > log_end).cloned() {
            Some(local) if !env.has_bug(InjectedBug::ForgetRemoteStart) => {
                if self.start_from_bucket(env, start, local).is_none() {
                    return core.pause(&tp, true, env.now);
                }
            }
            local => {
                let leader_start = local.map_or(start, |local| local.offset);
                self.notify_replica(env, tp, Event::OutOfRange { leader_start, leader_end: end });
            }
        }
        core.range_adjusted(&tp, epoch, self.replicas[&tp].partition.position(), env.now);
    }
}
