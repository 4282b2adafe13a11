//! A compact encoding of one producer's state, used both in memory and in snapshots.
//!
//! An entry begins with the producer id, the length of the remainder (`u8`), and flags (`u8`) whose low bits
//! hold the number of batches. These are followed by the time of the last append, the optional fields, and
//! the batches. Each number is delta-encoded, as a zigzag varint of its difference from a value that is
//! likely to be close. A producer with one batch takes about 12 bytes.

use ottla_types::{Millis, Offset, ProducerId};

use super::entry::{ProducerState, SentBatch};

/// Maximum size of an entry in bytes, with the largest differences.
const MAX_ENTRY: usize = 224;
/// The bits of the flags that hold the number of batches.
const BATCHES: u8 = 0b111;
/// Flag: the producer epoch and the coordinator epoch follow. Otherwise they are 0 and -1.
const EPOCHS: u8 = 1 << 3;
/// Flag: the first offset of the open transaction follows.
const TRANSACTION: u8 = 1 << 4;

/// The reference values against which an entry is delta-encoded.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeltaBase {
    id: ProducerId,
    time: i64,
    offset: Offset,
}

impl DeltaBase {
    /// Returns a base for producers that are similar to this one.
    pub(super) fn of(id: ProducerId, state: &ProducerState) -> Self {
        Self { id, time: state.last_append.0, offset: state.last_offset().unwrap_or(0) }
    }
}

/// An encoded entry.
pub(super) struct Packed {
    bytes: [u8; MAX_ENTRY],
    len: usize,
}

impl Packed {
    pub(super) fn new(base: DeltaBase, id: ProducerId, state: &ProducerState) -> Self {
        let mut out = Self { bytes: [0; MAX_ENTRY], len: 0 };
        out.put_delta(id, base.id);
        // Reserve two bytes for the length and the flags, which are filled in at the end.
        let length_at = out.len;
        out.len += 2;
        let mut flags = state.batches().len() as u8;
        out.put_delta(state.last_append.0, base.time);
        if (state.epoch, state.coordinator_epoch) != (0, -1) {
            flags |= EPOCHS;
            out.put_delta(state.epoch.into(), 0);
            out.put_delta(state.coordinator_epoch.into(), 0);
        }
        if let Some(first) = state.transaction_start {
            flags |= TRANSACTION;
            out.put_delta(first, base.offset);
        }
        let mut previous = before_first(base, state.last_append);
        for batch in state.batches() {
            out.put_delta(batch.first_sequence.into(), previous.last_sequence.into());
            out.put_delta(batch.last_sequence.into(), batch.first_sequence.into());
            out.put_delta(
                batch.offset_delta.into(),
                batch.last_sequence.wrapping_sub(batch.first_sequence).into(),
            );
            out.put_delta(batch.last_offset, previous.last_offset);
            out.put_delta(batch.timestamp.0, previous.timestamp.0);
            previous = *batch;
        }
        out.bytes[length_at] = (out.len - length_at - 1) as u8;
        out.bytes[length_at + 1] = flags;
        out
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Appends the difference between `number` and `reference` as a zigzag varint.
    fn put_delta(&mut self, number: i64, reference: i64) {
        let difference = number.wrapping_sub(reference);
        let mut rest = ((difference << 1) ^ (difference >> 63)) as u64;
        while rest >= 0x80 {
            self.bytes[self.len] = rest as u8 | 0x80;
            self.len += 1;
            rest >>= 7;
        }
        self.bytes[self.len] = rest as u8;
        self.len += 1;
    }
}

/// Returns the reference values against which the first batch is delta-encoded.
fn before_first(base: DeltaBase, last_append: Millis) -> SentBatch {
    SentBatch { last_offset: base.offset, timestamp: last_append, ..SentBatch::default() }
}

/// Consumes a number that [`Packed::put_delta`] wrote with the same reference value.
fn take_delta(from: &mut &[u8], reference: i64) -> Option<i64> {
    let mut zigzag = 0_u64;
    let mut shift = 0;
    while let [byte, rest @ ..] = *from
        && shift < u64::BITS
    {
        *from = rest;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(reference.wrapping_add((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)));
        }
        shift += 7;
    }
    None
}

fn take_delta_i32(from: &mut &[u8], reference: i32) -> Option<i32> {
    take_delta(from, reference.into())?.try_into().ok()
}

/// Consumes the first entry, and returns its id and the bytes for [`unpack`]. Returns `None` at the end of
/// the input, or if it is corrupt.
pub(super) fn take_entry<'a>(from: &mut &'a [u8], base: DeltaBase) -> Option<(ProducerId, &'a [u8])> {
    let id = take_delta(from, base.id)?;
    let (len, rest) = from.split_first()?;
    let (body, rest) = rest.split_at_checked(usize::from(*len))?;
    *from = rest;
    Some((id, body))
}

/// Decodes an entry. Returns `None` if it is corrupt.
pub(super) fn unpack(body: &[u8], base: DeltaBase) -> Option<ProducerState> {
    let (flags, mut rest) = body.split_first()?;
    let from = &mut rest;
    let mut state = ProducerState::new(0);
    state.last_append = Millis(take_delta(from, base.time)?);
    if flags & EPOCHS != 0 {
        state.epoch = take_delta(from, 0)?.try_into().ok()?;
        state.coordinator_epoch = take_delta_i32(from, 0)?;
    }
    if flags & TRANSACTION != 0 {
        state.transaction_start = Some(take_delta(from, base.offset)?);
    }
    let mut previous = before_first(base, state.last_append);
    for _ in 0..flags & BATCHES {
        let first_sequence = take_delta_i32(from, previous.last_sequence)?;
        let last_sequence = take_delta_i32(from, first_sequence)?;
        let offset_delta = take_delta_i32(from, last_sequence.wrapping_sub(first_sequence))?;
        let last_offset = take_delta(from, previous.last_offset)?;
        let timestamp = Millis(take_delta(from, previous.timestamp.0)?);
        previous = SentBatch { first_sequence, last_sequence, last_offset, offset_delta, timestamp };
        state.remember(previous);
    }
    from.is_empty().then_some(state)
}
