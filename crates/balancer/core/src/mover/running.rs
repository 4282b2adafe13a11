//! Tracks a single move from its start to its end, and cancels or retargets it if it cannot complete.
//!
//! A move changes a partition's replicas from the list `from` to the list `to`, its *target*. The mover,
//! which carries out the balancer's plan, sees the move's progress only in cluster snapshots, which may be
//! stale, and passes each of them to [`RunningMove::check`]. The outcome depends on what the snapshot shows:
//!
//! - The move in progress: it continues, except in the cases below.
//! - The target in place: the first replica is elected as leader, and the move is done.
//! - Neither: the snapshot is assumed to be stale for [`GRACE_MS`]. After that, the move ends as `Cancelled`
//!   if another tool has restored the old replicas, and otherwise as `Outdated`.
//!
//! A move in progress is cancelled, provided that this is safe, if the mover is stopping or a new replica is
//! on a broker that must now be drained. A move also cannot complete if its target includes a *lost* replica,
//! which is one whose broker or log directory the [`Goals`] declare permanently failed. Such a move is
//! cancelled if it does nothing for the partition's health. Otherwise it is *retargeted*, which means that
//! another broker takes the place of the lost one, or it is `Stuck` if there is no such broker.

use ottla_types::{Millis, NodeId};

use super::{PlanEnd, target::other_target};
use crate::{Actions, Broker, Cluster, Dir, Goals, Move, Partition, Reason, Topic, throttle};

/// Time for which a snapshot may still show an earlier state, in milliseconds, because a broker's metadata
/// lags behind the controller's.
const GRACE_MS: i64 = 3_000;
/// Time that a broker gets to create the log of a new replica, in milliseconds. After that, a missing log
/// counts as lost if the broker has an offline log directory.
const CREATION_MS: i64 = 10_000;

/// A move that was started.
#[derive(Debug)]
pub(super) struct RunningMove {
    pub(super) planned: Move,
    /// True if the last step has started it.
    pub(super) is_new: bool,
    /// True if a snapshot has shown its target.
    was_seen: bool,
    /// True if this mover has cancelled it.
    is_cancelled: bool,
    /// Time at which the move started, or time of the last snapshot that showed it running.
    last_seen_at: Millis,
    /// Time at which the move started, or time of the last change of its target.
    targeted_at: Millis,
    /// Time at which the preferred leader election was first requested.
    election_requested_at: Option<Millis>,
}

/// The state of a move according to a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveStatus {
    Runs,
    /// It has nothing left to copy, and waits for a lost replica that no broker can replace.
    Stuck,
    /// The snapshot does not show the move, but may be stale.
    NotVisible,
    Ended(PlanEnd),
}

/// True if a broker must be drained, because it is leaving or cordoned.
pub(super) fn must_drain(cluster: &Cluster, goals: &Goals, id: NodeId) -> bool {
    goals.leaving.contains(&id) || cluster.broker(id).is_some_and(Broker::is_cordoned)
}

/// True if a partition has no leader and all its old replicas are lost. Its move can then neither complete
/// nor be cancelled, and must not block the repair of other partitions.
pub(super) fn is_stranded(cluster: &Cluster, goals: &Goals, partition: &Partition) -> bool {
    let mut old = partition.replicas.iter().filter(|it| !partition.adding.contains(&it.broker));
    partition.leader < 0 && old.all(|it| cluster.is_lost(goals, partition, it))
}

/// Returns a partition's reassignment if the mover should adopt (take over) it. It adopts the reassignments
/// of earlier balancers, which it recognizes by their entries in the list of throttled replicas. It also
/// adopts any reassignment that waits for a lost replica, because that one would never end, and the mover
/// does not start ordinary moves while another tool is moving a partition.
pub(super) fn adoptable_move(
    cluster: &Cluster,
    goals: &Goals,
    topic: &Topic,
    partition: &Partition,
) -> Option<Move> {
    let [_, fetching] = &topic.throttled.0;
    let is_own = partition.adding.iter().any(|broker| throttle::has_own(fetching, partition.index, *broker));
    let is_stuck =
        cluster.brokers_with_lost_replica(goals, partition).any(|id| !partition.removing.contains(&id));
    (is_own || is_stuck).then(|| Move::from_reassignment(topic, partition))
}

/// Returns the log directory that contains a broker's replica.
fn dir_of<'a>(cluster: &'a Cluster, partition: &Partition, broker: NodeId) -> Option<&'a Dir> {
    cluster.broker(broker)?.dirs.get(partition.replica(broker)?.dir?)
}

/// Returns the log directories that replicas are moving out of, but could stay in if the move is cancelled,
/// each with its broker.
fn rollback_dirs<'a>(cluster: &'a Cluster, partition: &Partition) -> impl Iterator<Item = (NodeId, &'a Dir)> {
    let moving = partition.replicas.iter().filter(|replica| replica.future.is_some());
    let dirs =
        moving.filter_map(move |replica| Some((replica.broker, dir_of(cluster, partition, replica.broker)?)));
    dirs.filter(|(_, dir)| !dir.cordoned)
}

