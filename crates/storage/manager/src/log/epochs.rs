//! Leader epochs and their start offsets (KIP-101). Both ascend in the list.

use ottla_types::{LeaderEpoch, Offset};

/// Records that `epoch` begins at `start`. Removes contradicting entries: later epochs, and epochs that begin
/// at or after `start`. Returns true if the list changed.
pub(crate) fn assign(epochs: &mut Vec<(LeaderEpoch, Offset)>, epoch: LeaderEpoch, start: Offset) -> bool {
    if epoch < 0 || start < 0 {
        return false;
    }
    // The epoch is already the latest one, and keeps its earlier start.
    if let Some(&(last, last_start)) = epochs.last()
        && (last, last_start) <= (epoch, start)
        && last == epoch
    {
        return false;
    }
    let keep = epochs.iter().take_while(|&&(e, s)| e < epoch && s < start).count();
    epochs.truncate(keep);
    // Most logs have one epoch. `push` alone would take memory for four.
    if epochs.capacity() == 0 {
        epochs.reserve_exact(1);
    }
    epochs.push((epoch, start));
    true
}

/// Removes epochs that begin at or after `end`. Returns true if the list changed.
pub(crate) fn truncate_from_end(epochs: &mut Vec<(LeaderEpoch, Offset)>, end: Offset) -> bool {
    let before = epochs.len();
    while epochs.last().is_some_and(|&(_, start)| start >= end) {
        epochs.pop();
    }
    epochs.len() != before
}

/// Records a batch as the last one of its epoch, for [`remove_contradicted`]. Removes entries of the same or
/// a later epoch, which the new entry makes redundant, so that the list has at most one entry per epoch.
pub(crate) fn record_last_batch(
    last_batch_of_epoch: &mut Vec<(LeaderEpoch, Offset)>,
    epoch: LeaderEpoch,
    base: Offset,
) {
    if epoch < 0 {
        return;
    }
    while last_batch_of_epoch.last().is_some_and(|&(last, _)| last >= epoch) {
        last_batch_of_epoch.pop();
    }
    last_batch_of_epoch.push((epoch, base));
}

/// Removes epochs that the batches contradict: a batch of an older epoch lies at or after their start.
/// `last_batch_of_epoch` has the base offset of the last batch of each epoch.
///
/// This happens if a leader wrote nothing in its epoch, the next leader then sent batches of an older epoch,
/// and this process was killed before it saved the list.
pub(crate) fn remove_contradicted(
    epochs: &mut Vec<(LeaderEpoch, Offset)>,
    last_batch_of_epoch: &[(LeaderEpoch, Offset)],
) {
    epochs.retain(|&(epoch, start)| {
        !last_batch_of_epoch.iter().any(|&(older, base)| older < epoch && base >= start)
    });
}

/// Removes epochs that end at or before `start`. The epoch that contains `start` now begins there. Returns
/// true if the list changed.
pub(crate) fn truncate_from_start(epochs: &mut Vec<(LeaderEpoch, Offset)>, start: Offset) -> bool {
    let before = epochs.iter().take_while(|&&(_, s)| s <= start).count();
    let Some(containing) = before.checked_sub(1) else { return false };
    if epochs[containing].1 == start && containing == 0 {
        return false;
    }
    epochs.drain(..containing);
    epochs[0].1 = start;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_contradicting_entries_when_assigned() {
        let mut epochs = Vec::new();
        assert!(assign(&mut epochs, 0, 0));
        assert!(!assign(&mut epochs, 0, 10));
        assert!(assign(&mut epochs, 2, 10));
        assert!(assign(&mut epochs, 3, 10));
        assert_eq!(epochs, [(0, 0), (3, 10)]);
        assert!(assign(&mut epochs, 5, 20));
        assert!(assign(&mut epochs, 4, 15));
        assert_eq!(epochs, [(0, 0), (3, 10), (4, 15)]);
        assert!(!assign(&mut epochs, -1, 20));
    }

    #[test]
    fn keeps_one_last_batch_per_epoch() {
        let mut last_batch_of_epoch = Vec::new();
        for (base, epoch) in [(0, 1), (5, 1), (9, 4), (12, 2), (13, -1), (14, 3), (20, 2)] {
            record_last_batch(&mut last_batch_of_epoch, epoch, base);
        }
        assert_eq!(last_batch_of_epoch, [(1, 5), (2, 20)]);
        for base in 0..1000 {
            record_last_batch(&mut last_batch_of_epoch, (base % 2) as i32, 100 + base);
        }
        assert_eq!(last_batch_of_epoch.len(), 2);
    }

    #[test]
    fn removes_epochs_that_batches_contradict() {
        let known = [(0, 0), (2, 10), (3, 13), (5, 16)];
        let after = |last_batch_of_epoch: &[(i32, Offset)]| {
            let mut epochs = known.to_vec();
            remove_contradicted(&mut epochs, last_batch_of_epoch);
            epochs
        };
        assert_eq!(after(&[]), known);
        assert_eq!(after(&[(2, 12), (3, 15), (5, 16)]), known);
        assert_eq!(after(&[(2, 13)]), [(0, 0), (2, 10), (5, 16)], "an epoch without records");
        assert_eq!(after(&[(2, 15), (5, 16)]), [(0, 0), (2, 10), (5, 16)]);
        assert_eq!(after(&[(2, 20)]), [(0, 0), (2, 10)]);
        assert_eq!(after(&[(3, 13), (4, 40)]), [(0, 0), (2, 10), (3, 13)]);
    }

    #[test]
    fn truncates_from_end_and_from_start() {
        let mut epochs = vec![(0, 0), (3, 10), (4, 15)];
        assert!(truncate_from_end(&mut epochs, 15));
        assert_eq!(epochs, [(0, 0), (3, 10)]);
        assert!(!truncate_from_end(&mut epochs, 11));
        assert!(truncate_from_start(&mut epochs, 12));
        assert_eq!(epochs, [(3, 12)]);
        assert!(!truncate_from_start(&mut epochs, 12));
        assert!(!truncate_from_start(&mut epochs, 5));
    }
}
