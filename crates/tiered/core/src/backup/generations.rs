//! Decides which object of a backup section is current when several brokers have written it, and which older
//! objects can be deleted.
//!
//! A *section* is one part of the cluster's backup, such as the metadata, or the committed offsets in one
//! partition of `__consumer_offsets`. Its objects are never overwritten. Each write adds a *generation*,
//! named by the writer's leader epoch and the time, and the greatest name is the current one, so a deposed
//! leader's late write cannot hide its successor's.
//!
//! That order fails if the cluster's metadata is rolled back, for example to an old disk snapshot, because
//! the real leader may then have a lower epoch than the objects in the bucket. [`WriterEpoch`] tells when a
//! writer must therefore adopt the higher epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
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

/// The epoch that a writer should put into the name of its next object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterEpoch {
    /// The writer uses this epoch.
    Certain(LeaderEpoch),
    /// An existing object has this epoch, which is higher than the writer's. If another live broker may still
    /// be updating that section (see [`may_maintain`]), this writer has been deposed and keeps using its own
    /// leader epoch. Otherwise the metadata was rolled back, and the writer adopts this epoch.
    Contested(LeaderEpoch),
}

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

    /// Returns the epoch that the leader of `epoch` should use. `own` is the last object that it has written.
    pub fn writer_epoch(
        &self,
        section: BackupSection,
        epoch: LeaderEpoch,
        own: Option<BackupObjectName>,
    ) -> WriterEpoch {
        match self.newest(section).filter(|newest| newest.epoch > epoch) {
            None => WriterEpoch::Certain(epoch),
            Some(newest) if own == Some(newest) => WriterEpoch::Certain(newest.epoch),
            Some(newest) => WriterEpoch::Contested(newest.epoch),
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

/// True if a broker may still be keeping a section up to date. `valid` holds the entries of that broker's
/// [`BackupSection::Valid`] object, or is `None` if the object is unreadable.
pub fn may_maintain(valid: Option<&[Bytes]>, section: BackupSection) -> bool {
    let parse = |entry: &Bytes| BackupObjectName::parse(str::from_utf8(entry).ok()?);
    valid.is_none_or(|entries| entries.iter().filter_map(parse).any(|name| name.section == section))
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
    fn takes_higher_epoch_only_when_no_broker_keeps_it() {
        let section = BackupSection::Metadata;
        let listed = Generations(vec![name(section, 5)]);
        assert_eq!(listed.writer_epoch(section, 2, None), WriterEpoch::Certain(2));
        assert_eq!(listed.writer_epoch(section, 0, Some(name(section, 5))), WriterEpoch::Certain(1));
        assert_eq!(listed.writer_epoch(section, 0, Some(name(section, 4))), WriterEpoch::Contested(1));
        let valid = [Bytes::from(name(section, 5).to_string())];
        assert!(may_maintain(None, section) && may_maintain(Some(&valid), section));
        assert!(!may_maintain(Some(&valid), BackupSection::Offsets(0)));
    }

    #[test]
    fn names_object_higher_when_the_clock_was_set_back() {
        let listed = Generations(vec![name(BackupSection::Metadata, 5)]);
        assert_eq!([2, 9].map(|at| listed.next_name(BackupSection::Metadata, 1, Millis(at)).at.0), [6, 9]);
    }
}
