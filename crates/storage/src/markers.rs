//! Writes substitutes for the markers in lost files, and in damage that is cut out (docs/adr/0069).

use std::{fs::File, ops::Range, path::Path};

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader, Stamped};
use ottla_replica_core::{
    BatchInfo, LeaderEpochs, ProducerTable, TransactionEnd,
    recovery::{LostMarkers, Outcomes, Substitute, Substitutes},
};
use ottla_types::Offset;

use crate::{
    checkpoint::Checkpoint,
    fault::Fault,
    log::Log,
    producers::{replay_verified, valid_snapshots},
    reader::LogReader,
    restored::Restored,
    scan::{At, HEADERS, Scanner},
    state::Damage,
};

impl Log {
    /// Ends the transactions whose markers may be in `holes`. Returns true if the holes may have a part of
    /// any transaction. A new checkpoint hides the holes, so it must come later.
    pub(crate) fn replace_lost_markers(
        &mut self,
        checkpoint: Option<&Checkpoint>,
        holes: &[Range<Offset>],
        restored: &Restored,
    ) -> Result<bool, Fault> {
        // Only remote records can precede lost first files. Their markers come with the head.
        let holes = &holes[holes.partition_point(|hole| hole.start < self.log_start())..];
        if holes.is_empty() {
            return Ok(false);
        }
        // A snapshot of synced batches also counts if the log has lost its end.
        let stored = checkpoint.map(|it| valid_snapshots(&self.reader, it, it.recovery_point)).transpose()?;
        let known = outcomes(stored.and_then(|snapshots| snapshots.latest));
        let stored_end = checkpoint.map_or(0, |it| it.aborted_end.min(it.recovery_point));
        let has_transactions = has_transactions(&known, stored_end);
        let by_hole = self.substitutes(holes, known, stored_end, restored)?;
        by_hole.iter().try_for_each(|markers| self.insert_segment(markers))?;
        Ok(has_transactions || !by_hole.is_empty())
    }

    /// Returns the markers for damaged ranges that are to be cut out.
    pub(crate) fn markers_for(&self, ranges: &[Damage]) -> Result<Vec<Stamped>, Fault> {
        let holes: Vec<_> = ranges.iter().map(|damage| damage.offsets.clone()).collect();
        let known = outcomes(self.producer_snapshot());
        Ok(self.substitutes(&holes, known, self.reader.aborted_end(), &Restored::default())?.concat())
    }

    /// Reads the log, and returns the markers of each hole that needs some. The store has the aborted
    /// transactions before `stored_end`.
    fn substitutes(
        &self,
        holes: &[Range<Offset>],
        mut known: Outcomes,
        stored_end: Offset,
        restored: &Restored,
    ) -> Result<Vec<Vec<Stamped>>, Fault> {
        let reader = &self.reader;
        let Some(last) = holes.last() else { return Ok(Vec::new()) };
        let at_start = reader.producers_at_start()?.and_then(|bytes| decode(&bytes));
        let mut lost = LostMarkers::new(&at_start.unwrap_or_default(), holes.iter().cloned());
        restored.note_in(&mut lost);
        scan(reader, self.log_start()..last.start, &mut lost)?;
        // The caller must know all damage before it drops the snapshots.
        if !lost.offsets().is_empty() || has_transactions(&known, stored_end) {
            scan(reader, last.end..self.log_end(), &mut lost)?;
        }
        for offset in lost.offsets() {
            known.stored.extend(reader.aborted(offset..offset + 1, stored_end)?);
        }
        let substitutes = lost.decide(&known);
        self.report(&substitutes);
        let epochs = LeaderEpochs::new(self.epochs());
        let stamp = |one: &Substitute| one.stamped(epochs.epoch_of(one.batch.base_offset).unwrap_or(-1));
        Ok(substitutes.by_hole.iter().map(|markers| markers.iter().map(stamp).collect()).collect())
    }

    fn report(&self, Substitutes { by_hole, undecided }: &Substitutes) {
        let name = self.partition();
        for markers in by_hole {
            tracing::warn!(
                "{name} gets new markers at offset {}, for the transactions before its lost records: {} in all, \
                 {} aborted because the outcome is unknown",
                markers[0].batch.base_offset,
                markers.len(),
                markers.iter().filter(|one| one.is_guess).count()
            );
        }
        if !undecided.is_empty() {
            tracing::error!(
                "{name}: the lost offsets are too few for markers of the producers {undecided:?}. If this replica \
                 leads without its lost records, consumers may get wrong outcomes. Let a complete replica lead"
            );
        }
    }
}

/// True if a segment file that overlaps the one before consists of substitutes.
///
/// # Errors
/// [`Fault::Overlap`] if other batches follow them. The start would remove these with the file.
pub(crate) fn has_only_substitutes(path: &Path) -> Result<bool, Fault> {
    let file = File::open(path).map_err(Fault::io("open", path))?;
    let size = file.metadata().map_err(Fault::io("read the size of", path))?.len();
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, size, HEADERS, &mut window);
    let mut position = 0;
    while let At::Batch(header) = scanner.at(position).map_err(Fault::io("read", path))?
        && BatchInfo::from(&header).is_substitute()
    {
        position += header.size_in_bytes() as u64;
    }
    if 0 < position && position < size {
        let what = "overlaps a restored file before it. Stop the broker, and remove the restored file";
        return Err(Fault::Overlap { path: path.to_owned(), what: what.into() });
    }
    Ok(position > 0)
}

/// True if the snapshot or the store knows a transaction.
fn has_transactions(known: &Outcomes, stored_end: Offset) -> bool {
    known.producers.has_transactions() || known.producers.has_aborted() || stored_end > 0
}

fn scan(reader: &LogReader, offsets: Range<Offset>, lost: &mut LostMarkers) -> Result<(), Fault> {
    let mut record = |header: &BatchHeader, control: Option<&Batch>| {
        lost.record(&header.into(), control.and_then(TransactionEnd::of));
    };
    replay_verified(reader, offsets, &mut record).map(drop)
}

fn outcomes(snapshot: Option<(Offset, Bytes)>) -> Outcomes {
    let (end, producers) = snapshot.and_then(|(end, bytes)| Some((end, decode(&bytes)?))).unwrap_or_default();
    Outcomes { end, producers, stored: Vec::new() }
}

fn decode(snapshot: &[u8]) -> Option<ProducerTable> {
    if snapshot.is_empty() {
        Some(ProducerTable::default())
    } else {
        ProducerTable::from_snapshot(snapshot).ok()
    }
}
