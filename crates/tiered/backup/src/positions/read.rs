//! Reads the backed-up consumer *positions* (committed offsets, share start offsets and Kafka Connect's
//! source offsets) for a restore, and feeds them to the [`Chooser`].
//!
//! The newest positions may be ahead of the restored records, so the backup keeps older objects too, and the
//! chooser picks those whose output is all restored. The objects belong to *parts* ([`BackupSection`]), which
//! are read in this order:
//!
//! 1. `Ends`: the log end offsets that each broker has recorded, which show how far the output of each
//!    position can reach.
//! 2. `Offsets`: the positions of the groups, for one partition of `__consumer_offsets` (a *shard*) at a
//!    time.
//! 3. `Sources`: the offsets to which the logs with Connect's source offsets can be rewound, if there are
//!    such logs.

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

impl BackupObjects<'_> {
    /// Returns the positions for these logs. A corrupt object is skipped in favor of other objects in the
    /// history, and is only added to `corruption` if its partition of `__consumer_offsets` has no intact
    /// object at all.
    ///
    /// Fails if object storage fails, or if the operator must choose with `--offsets`.
    pub(crate) async fn positions(
        &self,
        image: &Image,
        logs: &RestoredLogs,
        choice: Option<OffsetChoice>,
        corruption: &mut Vec<String>,
    ) -> Result<Positions, String> {
        let mut corrupt = CorruptObjects::new();
        let ends = self
            .read(&|section| matches!(section, BackupSection::Ends(_)), LogEnds::decode, &mut corrupt)
            .await?;
        let ends = LogEndHistory::new(ends.into_iter().rev().map(|(_, ends)| ends).collect());
        let shards = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
        let shards: Vec<BackupSection> = (0..shards).map(BackupSection::Offsets).collect();
        // The chooser first needs the ids of all groups, to assign the repartition topics to them.
        let mut groups = BTreeSet::new();
        for batch in shards.chunks(PARALLEL_READS) {
            let newest = try_join_all(batch.iter().map(|shard| self.newest_groups(*shard))).await?;
            groups.extend(newest.into_iter().flat_map(Snapshot::into_keys));
        }

        let mut chooser = Chooser::new(image, logs, &ends, &groups, choice);
        let mut missing = 0;
        for shard in shards {
            let history = self.read(&|section| section == shard, snapshot::decode, &mut corrupt).await?;
            if history.is_empty() {
                missing += 1;
                let names = self.names.iter().filter(|name| name.section == shard);
                corruption.extend(names.filter_map(|name| corrupt.remove(name)));
            }
            chooser.add_groups(&history);
        }
        if logs.values().any(|log| log.has_source_offsets) {
            let decode = |entries: &[Bytes]| decode_offsets(entries.first()?);
            chooser.add_sources(
                &self
                    .read(&|section| matches!(section, BackupSection::Sources(_)), decode, &mut corrupt)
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
        positions
            .losses
            .extend(corrupt.values().map(|why| format!("{why}. The restore uses other generations")));
        Ok(positions)
    }

    /// Returns the groups in the newest intact object of a part.
    async fn newest_groups(&self, shard: BackupSection) -> Result<Snapshot, String> {
        for name in self.newest_first(&|section| section == shard) {
            if let Some(groups) = self.get(name).await?.and_then(|entries| snapshot::decode(&entries.ok()?)) {
                return Ok(groups);
            }
        }
        Ok(Snapshot::new())
    }

    /// Returns the intact objects of the wanted parts, newest first.
    async fn read<T>(
        &self,
        is_wanted: &dyn Fn(BackupSection) -> bool,
        decode: fn(&[Bytes]) -> Option<T>,
        corrupt: &mut CorruptObjects,
    ) -> Result<Vec<(BackupObjectName, T)>, String> {
        let mut intact = Vec::new();
        for batch in self.newest_first(is_wanted).chunks(PARALLEL_READS) {
            for (name, object) in batch.iter().zip(join_all(batch.iter().map(|name| self.get(*name))).await) {
                let Some(entries) = object? else { continue };
                match entries
                    .and_then(|entries| decode(&entries).ok_or_else(|| "an entry is malformed".into()))
                {
                    Ok(contents) => intact.push((*name, contents)),
                    Err(why) => _ = corrupt.insert(*name, format!("{}{name} is corrupt: {why}", self.dir)),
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

    /// Returns the entries of an object, or an inner error if it is corrupt. Returns `None` if a running
    /// cluster has pruned it from the history since the listing.
    async fn get(&self, name: BackupObjectName) -> Result<Option<Result<Vec<Bytes>, String>>, String> {
        let path = format!("{}{name}", self.dir);
        match self.bucket.get(&path, MAX_OBJECT_BYTES).await {
            Ok(object) => name.check_format(&path, &object).map(|()| Some(name.decode(object))),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}