impl RunningMove {
    /// True if the snapshot shows this move, and it cannot complete.
    pub(super) fn is_blocked(&self, cluster: &Cluster) -> bool {
        let has_planned_target = |now: &&Partition| now.target().eq(self.planned.to.iter().copied());
        self.planned
            .find_partition(cluster)
            .filter(has_planned_target)
            .is_some_and(|partition| cluster.is_blocked(partition))
    }

    /// Adopts a move that is already running.
    pub(super) fn adopted(planned: Move, now: Millis) -> Self {
        Self {
            planned,
            is_new: false,
            was_seen: true,
            is_cancelled: false,
            last_seen_at: now,
            targeted_at: now,
            election_requested_at: None,
        }
    }

    /// Adds the requests that start a move.
    pub(super) fn start(planned: Move, partition: &Partition, now: Millis, actions: &mut Actions) -> Self {
        let dirs = planned.dirs.iter().map(|(broker, path)| (*broker, planned.name(), path.clone()));
        actions.dirs.extend(dirs);
        if !partition.brokers().eq(planned.to.iter().copied()) {
            let list = if planned.reason == Reason::Factor {
                &mut actions.resizes
            } else {
                &mut actions.reassignments
            };
            list.push((planned.name(), Some(planned.to.clone())));
        }
        Self { is_new: true, was_seen: false, ..Self::adopted(planned, now) }
    }

    /// Returns the bytes that remain to be copied, which are all planned bytes until a snapshot shows the
    /// move.
    pub(super) fn bytes_left(&self, cluster: &Cluster) -> u64 {
        match self.planned.find_partition(cluster) {
            Some(partition) if self.was_seen => partition.bytes_left(),
            _ => self.planned.bytes,
        }
    }

