//! Reads the backed-up consumer *positions* (committed offsets, share start offsets and Kafka Connect's
//! source offsets) for a restore, and feeds them to the [`Chooser`].
//!
//! An application writes its results to other topics, and then commits the offset of its input. Offsets reach
//! the backup sooner than records do, so restoring the newest ones could make the application skip input
//! whose results were lost. The backup therefore keeps older snapshots of the positions too, and the chooser
//! takes the newest snapshot whose results were all restored.
//!
//! A backup is divided into *sections* ([`BackupSection`]), each with its own history of objects. Three kinds
//! of sections are read here, in this order:
//!
//! 1. `Ends`: where each broker's logs ended after a snapshot was taken. If all logs are restored up to these
//!    offsets, no results of that snapshot are lost.
//! 2. `Offsets`: the snapshots of the groups' positions, in one section for each partition of
//!    `__consumer_offsets`.
//! 3. `Sources`: where the logs with Connect's source offsets ended at earlier times. Connect stores these
//!    positions as records, so a restore goes back to older ones by ending the log at such an offset.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use ottla_bucket::Bucket;
use ottla_metadata::Image;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection, MAX_OBJECT_BYTES};
use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};

use super::{
    OffsetChoice, Positions, RestoredLogs,
    choose::Chooser,
    ends::{LogEndHistory, LogEnds, decode_offsets},
    snapshot::{self, Snapshot},
};

/// Number of objects that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 16;

/// The objects of one backup.
pub(crate) struct BackupObjects<'a> {
    pub(crate) bucket: &'a Bucket,
    /// The common prefix of the object names.
    pub(crate) dir: String,
    pub(crate) names: &'a [BackupObjectName],
}

/// An error message for each corrupt object.
type CorruptObjects = BTreeMap<BackupObjectName, String>;

/// What the bucket holds under a listed name.
enum StoredObject {
    /// The object's entries.
    Intact(Vec<Bytes>),
    /// A description of the corruption.
    Corrupt(String),
    /// A running cluster has deleted the object since the listing.
    Deleted,
}

impl BackupObjects<'_> {
    /// Returns the positions for these logs. A corrupt object is skipped in favor of the others in its
    /// section. Its error message is only added to `unrecoverable_errors` if it belongs to an `Offsets`
    /// section that has no intact object at all.
    ///
    /// Fails if object storage fails, or if the operator must choose with `--offsets`.
    pub(crate) async fn positions(
        &self,
        image: &Image,
        logs: &RestoredLogs,
        choice: Option<OffsetChoice>,
        unrecoverable_errors: &mut Vec<String>,
    ) -> Result<Positions, String> {
        let mut skipped_objects = CorruptObjects::new();
        let ends = self
            .read(&|section| matches!(section, BackupSection::Ends(_)), LogEnds::decode, &mut skipped_objects)
            .await?;
        let ends = LogEndHistory::new(ends.into_iter().rev().map(|(_, ends)| ends).collect());
        let partitions = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
        let sections: Vec<BackupSection> = (0..partitions).map(BackupSection::Offsets).collect();
        // A Kafka Streams application sends records to itself through repartition topics, so it may have to
        // go back further than other groups. Only the group id at the start of such a topic's name tells
        // whose it is, and one id can be a prefix of another, so the chooser needs all ids in advance.
        let mut groups = BTreeSet::new();
        for batch in sections.chunks(PARALLEL_READS) {
            let newest = try_join_all(batch.iter().map(|section| self.newest_groups(*section))).await?;
            groups.extend(newest.into_iter().flat_map(Snapshot::into_keys));
        }

        let mut chooser = Chooser::new(image, logs, &ends, &groups, choice);
        let mut missing = 0;
        for section in sections {
            let history =
                self.read(&|other| other == section, snapshot::decode, &mut skipped_objects).await?;
            if history.is_empty() {
                missing += 1;
                let names = self.names.iter().filter(|name| name.section == section);
                unrecoverable_errors.extend(names.filter_map(|name| skipped_objects.remove(name)));
            }
            chooser.add_groups(&history);
        }
        if logs.values().any(|log| log.has_source_offsets) {
            let decode = |entries: &[Bytes]| decode_offsets(entries.first()?);
            chooser.add_sources(
                &self
                    .read(
                        &|section| matches!(section, BackupSection::Sources(_)),
                        decode,
                        &mut skipped_objects,
                    )
                    .await?,
            );
        }

        let mut positions = chooser.finish()?;
        if missing > 0 {
            positions
                .losses
                .push(format!("groups in {missing} partitions of {OFFSETS_TOPIC}, which the backup lacks"));
        }
        if image.topic(SHARE_STATE_TOPIC).is_none() && positions.groups.values().any(|group| group.is_share) {
            positions.groups.retain(|_, group| !group.is_share);
            positions.losses.push("share groups, which are newer than the backup's metadata".into());
        }
        positions.losses.extend(
            skipped_objects
                .values()
                .map(|why| format!("{why}. The restore skips it and uses the intact objects")),
        );
        Ok(positions)
    }

    /// Returns the groups in the newest intact object of a section.
    async fn newest_groups(&self, section: BackupSection) -> Result<Snapshot, String> {
        for name in self.newest_first(&|other| other == section) {
            if let StoredObject::Intact(entries) = self.get(name).await?
                && let Some(groups) = snapshot::decode(&entries)
            {
                return Ok(groups);
            }
        }
        Ok(Snapshot::new())
    }

    /// Returns the intact objects of the wanted sections, newest first.
    async fn read<T>(
        &self,
        is_wanted: &dyn Fn(BackupSection) -> bool,
        decode: fn(&[Bytes]) -> Option<T>,
        skipped_objects: &mut CorruptObjects,
    ) -> Result<Vec<(BackupObjectName, T)>, String> {
        let mut intact = Vec::new();
        for batch in self.newest_first(is_wanted).chunks(PARALLEL_READS) {
            for (name, object) in batch.iter().zip(join_all(batch.iter().map(|name| self.get(*name))).await) {
                let contents = match object? {
                    StoredObject::Intact(entries) => {
                        decode(&entries).ok_or_else(|| "an entry is malformed".to_owned())
                    }
                    StoredObject::Corrupt(why) => Err(why),
                    StoredObject::Deleted => continue,
                };
                match contents {
                    Ok(contents) => intact.push((*name, contents)),
                    Err(why) => {
                        _ = skipped_objects.insert(*name, format!("{}{name} is corrupt: {why}", self.dir))
                    }
                }
            }
        }
        Ok(intact)
    }

    fn newest_first(&self, is_wanted: &dyn Fn(BackupSection) -> bool) -> Vec<BackupObjectName> {
        let names: BTreeSet<BackupObjectName> =
            self.names.iter().copied().filter(|name| is_wanted(name.section)).collect();
        names.into_iter().rev().collect()
    }

    /// Reads an object. Fails if object storage fails, or if the object has a newer format.
    async fn get(&self, name: BackupObjectName) -> Result<StoredObject, String> {
        let path = format!("{}{name}", self.dir);
        match self.bucket.get(&path, MAX_OBJECT_BYTES).await {
            Ok(object) => {
                name.check_format(&path, &object)?;
                Ok(name.decode(object).map_or_else(StoredObject::Corrupt, StoredObject::Intact))
            }
            Err(error) if error.is_missing() => Ok(StoredObject::Deleted),
            Err(error) => Err(error.to_string()),
        }
    }
}
