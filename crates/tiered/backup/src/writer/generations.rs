//! Stores the objects of a round, reads them back, and chooses the old generations that can go.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use bytes::Bytes;
use ottla_net::blocking::block_in_place_if;
use ottla_types::LeaderEpoch;
use tracing::warn;

use super::{MANY_ENTRIES, Round};
use crate::{
    object::{MAX_OBJECT_BYTES, Name, Part},
    positions,
};

/// Number of objects that a part keeps. Older ones are deleted.
const GENERATIONS: usize = 3;
/// Number of rounds for which an unchanged object is trusted. Then it is read back.
const READ_BACK_ROUNDS: u64 = 10;
/// Maximum size in bytes that an async worker checks. With more, another thread takes its tasks.
const MANY_BYTES: usize = 64 << 10;

impl Round<'_> {
    /// Writes a part, unless the bucket has the same entries intact. Returns its name and their hash.
    pub(super) async fn store(
        &self,
        part: Part,
        epoch: LeaderEpoch,
        entries: Vec<Bytes>,
    ) -> Result<(Name, u64), String> {
        self.store_unless(self.before.get(&part).copied(), part, epoch, entries).await
    }

    /// Writes a part, unless the object `before` is the newest, is intact, and has the same hash.
    pub(super) async fn store_unless(
        &self,
        before: Option<(Name, u64)>,
        part: Part,
        epoch: LeaderEpoch,
        entries: Vec<Bytes>,
    ) -> Result<(Name, u64), String> {
        // The first entry of the metadata has an offset, which also grows with changes that no backup needs.
        let compared = &entries[usize::from(part.is_metadata())..];
        let mut hasher = DefaultHasher::new();
        block_in_place_if(entries.len() > MANY_ENTRIES, || compared.hash(&mut hasher));
        let hash = hasher.finish();
        let epoch = self.winning_epoch(part, epoch).await?;
        if let Some((name, known)) = before
            && known == hash
            && self.newest_in(part, epoch) == Some(name)
            && (!self.number.is_multiple_of(READ_BACK_ROUNDS) || self.read(name).await?.is_some())
        {
            return Ok((name, hash));
        }
        let name = self.put(part, epoch, &entries).await?;
        match self.read(name).await? {
            Some(_) => Ok((name, hash)),
            None => Err(format!("the store does not return {} as it was written", self.path(&name))),
        }
    }

    /// Returns the epoch for the name of a part. That is the leader epoch, unless the cluster's metadata went
    /// back. Objects from before then have higher epochs, and no broker keeps them up to date.
    async fn winning_epoch(&self, part: Part, epoch: LeaderEpoch) -> Result<LeaderEpoch, String> {
        let Some(newest) = self.newest(part).filter(|newest| newest.epoch > epoch) else { return Ok(epoch) };
        if self.before.get(&part).is_some_and(|(own, _)| *own == newest) {
            return Ok(newest.epoch);
        }
        let brokers: Vec<_> = self.parts.replicas.image().alive_brokers().map(|broker| broker.id).collect();
        for broker in brokers {
            if broker != self.parts.replicas.node()
                && let Some(valid) = self.newest(Part::Valid(broker))
                && self.read(valid).await?.is_none_or(|entries| has_part(&entries, part))
            {
                return Ok(epoch);
            }
        }
        Ok(newest.epoch)
    }

    /// Returns the entries of an object. `None` if it is missing or damaged. Damage is logged and counted.
    pub(super) async fn read(&self, name: Name) -> Result<Option<Vec<Bytes>>, String> {
        let path = self.path(&name);
        let object = match self.parts.bucket.get(&path, MAX_OBJECT_BYTES).await {
            Ok(object) => object,
            Err(error) if error.is_missing => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let entries = block_in_place_if(object.len() > MANY_BYTES, || name.decode(object));
        if let Err(why) = &entries {
            self.parts.counts.damaged.add(1);
            warn!("The backup object {path} is damaged: {why}. It is written again. Check the store");
        }
        Ok(entries.ok())
    }

    pub(super) async fn put(
        &self,
        part: Part,
        epoch: LeaderEpoch,
        entries: &[Bytes],
    ) -> Result<Name, String> {
        // The name must grow, even if the clock was set back.
        let previous = self.newest_in(part, epoch);
        let name = Name { part, epoch, at: previous.map_or(self.at, |name| self.at.max(name.at.plus(1))) };
        let object = block_in_place_if(entries.len() > MANY_ENTRIES, || name.encode(entries))?;
        self.parts.bucket.put(&self.path(&name), object).await.map_err(|error| error.to_string())?;
        Ok(name)
    }

    fn newest_in(&self, part: Part, epoch: LeaderEpoch) -> Option<Name> {
        self.listed.iter().copied().filter(|name| name.part == part && name.epoch == epoch).max()
    }
}

/// True if the entries of a [`Part::Valid`] name an object of this part.
fn has_part(entries: &[Bytes], part: Part) -> bool {
    entries.iter().filter_map(|entry| Name::parse(str::from_utf8(entry).ok()?)).any(|name| name.part == part)
}

/// Returns the listed objects that can go. Only parts with a `written` object, which is whole, lose any.
pub(super) fn replaced(listed: &[Name], written: &HashMap<Part, (Name, u64)>) -> Vec<Name> {
    let mut parts: BTreeMap<Part, Vec<Name>> = BTreeMap::new();
    for old in listed {
        if let Some((newest, _)) = written.get(&old.part).filter(|(newest, _)| old < newest) {
            parts.entry(old.part).or_insert_with(|| vec![*newest]).push(*old);
        }
    }
    let mut replaced = Vec::new();
    for (part, mut names) in parts {
        names.sort();
        if positions::has_history(part) {
            replaced.extend(positions::thinned_out(&names));
        } else {
            replaced.extend(names.into_iter().rev().skip(GENERATIONS));
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use ottla_types::Millis;

    use super::*;

    #[test]
    fn deletes_old_generations_only_when_a_new_one_is_whole() {
        let name = |part, at| Name { part, epoch: 1, at: Millis(at) };
        let listed = [Part::Metadata, Part::Starts(1)].map(|part| [9, 1, 2, 3].map(|at| name(part, at)));
        let written = HashMap::from([(Part::Metadata, (name(Part::Metadata, 4), 0))]);
        assert_eq!(replaced(listed.as_flattened(), &written), [name(Part::Metadata, 1)]);
    }
}