    /// Checks the move against a new snapshot. Cancels it if the mover `is_stopping`, or if it has become
    /// useless.
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        is_stopping: bool,
        now: Millis,
        actions: &mut Actions,
    ) -> MoveStatus {
        self.is_new = false;
        let Some(partition) = self.planned.find_partition(cluster) else {
            return MoveStatus::Ended(PlanEnd::Done);
        };
        if is_stranded(cluster, goals, partition) {
            return MoveStatus::Ended(PlanEnd::Outdated);
        }
        let Move { from, to, .. } = &self.planned;
        let has_target = partition.target().eq(to.iter().copied());
        if partition.is_moving() && has_target {
            self.was_seen = true;
            self.last_seen_at = now;
            return self.cancel_or_retarget(cluster, goals, is_stopping, now, actions);
        }
        let is_in_grace_period = now < self.last_seen_at.plus(GRACE_MS);
        // The directories of a broker that is down are unknown, so its replica is assumed to have arrived.
        let has_dir = |(broker, path)| dir_of(cluster, partition, broker).is_none_or(|now| now.path == path);
        if has_target && self.planned.changing_dirs().all(has_dir) {
            // The replicas are in place. The election of the preferred leader is requested until it succeeds,
            // but for at most `GRACE_MS`.
            let preferred = partition.replicas.first().filter(|first| first.in_sync);
            if preferred.is_some_and(|first| first.broker != partition.leader)
                && now < self.election_requested_at.get_or_insert(now).plus(GRACE_MS)
            {
                self.was_seen = true;
                actions.elections.push(self.planned.name());
                return MoveStatus::Runs;
            }
            return MoveStatus::Ended(PlanEnd::Done);
        }
        // The order is ignored, because a cancelled reassignment leaves the old replicas in a different
        // order.
        let is_undone =
            partition.replicas.len() == from.len() && partition.brokers().all(|it| from.contains(&it));
        // The snapshot shows neither the move nor its result. During the grace period it may be stale. After
        // that, the old replicas mean that another tool has cancelled the move.
        match (self.is_cancelled, is_in_grace_period) {
            (false, true) => MoveStatus::NotVisible,
            (false, false) if is_undone && self.planned.copies_data() => {
                MoveStatus::Ended(PlanEnd::Cancelled)
            }
            _ => MoveStatus::Ended(PlanEnd::Outdated),
        }
    }

    /// Handles a move that the snapshot shows as running: cancels it or gives it another target if it cannot
    /// continue as it is.
    fn cancel_or_retarget(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        is_stopping: bool,
        now: Millis,
        actions: &mut Actions,
    ) -> MoveStatus {
        let Some((topic, partition)) = cluster.partition(&self.planned.topic, self.planned.index) else {
            return MoveStatus::Runs;
        };
        let is_added = |id: &NodeId| partition.adding.contains(id);
        // A running broker may not have created the log of a new replica yet, so that replica does not count
        // as lost during `CREATION_MS`.
        let may_appear =
            |id: &NodeId| is_added(id) && cluster.is_running(*id) && now < self.targeted_at.plus(CREATION_MS);
        let is_stuck = cluster
            .brokers_with_lost_replica(goals, partition)
            .any(|id| self.planned.to.contains(&id) && !may_appear(&id));
        let must_leave = partition.target().any(|id| is_added(&id) && must_drain(cluster, goals, id));
        // A stuck move is still useful if one of its new replicas has caught up, or if it replaces a failed
        // replica.
        let has_caught_up_replica =
            partition.replicas.iter().any(|replica| replica.in_sync && is_added(&replica.broker));
        // Whether the move replaces a failed replica is read from the snapshot and not from this mover's
        // goals, because another command may have started it.
        let replaces_failed_replica = partition
            .replicas
            .iter()
            .any(|replica| partition.removing.contains(&replica.broker) && !cluster.is_healthy(replica));
        let is_useless = if is_stuck {
            partition.is_reassigning() && !has_caught_up_replica && !replaces_failed_replica
        } else {
            must_leave
        };
        // Even a mover that stops does not cancel a move whose new replica has caught up while an old one is
        // unhealthy, because the partition would lose a healthy replica.
        let has_unhealthy_old_replica = partition
            .replicas
            .iter()
            .any(|replica| !is_added(&replica.broker) && !cluster.is_healthy(replica));
        let must_end = is_useless || (is_stopping && !(has_unhealthy_old_replica && has_caught_up_replica));
        if must_end && self.may_cancel(cluster, goals, topic, partition) {
            // The move ends once a later snapshot no longer shows it.
            self.cancel(cluster, goals, partition, actions);
        } else if is_stopping {
            return MoveStatus::Ended(PlanEnd::Stopped);
        } else if is_stuck {
            let Some(to) = other_target(cluster, goals, topic, partition) else {
                let mut new = partition.replicas.iter().filter(|it| is_added(&it.broker));
                let has_copied = new.all(|it| it.in_sync || cluster.is_lost(goals, partition, it));
                let is_stuck = partition.is_reassigning() && has_copied;
                return if is_stuck { MoveStatus::Stuck } else { MoveStatus::Runs };
            };
            actions.reassignments.push((self.planned.name(), Some(to.clone())));
            self.planned.to = to;
            self.targeted_at = now;
        }
        MoveStatus::Runs
    }

    /// True if the move changes the replication factor, and this mover was asked for that.
    fn is_requested_resize(&self, goals: &Goals) -> bool {
        goals.resizes(&self.planned.topic) && self.planned.from.len() != self.planned.to.len()
    }

    /// True if the move can be cancelled. That is not the case if the partition needs a new replica to
    /// satisfy `min.insync.replicas`, or if the replica is leaving a cordoned log directory, because the
    /// broker refuses to keep it there.
    fn may_cancel(&self, cluster: &Cluster, goals: &Goals, topic: &Topic, partition: &Partition) -> bool {
        if !partition.is_reassigning() {
            return rollback_dirs(cluster, partition).next().is_some();
        }
        // If the numbers of added and removed replicas differ, the target may have been changed. The replicas
        // that the earlier target added then count as old ones, so a cancellation would keep them and change
        // the replication factor.
        if partition.adding.len() != partition.removing.len() && !self.is_requested_resize(goals) {
            return false;
        }
        // An unresponsive broker may be down or merely slow, so assume the worst: a new replica on it counts
        // as one that the cancellation loses, and an old replica on it does not count as one that stays.
        let in_sync = || partition.replicas.iter().filter(|it| it.in_sync);
        let staying =
            in_sync().filter(|it| cluster.is_running(it.broker) && !partition.adding.contains(&it.broker));
        let in_sync_added = in_sync().filter(|it| partition.adding.contains(&it.broker)).count();
        let staying = staying.count();
        // The replicas that stay must satisfy `min.insync.replicas`, capped at the size of the target and at
        // the current number of in-sync replicas. At least one must stay.
        staying >= topic.min_in_sync.min(partition.target().count()).min(staying + in_sync_added).max(1)
    }

    /// Adds the requests that cancel the reassignment and the moves between log directories.
    fn cancel(&mut self, cluster: &Cluster, goals: &Goals, partition: &Partition, actions: &mut Actions) {
        self.is_cancelled = true;
        if partition.is_reassigning() {
            let list = if self.is_requested_resize(goals) {
                &mut actions.resizes
            } else {
                &mut actions.reassignments
            };
            list.push((self.planned.name(), None));
        }
        let back = rollback_dirs(cluster, partition);
        actions.dirs.extend(back.map(|(broker, dir)| (broker, self.planned.name(), dir.path.clone())));
    }
}
