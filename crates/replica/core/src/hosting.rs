//! Rules that keep a broker from deleting the last copy of records.
//!
//! The replica manager asks these pure functions before it gives up a log, because the metadata or another
//! replica may have lost data that this log still has. In case of doubt, the log becomes a *stray directory*:
//! it is renamed to end in `-stray`, and left to the operator. The rules cover four situations:
//!
//! - The metadata image no longer places a replica on this broker ([`RemovalReason`]).
//! - The broker shuts down with a corrupt log, and must decide whether to report a clean shutdown
//!   ([`may_be_elected`]).
//! - A replica has *resynced*, that is, set its old log aside and replicated the partition again, and the old
//!   log may now be deleted ([`has_replaced`]).
//! - Startup finds a future log, the unfinished copy of a move between log directories ([`FutureLogAction`],
//!   [`first_difference`]).

use std::sync::Arc;

use ottla_config::mirror::REPLACES;
use ottla_metadata::{Image, Topic};
use ottla_storage_core::EpochEnd;
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition, TopicPartitionId};

use crate::Partition;

/// The reason why a replica is removed from this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// Its topic was deleted.
    Deleted,
    /// Its topic was deleted so that a mirror can copy it anew. The log may have records that the source
    /// lacks.
    SetAside,
    /// A later partition epoch assigns the partition to other brokers.
    Reassigned,
    /// The image lacks the replica, but shows neither a deletion nor a reassignment. This can happen if the
    /// controllers were started from outdated disks.
    Absent,
}

impl RemovalReason {
    /// Returns the reason why `image` removes a replica from `node`, or `None` if the replica stays. `before`
    /// is its topic in the previous image.
    pub fn of(
        node: NodeId,
        id: TopicPartitionId,
        before: Option<&Arc<Topic>>,
        image: &Image,
    ) -> Option<Self> {
        let Some(after) = image.topic_by_id(id.topic) else {
            // The ids are not compared, because the topic may have been set aside twice since `before`.
            let is_set_aside = before.is_some_and(|topic| REPLACES.is_set(image.topic_config(&topic.name)));
            let deletion = if is_set_aside { Self::SetAside } else { Self::Deleted };
            return Some(image.removed_topics.get(id.topic).map_or(Self::Absent, |_| deletion));
        };
        match (before.and_then(|topic| topic.partition(id.partition)), after.partition(id.partition)) {
            (_, Some(after)) if after.is_replica(node) => None,
            (Some(before), Some(after)) if after.partition_epoch > before.partition_epoch => {
                Some(Self::Reassigned)
            }
            _ => Some(Self::Absent),
        }
    }

    /// True if the log is deleted. Without evidence of a deletion or reassignment, it is kept as a stray
    /// directory: renamed to end in `-stray`, and left to the operator.
    pub fn deletes_log(self) -> bool {
        matches!(self, Self::Deleted | Self::Reassigned)
    }

    /// Returns the error for waiting acknowledgements.
    pub fn error(self) -> ErrorCode {
        match self {
            Self::Deleted | Self::SetAside | Self::Absent => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::Reassigned => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }
}

/// True if the controller may still elect the replica on `node`. If the log of such a replica is corrupt, the
/// broker must not claim a clean shutdown, which would tell the controller that it has lost no records
/// (KIP-966).
pub fn may_be_elected(node: NodeId, broker_epoch: i64, name: &TopicPartition, image: &Image) -> bool {
    // The broker epoch is the offset of the registration in the metadata log. An older image may lack the
    // partition.
    let is_old = image.position.offset < broker_epoch;
    is_old || image.partition(&name.topic, name.partition).is_some_and(|it| it.is_eligible(node))
}

/// Returns whether a resync has replaced all records of the old log, whose last epoch and end are `old`.
/// Returns `None` while the resync is unfinished: until the replica has caught up, and the metadata allows
/// its election again (`is_eligible`).
///
/// Two logs that have the same epoch at an offset are equal up to that offset (KIP-101). The old log can
/// therefore have additional records only if they were never committed, or if an election has discarded them.
pub fn has_replaced(partition: &Partition, is_eligible: bool, old: EpochEnd) -> Option<bool> {
    let end = old.end_offset;
    let has_last = end <= partition.log_end() && partition.epochs().epoch_of(end - 1) == Some(old.epoch);
    (is_eligible && partition.loss().is_none()).then_some(has_last || end <= partition.log_start())
}

/// What to do with a future log, the unfinished copy of a move between log directories, that is found at
/// startup (KIP-113).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FutureLogAction {
    /// Continue the move.
    Continue,
    /// Keep the copy as a stray directory, because it may have the records that the log has lost.
    KeepAsStray,
    /// Delete the copy, because the move cannot continue with it and the log has all records.
    Delete,
}

impl FutureLogAction {
    /// Decides what to do with the copy. A log or copy "has a loss" if it lacks records that it had synced to
    /// disk. `has_same_topic_id` is true if the copy has the log's topic id.
    pub fn of(
        log_has_loss: bool,
        copy_has_loss: bool,
        has_same_topic_id: bool,
        is_in_other_dir: bool,
    ) -> Self {
        match (log_has_loss, has_same_topic_id && is_in_other_dir && !copy_has_loss) {
            (true, _) => Self::KeepAsStray,
            (false, true) => Self::Continue,
            (false, false) => Self::Delete,
        }
    }
}

