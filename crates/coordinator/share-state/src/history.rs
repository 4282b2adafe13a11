//! Detects that the state of a share partition refers to records which the partition has lost (ADR 0070).
//!
//! If all replicas lose the end of a log, new records reuse offsets that a share group may already have
//! acknowledged, and the group would skip them. Only the leader epochs distinguish the new records from the
//! lost ones, so the partition's leader sends a [`LeaderEpochHistory`] to the share coordinator:
//!
//! - A *write* (WriteShareGroupState) carries the log's last few epochs, which are stored with the state.
//! - A *read* (ReadShareGroupState), with which a new leader loads the state, carries many epochs, so that
//!   they reach back to the last write.
//! - An *offset reset* comes from the group coordinator, which does not know the log, so only the partition's
//!   current leader epoch is stored.
//!
//! The share coordinator compares the stored history with that of a later leader, and discards the state from
//! the offset at which the two logs diverge. For example, if the stored history has epoch 5 from offset 0,
//! the state reaches offset 100, and the new leader's epoch 6 starts at offset 80, then the offsets 80 to 99
//! belong to new records and must be delivered.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{LeaderEpoch, Offset};

/// The tagged field that carries a [`LeaderEpochHistory`] in requests and records. Kafka ignores it.
const HISTORY_TAG: i32 = 10_001;
/// Maximum number of epochs in a write. Each stored record repeats them, so older ones are left out.
const STORED_EPOCHS: usize = 8;
/// Maximum number of epochs in a read. A loss of records before the oldest of them goes undetected.
const MAX_EPOCHS: usize = 4096;
const ENTRY_BYTES: usize = size_of::<LeaderEpoch>() + size_of::<Offset>();

/// The most recent leader epochs of a log, each with its start offset. The empty default means that the log
/// is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochHistory(Vec<(LeaderEpoch, Offset)>);

impl LeaderEpochHistory {
    /// Takes the most recent of a log's epochs, which must be in ascending order. A read needs all epochs
    /// since the state was last written.
    #[must_use]
    pub fn from_epochs(epochs: &[(LeaderEpoch, Offset)]) -> Self {
        debug_assert!(epochs.is_sorted(), "the epochs ascend");
        Self(epochs[epochs.len().saturating_sub(MAX_EPOCHS)..].to_vec())
    }

    /// Keeps only the few most recent epochs that a write carries.
    #[must_use]
    pub fn recent(mut self) -> Self {
        self.0.drain(..self.0.len().saturating_sub(STORED_EPOCHS));
        self.0.shrink_to_fit();
        self
    }

    /// Returns the history for an offset reset, where only the log's current epoch is known, but not its
    /// start offset.
    pub(crate) fn for_offset_reset(epoch: LeaderEpoch) -> Self {
        Self(vec![(epoch, Offset::MAX)])
    }

    /// Reads the history from tagged fields. A malformed one counts as unknown.
    #[must_use]
    pub fn from_fields(fields: &BTreeMap<i32, Bytes>) -> Self {
        let has_valid_length =
            |it: &&Bytes| it.len() <= MAX_EPOCHS * ENTRY_BYTES && it.len().is_multiple_of(ENTRY_BYTES);
        let entries = fields
            .get(&HISTORY_TAG)
            .filter(has_valid_length)
            .into_iter()
            .flat_map(|it| it.chunks(ENTRY_BYTES));
        let epochs: Vec<_> = entries.map(|mut entry| (entry.get_i32(), entry.get_i64())).collect();
        let is_valid = epochs.is_sorted() && epochs.iter().all(|(_, start)| *start >= 0);
        if is_valid { Self(epochs) } else { Self::default() }
    }

    /// Returns the history as tagged fields.
    #[must_use]
    pub fn to_fields(&self) -> BTreeMap<i32, Bytes> {
        let mut bytes = Vec::with_capacity(self.0.len() * ENTRY_BYTES);
        for (epoch, start) in &self.0 {
            bytes.put_i32(*epoch);
            bytes.put_i64(*start);
        }
        if bytes.is_empty() { BTreeMap::new() } else { BTreeMap::from([(HISTORY_TAG, bytes.into())]) }
    }

