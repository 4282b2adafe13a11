//! Decides which object of a backup section is current when several brokers have written it, and which older
//! objects can be deleted.
//!
//! A *section* is one part of the cluster's backup, such as the metadata, or the committed offsets in one
//! partition of `__consumer_offsets`. Its objects are never overwritten. Each write adds a *generation*,
//! named by the writer's leader epoch and the time, and the greatest name is the current one, so a deposed
//! leader's late write cannot hide its successor's.
//!
//! That order fails if the cluster's metadata is rolled back, for example to an old disk snapshot, because
//! the real leader may then have a lower epoch than the objects in the bucket. It then adopts their epoch.

use std::collections::BTreeMap;

use ottla_types::{LeaderEpoch, Millis};

use super::{
    history::{has_history, thinned_out},
    object::{BackupObjectName, BackupSection},
};

/// Number of objects that a section keeps, unless it is one of those whose older objects a restore may need
/// (see `history.rs`). Further ones are deleted.
const GENERATIONS: usize = 3;

/// The objects of a backup, from one listing.
pub struct Generations(pub Vec<BackupObjectName>);

impl Generations {
    /// Returns the current object of a section, which is the one with the greatest name.
    pub fn newest(&self, section: BackupSection) -> Option<BackupObjectName> {
        self.0.iter().copied().filter(|name| name.section == section).max()
    }

    /// Returns the last object of a section with this epoch.
    pub fn newest_in(&self, section: BackupSection, epoch: LeaderEpoch) -> Option<BackupObjectName> {
        self.0.iter().copied().filter(|name| name.section == section && name.epoch == epoch).max()
    }

    /// Returns the name for a new object. It is greater than the section's earlier names in this epoch, even
    /// if the wall clock `at` was set back.
    pub fn next_name(&self, section: BackupSection, epoch: LeaderEpoch, at: Millis) -> BackupObjectName {
        BackupObjectName {
            section,
            epoch,
            at: self.newest_in(section, epoch).map_or(at, |name| at.max(name.at.plus(1))),
        }
    }

    /// Returns the objects that can be deleted. A section's old objects are considered only if `written`
    /// returns a newer object that is known to be intact.
    pub fn replaced(
        &self,
        written: &dyn Fn(BackupSection) -> Option<BackupObjectName>,
    ) -> Vec<BackupObjectName> {
        let mut by_section: BTreeMap<BackupSection, Vec<BackupObjectName>> = BTreeMap::new();
        for old in &self.0 {
            if let Some(newest) = written(old.section).filter(|newest| old < newest) {
                by_section.entry(old.section).or_insert_with(|| vec![newest]).push(*old);
            }
        }
        let mut replaced = Vec::new();
        for (section, mut names) in by_section {
            names.sort();
            if has_history(section) {
                replaced.extend(thinned_out(&names));
            } else {
                replaced.extend(names.into_iter().rev().skip(GENERATIONS));
            }
        }
        debug_assert!(replaced.iter().all(|old| Some(*old) < written(old.section)), "a newer object stays");
        replaced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(section: BackupSection, at: i64) -> BackupObjectName {
        BackupObjectName { section, epoch: 1, at: Millis(at) }
    }

    #[test]
    fn deletes_old_generations_only_when_a_new_one_is_whole() {
        let listed = [BackupSection::Metadata, BackupSection::Starts(1)]
            .map(|section| [9, 1, 2, 3].map(|at| name(section, at)));
        let written = |section| (section == BackupSection::Metadata).then_some(name(section, 4));
        assert_eq!(Generations(listed.concat()).replaced(&written), [name(BackupSection::Metadata, 1)]);
    }

    #[test]
    fn names_object_higher_when_the_clock_was_set_back() {
        let listed = Generations(vec![name(BackupSection::Metadata, 5)]);
        assert_eq!([2, 9].map(|at| listed.next_name(BackupSection::Metadata, 1, Millis(at)).at.0), [6, 9]);
    }
}
