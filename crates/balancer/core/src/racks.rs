//! Determines what the loss of a rack would do to a partition. The planner and the cluster diagnosis share
//! this rule.

use std::{fmt, sync::Arc};

use ottla_types::NodeId;

use crate::{Cluster, Move, Topic};

/// The state of a partition after losing the rack that holds most of its replicas, in order of increasing
/// severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RackLoss {
    /// Reads and writes continue.
    Survives,
    /// Fewer replicas than `min.insync.replicas` remain, so writes with `acks=all` fail.
    BelowMinimum,
    /// No replica remains.
    Offline,
}

impl RackLoss {
    /// Assesses a placement, given the rack of each replica. Brokers without a rack form one rack.
    #[must_use]
    pub fn from_racks(racks: &[Option<&str>], min_in_sync: usize) -> Self {
        let remaining = |lost| racks.iter().filter(|rack| *rack != lost).count();
        match racks.iter().map(remaining).min().unwrap_or(0) {
            0 => Self::Offline,
            left if left < min_in_sync => Self::BelowMinimum,
            _ => Self::Survives,
        }
    }
}

impl Cluster {
    /// Assesses a partition of `topic` that has its replicas on these brokers.
    #[must_use]
    pub fn rack_loss(&self, topic: &Topic, brokers: &[NodeId]) -> RackLoss {
        RackLoss::from_racks(&self.racks(brokers), topic.min_in_sync)
    }

    /// True if the move from `from` to `to` reduces rack diversity: the loss of a rack would do more harm, or
    /// more replicas would share racks.
    pub(crate) fn reduces_rack_diversity(&self, topic: &Topic, from: &[NodeId], to: &[NodeId]) -> bool {
        let distinct_racks = |brokers| {
            let racks = self.racks(brokers);
            (0..racks.len()).filter(|&at| !racks[..at].contains(&racks[at])).count()
        };
        let is_weaker = self.rack_loss(topic, to) > self.rack_loss(topic, from);
        is_weaker || distinct_racks(to) < distinct_racks(from).min(to.len())
    }

    pub(crate) fn rack(&self, id: NodeId) -> Option<&str> {
        self.broker(id)?.rack.as_deref()
    }

    /// Returns the rack of each broker. Omits dead brokers without one, because they may be unregistered.
    fn racks(&self, brokers: &[NodeId]) -> Vec<Option<&str>> {
        brokers
            .iter()
            .filter(|id| self.is_running(**id) || self.rack(**id).is_some())
            .map(|id| self.rack(*id))
            .collect()
    }
}

/// The partitions whose rack diversity a plan reduces. Its `Display` text describes the risk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FewerRacks {
    /// Number of such partitions.
    pub partitions: usize,
    /// Number of those that the loss of one rack would take offline.
    pub offline: usize,
    /// Number of the others that would fall below `min.insync.replicas`.
    pub below_minimum: usize,
    /// Topic of one partition.
    pub topic: Arc<str>,
}

impl Move {
    /// Returns what the loss of a rack would do after the move, if the move reduces rack diversity.
    pub(crate) fn worsened_rack_loss(&self, cluster: &Cluster) -> Option<RackLoss> {
        let (topic, _) = cluster.partition(&self.topic, self.index)?;
        cluster
            .reduces_rack_diversity(topic, &self.from, &self.to)
            .then(|| cluster.rack_loss(topic, &self.to))
    }
}

impl FewerRacks {
    /// Counts the moves that reduce rack diversity. Returns `None` if there are none.
    pub(crate) fn from_moves(cluster: &Cluster, moves: &[Move]) -> Option<Self> {
        let mut total = None;
        for planned in moves {
            let Some(loss) = planned.worsened_rack_loss(cluster) else { continue };
            let empty = || Self { partitions: 0, offline: 0, below_minimum: 0, topic: planned.topic.clone() };
            let sum = total.get_or_insert_with(empty);
            sum.partitions += 1;
            sum.offline += usize::from(loss == RackLoss::Offline);
            sum.below_minimum += usize::from(loss == RackLoss::BelowMinimum);
        }
        total
    }
}

impl fmt::Display for FewerRacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partitions, offline, below_minimum, topic } = self;
        match partitions {
            1 => write!(f, "1 partition of topic {topic} would depend more on one rack.")?,
            _ => write!(
                f,
                "{partitions} partitions would depend more on one rack, for example in topic {topic}."
            )?,
        }
        if *offline > 0 {
            write!(f, " {offline} would not survive the loss of that rack.")?;
        }
        if *below_minimum > 0 {
            write!(f, " {below_minimum} would fall below min.insync.replicas without that rack.")?;
        }
        Ok(())
    }
}