    /// Returns the history to store after a write with the history `written`, where `self` is the stored one.
    /// Writes may arrive out of order, so an older history does not replace a newer one.
    ///
    /// The history of an offset reset is always replaced, even by an older one from a deposed leader. The
    /// delivery outcomes in that write refer to the deposed leader's log, so later comparisons need the
    /// epochs of that log.
    pub(crate) fn after_write(&self, written: Self) -> Self {
        // This is the form of history that `for_offset_reset` creates for an offset reset.
        let is_reset = matches!(self.0[..], [(_, Offset::MAX)]);
        if written.is_older_than(self) && !is_reset { self.clone() } else { written.recent() }
    }

    /// True if both logs are known, and this one belongs to an earlier leader epoch.
    fn is_older_than(&self, other: &Self) -> bool {
        self.0.last().zip(other.0.last()).is_some_and(|((own, _), (its, _))| own < its)
    }

    /// Returns the offset at which the log of a `later` leader diverges from this log.
    ///
    /// As in KIP-279, two logs are equal up to the end of their last common epoch. The start offsets of
    /// earlier epochs are not compared, because they can differ between replicas of a compacted log.
    pub(crate) fn divergence_offset(&self, later: &Self) -> Option<Offset> {
        if !self.is_older_than(later) {
            return None;
        }
        self.first_unknown_to(later).into_iter().chain(later.first_unknown_to(self)).min()
    }

    /// Returns the offset at which this log continues with epochs that `other` does not have, or `None` if
    /// `other` has the last epoch of this log. Epochs before the oldest one in `other` do not count, because
    /// `other` may merely have been too short to include them.
    fn first_unknown_to(&self, other: &Self) -> Option<Offset> {
        let (oldest, _) = other.0.first()?;
        let is_unknown = |epoch| epoch > *oldest && other.0.iter().all(|(known, _)| *known != epoch);
        self.0.iter().rev().take_while(|(epoch, _)| is_unknown(*epoch)).map(|(_, start)| *start).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_fork_when_a_later_leader_has_another_log() {
        let fork = |later: &[_]| {
            LeaderEpochHistory::from_epochs(&[(2, 10), (4, 50)])
                .divergence_offset(&LeaderEpochHistory::from_epochs(later))
        };
        assert_eq!(fork(&[(2, 10), (4, 50), (5, 70), (6, 90)]), Some(70));
        assert_eq!(fork(&[(2, 10), (5, 30)]), Some(30));
        assert_eq!(fork(&[(2, 10), (5, 99)]), Some(50), "lost records of epoch 2 are back");
        assert_eq!(fork(&[(2, 10), (3, 40), (5, 99)]), Some(40));
        assert_eq!(fork(&[(1, 0), (5, 99)]), Some(10));
        assert_eq!(fork(&[(1, 0), (4, 55), (5, 70)]), Some(70), "the log is compacted");
        assert_eq!(fork(&[(7, 200)]), Some(200), "the log starts later");
        assert_eq!([fork(&[]), fork(&[(3, 0)]), fork(&[(4, 60)])], [None; 3]);
    }

    #[test]
    fn reads_an_unknown_log_when_the_field_is_malformed() {
        let longest =
            LeaderEpochHistory::from_epochs(&(0..).zip(0..).take(MAX_EPOCHS + 12).collect::<Vec<_>>());
        assert_eq!(
            (longest.0[0], &LeaderEpochHistory::from_fields(&longest.to_fields())),
            ((12, 12), &longest)
        );
        for bytes in [vec![0; 13], vec![0; (MAX_EPOCHS + 1) * ENTRY_BYTES], vec![0xff; 12]] {
            assert_eq!(
                LeaderEpochHistory::from_fields(&[(HISTORY_TAG, bytes.into())].into()),
                LeaderEpochHistory::default()
            );
        }
    }
}
