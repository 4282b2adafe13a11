//! The rules for the leader of a partition that is mirrored from another cluster (docs/adr/0079).
//!
//! A *mirror* fetches the partition from its *source* cluster, and appends the batches to the local leader
//! with their original offsets. Local followers replicate as usual. The topic's `MirrorState` decides who may
//! append:
//!
//! | State | Appends |
//! |---|---|
//! | `Starting` | only markers that end this cluster's open transactions, as the topic existed before |
//! | `Mirroring` | only the mirror's batches |
//! | `Paused` | none |
//! | `Stopping` | only the abort markers of the *cutover*, which ends the mirroring |
//! | `Stopped` | those of clients, once the cutover's markers are in the log |
//!
//! A mirroring leader differs from a normal one in two ways. Its batches keep the leader epochs of the
//! source, so its own epoch, which is higher, never appears in the log. And it may have to truncate its log,
//! like a follower, because the log must stay a prefix of the source's.

use ottla_storage_core::{BatchInfo, EpochEnd, LeaderEpochs, Origin, TransactionEnd, reset_limit};
use ottla_types::{LeaderEpoch, Millis, MirrorState, Offset};

use super::{AppendRefusal, Effects, Partition, State};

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
    /// True if the leader has truncated its log, and may append only in a new epoch.
    pub needs_epoch: bool,
    /// True if the topic is [starting](MirrorState::Starting), and all markers are committed.
    pub is_sealed: bool,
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

    /// True if this leader must truncate its log at a [gap](Self::gap) of lost records, instead of keeping
    /// the later records, so that the log is a prefix of the source's.
    pub(super) fn must_be_prefix(&self) -> bool {
        self.leads_mirror() || self.settings.mirror == Some(MirrorState::Stopping)
    }

    /// True if this follower must adopt a high watermark from its leader even if it is lower than its own, as
    /// Kafka's followers always do.
    ///
    /// The leader of a mirrored partition may have lost committed records and mirrored them again, with the
    /// same offsets and epochs. A follower that still has them sees no divergence and truncates nothing,
    /// although other in-sync replicas may lack them, so that they are no longer committed.
    pub(super) fn may_be_mirrored_again(&self) -> bool {
        self.settings.mirror.is_some_and(|state| state != MirrorState::Stopped)
    }

    /// Checks that no mirror owns the partition.
    ///
    /// # Errors
    /// [`AppendRefusal::Mirrored`], [`AppendRefusal::MirrorStopping`].
    pub fn check_writable(&self) -> Result<(), AppendRefusal> {
        match self.settings.mirror {
            _ if self.leads_mirror() => Err(AppendRefusal::Mirrored),
            Some(MirrorState::Starting | MirrorState::Mirroring | MirrorState::Paused) => {
                Err(AppendRefusal::Mirrored)
            }
            Some(MirrorState::Stopping) => Err(AppendRefusal::MirrorStopping),
            _ if self.unmarked_cutover().is_some() => Err(AppendRefusal::MirrorStopping),
            Some(MirrorState::Stopped) | None => Ok(()),
        }
    }

    /// Checks that the state of the mirror allows this batch.
    pub(super) fn check_mirror_admits(&self, batch: &BatchInfo) -> Result<(), AppendRefusal> {
        if !batch.control || self.settings.mirror != Some(MirrorState::Starting) {
            return self.check_writable();
        }
        // Once no transaction is open here, a marker would only add a record that the source lacks, so it is
        // refused. The error is retriable, because the next leader may have an uncommitted batch of the
        // transaction, and the coordinator must then still deliver the marker.
        if self.awaits_markers() { Ok(()) } else { Err(AppendRefusal::MirrorStarting) }
    }

    /// True if the partition is being turned into a mirrored partition, and still accepts the markers of this
    /// cluster's transactions.
    fn awaits_markers(&self) -> bool {
        self.settings.mirror == Some(MirrorState::Starting) && self.producers().first_unstable().is_some()
    }

    /// Returns the state of the log for a mirror.
    pub fn mirrored_log(&self) -> MirroredLog {
        MirroredLog {
            start: self.log_start,
            end: self.log_end,
            epochs: self.epochs.clone(),
            has_open_transactions: self.producers().open_before(Offset::MAX).next().is_some(),
            needs_epoch: self.leader().is_some_and(|leader| leader.has_truncated),
            is_sealed: self.settings.mirror == Some(MirrorState::Starting) && !self.awaits_markers(),
        }
    }

    /// True if a mirror may change the log, which had the log end `end` when the mirror read its state in
    /// `epoch`.
    ///
    /// Followers and readers assume that the batch at an offset does not change within a leader epoch, so
    /// nothing may be appended after a truncation until the next epoch.
    pub fn accepts_mirrored(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        let is_open = self.leader().is_some_and(|leader| leader.is_mirror && !leader.has_truncated);
        let is_wanted = self.settings.mirror == Some(MirrorState::Mirroring);
        is_open && is_wanted && self.gap().is_none() && self.leader_epoch() == epoch && self.log_end == end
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
        if let (State::Leader(leader), Some(_)) = (&mut self.state, end)
            && reset_limit(batch.producer_id, batch.epoch).is_some()
        {
            // This is the final marker of a cutover, so no further markers are needed.
            leader.unmarked_end = 0;
        }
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
