//! Creation and deletion of topics, and the addition of partitions.

mod create;
mod delete;
mod grow;
mod names;
pub(crate) mod protected;

use crate::{PlacementSpec, UsableBroker, place, prelude::*};

pub use names::check_topic_name;

/// Maximum partitions that one request may create. Above this, the request fails with POLICY_VIOLATION, as in
/// Kafka.
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// Splits the topics of a request into topics with a unique name, and the names that occur several times. As
/// in Kafka, duplicate names are refused, and do not count towards any limit.
fn without_duplicates<T>(topics: &[T], name: fn(&T) -> &str) -> (Vec<&T>, BTreeSet<&str>) {
    let duplicates = crate::duplicates(topics.iter().map(name));
    (topics.iter().filter(|topic| !duplicates.contains(name(topic))).collect(), duplicates)
}

fn duplicate_name() -> ApiError {
    invalid_request("Duplicate topic name.")
}

impl DecisionBuilder<'_, '_> {
    /// Chooses brokers for the replicas of new partitions.
    fn place(&mut self, spec: PlacementSpec) -> Result<Vec<Vec<NodeId>>, ApiError> {
        // A broker in controlled shutdown gets no new replicas. A fenced broker gets new replicas, because it
        // is expected back.
        let is_not_shutting_down =
            |broker: &&Arc<BrokerRegistration>| broker.fenced || !broker.in_controlled_shutdown;
        let brokers = self.state.image.brokers.values();
        let usable = brokers
            .filter(is_not_shutting_down)
            .filter(|broker| self.state.takes_replicas(broker))
            .map(|broker| UsableBroker { id: broker.id, rack: broker.rack.clone(), fenced: broker.fenced });
        let usable: Vec<UsableBroker> = usable.collect();
        let refuse = |why: &str| {
            let why = format!("Unable to replicate the partition {} time(s): {why}", spec.replication_factor);
            ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, why)
        };
        let placed = place(&usable, spec, self.ctx.rng).map_err(|why| refuse(&why))?;
        let has_active_replica =
            |replicas: &Vec<NodeId>| replicas.iter().any(|node| self.state.is_active(*node));
        if !placed.iter().all(has_active_replica) {
            return Err(refuse("All brokers are currently fenced or in controlled shutdown."));
        }
        Ok(placed)
    }

    /// Checks the replicas that an operator assigned to one partition. `factor` is the replica count of the
    /// topic's other partitions.
    pub(crate) fn check_manual_assignment(
        &self,
        replicas: &[NodeId],
        factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let refuse = |message: String| Err(invalid_assignment(message));
        if replicas.is_empty() {
            return refuse("The manual partition assignment includes an empty replica list.".into());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        for (at, id) in sorted.iter().enumerate() {
            let Some(broker) = self.image().broker(*id) else {
                return refuse(format!(
                    "The manual partition assignment includes broker {id}, but no such broker is registered."
                ));
            };
            if !self.state.takes_replicas(broker) {
                return refuse(format!(
                    "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
                ));
            }
            if at > 0 && sorted[at - 1] == *id {
                return refuse(format!(
                    "The manual partition assignment includes the broker {id} more than once."
                ));
            }
        }
        if let Some(factor) = factor
            && factor != replicas.len()
        {
            return refuse(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent \
                 with previous partitions, which have {factor} replica(s).",
                replicas.len()
            ));
        }
        Ok(())
    }

    /// Returns the record of a new partition. Active replicas are in sync, and the first reachable one leads.
    pub(crate) fn new_partition(
        &self,
        topic: TopicId,
        index: i32,
        replicas: Vec<NodeId>,
    ) -> Result<PartitionRecord, ApiError> {
        let isr: Vec<NodeId> = replicas.iter().filter(|node| self.state.is_active(**node)).copied().collect();
        let unreachable_count =
            |node: &NodeId| self.soft_state.reachability.unreachable_count(self.state, &replicas, *node);
        let Some(leader) = isr.iter().copied().min_by_key(unreachable_count) else {
            let message = format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            );
            return Err(invalid_assignment(message));
        };
        let directories = if self.state.metadata_version() < levels::DIRECTORIES {
            Vec::new()
        } else {
            replicas.iter().map(|node| self.state.new_dir(*node)).collect()
        };
        Ok(PartitionRecord {
            partition_id: index,
            topic_id: topic.0,
            directories,
            leader,
            leader_epoch: 0,
            partition_epoch: 0,
            isr,
            replicas,
            ..Default::default()
        })
    }
}

/// Returns the replica count of a topic's first partition, as Kafka does for new partitions. Unlike in Kafka,
/// replicas that a reassignment is removing do not count, because the balancer starts reassignments that the
/// client does not know about.
fn replication_factor(topic: &Topic) -> usize {
    topic
        .partitions
        .first()
        .map_or(1, |first| crate::reassign::without(&first.replicas, &first.removing_replicas).len())
}
