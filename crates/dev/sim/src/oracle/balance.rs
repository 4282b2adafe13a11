//! Checks of the balancer. They read only the committed metadata, and share no logic with
//! `ottla-balancer-core`.
//!
//! - No reassignment shrinks the ISR below `min.insync.replicas` or changes the replication factor.
//! - After the faults have ended, dead and cordoned brokers are drained. Within each rack, the other brokers
//!   end up with even numbers of replicas and leaders. Each partition spans as many racks as possible.
//! - All throttles are removed. Only a dead broker may keep its throttle rates, because no client can read
//!   them.
//! - The balancer then sends no request for [`QUIET_MS`].

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{Image, Partition, ResourceType};
use ottla_types::{Millis, NodeId, TopicPartitionId};

use super::{LossCause, Oracle, Violation, fail_if_some, violation};
use crate::{balancer::INTERVAL_MS, broker::CORDONED_DIRS, disk::Disk, variant::RunFeatures};

/// Time without a request after which the balancer is considered finished. Its longest pause is 60 intervals.
const QUIET_MS: i64 = 70 * INTERVAL_MS;

/// How often each kind of checked balancer event occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalanceCounts {
    /// Reassignments that balancers have requested.
    pub moves: usize,
    /// How often requests came from a different broker than the previous ones.
    pub takeovers: usize,
    /// Brokers that were cordoned at the end.
    pub cordoned: usize,
    /// Brokers that were permanently destroyed.
    pub dead: usize,
}

#[derive(Default)]
pub(crate) struct Balance {
    moves: usize,
    takeovers: usize,
    pub(crate) dead: BTreeSet<NodeId>,
    /// The broker that sent the latest requests, and the true time at which it did.
    last: Option<(NodeId, Millis)>,
}

impl Balance {
    /// Records that the balancer on `host` sent requests in this step, `moves` of which are reassignments.
    pub(super) fn sent(&mut self, now: Millis, host: NodeId, moves: usize) {
        self.moves += moves;
        let before = self.last.replace((host, now));
        self.takeovers += usize::from(before.is_some_and(|(other, _)| other != host));
    }

    pub(crate) fn counts(&self, image: &Image) -> BalanceCounts {
        let cordoned = image.brokers.keys().filter(|id| is_cordoned(image, **id)).count();
        BalanceCounts { moves: self.moves, takeovers: self.takeovers, cordoned, dead: self.dead.len() }
    }

    fn check_placement(&self, image: &Image, variant: &RunFeatures) -> Result<(), Violation> {
        let partitions: Vec<_> = image.topics.iter().flat_map(|topic| &topic.partitions).collect();
        let mut racks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &id in image.brokers.keys() {
            let held = partitions.iter().find(|it| it.is_replica(id));
            if !self.dead.contains(&id) && !is_cordoned(image, id) {
                let replicas = partitions.iter().filter(|it| it.is_replica(id)).count();
                let leaders = partitions.iter().filter(|it| it.leader == id).count();
                racks.entry(variant.rack(id)).or_default().push((id, [replicas, leaders]));
            } else if let Some(held) = held {
                return violation("leaving-brokers-empty", format!("broker {id} has a replica of {held:?}"));
            }
        }
        for partition in partitions {
            let used: BTreeSet<_> = partition.replicas.iter().map(|id| variant.rack(*id)).collect();
            if used.len() < racks.len().min(partition.replicas.len()) {
                return violation("replicas-span-racks", format!("{partition:?} is only in {used:?}"));
            }
        }
        for loads in racks.values() {
            let differs = |kind: usize| {
                let counts = || loads.iter().map(|(_, counts)| counts[kind]);
                counts().max() > counts().min().map(|low| low + 1)
            };
            if differs(0) || differs(1) {
                return violation("brokers-are-even", format!("replicas and leaders are {racks:?}"));
            }
        }
        Ok(())
    }

    fn throttle(&self, image: &Image) -> Option<String> {
        image.configs.iter().find_map(|(resource, values)| {
            let is_dead = resource.kind == ResourceType::BROKER
                && resource.name.parse().is_ok_and(|id| self.dead.contains(&id));
            let key = values.keys().find(|key| key.contains("throttled") || key.ends_with("per.second"))?;
            (!is_dead).then(|| format!("{resource:?} still has {key}"))
        })
    }
}

fn is_cordoned(image: &Image, id: NodeId) -> bool {
    image.configs.broker(id).contains_key(CORDONED_DIRS)
}

impl Oracle {
    /// Checks that the balancer has done its work, and has stopped. Called after all faults are healed.
    pub(super) fn check_balanced(&self, now: Millis) -> Result<(), Violation> {
        if !self.variant.balances {
            return Ok(());
        }
        self.balance.check_placement(&self.image, &self.variant)?;
        fail_if_some("throttles-end", self.balance.throttle(&self.image))?;
        let busy = self.balance.last.filter(|(_, at)| now < at.plus(QUIET_MS));
        fail_if_some(
            "balancer-stops",
            busy.map(|(host, at)| format!("node {host} still sent requests at {at:?}")),
        )
    }

    /// Records that a node and its disk are permanently gone. The durability checks treat this like a power
    /// failure of that one node.
    pub(crate) fn died(&mut self, node: NodeId, disk: &Disk) {
        self.balance.dead.insert(node);
        self.nodes_with_unreported_loss.insert(node);
        let records = disk.logs.iter().map(|(tp, log)| (*tp, 0..log.stored_end()));
        self.record_destroyed(node, records.collect(), LossCause::Crash);
    }

    /// Checks the partitions whose replicas a batch of metadata has changed.
    pub(super) fn check_moves(&self, before: &Image, tps: &[TopicPartitionId]) -> Result<(), Violation> {
        if self.variant.balances {
            for tp in tps.iter() {
                let [old, after] = [before, &self.image].map(|it| it.partition_by_id(tp.topic, tp.partition));
                let (Some(old), Some(after), Some(topic)) = (old, after, before.topic_by_id(tp.topic)) else {
                    continue;
                };
                let minimum = before.configs.topic_value(&topic.name, "min.insync.replicas");
                let minimum = minimum.and_then(|value| value.parse().ok()).unwrap_or(1);
                let text = || format!("{}-{}: from {old:?} to {after:?}", topic.name, tp.partition);
                let in_sync = after.isr.iter().filter(|member| stays(after, **member)).count();
                if in_sync < minimum
                    && old.isr.iter().any(|member| stays(old, *member) && !stays(after, *member))
                {
                    return violation("moves-keep-minimum", format!("the minimum is {minimum}; {}", text()));
                }
                if factor(after) != factor(old) {
                    return violation("moves-keep-factor", text());
                }
            }
        }
        Ok(())
    }
}

/// True if `node` is a replica, and not one that a canceled reassignment was adding.
fn stays(partition: &Partition, node: NodeId) -> bool {
    partition.is_replica(node)
        && !(partition.is_reassignment_canceled() && partition.adding_replicas.contains(&node))
}

/// Returns the replication factor, not counting the replicas that are being removed.
fn factor(partition: &Partition) -> usize {
    partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id)).count()
}
