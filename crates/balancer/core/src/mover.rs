//! Carries out a plan: starts a few moves at a time, throttles them, and elects the new leaders.
//!
//! A *move* changes the replicas, log directories or leader of one partition. An operator's command or the
//! continuous balancer passes the moves of a plan to [`Mover::begin`], where they are *waiting*. It then
//! calls [`Mover::step`] with one cluster snapshot after another, and sends the returned admin requests,
//! until [`Progress::end`] is set. Each step does the following:
//!
//! 1. It *adopts* (takes over) reassignments that an earlier mover has started.
//! 2. It checks the *running* moves, and removes those that have ended.
//! 3. It starts waiting moves whose brokers have a free *slot*. Slots limit a broker's concurrent copies.
//! 4. It sets the replication throttles of the running moves, and removes those of ended moves.
//!
//! While the cluster is unhealthy, the mover *pauses* (see [`Pause`]) and starts only *urgent* moves. A move
//! is urgent if it lowers the replication factor or replaces a *lost* replica, which is one whose broker or
//! log directory the [`Goals`] declare permanently failed. If no broker can replace a lost replica, its
//! reassignment never ends. The mover then sets that move aside as *stuck*, so that it delays no other.
//!
//! All durable state is in the cluster itself: a new mover recognizes the running moves by the balancer's
//! entries in the topics' lists of throttled replicas. The mover's process can therefore exit at any time.

mod moves;
mod running;
mod slots;
mod target;
mod throttles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_types::{ErrorCode, Millis, NodeId, TopicPartition};

use crate::{Actions, Cluster, Goals, Move, Partition, Pause, Plan, Reason, planner::plan_lost};
use running::{MoveStatus, RunningMove};
use slots::Slots;

/// Limits for moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveLimits {
    /// Bytes per second that each broker may send and fetch for moves, in addition to what producers write to
    /// the moving partitions. `None` means no limit.
    pub throttle: Option<u64>,
    /// Maximum number of replica copies that a broker sends or receives concurrently.
    pub moves_per_broker: usize,
}

/// How a plan ended, in order of increasing severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlanEnd {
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
    /// Number of running moves.
    pub running: usize,
    /// Number of running and waiting moves.
    pub moves_left: usize,
    /// Bytes that these moves must still copy.
    pub bytes_left: u64,
    /// The reason why the waiting moves do not start, unless they are urgent.
    pub pause: Option<Pause>,
    /// A partition whose move has made all possible copies, and waits for a lost replica that no broker can
    /// replace. Such moves count neither as running nor as left.
    pub stuck: Option<TopicPartition>,
    /// Set if no move is left, and the throttles are gone.
    pub end: Option<PlanEnd>,
}

/// Executes the moves of a plan, and tracks which are waiting and which are running.
#[derive(Debug, Default)]
pub struct Mover {
    waiting: VecDeque<Move>,
    running: BTreeMap<TopicPartition, RunningMove>,
    /// See [`Progress::stuck`]. Each step checks whether they can continue.
    stuck: BTreeMap<TopicPartition, RunningMove>,
    /// The throttle rate that this mover has last set for each broker; `None` for no limit.
    rates: BTreeMap<NodeId, Option<u64>>,
    /// Partitions whose move was part of a request that the controller has refused.
    refused: BTreeSet<TopicPartition>,
    end: PlanEnd,
    finished: usize,
}

impl Mover {
    /// Replaces the waiting moves with those of a new plan.
    pub fn begin(&mut self, moves: Vec<Move>) {
        self.waiting = moves.into();
        self.end = PlanEnd::Done;
    }

    /// Makes a plan for lost replicas that no move is replacing yet, without waiting for the running moves.
    /// Its moves replace the waiting ones. Returns `None` if no plan is needed, or if the mover is stopping.
    pub fn replace_lost(&mut self, cluster: &Cluster, goals: &Goals) -> Option<Plan> {
        let needs_move = cluster.partitions().any(|(topic, partition)| {
            cluster.brokers_with_lost_replica(goals, partition).next().is_some()
                && partition.leader >= 0
                && !partition.is_moving()
                && !self.running.contains_key(&topic.name_of(partition))
        });
        if !needs_move || self.end == PlanEnd::Stopped || self.has_urgent_waiting(cluster, goals) {
            return None;
        }
        let mut plan = plan_lost(cluster, goals);
        plan.moves
            .retain(|one| !self.running.contains_key(&one.name()) && !one.is_refused(cluster, &self.refused));
        if !plan.moves.is_empty() {
            self.begin(plan.moves.clone());
        }
        Some(plan)
    }

