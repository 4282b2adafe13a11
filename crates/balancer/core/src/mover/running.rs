//! One move, from its start to its end.

use ottla_types::{Millis, NodeId};

use super::{End, target::other_target};
use crate::{Actions, Broker, Cluster, Dir, Goals, Move, Partition, Reason, Topic, throttle};

/// Time in which a survey may still show an earlier state, in milliseconds. A broker's metadata lags behind
/// the controller's.
const GRACE_MS: i64 = 3_000;
/// Time in which a broker creates the log of a new replica, in milliseconds. After it, a missing log counts
/// as lost if the broker has an offline log dir.
const CREATION_MS: i64 = 10_000;

/// A move that was started.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) planned: Move,
    /// True if the last step has started it.
    pub(super) is_new: bool,
    /// True if a survey has shown its target.
    was_seen: bool,
    /// True if this mover has cancelled it.
    is_cancelled: bool,
    /// Time of the start, or of the last survey that showed it running.
    since: Millis,
    /// Time of the start, or of the last change of its target.
    targeted: Millis,
    /// Time of the first election.
    elected: Option<Millis>,
}

/// The state of a move in a survey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Runs,
    /// It waits for a lost replica, which no broker can replace.
    Stuck,
    /// The survey does not show it, but may be out of date.
    Doubtful,
    Ended(End),
}

/// True if a broker must lose its replicas.
pub(super) fn leaves(cluster: &Cluster, goals: &Goals, id: NodeId) -> bool {
    goals.leaving.contains(&id) || cluster.broker(id).is_some_and(Broker::is_cordoned)
}

/// True if only lost replicas have the records of a partition. Its move can neither end nor be cancelled, and
/// must not hold up the repair of other partitions.
pub(super) fn is_stranded(cluster: &Cluster, goals: &Goals, partition: &Partition) -> bool {
    let mut old = partition.replicas.iter().filter(|it| !partition.adding.contains(&it.broker));
    partition.leader < 0 && old.all(|it| cluster.is_lost(goals, partition, it))
}

/// Returns the reassignment of a partition, if the balancer's throttle names it. Also returns one of another
/// tool that waits for a lost replica, because it would pause all moves forever.
pub(super) fn left_over(
    cluster: &Cluster,
    goals: &Goals,
    topic: &Topic,
    partition: &Partition,
) -> Option<Move> {
    let [_, fetching] = &topic.throttled.0;
    let is_own = partition.adding.iter().any(|broker| throttle::has_own(fetching, partition.index, *broker));
    let is_stuck = cluster.lost(goals, partition).any(|id| !partition.removing.contains(&id));
    (is_own || is_stuck).then(|| Move::of(topic, partition))
}

/// Returns the log dir that has a broker's replica.
fn dir_of<'a>(cluster: &'a Cluster, partition: &Partition, broker: NodeId) -> Option<&'a Dir> {
    cluster.broker(broker)?.dirs.get(partition.replica(broker)?.dir?)
}

/// Returns the log dirs that replicas are leaving, and may stay in. Each comes with its broker.
fn way_back<'a>(cluster: &'a Cluster, partition: &Partition) -> impl Iterator<Item = (NodeId, &'a Dir)> {
    let moving = partition.replicas.iter().filter(|replica| replica.future.is_some());
    let dirs =
        moving.filter_map(move |replica| Some((replica.broker, dir_of(cluster, partition, replica.broker)?)));
    dirs.filter(|(_, dir)| !dir.cordoned)
}

impl Running {
    /// True if the survey shows this move, and it cannot end.
    pub(super) fn is_blocked(&self, cluster: &Cluster) -> bool {
        let same = |now: &&Partition| now.target().eq(self.planned.to.iter().copied());
        self.planned.find(cluster).filter(same).is_some_and(|partition| cluster.is_blocked(partition))
    }

