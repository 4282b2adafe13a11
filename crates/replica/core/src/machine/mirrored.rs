//! The rules for the leader of a partition that is mirrored from another cluster (docs/adr/0079).
//!
//! A *mirror* fetches the partition from its *source* cluster, and appends the batches to the local leader
//! with their original offsets. Local followers replicate as usual, and clients cannot write until the
//! *cutover* ends the mirroring.
//!
//! Mirrored batches keep the leader epochs of the source, so the leader's own epoch, which is higher,
//! normally does not appear in the log. It does when the log is no longer a prefix of the source's: after the
//! gap of a salvaged log, and in the marker of a local transaction. The comparison with the source then finds
//! the difference, whichever replica leads later, and the mirroring of the partition fails.

use ottla_storage_core::{BatchInfo, EpochEnd, LeaderEpochs, Origin, ProducerState, TransactionEnd};
use ottla_types::{LeaderEpoch, Millis, MirrorState, Offset, ProducerId};

use super::{AppendRefusal, Effects, Partition};

/// The state of a leader's log, which the mirror compares with the source's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirroredLog {
    /// First offset.
    pub start: Offset,
    /// Offset of the next record.
    pub end: Offset,
    /// The epochs of its batches.
    pub epochs: LeaderEpochs,
    /// True if a transaction has no marker yet.
    pub has_open_transactions: bool,
    /// True if this replica leads, and clients may write.
    pub is_writable: bool,
    /// First offset and producer of each transaction that this leader has aborted for the cutover.
    pub aborted: Vec<(Offset, ProducerId)>,
}

impl MirroredLog {
    /// Returns the epoch of the last batch; -1 if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(-1, |(epoch, _)| epoch)
    }
}

impl Partition {
    /// True if this replica leads, and all new batches come from another cluster.
    pub fn leads_mirror(&self) -> bool {
        self.leader().is_some_and(|leader| leader.is_mirror)
    }

    /// True if this follower must adopt a high watermark from its leader even if it is lower than its own, as
    /// Kafka's followers always do.
    ///
    /// The leader of a mirrored partition may have lost committed records and mirrored them again, with the
    /// same offsets and epochs. A follower that still has them sees no divergence and truncates nothing,
    /// although other in-sync replicas may lack them, so that they are no longer committed.
    pub(super) fn may_be_mirrored_again(&self) -> bool {
        self.settings.mirror.is_some_and(MirrorState::follows_source)
    }

    /// Checks that no mirror owns the partition.
    ///
    /// # Errors
    /// [`AppendRefusal::Mirrored`], [`AppendRefusal::MirrorStopping`].
    pub fn check_writable(&self) -> Result<(), AppendRefusal> {
        if self.leads_mirror() || self.settings.mirror.is_some_and(MirrorState::follows_source) {
            Err(AppendRefusal::Mirrored)
        } else if self.lacks_cutover_markers() {
            Err(AppendRefusal::MirrorStopping)
        } else {
            Ok(())
        }
    }

    /// Checks that the state of the mirror allows this batch.
    ///
    /// A local transaction can begin just before its topic becomes a mirror topic. Its marker is accepted,
    /// because the next cutover would otherwise abort the transaction even if it was committed.
    pub(super) fn check_mirror_admits(&self, batch: &BatchInfo, origin: Origin) -> Result<(), AppendRefusal> {
        let ends_local_transaction = || {
            let is_open = |producer: ProducerState| producer.transaction_start().is_some();
            self.settings.was_writable
                && matches!(origin, Origin::Marker { .. })
                && self.producers().get(batch.producer_id).is_some_and(is_open)
        };
        match self.check_writable() {
            Err(AppendRefusal::Mirrored) if ends_local_transaction() => Ok(()),
            checked => checked,
        }
    }

    /// True if this broker leads in `epoch`, and as many replicas as acks=all requires have confirmed the
    /// high watermark to it.
    ///
    /// A replica may have kept its high watermark from before an unclean election, after which the same
    /// records were mirrored again, so that other in-sync replicas may lack them.
    pub fn has_confirmed_high_watermark(&self, epoch: LeaderEpoch) -> bool {
        self.leads() == Some(epoch) && self.has_min_isr() && !self.is_unconfirmed(self.high_watermark)
    }

    /// Returns the state of the log for a mirror.
    pub fn mirrored_log(&self) -> MirroredLog {
        MirroredLog {
            start: self.log_start,
            end: self.log_end,
            epochs: self.epochs.clone(),
            has_open_transactions: self.producers().open_before(Offset::MAX).next().is_some(),
            is_writable: self.leader().is_some() && self.check_writable().is_ok(),
            aborted: self.aborted_by_cutover().to_vec(),
        }
    }

    /// True if a mirror may change the log, which had the log end `end` when the mirror read its state in
    /// `epoch`.
    pub fn accepts_mirrored(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        let is_wanted = self.settings.mirror == Some(MirrorState::Mirroring);
        self.leads_mirror() && is_wanted && self.leader_epoch() == epoch && self.log_end == end
    }

    /// Records a batch that a mirror has appended. `epoch` is the batch's leader epoch. `time` has the
    /// monotonic clock and the wall clock.
    pub fn on_mirrored_append(
        &mut self,
        time: (Millis, Millis),
        batch: &BatchInfo,
        epoch: LeaderEpoch,
        end: Option<TransactionEnd>,
        out: &mut Effects,
    ) {
        debug_assert!(self.leads().is_some_and(|own| epoch <= own), "followers stop at a later epoch");
        self.epochs.assign(epoch, batch.base_offset);
        self.on_appended(time, batch, Origin::Replication, end, out);
    }

    /// Returns the log end at the last election. An earlier leader may have committed up to there.
    pub(crate) fn epoch_start(&self) -> Offset {
        match self.leader() {
            Some(leader) if leader.is_mirror => leader.term_start,
            _ => self.epochs.latest().map_or(0, |(_, start)| start),
        }
    }

    /// Returns the answer to OffsetForLeaderEpoch.
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> EpochEnd {
        let latest = self.epochs.latest().map(|(latest, _)| latest);
        if self.leads_mirror() && epoch > latest.unwrap_or(-1) {
            // An earlier leader may have copied further, into a later epoch of the source.
            return EpochEnd { epoch: latest.unwrap_or(epoch), end_offset: self.log_end };
        }
        self.epochs.end_of(epoch, self.log_end)
    }

    /// Removes the last leader epoch of a mirrored partition if that epoch has no batch, as after an election
    /// before the mirroring began. The epochs of a log only increase, so it would keep the lower epochs of
    /// the source's batches from being recorded. A truncation to the log end removes the epoch and no
    /// records.
    pub(super) fn drop_unused_epoch(&self, out: &mut Effects) {
        if !self.settings.mirror.is_some_and(MirrorState::follows_source) || self.must_resync() {
            return;
        }
        // The last epoch also has no batch after retention has deleted all records, but then it must stay.
        let is_emptied = self.log_end > 0 && self.log_start == self.log_end;
        if !is_emptied && self.epochs.latest().is_some_and(|(_, start)| start >= self.log_end) {
            out.truncate_to = Some(self.log_end);
        }
    }
}

#[cfg(test)]
mod tests;
