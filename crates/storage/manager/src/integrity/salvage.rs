//! Gives up lost records with an operator's consent (docs/adr/0081).
//!
//! Empty batches take the place of the records, so that all other records keep their offsets. The log then
//! has the loss [`Loss::Salvaged`], because it may differ from those of other replicas.

use std::{fmt, ops::Range, sync::Arc};

use ottla_records::Stamped;
use ottla_storage_core::recovery::Loss;
use ottla_types::{LeaderEpoch, Offset, ProducerId};

use crate::{
    compaction::{rewrite::SegmentRewrite, transfers::Transfers},
    error::{Fault, ReadError},
    integrity::lost_markers::Fillers,
    log::{Log, checkpoint, epochs, reader::LogReader, state::Damage},
    recovery::{
        examine::{Examined, Place, examine, list},
        load,
        loader::PartitionLoader,
        producers::valid_snapshots,
    },
};

/// The price of a salvage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvage {
    /// The offsets whose records are given up.
    pub lost: Vec<Range<Offset>>,
    /// The transactions that are aborted because their outcome is unknown: the producer, and the offset of
    /// the new marker.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// Decides whether a salvage goes ahead. No file has changed when it is called.
pub type Consent<'a> = dyn FnMut(&Salvage) -> bool + 'a;

impl fmt::Display for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lost.is_empty() {
            true => write!(f, "accepts the log as it is, and gives up all other records")?,
            false => write!(f, "gives up the offsets {}", list(&self.lost))?,
        }
        self.aborted.iter().try_for_each(|(producer, offset)| {
            write!(f, ", aborts the transaction of producer {producer} that is open before offset {offset}")
        })
    }
}

impl Log {
    /// Opens the files of this [closed](Self::is_closed) log, and passes the result to `loader`. That log
    /// replaces this one. Returns false and changes nothing without `consent`.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails or is full, or if a gap has no room for the markers of its transactions.
    /// The log then stays closed.
    pub fn salvage(
        &self,
        loader: Box<dyn PartitionLoader>,
        consent: &mut Consent<'_>,
    ) -> Result<bool, Fault> {
        let shared = &self.reader.shared;
        let config = loader.config();
        let (mut state, found) = examine(shared, &Place::of(self.partition()), self.topic_id(), &config)?;
        // No checkpoint may describe the log before its gaps are filled.
        state.closed.clone_from(&self.reader.state.read().closed);
        let log = Self::new(shared, self.partition(), found.topic_id, state, None, config);
        let result = log.fill_gaps(found, loader, consent);
        if !matches!(result, Ok(true)) {
            shared.register(&self.reader);
        }
        result
    }

    fn fill_gaps(
        mut self,
        mut found: Examined,
        loader: Box<dyn PartitionLoader>,
        consent: &mut Consent<'_>,
    ) -> Result<bool, Fault> {
        // A snapshot of synced batches also counts if the log has lost its end.
        let known = found.checkpoint.as_ref();
        let snapshots = known.map(|it| valid_snapshots(&self.reader, it, it.recovery_point)).transpose()?;
        let stored_end = known.map_or(0, |it| it.aborted_end.min(it.recovery_point));
        let Fillers { batches, guesses } =
            self.fillers(&found.judgement.gaps, snapshots.and_then(|it| it.latest), stored_end)?;
        if !consent(&Salvage { lost: found.judgement.missing().cloned().collect(), aborted: guesses }) {
            return Ok(false);
        }
        let earlier = self.reader.shared.stored_loss(self.partition(), self.topic_id());
        let loss = found.judgement.salvaged(earlier, self.log_end());
        self.set_loss(Some(Loss::salvaged(Some(loss), None, found.foreign.unwrap_or(Offset::MAX))))?;
        found.cleanup.apply(&self)?;
        batches.iter().try_for_each(|batches| self.insert_segment(batches))?;
        found.checkpoint.iter_mut().for_each(checkpoint::Checkpoint::forget_producers);
        found.findings.quiet_from = self.log_end();
        self.reader.state.write().aborted_end = 0;
        load::finish(self, &found, loader).map(|()| true)
    }