    /// True if an urgent move has not started yet.
    pub(crate) fn has_urgent_waiting(&self, cluster: &Cluster, goals: &Goals) -> bool {
        self.waiting.iter().any(|one| one.is_urgent(cluster, goals))
    }

    /// True if moves remain, but none can complete until a broker or a replica recovers.
    #[must_use]
    pub fn is_blocked(&self, cluster: &Cluster) -> bool {
        let mut running = self.running.values();
        self.waiting.is_empty() && !self.running.is_empty() && running.all(|run| run.is_blocked(cluster))
    }

    /// True if the goal is to change a replication factor, and a pause does not delay the moves for that
    /// goal, so that the operator need not be told about the pause.
    #[must_use]
    pub fn ignores_pause(&self, cluster: &Cluster, goals: &Goals) -> bool {
        // If the waiting moves were dropped, a new plan is needed, and that plan waits for the running moves
        // of all topics, which a pause may affect.
        if self.is_outdated() {
            return false;
        }
        let Some(factor) = &goals.factor else { return false };
        let mut topic_moves = self.running.values().filter(|run| run.planned.topic == factor.topic);
        self.waiting.iter().all(|one| one.is_urgent(cluster, goals))
            && !topic_moves.any(|run| run.is_blocked(cluster))
    }

    /// True if the waiting moves were dropped, because the cluster has changed.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.end == PlanEnd::Outdated
    }

    /// Drops the waiting moves, and lets later plans try the refused ones again.
    pub(crate) fn on_brokers_changed(&mut self) {
        self.refused.clear();
        self.mark_outdated();
    }

    /// Drops the waiting moves, and lets the running ones continue.
    fn mark_outdated(&mut self) {
        if !self.waiting.is_empty() {
            self.drop_waiting(PlanEnd::Outdated);
        }
    }

    /// Drops the waiting moves that only even out the leaders.
    pub fn drop_leader_changes(&mut self) {
        self.waiting.retain(|one| one.reason != Reason::Leaders);
    }

    /// Drops the waiting moves, and makes the next steps cancel the running ones. A reassignment that cannot
    /// be cancelled continues in the cluster, and this mover stops tracking it.
    pub fn stop(&mut self) {
        self.drop_waiting(PlanEnd::Stopped);
    }

    /// Drops the waiting moves, and records `end` unless the plan has already ended in a more severe way.
    fn drop_waiting(&mut self, end: PlanEnd) {
        self.waiting.clear();
        self.end = self.end.max(end);
    }

    /// Reports that a request of the last step has failed, and puts the moves that this step started back
    /// into the queue. If the request has taken effect nevertheless, the next step adopts them.
    pub fn on_request_failed(&mut self, code: ErrorCode) {
        self.rates.clear();
        let new: Vec<_> = self.running.extract_if(.., |_, run| run.is_new).collect();
        for (name, run) in new.into_iter().rev() {
            if self.end == PlanEnd::Done {
                self.refused.extend((code == ErrorCode::INVALID_REPLICA_ASSIGNMENT).then_some(name));
                self.waiting.push_front(run.planned);
            }
        }
    }

    /// Compares the moves with a new cluster snapshot, and returns the requests to send.
    pub fn step(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        limits: MoveLimits,
        now: Millis,
    ) -> (Actions, Progress) {
        let mut actions = Actions::default();
        for (name, run) in std::mem::take(&mut self.stuck) {
            // A change of the replication factor may have superseded the move.
            self.running.entry(name).or_insert(run);
        }
        let foreign_move = self.adopt_running(cluster, goals, now);
        self.waiting.retain(|one| !one.is_refused(cluster, &self.refused));
        let has_invisible_move = self.check_running(cluster, goals, now, &mut actions);
        let pause = cluster.pause_reason(goals).or(foreign_move.map(Pause::OtherMove));
        // No further move starts while the snapshot lacks a running move, which another tool may have
        // cancelled.
        if !has_invisible_move {
            self.put_urgent_first(cluster, goals);
            self.start_waiting(cluster, goals, limits, pause.is_some(), now, &mut actions);
        }
        actions.config_changes = self.throttle_changes(cluster, limits.throttle);
        let moves_left = self.waiting.len() + self.running.len();
        let left = self.running.values().map(|run| run.bytes_left(cluster));
        let progress = Progress {
            finished: self.finished,
            running: self.running.len(),
            moves_left,
            bytes_left: left.chain(self.waiting.iter().map(|one| one.bytes)).fold(0, u64::saturating_add),
            pause,
            stuck: self.stuck.keys().next().cloned(),
            end: (moves_left == 0 && actions.config_changes.is_empty()).then_some(self.end),
        };
        (actions, progress)
    }

    /// Adopts the balancer's running moves that this mover does not know yet. Returns a partition that
    /// another tool is moving, if any.
    fn adopt_running(&mut self, cluster: &Cluster, goals: &Goals, now: Millis) -> Option<TopicPartition> {
        // A move that `on_request_failed` put back into the queue may have started nevertheless.
        for planned in std::mem::take(&mut self.waiting) {
            let is_same = |now: &Partition| now.is_moving() && now.target().eq(planned.to.iter().copied());
            if planned.find_partition(cluster).is_some_and(is_same)
                && !self.running.contains_key(&planned.name())
            {
                self.running.insert(planned.name(), RunningMove::adopted(planned, now));
            } else {
                self.waiting.push_back(planned);
            }
        }
        let mut foreign_move = None;
        for (topic, partition) in cluster.partitions().filter(|(_, partition)| partition.is_moving()) {
            let name = topic.name_of(partition);
            if self.running.contains_key(&name) || running::is_stranded(cluster, goals, partition) {
                continue;
            }
            match running::adoptable_move(cluster, goals, topic, partition) {
                Some(planned) => drop(self.running.insert(name, RunningMove::adopted(planned, now))),
                None => drop(foreign_move.get_or_insert(name)),
            }
        }
        foreign_move
    }

    /// Checks the running moves, and removes those that have ended or are stuck. Returns true if the snapshot
    /// lacks one of the moves, because it is stale or another tool has changed the move.
    fn check_running(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        now: Millis,
        actions: &mut Actions,
    ) -> bool {
        let is_stopping = self.end == PlanEnd::Stopped;
        let mut has_invisible_move = false;
        for (name, mut run) in std::mem::take(&mut self.running) {
            let status = run.check(cluster, goals, is_stopping, now, actions);
            has_invisible_move |= status == MoveStatus::NotVisible;
            match status {
                MoveStatus::Runs | MoveStatus::NotVisible => drop(self.running.insert(name, run)),
                MoveStatus::Stuck => drop(self.stuck.insert(name, run)),
                MoveStatus::Ended(PlanEnd::Done) => self.finished += 1,
                MoveStatus::Ended(end) => self.drop_waiting(end),
            }
        }
        has_invisible_move
    }

    /// Sorts the urgent moves to the front, beginning with the partitions that have the fewest healthy
    /// replicas.
    fn put_urgent_first(&mut self, cluster: &Cluster, goals: &Goals) {
        self.waiting.make_contiguous().sort_by_cached_key(|planned| match planned.find_partition(cluster) {
            Some(partition) if planned.is_urgent(cluster, goals) => cluster.healthy_replicas(partition),
            _ => usize::MAX,
        });
    }

    /// Starts the waiting moves for which their brokers have a slot. During a pause, only urgent ones start.
    fn start_waiting(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        limits: MoveLimits,
        is_paused: bool,
        now: Millis,
        actions: &mut Actions,
    ) {
        let mut slots = Slots::new(cluster, goals, limits.moves_per_broker);
        self.running.values().for_each(|run| slots.occupy(&run.planned));
        for planned in std::mem::take(&mut self.waiting) {
            if is_paused && !planned.is_urgent(cluster, goals) {
                self.waiting.push_back(planned);
                continue;
            }
            // The topic may have been deleted.
            let Some(partition) = planned.find_partition(cluster) else { continue };
            let is_unchanged = partition.brokers().eq(planned.from.iter().copied());
            if !is_unchanged && !partition.brokers().eq(planned.to.iter().copied()) {
                // The replicas have changed since the plan was made.
                return self.drop_waiting(PlanEnd::Outdated);
            }
            // A change of the replication factor may replace a reassignment that cannot complete.
            let supersedes = planned.reason == Reason::Factor && cluster.is_blocked(partition);
            // A move keeps waiting while another move of its partition runs. It also waits for a slot, unless
            // its replicas have already changed to the target.
            let has_running_move = self.running.contains_key(&planned.name()) && !supersedes;
            if has_running_move || (is_unchanged && !slots.try_admit(&planned)) {
                self.waiting.push_back(planned);
                continue;
            }
            slots.occupy(&planned);
            self.running.insert(planned.name(), RunningMove::start(planned, partition, now, actions));
        }
        // An urgent move is still waiting, although no running move will free a slot for it.
        let urgent_starves = !slots.will_free_urgent() && self.has_urgent_waiting(cluster, goals);
        if (self.running.is_empty() && !is_paused) || urgent_starves {
            // No slot will become free, which means that the waiting moves no longer fit the cluster.
            self.mark_outdated();
        }
    }
}
