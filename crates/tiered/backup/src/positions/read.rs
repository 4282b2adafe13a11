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
use futures::future::try_join_all;
use ottla_metadata::Image;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};

use super::{
    OffsetChoice, Positions, RestoredLogs,
    choose::Chooser,
    ends::{LogEndHistory, LogEnds, decode_offsets},
    snapshot,
};
use crate::objects::{BackupObjects, Decoder};

/// Number of objects that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 16;

/// An error message for each corrupt object.
type CorruptObjects = BTreeMap<BackupObjectName, String>;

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
        let mut skipped = CorruptObjects::new();
        let ends = self
            .read(&|section| matches!(section, BackupSection::Ends(_)), LogEnds::decode, &mut skipped)
            .await?;
        let ends = LogEndHistory::new(ends.into_iter().rev().map(|(_, ends)| ends).collect());
        let partitions = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
        let sections: Vec<BackupSection> = (0..partitions).map(BackupSection::Offsets).collect();
        // A Kafka Streams application sends records to itself through repartition topics, so it may have to
        // go back further than other groups. Only the group id at the start of such a topic's name tells
        // whose it is, and one id can be a prefix of another, so the chooser needs all ids in advance.
        let mut groups = BTreeSet::new();
        let newest_groups =
            |section| async move { self.newest(section, snapshot::decode, &mut Vec::new()).await };
        for batch in sections.chunks(PARALLEL_READS) {
            let newest = try_join_all(batch.iter().map(|section| newest_groups(*section))).await?;
            groups.extend(newest.into_iter().flatten().flat_map(|(_, groups)| groups.into_keys()));
        }

        let mut chooser = Chooser::new(image, logs, &ends, &groups, choice);
        let mut missing = 0;
        for section in sections {
            let history = self.read(&|other| other == section, snapshot::decode, &mut skipped).await?;
            if history.is_empty() {
                missing += 1;
                let names = self.names.iter().filter(|name| name.section == section);
                unrecoverable_errors.extend(names.filter_map(|name| skipped.remove(name)));
            }
            chooser.add_groups(&history);
        }
        if logs.values().any(|log| log.has_source_offsets) {
            let decode = |entries: &[Bytes]| decode_offsets(entries.first()?);
            let is_sources = |section| matches!(section, BackupSection::Sources(_));
            chooser.add_sources(&self.read(&is_sources, decode, &mut skipped).await?);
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
            skipped.values().map(|why| format!("{why}. The restore skips it and uses the intact objects")),
        );
        Ok(positions)
    }

    /// Returns the intact objects of the wanted sections, newest first.
    async fn read<T>(
        &self,
        is_wanted: &dyn Fn(BackupSection) -> bool,
        decode: Decoder<T>,
        skipped: &mut CorruptObjects,
    ) -> Result<Vec<(BackupObjectName, T)>, String> {
        let mut intact = Vec::new();
        let names: Vec<_> = self.names.iter().rev().copied().filter(|name| is_wanted(name.section)).collect();
        for batch in names.chunks(PARALLEL_READS) {
            let objects = try_join_all(batch.iter().map(|name| self.get(*name, decode))).await?;
            for (name, object) in batch.iter().zip(objects) {
                match object {
                    Some(Ok(contents)) => intact.push((*name, contents)),
                    Some(Err(why)) => _ = skipped.insert(*name, why),
                    // A running cluster has deleted the object since the listing.
                    None => {}
                }
            }
        }
        Ok(intact)
    }
}