/// Returns the first offset, from `start` on, at which a future log and its source log have different leader
/// epochs. The future log is truncated there.
pub fn first_difference(
    copy: &[(LeaderEpoch, Offset)],
    log: &[(LeaderEpoch, Offset)],
    start: Offset,
) -> Option<Offset> {
    let epoch_at = |epochs: &[(LeaderEpoch, Offset)], offset| {
        epochs.iter().rev().find(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    };
    let mut offsets: Vec<Offset> = copy.iter().chain(log).map(|(_, start)| *start).collect();
    offsets.push(start);
    offsets.sort_unstable();
    let differs = |at: &Offset| epoch_at(copy, *at) != epoch_at(log, *at);
    offsets.into_iter().filter(|at| *at >= start).find(differs)
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{PartitionRecord, RemoveTopicRecord, TopicRecord};
    use ottla_metadata::MetadataEntry;
    use ottla_storage_core::{LeaderEpochs, recovery::LogLoss};
    use ottla_types::TopicId;

    use super::*;

    const ID: TopicPartitionId = TopicPartitionId { topic: TopicId(uuid::Uuid::from_u128(77)), partition: 0 };

    fn placed(leader: NodeId, partition_epoch: i32) -> Image {
        let topic_id = ID.topic.0;
        let partition = PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![leader],
            isr: vec![leader],
            leader,
            partition_epoch,
            ..Default::default()
        };
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(
            TopicRecord { name: "t".into(), topic_id, ..Default::default() },
            33,
        ));
        image.apply(&MetadataEntry::at_level(partition, 33));
        image
    }

    #[test]
    fn deletes_a_log_only_when_the_image_has_evidence() {
        let before = placed(1, 5);
        let deletes = |image| {
            RemovalReason::of(1, ID, before.topic_by_id(ID.topic), &image).map(RemovalReason::deletes_log)
        };
        let mut deleted = before.clone();
        deleted.apply(&MetadataEntry::at_level(
            RemoveTopicRecord { topic_id: ID.topic.0, ..Default::default() },
            33,
        ));
        assert_eq!(deletes(placed(1, 6)), None);
        assert_eq!([deleted, placed(2, 6)].map(deletes), [Some(true); 2]);
        assert_eq!([Image::new(), placed(2, 5)].map(deletes), [Some(false); 2]);
    }

    #[test]
    fn finds_the_first_offset_of_another_epoch() {
        let log = [(0, 0), (2, 100), (5, 150)];
        assert_eq!(first_difference(&log, &log, 0), None);
        assert_eq!(first_difference(&[(0, 0)], &log, 0), Some(100), "the copy stayed in the old epoch");
        assert_eq!(first_difference(&[(0, 0), (2, 100)], &log[..2], 0), None);
        assert_eq!(first_difference(&[(0, 0), (3, 120)], &log, 0), Some(100));
        assert_eq!(first_difference(&[(0, 0), (2, 100), (4, 150)], &log, 0), Some(150));
        let copy = [(0, 0), (2, 100), (5, 150)];
        let log = [(2, 120), (5, 150)];
        assert_eq!(first_difference(&copy, &log, 120), None, "the difference was deleted since");
        assert_eq!(first_difference(&[], &[], 0), None);
    }

    #[test]
    fn replaces_an_old_log_only_when_it_has_the_last_record() {
        let epochs = LeaderEpochs::new([(1, 5), (4, 10)]);
        let log = Partition::new(1, Default::default(), (5, 20), 20, epochs, Default::default());
        let old = |(epoch, end_offset)| EpochEnd { epoch, end_offset };
        let verdicts = [(0, 5), (1, 10), (1, 11), (4, 21)].map(|end| has_replaced(&log, true, old(end)));
        assert_eq!(verdicts, [true, true, false, false].map(Some));
        assert_eq!(has_replaced(&log, false, old((1, 10))), None);
        let resyncing = log.after_restart(true, Some(LogLoss::End));
        assert_eq!(has_replaced(&resyncing, true, old((1, 10))), None);
    }

    #[test]
    fn deletes_a_useless_copy_only_when_the_log_is_whole() {
        assert_eq!(FutureLogAction::of(false, false, true, true), FutureLogAction::Continue);
        for [has_loss, has_same_topic_id, is_apart] in [[true; 3], [false, false, true], [false, true, false]]
        {
            let fates = [false, true]
                .map(|is_lost| FutureLogAction::of(is_lost, has_loss, has_same_topic_id, is_apart));
            assert_eq!(fates, [FutureLogAction::Delete, FutureLogAction::KeepAsStray]);
        }
    }

    #[test]
    fn counts_a_replica_when_it_is_in_sync_or_the_image_is_old() {
        let counts = |node, epoch| may_be_elected(node, epoch, &TopicPartition::new("t", 0), &placed(1, 0));
        assert_eq!([counts(1, 0), counts(2, 0), counts(2, 9)], [true, false, true]);
    }
}
