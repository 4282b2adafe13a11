//! A replica whose older records are in remote storage (KIP-405, docs/adr/0032).
//!
//! A *remote prefix* ([`RemotePrefix`]) describes the part of a log that is only in remote storage: its
//! offsets, leader epochs and producer state.
//!
//! A follower must only adopt a log start that a leader has had, because once it is elected, it deletes the
//! remote records before its log start.

use ottla_storage_core::{Lineage, RemotePrefix};
use ottla_types::Offset;

use super::{Effects, Partition};

impl Partition {
    /// Records that the offsets from `start` up to the local log are in remote storage.
    #[must_use]
    pub fn with_remote_start(mut self, start: Option<Offset>) -> Self {
        self.log_start = start.map_or(self.log_start, |start| start.min(self.local_start));
        self
    }

    /// Returns the first offset on disk. It is the log start, unless the log has remote records.
    pub fn local_start(&self) -> Offset {
        self.local_start
    }

    /// Returns the offsets and epochs of the log.
    pub fn lineage(&self) -> Lineage {
        let Self { log_start, local_start, log_end, .. } = *self;
        // Losing the oldest segments has advanced the log start, but remote storage may still have their
        // records.
        let log_start =
            self.pending_leader_epoch().and(self.lost_start()).map_or(log_start, |lost| lost.min(log_start));
        Lineage { epochs: self.epochs.clone(), log_start, local_start, log_end }
    }

    /// Removes the records from `end` on. If `end` is only in remote storage, the producer state at that
    /// offset is unknown, so the replica instead resyncs from its log start and gets a new remote prefix.
    pub(super) fn truncate(&self, end: Offset, out: &mut Effects) {
        if self.log_start < self.local_start && end < self.local_start {
            out.truncate_fully_at = Some(self.log_start.min(end));
        } else {
            out.truncate_to = Some(end);
        }
    }

    /// Lets a follower continue after the remote prefix `prefix`, if that prefix ends beyond its log.
    pub(super) fn on_moved_to_remote(&self, mut prefix: Box<RemotePrefix>, out: &mut Effects) {
        // The segment may have been uploaded by an earlier leader that had already deleted the records before
        // its first epoch.
        if let Some((_, first)) = prefix.epochs.entries().first() {
            prefix.log_start = prefix.log_start.max(*first);
        }
        // Only a follower skips ahead, and only to a non-empty prefix that ends beyond its log.
        if self.leader().is_none() && prefix.local_start > self.position().log_end.max(prefix.log_start) {
            prefix.epochs.truncate_to(prefix.local_start);
            prefix.epochs.advance_start(prefix.log_start);
            out.start_from = Some(prefix);
        }
    }

    /// Records that the local log was emptied, and now continues after the remote prefix `prefix`.
    pub(super) fn on_started_from(&mut self, prefix: RemotePrefix, out: &mut Effects) {
        self.on_log_reset(prefix.local_start, out);
        self.log_start = prefix.log_start;
        self.epochs = prefix.epochs;
        self.set_producers(prefix.producers);
        // The leader has chosen this remote prefix, so the log counts as up to date. The follower may now
        // join the ISR and be elected before its next Fetch is answered, and must then not mistake a late
        // upload by a former leader for records that it lacks.
        self.has_caught_up |= self.follows().is_some();
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::{AbortedTransaction, EpochEnd, LeaderEpochs, ProducerTable};
    use ottla_types::Millis;

    use super::*;
    use crate::{Event, PartitionSettings};

    /// Returns a follower with the remote offsets 5 to 20, and the local ones up to 30.
    fn tiered() -> Partition {
        let epochs = LeaderEpochs::new([(1, 5), (3, 25)]);
        Partition::new(1, PartitionSettings::default(), (20, 30), 30, epochs, Default::default())
            .with_remote_start(Some(5))
    }

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    #[test]
    fn keeps_log_start_and_epochs_when_offloaded() {
        let mut partition = tiered();
        on(&mut partition, Event::Offloaded { to: 27 });
        assert_eq!((partition.log_start(), partition.local_start()), (5, 27));
        assert_eq!(partition.epochs().entries(), [(1, 5), (3, 25)]);
        on(&mut partition, Event::LogStartMoved { to: 9 });
        assert_eq!((partition.log_start(), partition.local_start()), (9, 27));
        on(&mut partition, Event::LogStartMoved { to: 28 });
        assert_eq!((partition.log_start(), partition.local_start()), (28, 28));
    }

    #[test]
    fn resets_to_log_start_when_remote_records_diverge() {
        let diverged = |end_offset| on(&mut tiered(), Event::Diverged(EpochEnd { epoch: 1, end_offset }));
        assert_eq!((diverged(20).truncate_to, diverged(20).truncate_fully_at), (Some(20), None));
        assert_eq!((diverged(19).truncate_to, diverged(19).truncate_fully_at), (None, Some(5)));
        assert_eq!(diverged(2).truncate_fully_at, Some(0));
    }

    #[test]
    fn continues_after_the_head_only_when_it_is_ahead() {
        let aborted =
            AbortedTransaction { producer_id: 7, first_offset: 33, last_offset: 44, last_stable_offset: 45 };
        let prefix = |local_start| {
            let epochs = LeaderEpochs::new([(0, 0), (1, 4), (3, 25), (4, 40)]);
            let producers = ProducerTable::default().at_local_start(local_start, &[aborted]);
            Event::MovedToRemote(Box::new(RemotePrefix { log_start: 6, local_start, epochs, producers }))
        };
        let mut partition = tiered();
        assert_eq!(on(&mut partition, prefix(30)).start_from, None);
        let prefix = on(&mut partition, prefix(40)).start_from.expect("the follower lacks remote records");
        on(&mut partition, Event::StartedFrom(prefix));
        let epochs = LeaderEpochs::new([(1, 6), (3, 25)]);
        assert_eq!(partition.lineage(), Lineage { epochs, log_start: 6, local_start: 40, log_end: 40 });
        assert_eq!(partition.last_stable_offset(), 33);
    }
}
