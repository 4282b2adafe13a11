//! Damaged batches. Reads and the scrub find them, like `verify.rs` and `scrub.rs` of `ottla-storage`.

use std::ops::Range;

use ottla_replica_core::repair::Copied;
use ottla_types::{ErrorCode, Offset};

use super::{Batch, Log};
use crate::{PlantedFault, env::Env};

/// Damage of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Damage {
    /// False if other replicas have other bytes. This stands for compaction.
    pub(crate) is_copyable: bool,
    /// True if the running process knows the damage.
    pub(crate) is_found: bool,
    /// Number of allowed removals of copies before the damage.
    pub(crate) removals: usize,
    /// True if the damage came after the scrub on which a running move relies.
    pub(crate) follows_scrub: bool,
}

impl Log {
    /// Returns batches as the disk has them, up to the first damaged one. Fails if the read begins there.
    pub(crate) fn read_verified(
        &mut self,
        env: &Env<'_>,
        from: Offset,
        bound: Offset,
    ) -> Result<Vec<Batch>, ErrorCode> {
        let mut batches = self.read(from, bound, 4);
        let damaged = |batch: &Batch| self.damage.contains_key(&batch.facts.last_offset);
        let Some(at) = batches.iter().position(damaged) else { return Ok(batches) };
        batches[at].content ^= u64::MAX;
        if env.has(PlantedFault::ServeDamage) {
            return Ok(batches);
        }
        self.damage.entry(batches[at].facts.last_offset).and_modify(|damage| damage.is_found = true);
        batches.truncate(at);
        if at == 0 { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(batches) }
    }

    /// True if no batch that ends in `offsets` is damaged. Otherwise the process has found the first one.
    pub(crate) fn is_sound(&mut self, offsets: Range<Offset>) -> bool {
        let Some((_, damage)) = self.damage.range_mut(offsets).next() else { return true };
        damage.is_found = true;
        false
    }

    /// Returns a healthy batch of the log or of its kept segments, like `unconfirmed.rs` of `ottla-storage`.
    pub(crate) fn unconfirmed(&self, offset: Offset) -> Option<&Batch> {
        let log = self.files();
        let own = log.batch_at(offset).filter(|batch| !log.damage.contains_key(&batch.facts.last_offset));
        own.or_else(|| log.kept.iter().rfind(|batch| batch.entry(offset).is_some()))
    }

    /// True if the log has damage that no copy can repair.
    pub(crate) fn must_start_over(&self) -> bool {
        self.damage.values().any(|damage| !damage.is_copyable)
    }

    /// Finds some of the damage.
    pub(crate) fn scrub(&mut self, env: &mut Env<'_>) {
        self.damage.values_mut().for_each(|damage| damage.is_found |= env.rng.permille(400));
    }

    /// Returns the last offsets of the damaged batches that are found.
    pub(crate) fn found_damage(&self) -> impl Iterator<Item = Offset> {
        self.damage.iter().filter(|(_, damage)| damage.is_found).map(|(last, _)| *last)
    }

    /// Replaces the damaged batch that ends at `last`, if `copy` has its old bytes.
    pub(crate) fn repair(&mut self, last: Offset, copy: &Batch) -> Copied {
        let is_equal = self.batch_at(last).is_some_and(|own| own.content == copy.content);
        if self.damage.get(&last).is_some_and(|damage| !damage.is_copyable || !is_equal) {
            return Copied::OtherBytes;
        }
        self.damage.remove(&last);
        Copied::All
    }
}
