//! One move, from its start to its end.

use ottla_types::{Millis, NodeId, TopicPartition};

use super::End;
use crate::{Actions, Broker, Cluster, Dir, Goals, Move, Partition, Reason, Topic, throttle};

/// Time in which a survey may still show an earlier state, in milliseconds. A broker's metadata lags behind
/// the controller's.
const GRACE_MS: i64 = 3_000;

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
    /// Time of the first election.
    elected: Option<Millis>,
}

/// The state of a move in a survey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Runs,
    /// The survey does not show it, but may be out of date.
    Doubtful,
    Ended(End),
}

impl Move {
    /// Returns the name of the partition.
    #[must_use]
    pub fn name(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition: self.index }
    }

    /// Returns the brokers that get a new replica.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    /// Returns the replicas that stay on their broker and change their log dir, each with its new path.
    pub fn changing_dirs(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let stays = self.dirs.iter().filter(|(broker, _)| self.from.contains(broker));
        stays.map(|(broker, path)| (*broker, path.as_str()))
    }

    /// True if the move makes a copy of the log, even of an empty one.
    #[must_use]
    pub fn copies(&self) -> bool {
        self.adding().next().is_some() || !self.dirs.is_empty()
    }

    /// Finds the partition, unless its topic was deleted.
    pub(super) fn find<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        let (topic, partition) = cluster.partition(&self.topic, self.index)?;
        (topic.id == self.topic_id).then_some(partition)
    }
}

impl Partition {
    /// Returns the bytes that its new replicas and log dirs still lack.
    #[must_use]
    pub fn bytes_left(&self) -> u64 {
        let left = self.replicas.iter().map(|replica| match replica.future {
            Some((_, copied)) => replica.bytes.saturating_sub(copied),
            None if replica.in_sync || !self.adding.contains(&replica.broker) => 0,
            None => self.bytes.saturating_sub(replica.bytes),
        });
        left.fold(0, u64::saturating_add)
    }
}

/// True if a broker must lose its replicas.
fn leaves(cluster: &Cluster, goals: &Goals, id: NodeId) -> bool {
    goals.leaving.contains(&id) || cluster.broker(id).is_some_and(Broker::is_cordoned)
}

/// True if a broker is down and given up. A reassignment to it never ends.
fn is_lost(cluster: &Cluster, goals: &Goals, id: NodeId) -> bool {
    goals.leaving.contains(&id) && !cluster.runs(id)
}

/// True if only lost brokers have the records of a partition. Its move can neither end nor be cancelled, and
/// must not hold up the repair of other partitions.
pub(super) fn is_stranded(cluster: &Cluster, goals: &Goals, partition: &Partition) -> bool {
    let mut old = partition.brokers().filter(|id| !partition.adding.contains(id));
    partition.leader < 0 && old.all(|id| is_lost(cluster, goals, id))
}

/// Returns the reassignment of a partition, if the balancer's throttle names it. Also returns one of another
/// tool that waits for a lost broker, because it would pause all moves forever.
pub(super) fn left_over(
    cluster: &Cluster,
    goals: &Goals,
    topic: &Topic,
    partition: &Partition,
) -> Option<Move> {
    let [_, fetching] = &topic.throttled.0;
    let is_own = partition.adding.iter().any(|broker| throttle::has_own(fetching, partition.index, *broker));
    let is_stuck = partition.target().any(|id| is_lost(cluster, goals, id));
    (is_own || is_stuck).then(|| Move {
        topic: topic.name.clone(),
        topic_id: topic.id,
        index: partition.index,
        from: partition.brokers().filter(|broker| !partition.adding.contains(broker)).collect(),
        to: partition.target().collect(),
        dirs: Vec::new(),
        bytes: partition.bytes_left(),
        reason: Reason::Replicas,
    })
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
    /// Returns a move that runs already.
    pub(super) fn found(planned: Move, now: Millis) -> Self {
        Self { planned, is_new: false, was_seen: true, is_cancelled: false, since: now, elected: None }
    }

    /// Adds the requests that start a move.
    pub(super) fn start(planned: Move, partition: &Partition, now: Millis, actions: &mut Actions) -> Self {
        let dirs = planned.dirs.iter().map(|(broker, path)| (*broker, planned.name(), path.clone()));
        actions.dirs.extend(dirs);
        if !partition.brokers().eq(planned.to.iter().copied()) {
            actions.reassignments.push((planned.name(), Some(planned.to.clone())));
        }
        Self { planned, is_new: true, was_seen: false, is_cancelled: false, since: now, elected: None }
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
            let must_end = stops || self.is_useless(cluster, goals, partition);
            if must_end && self.may_cancel(cluster, partition) {
                self.cancel(cluster, partition, actions);
            } else if stops {
                return Verdict::Ended(End::Stopped);
            } else if partition.target().any(|id| is_lost(cluster, goals, id)) {
                self.redirect(cluster, goals, partition, actions);
            }
            return Verdict::Runs;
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

    /// True if a new replica must leave again, or if the move waits for a broker that is given up.
    fn is_useless(&self, cluster: &Cluster, goals: &Goals, partition: &Partition) -> bool {
        partition.is_reassigned()
            && partition.target().any(|id| match partition.adding.contains(&id) {
                true => leaves(cluster, goals, id),
                false => is_lost(cluster, goals, id),
            })
    }

    /// Replaces the leaving brokers of a move that can neither end nor be cancelled. Brokers that have the
    /// partition come first. The next plan mends racks and counts.
    fn redirect(&mut self, cluster: &Cluster, goals: &Goals, partition: &Partition, actions: &mut Actions) {
        let mut to: Vec<NodeId> = Vec::new();
        for id in partition.brokers().chain(cluster.brokers.iter().map(|broker| broker.id)) {
            if cluster.runs(id) && !leaves(cluster, goals, id) && !to.contains(&id) {
                to.push(id);
            }
        }
        if let Some(to) = to.get(..self.planned.to.len()) {
            self.planned.to = to.to_vec();
            actions.reassignments.push((self.planned.name(), Some(to.to_vec())));
        }
    }

    /// False if the partition needs a new replica for `min.insync.replicas`. Also false for a move out of a
    /// cordoned log dir, because the broker refuses to keep the replica there.
    fn may_cancel(&self, cluster: &Cluster, partition: &Partition) -> bool {
        let Some((topic, _)) = cluster.partition(&self.planned.topic, self.planned.index) else {
            return false;
        };
        if !partition.is_reassigned() {
            return way_back(cluster, partition).next().is_some();
        }
        // After a change of target, earlier new replicas count as old. A cancellation would keep them.
        if partition.adding.len() != partition.removing.len() {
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

    fn cancel(&mut self, cluster: &Cluster, partition: &Partition, actions: &mut Actions) {
        self.is_cancelled = true;
        if partition.is_reassigned() {
            actions.reassignments.push((self.planned.name(), None));
        }
        let back = way_back(cluster, partition);
        actions.dirs.extend(back.map(|(broker, dir)| (broker, self.planned.name(), dir.path.clone())));
    }
}
