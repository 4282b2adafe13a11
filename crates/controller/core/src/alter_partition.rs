//! Handles AlterPartition, with which a partition's leader asks the active controller to change the ISR
//! (KIP-497, KIP-704, KIP-841, KIP-903).
//!
//! Ottla's leaders also use the request for two purposes that Kafka does not have:
//!
//! - **To let a reassignment complete.** The controller removes the old replicas only after the leader has
//!   read its log to check for corruption (a *scrub*) and has fsynced it, because the removal could otherwise
//!   delete the last good copy of a record. The leader confirms both by requesting the unchanged ISR
//!   ([`confirms_log_sync`]).
//! - **To get an unused leader epoch.** After the metadata was rolled back, a leader can find that its epoch
//!   already occurs in its log or in remote storage. It reports this in a tagged field, and the controller
//!   then raises the epoch by a large step.
//!
//! A request may be refused because a replica is marked *ineligible*. A broker marks its own replica in this
//! way while its disk hangs or while it repairs the log. It does so by reporting the reserved log directory
//! id [`INELIGIBLE`], which makes the controller treat the replica as offline.

use ottla_codec::messages::{alter_partition_request, alter_partition_response};
use ottla_metadata::{LeaderRecoveryState, directory::INELIGIBLE, partition_record};
use ottla_replica_core::election::USED_EPOCH_TAG;
use ottla_types::LeaderEpoch;

use crate::{leadership::SAME_LEADER, partitions::dir_online, prelude::*};

/// Number of leader epochs to skip after one that a leader reports as already used, because clients and
/// followers may have seen later epochs, too.
const SKIPPED_EPOCHS: LeaderEpoch = 1000;
/// Limit for a leader epoch that is reported as already used. Higher ones are refused, so that enough epochs
/// remain for future elections.
const MAX_USED_EPOCH: LeaderEpoch = LeaderEpoch::MAX / 4 * 3;

impl DecisionBuilder<'_, '_> {
    /// Records the ISRs that a leader requests, and returns the resulting state of each partition.
    pub(crate) fn alter_partition(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        let mut response = AlterPartitionResponse::default();
        if let Err(code) = self.check_broker_epoch(request.broker_id.0, request.broker_epoch) {
            response.error_code = code.0;
            return response;
        }
        for topic in &request.topics {
            let partitions = topic
                .partitions
                .iter()
                .map(|requested| {
                    self.alter_one_partition(request.broker_id.0, TopicId(topic.topic_id), requested)
                        .unwrap_or_else(|code| {
                            alter_partition_response::PartitionData::default()
                                .with_partition_index(requested.partition_index)
                                .with_error_code(code.0)
                        })
                })
                .collect();
            response.topics.push(
                alter_partition_response::TopicData::default()
                    .with_topic_id(topic.topic_id)
                    .with_partitions(partitions),
            );
        }
        response
    }

