//! The planner's mutable model of the cluster.
//!
//! The balancer's planner builds a [`Model`] from a cluster snapshot, and improves it in *steps*, each of
//! which moves one replica or one leadership in memory only (see `steps.rs`). The plan is the difference
//! between the final model and the snapshot, so a replica that moves several times is copied at most once.
//!
//! Everything is identified by its index in one of the lists of [`Model`]:
//!
//! - A *node* is a broker. It is *closed* if it is cordoned, or *leaving* (to be drained).
//! - A *bin* is a place that holds replicas, either a broker or a log directory, so that the same algorithms
//!   can balance both. A bin is *open* if it accepts replicas.
//! - A *disk* is a file system, which several log directories may share.
//! - A *slot* is a replica. It keeps its index when a step moves it, and remembers its original location as
//!   its *home*. A slot at a new location is a *copy*, because its data must be copied there.
//! - A replica is *lost* if the [`Goals`] declare its broker or log directory permanently failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_types::{NodeId, TopicId};

use super::disks::Disk;
use crate::{Broker, Cluster, Dir, Goals, Partition, Reason, Topic};

/// A topic gets a table of per-broker counts if it has at least one replica for this many brokers. For
/// smaller topics, the slots are scanned instead.
const BROKERS_PER_REPLICA: usize = 16;

/// Restricts a plan to the selected partitions, and within them to the replicas that are lost or on a closed
/// broker. `None` pursues all goals for all partitions.
pub(super) type Scope<'a> = Option<&'a dyn Fn(&Topic, &Partition) -> bool>;
/// Partitions, by topic id and index, for which a first plan had a move that reduces rack diversity without
/// the operator's consent. The second plan may move their replicas only in ways that keep it.
pub(super) type Withheld = BTreeSet<(TopicId, i32)>;

/// The inputs for each partition of a new model.
struct Inputs<'a> {
    cluster: &'a Cluster,
    goals: &'a Goals,
    scope: Scope<'a>,
    withheld: &'a Withheld,
    positions: &'a BTreeMap<NodeId, usize>,
}

/// The cluster after the steps so far.
#[derive(Default)]
pub(super) struct Model<'a> {
    pub(super) nodes: Vec<Node>,
    /// All brokers, at the same indexes as in `nodes`, followed by all log directories.
    pub(super) bins: Vec<Bin<'a>>,
    pub(super) disks: Vec<Disk>,
    pub(super) topics: Vec<TopicSpread>,
    pub(super) partitions: Vec<PartitionState<'a>>,
    pub(super) slots: Vec<Slot>,
    /// The brokers that accept replicas.
    pub(super) open: Vec<usize>,
    /// False if the plan has a [`Scope`].
    pub(super) all_goals: bool,
    /// Number of changes so far.
    pub(super) steps: usize,
    /// True once a step has moved a replica. Only a large imbalance justifies the first copy, so that small
    /// drifts cause no moves, but later steps use lower thresholds to leave the cluster well balanced.
    pub(super) uses_low_thresholds: bool,
}

/// A broker.
#[derive(Default)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) rack: usize,
    pub(super) running: bool,
    /// True if a log directory is offline. Such a broker only receives replicas that must leave another
    /// broker, because the offline directory may contain an old log of the partition.
    pub(super) degraded: bool,
    /// True if it is leaving or cordoned. No reassignment may then target it, even if it already has the
    /// replica.
    pub(super) closed: bool,
    /// Bins of its log directories.
    pub(super) dirs: Range<usize>,
    pub(super) leaders: usize,
    /// Number of the broker's partitions that have no other replica. The broker must lead them.
    pub(super) single_replica_partitions: usize,
    /// The movable slots, sorted by a hash of the partition so that neighbors belong to different topics.
    pub(super) movable: BTreeSet<(u32, usize)>,
    /// For each rack, the number of movable slots that must not move there because that would worsen their
    /// partition's spread over racks. Empty unless the broker is running.
    pub(super) barred: Vec<usize>,
}