    /// Gives up the records in `ranges`, which must be all known damage of one segment, in order. Returns
    /// false and changes nothing without `consent`.
    ///
    /// # Errors
    /// [`ReadError`] if the disk fails or has no room for a copy of the segment, or if a range has no room
    /// for the markers of its transactions.
    pub fn cut_out(&mut self, ranges: &[Damage], consent: &mut Consent<'_>) -> Result<bool, ReadError> {
        let Some(first) = ranges.first() else { return Ok(true) };
        let lost: Vec<_> = ranges.iter().map(|damage| damage.offsets.clone()).collect();
        let fillers = self.fillers(&lost, self.producer_snapshot(), self.reader.aborted_end())?;
        if !consent(&Salvage { lost, aborted: fillers.guesses }) {
            return Ok(false);
        }
        self.set_loss(Some(Loss::salvaged(self.loss(), None, first.offsets.start)))?;
        self.restore_files()?;
        let base = first.segment;
        self.rewrite(base, |reader, mut offsets, new| {
            for (damage, batches) in ranges.iter().zip(&fillers.batches) {
                copy(reader, offsets.start..damage.offsets.start, None, new)?;
                batches.iter().try_for_each(|batch| add(batch, new))?;
                offsets.start = damage.offsets.end;
            }
            copy(reader, offsets, None, new)
        })?;
        // The next start reads the producers from the changed log. Further cuts still need the snapshots.
        if self.reader.damage().is_empty() {
            let mut state = self.reader.state.write();
            state.snapshots.truncate(base);
            state.aborted_end = state.aborted_end.min(base);
        }
        Ok(true)
    }

    /// Gives all batches from the offset `from` on the leader epoch `epoch`. This rewrites their segments.
    ///
    /// Replicas, mirrors and consumers compare logs only by their epochs (KIP-101). So they notice the gap of
    /// a salvaged log only if a new epoch begins there.
    ///
    /// # Errors
    /// [`ReadError`] if a batch is damaged, or if the disk fails or has no room for a copy of one segment.
    pub fn restamp(&mut self, from: Offset, epoch: LeaderEpoch) -> Result<(), ReadError> {
        // The batches of the new epoch are not committed yet, even if the broker restarts.
        self.lower_high_watermark(from)?;
        let first = self.reader.state.read().segment_of(from);
        let segments =
            if from < self.log_end() { self.reader.segments().split_off(first) } else { Vec::new() };
        // Newest first, so that the epochs never fall if a crash interrupts this.
        for segment in segments.iter().rev().filter(|segment| segment.size > 0) {
            self.rewrite(segment.base_offset, |reader, Range { start, end }, new| {
                copy(reader, start..from, None, new)?;
                copy(reader, new.next_offset().max(start)..end, Some(epoch), new)
            })?;
        }
        let _one_at_a_time = self.reader.shared.checkpointing.lock();
        let mut state = self.reader.state.write();
        epochs::truncate_from_end(&mut state.epochs, from);
        epochs::assign(&mut state.epochs, epoch, from);
        state.epochs_changed = true;
        drop(state);
        Ok(checkpoint::write_one(&self.reader, false, true)?)
    }

    /// Replaces the segment at `base` by a new one, to which `write` adds the batches for the given offsets.
    fn rewrite(
        &mut self,
        base: Offset,
        write: impl FnOnce(&Arc<LogReader>, Range<Offset>, &mut SegmentRewrite) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if base == self.reader.sealed_end() {
            self.roll()?;
        }
        self.flush()?;
        let old = self.reader.sealed_segments(base + 1).split_off(self.reader.state.read().segment_of(base));
        let end = old.first().map_or(base, |old| old.end());
        let mut new = SegmentRewrite::begin(&old, self.config.index_interval_bytes)?;
        write(&self.reader, base.max(self.log_start())..end, &mut new)?;
        let is_replaced = new.replace(&Unpaced)?;
        if is_replaced { Ok(()) } else { Err(Fault::Broken { path: self.reader.path() }.into()) }
    }
}

fn add(batch: &Stamped, to: &mut SegmentRewrite) -> Result<(), Fault> {
    to.add(&Unpaced, |out| {
        out.extend_from_slice(&batch.to_bytes());
        Ok(Some(batch.header))
    })
}

/// Copies the batches that begin within `offsets`, with their own leader epochs or with `epoch`.
fn copy(
    from: &Arc<LogReader>,
    offsets: Range<Offset>,
    epoch: Option<LeaderEpoch>,
    to: &mut SegmentRewrite,
) -> Result<(), ReadError> {
    let mut batches = from.batches_from(offsets.start);
    let mut next = offsets.start;
    while next < offsets.end {
        let batch = match batches.next() {
            Some(Ok(batch)) if batch.header.base_offset < offsets.end => batch,
            // A gap of compaction may lead up to the next damage.
            Some(Err(ReadError::Fault(Fault::Segment { .. })))
                if from
                    .damage()
                    .iter()
                    .all(|known| !(offsets.start..offsets.end).contains(&known.offsets.start)) =>
            {
                break;
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(_)) | None => break,
        };
        next = batch.header.next_offset();
        add(
            &batch.stamp(batch.header.base_offset, epoch.unwrap_or(batch.header.partition_leader_epoch)),
            to,
        )?;
    }
    Ok(())
}

/// Transfers without pauses.
struct Unpaced;

impl Transfers for Unpaced {
    type End = Fault;

    fn next_bytes(&self) -> usize {
        usize::MAX
    }

    fn transferred(&self, _: usize) -> Result<(), Fault> {
        Ok(())
    }
}
