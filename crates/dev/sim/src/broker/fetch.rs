//! Followers: the real fetcher core, one for each leader of a local replica.
//!
//! Simulates `fetcher/task.rs` and `fetcher/replication.rs` of `ottla-replica-manager`.

use std::ops::Range;

use ottla_metadata::Image;
use ottla_replica_core::{
    Event,
    fetcher::{Core, Step, Verdict},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use super::{Asked, Broker, REQUEST_TIMEOUT_MS};
use crate::{
    PlantedFault,
    disk::Disk,
    env::Env,
    message::{FetchedPartition, Message},
    replica::SYNC_MS,
    tiering::LocalStart,
};

/// `replica.fetch.backoff.ms`.
const BACKOFF_MS: i64 = 80;

/// The fetches to one leader.
#[derive(Debug)]
pub(super) struct Fetcher {
    core: Core,
    activity: Activity,
    /// The time at which the fetcher must run again.
    wake: Option<Millis>,
}

/// The step of the core that is in progress.
#[derive(Debug)]
enum Activity {
    Idle,
    Fetching(Asked),
    Locating(Asked),
    /// Until this time, logs are synced up to these offsets.
    Syncing(Millis, Vec<(TopicPartitionId, Offset)>),
}

impl Fetcher {
    pub(super) fn last_response(&self) -> Option<Millis> {
        self.core.last_response()
    }

    pub(super) fn disconnected(&mut self, now: Millis) {
        if let Activity::Fetching(asked) | Activity::Locating(asked) = &mut self.activity {
            asked.deadline = now;
        }
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        self.wake
    }

    /// Ends the step in progress if its time is over. Otherwise returns when to look again.
    fn busy_until(&mut self, disk: &mut Disk, now: Millis) -> Option<Millis> {
        match &self.activity {
            Activity::Idle => {}
            Activity::Syncing(due, _) if *due > now => return Some(*due),
            Activity::Syncing(_, ends) => {
                for (tp, end) in ends {
                    disk.logs.get_mut(tp).into_iter().for_each(|log| log.sync_to(*end));
                }
            }
            Activity::Fetching(asked) | Activity::Locating(asked) if asked.deadline <= now => {
                self.core.unanswered(now);
            }
            Activity::Locating(asked) => return Some(asked.deadline),
            Activity::Fetching(asked) => {
                let at = self.core.interrupt_at(now).map_or(asked.deadline, |at| at.min(asked.deadline));
                if at > now || !self.core.is_left_out() {
                    return Some(at);
                }
                self.core.interrupted(now);
            }
        }
        self.activity = Activity::Idle;
        None
    }

    /// Starts the next steps of the core, until one must wait.
    fn run(&mut self, env: &mut Env<'_>, disk: &mut Disk, leader: NodeId, broker_epoch: i64) {
        loop {
            self.wake = self.busy_until(disk, env.now);
            if self.wake.is_some() {
                return;
            }
            let id = env.id();
            let deadline = env.now.plus(REQUEST_TIMEOUT_MS);
            self.activity = match self.core.next(env.now) {
                Step::Wait(until) => return self.wake = until,
                Step::Locate(partitions) => {
                    env.send(leader, Message::Locate { id, partitions });
                    Activity::Locating(Asked { id, deadline })
                }
                Step::Sync(partitions) => {
                    let ends = partitions.into_iter().filter_map(|tp| Some((tp, disk.logs.get(&tp)?.end())));
                    Activity::Syncing(env.now.plus(env.rng.between(1, SYNC_MS)), ends.collect())
                }
                Step::Fetch(request) => {
                    env.send(leader, Message::Replicate { id, broker_epoch, request });
                    Activity::Fetching(Asked { id, deadline })
                }
            };
        }
    }
}

impl Broker {
    /// Moves a replica to the fetcher of its leader, or to none.
    pub(super) fn follow(&mut self, env: &Env<'_>, tp: TopicPartitionId) {
        self.fetchers.values_mut().for_each(|fetcher| fetcher.core.remove(&tp));
        if let Some(replica) = self.replicas.get(&tp)
            && let Some((leader, epoch)) = replica.follows()
        {
            let syncs = env.variant.always_syncs && !env.has(PlantedFault::FollowerSkipsSync);
            let new = || Fetcher {
                core: Core::new(BACKOFF_MS).syncing(syncs),
                activity: Activity::Idle,
                wake: None,
            };
            self.fetchers.entry(leader).or_insert_with(new).core.assign(
                tp,
                epoch,
                replica.partition.position(),
            );
        }
        self.fetchers.retain(|_, fetcher| !fetcher.core.is_empty());
    }

    /// Tells a replica's fetcher that a repair has changed the log.
    pub(super) fn log_moved(&mut self, env: &Env<'_>, tp: TopicPartitionId) {
        let replica = &self.replicas[&tp];
        for fetcher in self.fetchers.values_mut() {
            fetcher.core.stuck(&tp, replica.epoch(), replica.partition.position(), env.now);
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
    pub(super) fn run_fetchers(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        if self.epoch >= 0 {
            for (leader, fetcher) in &mut self.fetchers {
                fetcher.run(env, disk, *leader, self.epoch);
            }
        }
    }

    /// Handles the response to a fetcher's request.
    pub(super) fn leader_answered(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        leader: NodeId,
        message: Message,
    ) {
        let Some(mut fetcher) = self.fetchers.remove(&leader) else { return };
        let core = &mut fetcher.core;
        match (&fetcher.activity, message) {
            (Activity::Fetching(asked), Message::Replicated { id, session, partitions })
                if asked.id == id =>
            {
                fetcher.activity = Activity::Idle;
                if core.answered(env.now, session.err().unwrap_or(ErrorCode::NONE), session.unwrap_or(0)) {
                    partitions.into_iter().for_each(|found| self.take_over(env, disk, core, found));
                }
            }
            (Activity::Locating(asked), Message::Located { id, ranges, local_starts }) if asked.id == id => {
                fetcher.activity = Activity::Idle;
                for range in ranges {
                    let local_start = local_starts.iter().find(|start| start.tp == range.0).cloned();
                    self.locate(env, disk, core, range, local_start);
                }
            }
            _ => {}
        }
        self.fetchers.insert(leader, fetcher);
    }

    /// Passes one partition of a response to its replica.
    fn take_over(&mut self, env: &mut Env<'_>, disk: &mut Disk, core: &mut Core, found: FetchedPartition) {
        let FetchedPartition { tp, error, diverging, high_watermark, log_start, batches, .. } = found;
        let Verdict::Apply(sent) = core.check(&tp, error, env.now) else { return };
        if env.hangs || (env.is_full && !batches.is_empty()) {
            return core.pause(&tp, false, env.now);
        }
        let assigned = self.image.partition_by_id(tp.topic, tp.partition);
        let is_newcomer = assigned.is_some_and(|it| it.newcomers().any(|node| node == self.id));
        self.with_replica(env, disk, tp, |replica, env, log, done| {
            if let Some(end) = diverging {
                return replica.on(env, log, Event::Diverged(end), done);
            }
            replica.append_as_follower(env, log, (batches, log_start), done);
            if is_newcomer && log.end() >= high_watermark {
                log.sync_to(log.end());
            }
            replica.on(env, log, Event::LeaderProgress { high_watermark, log_start }, done)
        });
        let epoch = sent.leader_epoch;
        let position = self.replicas[&tp].partition.position();
        if diverging.is_some() && position.log_end == sent.offset {
            core.stuck(&tp, epoch, position, env.now);
        } else {
            core.progressed(&tp, epoch, position);
        }
        if position.log_start > sent.log_start {
            core.log_start_synced(&tp, epoch, position.log_start);
        }
    }

    /// Brings a replica's log into the range of the leader's local log.
    fn locate(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        core: &mut Core,
        (tp, epoch, range): (TopicPartitionId, LeaderEpoch, Option<Range<Offset>>),
        local_start: Option<LocalStart>,
    ) {
        let Some(Range { start, end }) = range else { return core.pause(&tp, true, env.now) };
        let followed = self.replicas.get(&tp).and_then(|replica| replica.follows());
        if env.hangs || followed.is_none_or(|(_, now)| now != epoch) {
            return core.pause(&tp, false, env.now);
        }
        let log_end = self.replicas[&tp].partition.position().log_end;
        match local_start.filter(|local| local.offset > log_end) {
            Some(local) if !env.has(PlantedFault::ForgetRemoteStart) => {
                if self.start_from_bucket(env, disk, start, local).is_none() {
                    return core.pause(&tp, true, env.now);
                }
            }
            local => {
                let leader_start = local.map_or(start, |local| local.offset);
                let event = Event::OutOfRange { leader_start, leader_end: end };
                self.with_replica(env, disk, tp, |replica, env, log, done| replica.on(env, log, event, done));
            }
        }
        core.located(&tp, epoch, self.replicas[&tp].partition.position(), env.now);
    }
}