/// A broker or a log directory, with its load.
#[derive(Default)]
pub(super) struct Bin<'a> {
    pub(super) node: usize,
    /// True if it accepts replicas.
    pub(super) open: bool,
    /// For a log directory: its description and the index of its disk.
    pub(super) dir: Option<(&'a Dir, usize)>,
    pub(super) count: usize,
    /// Bytes, and bytes per second.
    pub(super) weight: [f64; 2],
}

/// The spread of a topic over brokers.
pub(super) struct TopicSpread {
    pub(super) slots: Range<usize>,
    /// Replicas and leaders on each broker. Empty for a small topic.
    pub(super) counts: Vec<[u32; 2]>,
}

/// A partition.
pub(super) struct PartitionState<'a> {
    pub(super) source: (&'a Topic, &'a Partition),
    pub(super) topic: usize,
    pub(super) slots: Range<usize>,
    pub(super) bytes: u64,
    /// Bytes, and bytes per second.
    pub(super) weight: [f64; 2],
    /// The slot that leads. `None` without a running leader.
    pub(super) leader_slot: Option<usize>,
    /// The broker that led before the first step.
    pub(super) original_leader: Option<usize>,
    /// True if nothing may change, because the partition is already moving, has no running leader, or lists a
    /// broker twice.
    pub(super) fixed: bool,
    pub(super) in_scope: bool,
    /// True if it is in [`Withheld`].
    pub(super) keeps_racks: bool,
    /// Number of in-sync replicas on running brokers before the first step.
    pub(super) healthy_replicas: usize,
    /// True if it must not move to balance bytes or traffic (see [`Goals::pinned`]).
    pub(super) pinned: bool,
    /// The most urgent goal for which one of its slots has moved.
    pub(super) reason: Reason,
}

/// A replica. It keeps its slot when it moves.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) partition: usize,
    pub(super) node: usize,
    /// Bin of its log directory, if known.
    pub(super) dir: Option<usize>,
    /// True if steps may move it.
    pub(super) movable: bool,
    pub(super) home: OriginalReplica,
}

/// The location and state of a replica before the first step.
#[derive(Clone, Copy)]
pub(super) struct OriginalReplica {
    pub(super) node: usize,
    pub(super) dir: Option<usize>,
    pub(super) bytes: u64,
    pub(super) in_sync: bool,
    pub(super) lost: bool,
}

impl<'a> Model<'a> {
    /// Builds the model of a snapshot, in which running moves count as complete.
    pub(super) fn new(cluster: &'a Cluster, goals: &Goals, scope: Scope<'_>, withheld: &Withheld) -> Self {
        let mut brokers: BTreeMap<_, _> = cluster.brokers.iter().map(|one| (one.id, Some(one))).collect();
        for id in cluster.partitions().flat_map(|(_, partition)| partition.brokers()) {
            brokers.entry(id).or_default();
        }
        let mut model = Self { all_goals: scope.is_none(), ..Self::default() };
        model.add_brokers(&brokers, goals);
        let positions = brokers.keys().copied().zip(0..).collect();
        let inputs = Inputs { cluster, goals, scope, withheld, positions: &positions };
        for topic in &cluster.topics {
            let start = model.slots.len();
            topic.partitions.iter().for_each(|one| model.add_partition(topic, one, &inputs));
            let slots = start..model.slots.len();
            let width = if slots.len() * BROKERS_PER_REPLICA < brokers.len() { 0 } else { brokers.len() };
            model.topics.push(TopicSpread { slots, counts: vec![[0; 2]; width] });
        }
        model.count_all();
        model.add_disks(cluster, &positions, goals);
        model
    }

