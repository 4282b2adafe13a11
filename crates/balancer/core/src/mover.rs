//! Carries out a plan: starts a few moves at a time, throttles them, and elects the new leaders.
//!
//! The cluster holds all lasting state. A new mover adopts the moves that the balancer's throttle names. So
//! its process may end at any time.

mod running;
mod slots;
mod throttles;

use std::collections::{BTreeMap, VecDeque};

use ottla_types::{Millis, NodeId, TopicPartition};

use crate::{Actions, Cluster, Goals, Move, Partition, Pause};
use running::{Running, Verdict};
use slots::Slots;

/// Limits for moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes per second that each broker may send and fetch for moves, beyond those that producers write to
    /// these partitions. `None` for no limit.
    pub throttle: Option<u64>,
    /// Copies that a broker sends or receives at a time.
    pub moves_per_broker: usize,
}

/// The way in which a plan ended, the mildest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// All moves are done.
    #[default]
    Done,
    /// The cluster has changed, so it needs a new plan.
    Outdated,
    /// Another tool has cancelled a move.
    Cancelled,
    /// [`Mover::stop`] was called.
    Stopped,
}

/// The state after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Moves that have finished since the mover was created.
    pub finished: usize,
    /// Moves that run.
    pub running: usize,
    /// Moves that run or wait.
    pub moves_left: usize,
    /// Bytes that these moves must still copy.
    pub bytes_left: u64,
    /// The reason why the waiting moves do not start.
    pub pause: Option<Pause>,
    /// Set if no move is left, and the throttles are gone.
    pub end: Option<End>,
}

/// Moves that wait and run.
#[derive(Debug, Default)]
pub struct Mover {
    waiting: VecDeque<Move>,
    running: BTreeMap<TopicPartition, Running>,
    /// The rate that this mover has last set for each broker; `None` for no limit.
    rates: BTreeMap<NodeId, Option<u64>>,
    end: End,
    finished: usize,
}

impl Mover {
    /// Takes the moves of a new plan, in place of those that wait.
    pub fn begin(&mut self, moves: Vec<Move>) {
        self.waiting = moves.into();
        self.end = End::Done;
    }

    /// Drops the moves that wait. The running ones go on.
    pub fn outdate(&mut self) {
        if !self.waiting.is_empty() {
            self.give_up(End::Outdated);
        }
    }

    /// Drops the moves that wait. The next steps cancel the running ones. A move that cannot be cancelled
    /// goes on without this mover.
    pub fn stop(&mut self) {
        self.give_up(End::Stopped);
    }

    fn give_up(&mut self, end: End) {
        self.waiting.clear();
        self.end = self.end.max(end);
    }

    /// Reports that a request of the last step has failed. The request may have taken effect nevertheless.
    pub fn failed(&mut self) {
        self.rates.clear();
        let new: Vec<_> = self.running.extract_if(.., |_, run| run.is_new).collect();
        for (_, run) in new.into_iter().rev() {
            if self.end == End::Done {
                self.waiting.push_front(run.planned);
            }
        }
    }

    /// Compares the moves with a new survey. Returns the requests to send.
    pub fn step(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        limits: Limits,
        now: Millis,
    ) -> (Actions, Progress) {
        let mut actions = Actions::default();
        let other = self.adopt(cluster, goals, now);
        let doubts = self.follow(cluster, goals, now, &mut actions);
        let pause = cluster.pause(goals).or(other.map(Pause::OtherMove));
        if pause.is_none() && !doubts {
            self.start(cluster, goals, limits, now, &mut actions);
        }
        actions.settings = self.throttles(cluster, limits.throttle);
        let moves_left = self.waiting.len() + self.running.len();
        let left = self.running.values().map(|run| run.bytes_left(cluster));
        let progress = Progress {
            finished: self.finished,
            running: self.running.len(),
            moves_left,
            bytes_left: left.chain(self.waiting.iter().map(|one| one.bytes)).fold(0, u64::saturating_add),
            pause,
            end: (moves_left == 0 && actions.settings.is_empty()).then_some(self.end),
        };
        (actions, progress)
    }

    /// Takes over the balancer's moves that this mover does not know. Returns a partition that another tool
    /// moves.
    fn adopt(&mut self, cluster: &Cluster, goals: &Goals, now: Millis) -> Option<TopicPartition> {
        // A move that `failed` has put back may be running.
        for planned in std::mem::take(&mut self.waiting) {
            let is_same = |now: &Partition| now.is_moving() && now.target().eq(planned.to.iter().copied());
            if planned.find(cluster).is_some_and(is_same) && !self.running.contains_key(&planned.name()) {
                self.running.insert(planned.name(), Running::found(planned, now));
            } else {
                self.waiting.push_back(planned);
            }
        }
        let mut other = None;
        for (topic, partition) in cluster.partitions().filter(|(_, partition)| partition.is_moving()) {
            let name = topic.name_of(partition);
            if self.running.contains_key(&name) || running::is_stranded(cluster, goals, partition) {
                continue;
            }
            match running::left_over(cluster, goals, topic, partition) {
                Some(planned) => drop(self.running.insert(name, Running::found(planned, now))),
                None => drop(other.get_or_insert(name)),
            }
        }
        other
    }

    /// Ends the moves that are over. True if another tool seems to have changed a move.
    fn follow(&mut self, cluster: &Cluster, goals: &Goals, now: Millis, actions: &mut Actions) -> bool {
        let stops = self.end == End::Stopped;
        let mut end = End::Done;
        let mut doubts = false;
        self.running.retain(|_, run| {
            let verdict = run.follow(cluster, goals, stops, now, actions);
            match verdict {
                Verdict::Runs | Verdict::Ended(End::Done) => {}
                Verdict::Doubtful => doubts = true,
                Verdict::Ended(other) => end = end.max(other),
            }
            self.finished += usize::from(verdict == Verdict::Ended(End::Done));
            !matches!(verdict, Verdict::Ended(_))
        });
        if end != End::Done {
            self.give_up(end);
        }
        doubts
    }

    /// Starts the waiting moves for which their brokers have a slot.
    fn start(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        limits: Limits,
        now: Millis,
        actions: &mut Actions,
    ) {
        let mut slots = Slots::new(cluster, goals, limits.moves_per_broker);
        self.running.values().for_each(|run| slots.occupy(&run.planned));
        for planned in std::mem::take(&mut self.waiting) {
            // The topic may be deleted.
            let Some(partition) = planned.find(cluster) else { continue };
            let is_unchanged = partition.brokers().eq(planned.from.iter().copied());
            if !is_unchanged && !partition.brokers().eq(planned.to.iter().copied()) {
                return self.give_up(End::Outdated);
            }
            if self.running.contains_key(&planned.name()) || (is_unchanged && !slots.fit(&planned)) {
                self.waiting.push_back(planned);
                continue;
            }
            slots.occupy(&planned);
            self.running.insert(planned.name(), Running::start(planned, partition, now, actions));
        }
        if self.running.is_empty() {
            // No slot will become free, so the waiting moves do not fit the cluster any more.
            self.outdate();
        }
    }
}
