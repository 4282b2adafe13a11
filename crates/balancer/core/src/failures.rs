//! How failures of brokers and log directories affect moves.
//!
//! A failure that may be transient pauses the moves. Once the [`Goals`] declare it permanent, the affected
//! replicas are *lost*, and the moves that replace them are never paused (ADR 0064).

use std::collections::BTreeSet;

use ottla_types::{NodeId, TopicPartition};

use crate::{Broker, Cluster, Goals, Partition, Replica};

/// The reason why only [urgent](crate::Move::is_urgent) moves start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Pause {
    /// A broker with replicas is down.
    #[error("broker {0} is down or unreachable. Bring it back, or drain it with: ottla cluster drain {0}")]
    BrokerDown(NodeId),
    /// The replica of a partition on this broker is not in sync.
    #[error("the replica of {0} on broker {1} is not in sync")]
    NotInSync(TopicPartition, NodeId),
    /// Another tool is moving this partition.
    #[error("another tool is moving {0}")]
    OtherMove(TopicPartition),
}

impl Broker {
    /// True if a log directory has failed or hangs. Admin requests show both as offline.
    pub(crate) fn has_offline_dir(&self) -> bool {
        self.dirs.iter().any(|dir| dir.offline)
    }
}

impl Cluster {
    /// Returns the brokers with a log directory that has failed or hangs.
    #[must_use]
    pub fn brokers_with_offline_dirs(&self) -> BTreeSet<NodeId> {
        self.brokers.iter().filter(|broker| broker.has_offline_dir()).map(|broker| broker.id).collect()
    }

    /// True if a replica is on a dead broker or in an offline log directory, and the goals declare that
    /// failure permanent.
    pub(crate) fn is_lost(&self, goals: &Goals, partition: &Partition, replica: &Replica) -> bool {
        let id = replica.broker;
        // An offline directory lists no logs, which is how its replicas are recognized. The ISR does not
        // tell, because replicas of idle partitions may still be in it.
        let is_missing = replica.dir.is_none() && partition.leader != id;
        let has_failed =
            goals.failed_dirs.contains(&id) && self.broker(id).is_some_and(Broker::has_offline_dir);
        (has_failed && is_missing) || (goals.leaving.contains(&id) && !self.is_running(id))
    }

    /// Returns the brokers of a partition's lost replicas.
    pub(crate) fn brokers_with_lost_replica(
        &self,
        goals: &Goals,
        partition: &Partition,
    ) -> impl Iterator<Item = NodeId> {
        partition.replicas.iter().filter(|it| self.is_lost(goals, partition, it)).map(|it| it.broker)
    }

    /// Returns the number of a partition's healthy replicas. See [`Self::is_healthy`].
    pub(crate) fn healthy_replicas(&self, partition: &Partition) -> usize {
        partition.replicas.iter().filter(|it| self.is_healthy(it)).count()
    }

    /// True if a replica is in sync, and neither its broker nor its log directory has failed.
    pub(crate) fn is_healthy(&self, replica: &Replica) -> bool {
        let has_log =
            |broker: &Broker| broker.running && (replica.dir.is_some() || !broker.has_offline_dir());
        replica.in_sync && self.broker(replica.broker).is_some_and(has_log)
    }

    /// True if a reassignment cannot complete, because a broker of its target is down, or because all new
    /// replicas have caught up and it only waits for an unhealthy old replica that is part of its target.
    pub(crate) fn is_blocked(&self, partition: &Partition) -> bool {
        let failing = || partition.replicas.iter().filter(|it| !self.is_healthy(it)).map(|it| it.broker);
        let waits_for_old_replica = failing().all(|id| !partition.adding.contains(&id))
            && failing().any(|id| !partition.removing.contains(&id));
        partition.is_reassigning()
            && (waits_for_old_replica || partition.target().any(|id| !self.is_running(id)))
    }

    /// Returns the failure, if any, that pauses all moves except urgent ones.
    ///
    /// Problems that only moves can solve cause no pause: lost replicas, replicas on leaving brokers, and
    /// replicas in log directories that are cordoned or above their limit. Neither does a partition without a
    /// leader, because pausing cannot help it.
    #[must_use]
    pub fn pause_reason(&self, goals: &Goals) -> Option<Pause> {
        let must_leave = |replica: &Replica| {
            let broker = self.broker(replica.broker);
            let dir = broker.zip(replica.dir).and_then(|(broker, at)| broker.dirs.get(at));
            goals.leaving.contains(&replica.broker)
                || broker.is_some_and(|broker| broker.is_cordoned())
                || dir.is_some_and(|dir| dir.cordoned || dir.bytes_below_limit(goals.disk_limit_percent) < 0)
        };
        let mut pause = None;
        for (topic, partition) in self.partitions().filter(|(_, partition)| partition.leader >= 0) {
            let stays = |replica: &&Replica| {
                !partition.removing.contains(&replica.broker)
                    && !must_leave(replica)
                    && !self.is_lost(goals, partition, replica)
            };
            for replica in partition.replicas.iter().filter(stays) {
                if !self.is_running(replica.broker) {
                    return Some(Pause::BrokerDown(replica.broker));
                }
                if !replica.in_sync && !partition.adding.contains(&replica.broker) {
                    pause.get_or_insert_with(|| Pause::NotInSync(topic.name_of(partition), replica.broker));
                }
            }
        }
        pause
    }
}