    /// Adds the nodes and all bins. A broker is `None` if it has replicas but is missing from the snapshot.
    fn add_brokers(&mut self, brokers: &BTreeMap<NodeId, Option<&'a Broker>>, goals: &Goals) {
        let mut racks = BTreeMap::new();
        let mut dirs = Vec::new();
        for (node, (&id, &broker)) in brokers.iter().enumerate() {
            let next = racks.len();
            let rack = *racks.entry(broker.and_then(|broker| broker.rack.as_deref())).or_insert(next);
            let running = broker.filter(|broker| broker.running);
            let cordoned = running.is_some_and(Broker::is_cordoned);
            let degraded = running.is_some_and(Broker::has_offline_dir);
            let closed = cordoned || goals.leaving.contains(&id);
            let open = running.is_some() && !closed;
            let start = brokers.len() + dirs.len();
            dirs.extend(running.into_iter().flat_map(|broker| &broker.dirs).map(|dir| Bin {
                node,
                open: open && !dir.cordoned && !dir.offline,
                dir: Some((dir, 0)),
                ..Bin::default()
            }));
            let dirs = start..brokers.len() + dirs.len();
            let running = running.is_some();
            self.nodes.push(Node { id, rack, running, degraded, closed, dirs, ..Node::default() });
            self.bins.push(Bin { node, open, ..Bin::default() });
            self.open.extend(open.then_some(node));
        }
        self.bins.append(&mut dirs);
        self.nodes.iter_mut().filter(|node| node.running).for_each(|node| node.barred = vec![0; racks.len()]);
    }

    /// Adds a partition, with one slot for each replica that remains after a running reassignment.
    fn add_partition(&mut self, topic: &'a Topic, partition: &'a Partition, inputs: &Inputs<'_>) {
        let Inputs { cluster, goals, scope, positions, .. } = *inputs;
        let partition_index = self.partitions.len();
        let start = self.slots.len();
        let mut leader_slot = None;
        let mut fixed = partition.is_moving();
        let in_scope = scope.is_none_or(|selects| selects(topic, partition));
        for replica in partition.replicas.iter().filter(|one| !partition.removing.contains(&one.broker)) {
            let node = positions[&replica.broker];
            if self.slots[start..].iter().any(|slot| slot.node == node) {
                fixed = true;
                continue;
            }
            let Node { running, closed, ref dirs, .. } = self.nodes[node];
            let leads = replica.broker == partition.leader;
            leader_slot = leader_slot.or((leads && running).then_some(self.slots.len()));
            // A replica that is moving between log directories counts as being in its destination.
            let dir = replica.future.map(|(dir, _)| dir).or(replica.dir).and_then(|at| dirs.clone().nth(at));
            let lost = cluster.is_lost(goals, partition, replica);
            let home =
                OriginalReplica { node, dir, bytes: replica.bytes, in_sync: replica.in_sync || leads, lost };
            // A replica that must leave its broker may move if its partition is in scope. Any other replica
            // may move only if its broker is running and the plan pursues all goals.
            let movable = ((closed || lost) && in_scope) || (running && self.all_goals);
            self.slots.push(Slot { partition: partition_index, node, dir, movable, home });
        }
        fixed |= leader_slot.is_none();
        self.slots[start..].iter_mut().for_each(|slot| slot.movable &= !fixed);
        let slots = start..self.slots.len();
        self.partitions.push(PartitionState {
            source: (topic, partition),
            topic: self.topics.len(),
            slots: slots.clone(),
            bytes: partition.bytes,
            weight: [partition.bytes as f64, partition.traffic as f64],
            leader_slot,
            original_leader: None,
            fixed,
            in_scope,
            keeps_racks: inputs.withheld.contains(&(topic.id, partition.index)),
            healthy_replicas: cluster.healthy_replicas(partition),
            pinned: goals.pinned.contains(&(topic.id, partition.index)),
            reason: Reason::Leaders,
        });
        // The first replica counts as the leader if a preferred leader election is to be expected.
        let will_lead =
            partition.is_reassigning() || (self.may_rebalance(partition_index) && self.can_lead(start));
        if will_lead && !slots.is_empty() {
            leader_slot = Some(start);
        }
        self.partitions[partition_index].leader_slot = leader_slot;
        self.partitions[partition_index].original_leader = leader_slot.map(|slot| self.slots[slot].node);
    }
}
