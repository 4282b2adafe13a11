//! Decides which old backups of committed offsets are deleted (ADR 0044).
//!
//! Committed offsets reach the bucket sooner than records do. An application that resumed at its newest
//! commit after a restore would therefore skip input whose output is lost, so the restore goes back to older
//! commits. For that, three sections of the backup keep a *history* of older objects: `Offsets` (the commits
//! of groups), `Sources` (the same for Kafka Connect), and `Ends` (log end offsets recorded after these,
//! which show how much output belongs to them).
//!
//! Keeping every object would cost too much. Time is therefore divided into intervals, called *cells*, that
//! get wider with age, and each cell keeps only its last object. A year of changes every minute leaves about
//! 80 objects. At worst, a wrong clock makes consumers reprocess more input after a restore.

use super::object::{BackupObjectName, BackupSection};

/// Number of newest objects that are always kept, as fallbacks in case one is corrupt.
const NEWEST_KEPT: usize = 3;
/// Minimum ratio of a cell's age to its width. A higher ratio keeps more objects, so that less input is
/// reprocessed.
const AGE_PER_WIDTH: u64 = 4;

/// True if the backup keeps a history of the section.
pub(super) fn has_history(section: BackupSection) -> bool {
    matches!(section, BackupSection::Offsets(_) | BackupSection::Sources(_) | BackupSection::Ends(_))
}

/// Returns the objects to delete. `names` are those of one section, in ascending order. The oldest one stays.
pub(super) fn thinned_out(names: &[BackupObjectName]) -> Vec<BackupObjectName> {
    debug_assert!(names.is_sorted(), "the names ascend");
    let Some(newest) = names.last() else { return Vec::new() };
    let is_redundant = |index: &usize| {
        let name = names[*index];
        // The cell's width in ms is the greatest power of two that is at most the age / `AGE_PER_WIDTH`.
        let width_bits = (newest.at.0.abs_diff(name.at.0) / AGE_PER_WIDTH).max(1).ilog2();
        let shares_cell = |other: BackupObjectName| other.at.0 >> width_bits == name.at.0 >> width_bits;
        // Also keep the first `Ends` object of a cell. Committed offsets are usable only with log ends that
        // were recorded after them, and this is the earliest such object for the last offsets that other
        // brokers wrote in the previous cell.
        let is_first_ends = matches!(name.section, BackupSection::Ends(_)) && !shares_cell(names[index - 1]);
        shares_cell(names[index + 1]) && !is_first_ends
    };
    (1..names.len().saturating_sub(NEWEST_KEPT)).filter(is_redundant).map(|index| names[index]).collect()
}

#[cfg(test)]
mod tests {
    use ottla_types::Millis;

    use super::*;

    const MINUTE_MS: i64 = 60_000;

    fn kept(times: impl IntoIterator<Item = i64>) -> Vec<i64> {
        let mut names = Vec::new();
        for at in times {
            names.push(BackupObjectName { section: BackupSection::Offsets(0), epoch: 0, at: Millis(at) });
            let spare = thinned_out(&names);
            names.retain(|name| !spare.contains(name));
        }
        names.iter().map(|name| name.at.0).collect()
    }

    #[test]
    fn keeps_few_objects_and_one_near_each_age() {
        let now = 10_000 * MINUTE_MS;
        let kept = kept((0..=10_000).map(|minute| minute * MINUTE_MS));
        assert!(kept.len() < 60, "{}", kept.len());
        assert_eq!(kept[0], 0);
        for pair in kept.windows(2) {
            assert!(pair[1] - pair[0] <= (now - pair[1]) / 3 + 2 * MINUTE_MS, "{pair:?}");
        }
    }

    #[test]
    fn keeps_oldest_and_newest_when_the_clock_jumps() {
        assert_eq!(kept([1, 2, 3, 4, 5, i64::MAX]), [1, 4, 5, i64::MAX]);
    }
}