    /// Returns a move that runs already.
    pub(super) fn found(planned: Move, now: Millis) -> Self {
        Self {
            planned,
            is_new: false,
            was_seen: true,
            is_cancelled: false,
            since: now,
            targeted: now,
            elected: None,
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
        Self { is_new: true, was_seen: false, ..Self::found(planned, now) }
    }

    pub(super) fn bytes_left(&self, cluster: &Cluster) -> u64 {
        match self.planned.find(cluster) {
            Some(partition) if self.was_seen => partition.bytes_left(),
            _ => self.planned.bytes,
        }
    }

    /// Looks at the move in a new survey. Cancels it if the mover `stops`, or if it is of no use any more.
    pub(super) fn follow(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        stops: bool,
        now: Millis,
        actions: &mut Actions,
    ) -> Verdict {
        self.is_new = false;
        let Some(partition) = self.planned.find(cluster) else { return Verdict::Ended(End::Done) };
        if is_stranded(cluster, goals, partition) {
            return Verdict::Ended(End::Outdated);
        }
        let Move { from, to, .. } = &self.planned;
        let has_target = partition.target().eq(to.iter().copied());
        if partition.is_moving() && has_target {
            self.was_seen = true;
            self.since = now;
            return self.steer(cluster, goals, stops, now, actions);
        }
        let is_early = now < self.since.plus(GRACE_MS);
        // The dirs of a broker that is down are unknown.
        let has_dir = |(broker, path)| dir_of(cluster, partition, broker).is_none_or(|now| now.path == path);
        if has_target && self.planned.changing_dirs().all(has_dir) {
            let preferred = partition.replicas.first().filter(|first| first.in_sync);
            if preferred.is_some_and(|first| first.broker != partition.leader)
                && now < self.elected.get_or_insert(now).plus(GRACE_MS)
            {
                self.was_seen = true;
                actions.elections.push(self.planned.name());
                return Verdict::Runs;
            }
            return Verdict::Ended(End::Done);
        }
        // A cancelled reassignment leaves the old replicas in another order.
        let is_undone =
            partition.replicas.len() == from.len() && partition.brokers().all(|it| from.contains(&it));
        match (self.is_cancelled, is_early) {
            (false, true) => Verdict::Doubtful,
            (false, false) if is_undone && self.planned.copies() => Verdict::Ended(End::Cancelled),
            _ => Verdict::Ended(End::Outdated),
        }
    }

    /// Cancels a move that a survey shows, or gives it another target, if it cannot go on as it is.
    fn steer(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        stops: bool,
        now: Millis,
        actions: &mut Actions,
    ) -> Verdict {
        let Some((topic, partition)) = cluster.partition(&self.planned.topic, self.planned.index) else {
            return Verdict::Runs;
        };
        let is_new = |id: &NodeId| partition.adding.contains(id);
        let may_appear =
            |id: &NodeId| is_new(id) && cluster.runs(*id) && now < self.targeted.plus(CREATION_MS);
        let is_stuck =
            cluster.lost(goals, partition).any(|id| self.planned.to.contains(&id) && !may_appear(&id));
        let must_leave = partition.target().any(|id| is_new(&id) && leaves(cluster, goals, id));
        // A partition that has lost a replica keeps each finished copy.
        let has_copy = partition.replicas.iter().any(|it| it.in_sync && is_new(&it.broker));
        // The move may be another command's, so this mover's goals do not tell.
        let restores =
            partition.replicas.iter().any(|it| partition.removing.contains(&it.broker) && !cluster.works(it));
        let is_useless =
            if is_stuck { partition.is_reassigned() && !has_copy && !restores } else { must_leave };
        let lacks_old = partition.replicas.iter().any(|it| !is_new(&it.broker) && !cluster.works(it));
        let must_end = is_useless || (stops && !(lacks_old && has_copy));
        if must_end && self.may_cancel(cluster, goals, topic, partition) {
            self.cancel(cluster, goals, partition, actions);
        } else if stops {
            return Verdict::Ended(End::Stopped);
        } else if is_stuck {
            let Some(to) = other_target(cluster, goals, topic, partition) else {
                return if partition.is_reassigned() { Verdict::Stuck } else { Verdict::Runs };
            };
            actions.reassignments.push((self.planned.name(), Some(to.clone())));
            self.planned.to = to;
            self.targeted = now;
        }
        Verdict::Runs
    }

    /// True if the move changes the replication factor, and this mover was asked for that.
    fn resizes(&self, goals: &Goals) -> bool {
        goals.resizes(&self.planned.topic) && self.planned.from.len() != self.planned.to.len()
    }

    /// False if the partition needs a new replica for `min.insync.replicas`. Also false for a move out of a
    /// cordoned log dir, because the broker refuses to keep the replica there.
    fn may_cancel(&self, cluster: &Cluster, goals: &Goals, topic: &Topic, partition: &Partition) -> bool {
        if !partition.is_reassigned() {
            return way_back(cluster, partition).next().is_some();
        }
        // After a change of target, earlier new replicas count as old. A cancellation would keep them.
        if partition.adding.len() != partition.removing.len() && !self.resizes(goals) {
            return false;
        }
        // A silent broker may be down or slow. Its new replica counts as lost, and its old replica is not
        // counted.
        let in_sync = || partition.replicas.iter().filter(|it| it.in_sync);
        let stay = in_sync().filter(|it| cluster.runs(it.broker) && !partition.adding.contains(&it.broker));
        let lost = in_sync().filter(|it| partition.adding.contains(&it.broker)).count();
        let stay = stay.count();
        stay >= topic.min_in_sync.min(partition.target().count()).min(stay + lost).max(1)
    }

    fn cancel(&mut self, cluster: &Cluster, goals: &Goals, partition: &Partition, actions: &mut Actions) {
        self.is_cancelled = true;
        if partition.is_reassigned() {
            let list = if self.resizes(goals) { &mut actions.resizes } else { &mut actions.reassignments };
            list.push((self.planned.name(), None));
        }
        let back = way_back(cluster, partition);
        actions.dirs.extend(back.map(|(broker, dir)| (broker, self.planned.name(), dir.path.clone())));
    }
}
