//! A snapshot of a partition's offsets and role, and the checks of a Fetch against it. The driver publishes a
//! new snapshot after each change, so that readers do not need the partition's lock.

use ottla_storage_core::EpochEnd;
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::{Partition, Role};

/// A consistent set of a partition's offsets, and its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionView {
    /// First offset of the log.
    pub log_start: Offset,
    /// First offset on this broker's disk. Earlier ones are only in remote storage (KIP-405).
    pub local_start: Offset,
    /// Consumers with `isolation.level=read_committed` read below this offset.
    pub last_stable_offset: Offset,
    /// Consumers read below this offset.
    pub high_watermark: Offset,
    /// Offset of the next record. Followers read below this offset.
    pub log_end: Offset,
    /// The leader; -1 if there is none.
    pub leader: NodeId,
    /// Epoch of the leader; -1 before the first one.
    pub leader_epoch: LeaderEpoch,
    /// First offset of the newest epoch in the log; 0 if there is none. For the leader of a mirrored
    /// partition, it is the log end at its election.
    pub epoch_start: Offset,
    /// True if this broker leads.
    pub is_leader: bool,
    /// See [`Partition::leads_mirror`].
    pub leads_mirror: bool,
    /// True if this broker is a pending leader: it is elected, but compares its log with remote storage
    /// before it leads.
    pub is_pending_leader: bool,
    /// True if the producer state in memory has aborted transactions. The log directory's RocksDB store may
    /// have older ones.
    pub has_aborted: bool,
    /// True if the replica has lost records, and has not fetched them again yet.
    pub has_loss: bool,
    /// See [`Partition::has_stale_high_watermark`].
    pub has_stale_high_watermark: bool,
    /// Counts the downloads from remote storage that readers have waited for. Only the driver changes it.
    pub downloads: u32,
}

/// The position of a reader, from one partition of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// Offset of the next record that the reader wants.
    pub from: Offset,
    /// Leader epoch that the reader knows; -1 for none.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the reader's last record; -1 for none.
    pub last_fetched_epoch: LeaderEpoch,
    /// True if followers must refuse the read. Otherwise they answer consumers up to their high watermark
    /// (KIP-392).
    pub leader_only: bool,
}

impl PartitionView {
    /// Returns the current view of a partition.
    pub fn of(partition: &Partition) -> Self {
        let leader = match partition.role() {
            Role::Leader(_) => partition.node(),
            Role::Follower { leader, .. } => leader,
        };
        Self {
            log_start: partition.log_start(),
            local_start: partition.local_start(),
            last_stable_offset: partition.last_stable_offset(),
            high_watermark: partition.high_watermark(),
            log_end: partition.log_end(),
            leader,
            leader_epoch: partition.leader_epoch(),
            epoch_start: partition.epoch_start(),
            is_leader: partition.leads().is_some(),
            leads_mirror: partition.leads_mirror(),
            is_pending_leader: partition.pending_leader_epoch().is_some(),
            has_aborted: partition.producers().has_aborted(),
            has_loss: partition.loss().is_some(),
            has_stale_high_watermark: partition.has_stale_high_watermark(),
            downloads: 0,
        }
    }

    /// True if this leader must append an empty batch, after a follower has found no batch from `from` on.
    ///
    /// Truncating a compacted log can leave it ending in a gap. No follower can then reach the log end and
    /// join the ISR, so writes with acks=all may be refused forever and never close the gap. A mirrored
    /// partition needs no empty batch, because the next mirrored batch closes the gap.
    pub fn needs_empty_batch(&self, from: Offset) -> bool {
        self.is_leader && !self.leads_mirror && from < self.log_end && self.epoch_start == self.log_end
    }

    /// True if a Fetch that repairs another replica's corrupt batch at `from` may be served from data that is
    /// not known to be committed: from segment files that contradict their checkpoint, from the old log that
    /// was set aside when this replica began to replicate the partition again, or from above the high
    /// watermark.
    ///
    /// This applies to a leader only if it has lost records, but to every follower, for two reasons.
    /// `has_loss` is cleared once a follower reaches the leader's high watermark, while its old files may
    /// still exist. And a follower whose fetches fail at the leader's corrupt batch never learns a high
    /// watermark that covers its last batches.
    pub fn may_have_unconfirmed(&self, from: Offset) -> bool {
        from >= self.high_watermark && (self.has_loss || !self.is_leader)
    }

    /// True if the replica must now discard the records that are only in remote storage, by advancing its log
    /// start to the local log start. `has_consent` is true if the topic's settings disable tiering and allow
    /// the deletion, `was_tiered` if the previous settings enabled tiering, and `has_store` if the broker has
    /// an object store.
    ///
    /// If the replica has not seen tiering being switched off, the settings may come from outdated metadata,
    /// from before the topic was tiered. A broker with an object store then advances the log start only
    /// later, after it has ruled that out.
    pub fn drops_remote(&self, has_consent: bool, was_tiered: bool, has_store: bool) -> bool {
        self.log_start < self.local_start && has_consent && (was_tiered || !has_store)
    }

