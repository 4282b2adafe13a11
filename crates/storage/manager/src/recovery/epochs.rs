//! Checks a log's stored leader epochs (KIP-101) against the batches that recovery finds.

use ottla_types::{LeaderEpoch, Offset};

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

#[cfg(test)]
mod tests {
    use super::*;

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
}