    /// Records the ISR of one partition, which may complete a reassignment.
    fn alter_one_partition(
        &mut self,
        sender: NodeId,
        id: TopicId,
        requested: &alter_partition_request::PartitionData,
    ) -> Result<alter_partition_response::PartitionData, ErrorCode> {
        let topic = self.image().topic_by_id(id).cloned().ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let index = requested.partition_index;
        let partition = self.partition(&topic, index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let isr = requested_isr(requested);
        check_isr_request(sender, &partition, requested, &isr)?;
        let checked = self.check_brokers(&partition, requested, &isr);
        let is_synced = confirms_log_sync(&partition, &isr);
        // A former leader that was just replaced because its followers could not reach it stays out of the
        // ISR for a while (see `reachability`).
        let isr = checked.and_then(|()| self.without_deposed(&topic, &partition, isr));
        let isr = isr.inspect_err(|_| self.make_refusal_final(id, index, &partition))?;
        let after = match requested.unknown_tagged_fields.get(&USED_EPOCH_TAG) {
            Some(used) => Some(self.skip_epochs(&topic, index, &partition, used)?),
            None => self.change_partition(&topic, index, |change| {
                change.isr = isr;
                change.is_synced = is_synced;
                change.recovery = LeaderRecoveryState::from_value(requested.leader_recovery_state);
            }),
        };
        let after = after.unwrap_or_else(|| Arc::clone(&partition));
        if after.leader_epoch != partition.leader_epoch && after.leader != sender {
            // This change completed a reassignment that moved leadership away from the sender.
            return Err(ErrorCode::NEW_LEADER_ELECTED);
        }
        Ok(alter_partition_response::PartitionData::default()
            .with_partition_index(requested.partition_index)
            .with_leader_id(BrokerId(after.leader))
            .with_leader_epoch(after.leader_epoch)
            .with_isr(after.isr.iter().copied().map(BrokerId).collect())
            .with_leader_recovery_state(after.leader_recovery_state.value())
            .with_partition_epoch(after.partition_epoch))
    }

    /// Bumps the partition epoch, so that no other copy of a refused request can be accepted later.
    ///
    /// After a refusal, the leader commits records without the replica that it wanted to add. If the refused
    /// request was a retry, the original can still arrive over the old connection when that replica has
    /// become eligible, and would then add it to the ISR without those records.
    fn make_refusal_final(&mut self, id: TopicId, index: i32, old: &Partition) {
        let record = PartitionChangeRecord {
            partition_id: index,
            topic_id: id.0,
            leader: SAME_LEADER,
            leader_recovery_state: -1,
            ..Default::default()
        };
        let mut after = old.clone();
        after.apply(&record);
        self.add(record);
        self.changed.insert((id, index), Arc::new(after));
    }

    /// Raises the leader epoch far above `used`, the value of the tagged field [`USED_EPOCH_TAG`]. A
    /// `PartitionChangeRecord` can only increment the epoch by one, so this writes a full `PartitionRecord`.
    fn skip_epochs(
        &mut self,
        topic: &Topic,
        index: i32,
        old: &Partition,
        used: &[u8],
    ) -> Result<Arc<Partition>, ErrorCode> {
        let used = used.try_into().ok().map(LeaderEpoch::from_be_bytes);
        let used = used.filter(|used| (old.leader_epoch..MAX_USED_EPOCH).contains(used));
        let after = Arc::new(Partition {
            leader_epoch: used.ok_or(ErrorCode::INVALID_REQUEST)? + SKIPPED_EPOCHS,
            partition_epoch: old.partition_epoch.saturating_add(1),
            ..old.clone()
        });
        self.add(partition_record(topic, index, &after));
        self.changed.insert((topic.id, index), Arc::clone(&after));
        Ok(after)
    }

    /// Checks that the members of a requested ISR are on active brokers, and that those that join are in
    /// online log directories. Their broker epochs must be current, because a broker that has restarted may
    /// have lost records (KIP-903).
    fn check_brokers(
        &self,
        partition: &Partition,
        requested: &alter_partition_request::PartitionData,
        isr: &[NodeId],
    ) -> Result<(), ErrorCode> {
        let has_stale_epoch = requested.new_isr_with_epochs.iter().any(|member| {
            let registered = self.image().broker(member.broker_id.0).map(|broker| broker.epoch);
            member.broker_epoch != -1 && registered != Some(member.broker_epoch)
        });
        let is_inactive = |node: &NodeId| !self.state.is_active(*node);
        let is_offline =
            |node: &NodeId| !partition.is_in_sync(*node) && !dir_online(self.image(), partition, *node);
        if has_stale_epoch || isr.iter().any(is_inactive) || isr.iter().any(is_offline) {
            return Err(ErrorCode::INELIGIBLE_REPLICA);
        }
        Ok(())
    }
}

/// Validates a requested ISR against the state of its partition. These refusals are final without a record,
/// because every change of that state bumps the partition epoch.
///
/// No replica may join the ISR while it or the leader is marked [`INELIGIBLE`]. An unclean election can
/// choose a leader with that mark. Setting the mark is how a leader resigns, so it could not resign again
/// while the mark is still set.
fn check_isr_request(
    sender: NodeId,
    partition: &Partition,
    requested: &alter_partition_request::PartitionData,
    isr: &[NodeId],
) -> Result<(), ErrorCode> {
    if requested.leader_epoch > partition.leader_epoch
        || requested.partition_epoch > partition.partition_epoch
    {
        // The leader has seen newer metadata, so another controller is active by now.
        return Err(ErrorCode::NOT_CONTROLLER);
    }
    if requested.leader_epoch < partition.leader_epoch {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    if partition.leader != sender {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if requested.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    let has_duplicates = !crate::duplicates(isr).is_empty();
    if has_duplicates || !isr.contains(&sender) || isr.iter().any(|node| !partition.replicas.contains(node)) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let recovery = LeaderRecoveryState::from_value(requested.leader_recovery_state);
    let was_recovered = partition.leader_recovery_state == LeaderRecoveryState::Recovered;
    if recovery == LeaderRecoveryState::Recovering && (isr.len() > 1 || was_recovered) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let is_marked = |node: NodeId| partition.directory_of(node) == Some(INELIGIBLE);
    if isr.iter().any(|node| !partition.is_in_sync(*node) && (is_marked(*node) || is_marked(sender))) {
        return Err(ErrorCode::INELIGIBLE_REPLICA);
    }
    Ok(())
}

/// True if a request for `isr` is the leader's confirmation that it has synced its log to disk, which a
/// reassignment waits for before it removes replicas. The leader confirms this by requesting the unchanged
/// ISR.
///
/// A request that adds a replica is no confirmation. A replica does fsync before it first joins the ISR, but
/// it can leave and rejoin without learning that it has left, and then skips that step. A request that ends a
/// leader recovery (KIP-704) also has an unchanged ISR, but does not count either, because the leader may not
/// have checked its log for corruption yet (ADR 0062).
fn confirms_log_sync(partition: &Partition, isr: &[NodeId]) -> bool {
    let is_unchanged = isr.len() == partition.isr.len() && isr.iter().all(|node| partition.is_in_sync(*node));
    is_unchanged
        && partition.reassignment_awaits_fsync()
        && partition.leader_recovery_state == LeaderRecoveryState::Recovered
}

/// Returns the requested ISR. From version 3 on, it is in another field, which includes broker epochs.
fn requested_isr(requested: &alter_partition_request::PartitionData) -> Vec<NodeId> {
    if requested.new_isr_with_epochs.is_empty() {
        requested.new_isr.iter().map(|id| id.0).collect()
    } else {
        requested.new_isr_with_epochs.iter().map(|member| member.broker_id.0).collect()
    }
}
