//! Stores the objects of a backup *round* (one periodic run of the backup task), verifies them by reading
//! them back, and deletes old ones.
//!
//! The backup consists of *sections* ([`BackupSection`]), such as the metadata or the committed offsets of
//! one partition of `__consumer_offsets`. A section is never overwritten. Each write creates a new object, a
//! *generation*, whose name has the writer's leader epoch and the time. The object with the greatest name is
//! current, so a delayed write by a deposed leader cannot replace newer data.
//!
//! Objects in a format that this release does not know were written by a newer release, and are neither
//! superseded nor deleted.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use ottla_net::blocking::block_in_place_if;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{LeaderEpoch, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC};
use tracing::warn;

use super::{Round, WriterState, led_partitions};
use crate::{
    objects::{ENTRIES, MANY_ENTRIES},
    positions::has_current_metadata,
};

/// Number of rounds for which an unchanged object is trusted. Then it is read back.
const READ_BACK_ROUNDS: u64 = 10;

impl Round<'_> {
    /// Writes a section, unless the object of the previous round is the newest, is intact, and has the same
    /// entries. With `is_forced`, it is written in any case. Returns the object's name and the entries' hash.
    pub(super) async fn store(
        &self,
        section: BackupSection,
        epoch: LeaderEpoch,
        entries: &[Bytes],
        is_forced: bool,
    ) -> Result<(BackupObjectName, u64), String> {
        // Skip the first entry of the metadata. It has the metadata offset, which also grows with changes
        // that are not backed up, such as those of an ISR.
        let compared = &entries[usize::from(section.is_metadata())..];
        let mut hasher = DefaultHasher::new();
        block_in_place_if(entries.len() > MANY_ENTRIES, || compared.hash(&mut hasher));
        let hash = hasher.finish();
        let epoch = self.winning_epoch(section, epoch).await;
        // An unchanged object is reused. Every `READ_BACK_ROUNDS` rounds, it must also prove to be intact.
        if !is_forced
            && let Some(&(name, previous_hash)) = self.previously_written.get(&section)
            && previous_hash == hash
            && self.listed.newest_in(section, epoch) == Some(name)
            && (!self.number.is_multiple_of(READ_BACK_ROUNDS) || self.read(name).await?.is_some())
        {
            return Ok((name, hash));
        }
        let name = self.put(section, epoch, entries).await?;
        match self.read(name).await? {
            Some(_) => Ok((name, hash)),
            None => {
                Err(format!("{} is missing or corrupt right after its upload", self.objects().path(name)))
            }
        }
    }

    /// Returns the epoch for the name of a section's next object, which is normally this broker's leader
    /// epoch, `epoch`.
    ///
    /// If the bucket already has a higher epoch, this broker was usually deposed, and keeps its own epoch so
    /// that its objects do not become current. But if it still leads after catching up with the controller,
    /// the cluster's metadata was rolled back, and it must adopt the higher epoch.
    async fn winning_epoch(&self, section: BackupSection, epoch: LeaderEpoch) -> LeaderEpoch {
        let Some(higher) = self.listed.newest(section).filter(|it| it.epoch > epoch) else { return epoch };
        let (topic, partition) = match section {
            BackupSection::Offsets(shard) => (OFFSETS_TOPIC, shard),
            _ => (REMOTE_METADATA_TOPIC, 0),
        };
        let leads = has_current_metadata(self.deps).await
            && led_partitions(self.deps, &self.deps.image.get(), topic).contains(&(partition, epoch));
        if leads { higher.epoch } else { epoch }
    }

    /// Returns the entries of an object, or `None` if it is missing or corrupt. Corruption is logged and
    /// counted.
    pub(super) async fn read(&self, name: BackupObjectName) -> Result<Option<Vec<Bytes>>, String> {
        let entries = self.objects().get(name, ENTRIES).await?;
        if let Some(Err(why)) = &entries {
            self.deps.counts.corrupt.add(1);
            warn!("The backup object {why}. It will be rewritten. Check the bucket");
        }
        Ok(entries.and_then(Result::ok))
    }

    /// Fails if an object has a newer format, or if object storage fails.
    async fn check_format(&self, name: BackupObjectName) -> Result<(), String> {
        self.objects().get(name, |_| Some(())).await.map(drop)
    }

    /// Deletes the old generations of the written sections. Objects with a newer format are kept, and cause
    /// an error.
    pub(super) async fn delete_replaced(&self, state: &WriterState) -> Result<(), String> {
        let written = |section| state.written.get(&section).map(|(name, _)| *name);
        let mut result = Ok(());
        let mut paths = Vec::new();
        for old in self.listed.replaced(&written) {
            // An object that this process has written cannot have a newer format, so it needs no download.
            let is_own =
                old.at >= state.since && written(old.section).is_some_and(|new| new.epoch == old.epoch);
            if !is_own && let Err(why) = self.check_format(old).await {
                result = Err(why);
            } else {
                paths.push(self.objects().path(old));
            }
        }
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        self.deps.tiering.bucket().delete(&paths).await?;
        result
    }

    /// Writes the next object of a section, unless it would hide one with a newer format.
    pub(super) async fn put(
        &self,
        section: BackupSection,
        epoch: LeaderEpoch,
        entries: &[Bytes],
    ) -> Result<BackupObjectName, String> {
        if let Some(newest) = self.listed.newest(section)
            && self.previously_written.get(&section).is_none_or(|(own, _)| *own != newest)
        {
            self.check_format(newest).await?;
        }
        let name = self.listed.next_name(section, epoch, self.at);
        self.objects().put(name, entries).await?;
        Ok(name)
    }
}
