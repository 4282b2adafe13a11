//! Merges the batches of a share partition, and converts them to and from Kafka's structures.

use ottla_codec::{
    messages::{read_share_group_state_response, write_share_group_state_request},
    persisted::share::{share_snapshot_value, share_update_value},
};
use ottla_types::{ApiError, ErrorCode, Offset};
use rangemap::RangeMap;

use crate::{RecordState, StateBatch};

/// Maximum number of batches of a share partition. A write that exceeds it gets `INVALID_REQUEST`.
///
/// A batch takes 20 bytes, so a snapshot fits into the default `max.message.bytes` with any group id.
pub const MAX_BATCHES: usize = 50_000;

/// The delivery count and state of a record. Where batches overlap, the higher rank wins, so the order of the
/// fields matters for the derived `Ord`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    delivery_count: i16,
    state: RecordState,
}

impl Rank {
    fn from_batch(batch: &StateBatch) -> Self {
        Self { delivery_count: batch.delivery_count, state: batch.state }
    }
}

/// Non-overlapping batches. Adjacent batches with the same rank are coalesced.
#[derive(Clone, Debug, Default)]
pub(super) struct Batches(RangeMap<Offset, Rank>);

impl Batches {
    /// Merges batches that may overlap and be in any order, dropping the offsets before `start`.
    pub(super) fn from_overlapping(batches: &[StateBatch], start: Offset) -> Self {
        // Inserted by ascending rank, each batch can simply overwrite the earlier ones, so overlaps cost no
        // extra time.
        let mut ranked: Vec<&StateBatch> = batches.iter().collect();
        ranked.sort_unstable_by_key(|batch| Rank::from_batch(batch));
        let cut =
            |batch: &StateBatch| (batch.offsets.start.max(start)..batch.offsets.end, Rank::from_batch(batch));
        Self(ranked.into_iter().map(cut).filter(|(offsets, _)| !offsets.is_empty()).collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the end of the last batch.
    pub(super) fn end(&self) -> Option<Offset> {
        self.0.last_range_value().map(|(offsets, _)| offsets.end)
    }

    /// Drops the offsets from `end` on. Returns the number of finished records that stay.
    pub(super) fn truncate(&mut self, end: Offset) -> i64 {
        self.0.remove(end..Offset::MAX);
        let is_finished = |state| matches!(state, RecordState::Acknowledged | RecordState::Archived);
        self.0
            .iter()
            .filter(|(_, rank)| is_finished(rank.state))
            .map(|(range, _)| range.end - range.start)
            .sum()
    }

    /// Drops the offsets before `start`, and applies `changes` except where the stored rank is higher.
    pub(super) fn merge(&mut self, changes: &Self, start: Offset) {
        if self.0.first_range_value().is_some_and(|(first, _)| first.start < start) {
            self.0.remove(Offset::MIN..start);
        }
        for (offsets, rank) in changes.0.iter() {
            // Save the stored ranges that outrank the change, and restore them after the change has
            // overwritten its whole range.
            let higher: Vec<_> = self
                .0
                .overlapping(offsets)
                .filter(|(_, stored)| *stored > rank)
                .map(|(range, stored)| (range.start.max(offsets.start)..range.end.min(offsets.end), *stored))
                .collect();
            self.0.insert(offsets.clone(), *rank);
            self.0.extend(higher);
        }
    }

    /// True if [`merge`](Self::merge) keeps within [`MAX_BATCHES`].
    pub(super) fn can_merge(&self, changes: &Self, start: Offset) -> bool {
        // A state written by Kafka may already exceed the limit, and must still be able to shrink.
        let limit = MAX_BATCHES.max(self.len());
        // A change adds at most one batch more than it overlaps. This bound avoids cloning the state unless
        // it is near the limit.
        let added: usize = changes.0.iter().map(|(offsets, _)| self.0.overlapping(offsets).count() + 1).sum();
        if self.len() + added <= limit {
            return true;
        }
        let mut merged = self.clone();
        merged.merge(changes, start);
        changes.len() <= MAX_BATCHES && merged.len() <= limit
    }

    pub(super) fn to_vec(&self) -> Vec<StateBatch> {
        let batches = self.0.iter().map(|(offsets, rank)| StateBatch {
            offsets: offsets.clone(),
            state: rank.state,
            delivery_count: rank.delivery_count,
        });
        batches.collect()
    }
}

/// True if a leader could have written the batch.
pub(super) fn is_valid(batch: &StateBatch) -> bool {
    batch.offsets.start >= 0 && !batch.offsets.is_empty() && batch.delivery_count >= 0
}

pub(super) fn invalid_batch() -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, "A state batch has invalid offsets, state or delivery count.")
}

/// Converts between [`StateBatch`] and the equivalent structures in Kafka's messages and records.
macro_rules! conversions {
    ($($module:ident)*) => {$(
        impl From<&StateBatch> for $module::StateBatch {
            fn from(batch: &StateBatch) -> Self {
                Self::default()
                    .with_first_offset(batch.offsets.start)
                    .with_last_offset(batch.offsets.end.saturating_sub(1))
                    .with_delivery_state(batch.state as i8)
                    .with_delivery_count(batch.delivery_count)
            }
        }

        impl TryFrom<&$module::StateBatch> for StateBatch {
            type Error = ApiError;

            fn try_from(batch: &$module::StateBatch) -> Result<Self, ApiError> {
                let end = batch.last_offset.checked_add(1).ok_or_else(invalid_batch)?;
                let state = RecordState::from_id(batch.delivery_state).ok_or_else(invalid_batch)?;
                let offsets = batch.first_offset..end;
                let delivery_count = batch.delivery_count;
                Some(Self { offsets, state, delivery_count }).filter(is_valid).ok_or_else(invalid_batch)
            }
        }
    )*};
}

conversions! {
    read_share_group_state_response write_share_group_state_request share_snapshot_value share_update_value
}