    /// Checks the leader epoch that a client sent (KIP-320). Negative epochs mean "none" and pass.
    ///
    /// # Errors
    /// `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`.
    pub fn check_epoch(&self, current: LeaderEpoch) -> Result<(), ErrorCode> {
        if current < 0 || current == self.leader_epoch {
            Ok(())
        } else if current < self.leader_epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        }
    }

    /// Checks whether a reader may continue from its position. Returns where the reader's log diverges from
    /// this one, if it does. `divergence` compares the logs; it is only called if the reader sent the epoch
    /// of its last record.
    ///
    /// # Errors
    /// Those of [`check_epoch`](Self::check_epoch), `NOT_LEADER_OR_FOLLOWER`, `OFFSET_OUT_OF_RANGE`.
    pub fn check_fetch(
        &self,
        position: &FetchPosition,
        divergence: impl FnOnce() -> Option<EpochEnd>,
    ) -> Result<Option<EpochEnd>, ErrorCode> {
        self.check_epoch(position.current_leader_epoch)?;
        if !self.is_leader && (position.leader_only || self.is_pending_leader) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if position.last_fetched_epoch >= 0 {
            match divergence() {
                // Kafka answers unknown epochs with this error.
                Some(EpochEnd::UNKNOWN) => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
                Some(end) => return Ok(Some(end)),
                None => {}
            }
        }
        // Offsets between the high watermark and the log end are valid, but have no visible records yet.
        if position.from < self.log_start || position.from > self.log_end {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIEW: PartitionView = PartitionView {
        log_start: 10,
        local_start: 10,
        last_stable_offset: 20,
        high_watermark: 20,
        log_end: 30,
        leader: 1,
        leader_epoch: 5,
        epoch_start: 12,
        is_leader: true,
        leads_mirror: false,
        is_pending_leader: false,
        has_aborted: false,
        has_loss: false,
        has_stale_high_watermark: false,
        downloads: 0,
    };
    const POSITION: FetchPosition =
        FetchPosition { from: 15, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true };

    fn check(view: PartitionView, position: FetchPosition) -> Result<Option<EpochEnd>, ErrorCode> {
        view.check_fetch(&position, || panic!("the reader sent no epoch of its last record"))
    }

    #[test]
    fn refuses_fetch_when_epoch_or_offset_is_wrong() {
        let at = |from| FetchPosition { from, ..POSITION };
        let knows = |current_leader_epoch| FetchPosition { current_leader_epoch, ..POSITION };
        for (position, error) in [
            (knows(4), ErrorCode::FENCED_LEADER_EPOCH),
            (knows(6), ErrorCode::UNKNOWN_LEADER_EPOCH),
            (at(9), ErrorCode::OFFSET_OUT_OF_RANGE),
            (at(31), ErrorCode::OFFSET_OUT_OF_RANGE),
        ] {
            assert_eq!(check(VIEW, position), Err(error), "{position:?}");
        }
        for position in [knows(5), knows(-7), at(10), at(30)] {
            assert_eq!(check(VIEW, position), Ok(None), "{position:?}");
        }
    }

    #[test]
    fn refuses_fetch_from_follower_when_only_leaders_may_answer() {
        let follower = PartitionView { is_leader: false, ..VIEW };
        assert_eq!(check(follower, POSITION), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        assert_eq!(check(follower, FetchPosition { leader_only: false, ..POSITION }), Ok(None));
    }

    #[test]
    fn offers_unconfirmed_batches_when_it_may_lack_them() {
        let lost = PartitionView { has_loss: true, ..VIEW };
        assert_eq!([19, 20, 99].map(|from| lost.may_have_unconfirmed(from)), [false, true, true]);
        let follower = PartitionView { is_leader: false, ..VIEW };
        assert_eq!([19, 20, 30].map(|from| follower.may_have_unconfirmed(from)), [false, true, true]);
        assert!(!VIEW.may_have_unconfirmed(30));
    }

    #[test]
    fn drops_remote_records_only_when_consent_is_current() {
        let view = PartitionView { local_start: 15, ..VIEW };
        assert!(view.drops_remote(true, true, true) && view.drops_remote(true, false, false));
        assert!(!view.drops_remote(true, false, true) && !view.drops_remote(false, true, true));
    }

    #[test]
    fn returns_divergence_before_it_checks_the_offset() {
        let beyond_end = FetchPosition { from: 99, last_fetched_epoch: 4, ..POSITION };
        let end = EpochEnd { epoch: 3, end_offset: 12 };
        assert_eq!(VIEW.check_fetch(&beyond_end, || Some(end)), Ok(Some(end)));
        let unknown = VIEW.check_fetch(&beyond_end, || Some(EpochEnd::UNKNOWN));
        assert_eq!(unknown, Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    }
}
