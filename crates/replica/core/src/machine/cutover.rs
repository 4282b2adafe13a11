//! Decides which transactions a leader aborts when a mirrored partition becomes writable (docs/adr/0079).
//!
//! A mirrored partition is a read-only copy of a partition in a source cluster, and the *cutover* ends the
//! mirroring. The transactions that the source has left open would then never end, so the leader appends an
//! abort marker for each of them before clients may write. If none is open, the cutover appends nothing.
//!
//! No state records that this is done, because an election can lose the markers. Instead, every new leader
//! looks for open transactions whose records all come from before the first leader epoch of local writes.

use ottla_storage_core::ProducerState;
use ottla_types::{Offset, ProducerEpoch, ProducerId};

use super::{Partition, State};

impl Partition {
    /// Finds the transactions that a new leader must abort. Call it before `begin_epoch`, which replaces the
    /// last mirrored epoch if all its records are deleted.
    pub(super) fn find_source_transactions(&mut self) {
        let Some(end) = self.mirrored_end() else { return };
        let producers = self.producers();
        // A local transaction also begins before `end` if its first records are deleted.
        let is_mirrored = |id| producers.get(id).is_some_and(|producer| producer.last_offset() < Some(end));
        let open: Box<[_]> = producers.open_before(end).filter(|(_, id)| is_mirrored(*id)).collect();
        if let State::Leader(leader) = &mut self.state {
            leader.must_abort = !open.is_empty();
            leader.source_transactions = open;
        }
    }

    /// Returns the offset after the last mirrored batch, or the log start if all of them are deleted. `None`
    /// if the partition was never cut over.
    ///
    /// The epochs of deleted records are unknown, so a local transaction counts as the source's once all its
    /// records are deleted. Aborting it then hides nothing.
    fn mirrored_end(&self) -> Option<Offset> {
        let own_epoch = self.settings.cutover?.own_epoch;
        let epochs = self.epochs.entries();
        Some(match epochs.partition_point(|(epoch, _)| *epoch < own_epoch) {
            0 => self.log_start,
            mirrored => epochs.get(mirrored).map_or(self.log_end, |(_, start)| *start),
        })
    }

    /// True if this leader refuses clients until it has appended the
    /// [markers of the cutover](Self::next_cutover_markers).
    pub fn lacks_cutover_markers(&self) -> bool {
        self.leader().is_some_and(|leader| leader.must_abort)
    }

    /// Returns the producers for which this leader must append an abort marker in its own epoch. Call it
    /// again after the append: once the list is empty, clients may write.
    pub fn next_cutover_markers(&mut self) -> Vec<(ProducerId, ProducerEpoch)> {
        let State::Leader(leader) = &mut self.state else { return Vec::new() };
        let producers = self.producers.get();
        let still_open = |&(first, id): &(Offset, ProducerId)| {
            let producer = producers.get(id).filter(|it| it.transaction_start() == Some(first))?;
            Some((id, producer.epoch().max(0)))
        };
        let markers: Vec<_> = leader.source_transactions.iter().filter_map(still_open).collect();
        leader.must_abort = !markers.is_empty();
        markers
    }

    /// Returns the first offset and the producer of each transaction that this leader has aborted.
    pub fn aborted_by_cutover(&self) -> &[(Offset, ProducerId)] {
        self.leader().filter(|leader| !leader.must_abort).map_or(&[], |leader| &leader.source_transactions)
    }

    /// Returns the known producers that have written to this partition as clients of this cluster, sorted by
    /// id.
    pub fn local_producers(&self) -> impl Iterator<Item = (ProducerId, ProducerState)> {
        let mirrored_end = self.mirrored_end();
        self.producers().iter().filter(move |(_, producer)| producer.last_offset() >= mirrored_end)
    }
}
