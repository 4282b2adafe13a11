//! Downloads and verifies the backup of one compacted partition, to find out how much of it can be restored.
//!
//! The backup consists of objects called *chunks*. A *series* of chunks begins with a copy of the whole log
//! and continues with the later batches, and its *chain* is the run of consecutive chunks from its start. A
//! restored log may only end at a chunk that reached the last stable offset when it was written. Anywhere
//! else a key could be missing, because compaction may have removed its old value while the new one is in a
//! later chunk.
//!
//! [`VerifiedBackup::read`] therefore follows the newest chain up to its first corrupt chunk, and keeps the
//! part that ends at such a point. If nothing remains, it tries the next older series.

use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_records::Batch;
use ottla_tiered_core::{
    backup::{
        chunk::directory,
        series::{Series, StoredChunk, restorable},
    },
    owner::History,
};
use ottla_types::{Millis, TopicPartition, TopicPartitionId};

use super::{Connectors, PARALLEL, VerifiedBackup};
use crate::compacted::find_series;

/// Maximum size of a chunk in bytes, which is enough for the largest batch. A larger object counts as
/// corrupt.
const MAX_CHUNK_BYTES: u64 = 2 << 30;

/// Returns the batches of a chunk. The inner error describes a corrupt or missing chunk. The outer error
/// means that object storage failed or that the format is newer.
pub(in crate::compacted) async fn download(
    bucket: &Bucket,
    id: TopicPartitionId,
    stored: &StoredChunk,
) -> Result<Result<Vec<Batch>, String>, String> {
    let path = stored.chunk.path(bucket.prefix(), id);
    if stored.size > MAX_CHUNK_BYTES {
        return Ok(Err(format!("{path} is too large")));
    }
    match bucket.get(&path, stored.size).await {
        Ok(object) => {
            stored.chunk.check_format(id, &path, &object)?;
            Ok(stored.chunk.decode(id, object).map_err(|why| format!("{path} is corrupt: {why}")))
        }
        Err(error) if error.is_missing() => Ok(Err(format!("{path} is missing"))),
        Err(error) => Err(error.to_string()),
    }
}

impl VerifiedBackup {
    /// Returns the intact prefix of the newest series that has one. `history` identifies the cluster and
    /// those that it was restored from; series that other clusters have written are ignored. `with_deleted`
    /// prefers the newest series that a leader has kept because it had lost records.
    pub(super) async fn read(
        bucket: &Bucket,
        history: &History,
        id: TopicPartitionId,
        name: TopicPartition,
        with_deleted: bool,
    ) -> Result<Self, String> {
        let directory = directory(bucket.prefix(), id);
        let listed = bucket.list(&directory).await?;
        let mut all_series = find_series(&directory, &listed);
        all_series.retain(|series| history.admits(Some(series.id.generation)));
        if with_deleted && let Some(kept) = all_series.iter().rposition(|series| series.is_kept) {
            all_series.truncate(kept + 1);
        }
        let mut backup = Self {
            name,
            chains: Vec::new(),
            connectors: Connectors::default(),
            has_source_offsets: false,
            truncate_at: None,
            oldest: None,
            corruption: Vec::new(),
            skipped_objects: Vec::new(),
        };
        for series in all_series.iter().rev() {
            if series.has_gap {
                backup
                    .corruption
                    .push(format!("an object of series {} in {directory} is missing", series.id.number));
            }
            backup.add_intact(bucket, id, restorable(&series.chain)).await?;
            // One usable chain is enough, except for Connect's source offsets, which the restore may have to
            // rewind to a point before the newest series.
            if !backup.chains.is_empty() && backup.connectors.with_offsets.is_empty() {
                break;
            }
        }
        backup.compare_with(&all_series);
        Ok(backup)
    }

    /// Adds the part of a chain that a restore can use, if there is one.
    async fn add_intact(
        &mut self,
        bucket: &Bucket,
        id: TopicPartitionId,
        chain: &[StoredChunk],
    ) -> Result<(), String> {
        let downloads = (0..chain.len()).map(|index| download(bucket, id, &chain[index]));
        let mut chunks = stream::iter(downloads).buffered(PARALLEL);
        let mut count = 0;
        while let Some(chunk) = chunks.next().await {
            // A failure of object storage fails the call, while a corrupt chunk is recorded and ends the
            // chain.
            let Ok(batches) = chunk?.map_err(|corruption| self.corruption.push(corruption)) else { break };
            for batch in &batches {
                self.connectors.observe(batch);
            }
            let times = batches.iter().map(|batch| Millis(batch.header.max_timestamp));
            self.oldest = times.chain(self.oldest).min();
            count += 1;
        }
        let intact = restorable(&chain[..count]);
        self.chains.extend((!intact.is_empty()).then(|| intact.to_vec()));
        Ok(())
    }

    /// Reports the offsets that were backed up but will not be restored. Corrupt chunks only count as
    /// corruption if they cost records, and are otherwise listed as skipped objects.
    fn compare_with(&mut self, all_series: &[Series]) {
        let end = self.range().end;
        let name = &self.name;
        let newest = all_series.iter().rev().find_map(Series::written_end).unwrap_or(0);
        if newest > end && !self.corruption.is_empty() {
            return self
                .corruption
                .push(format!("{name} has no intact backup of offsets {end} to {}", newest - 1));
        }
        self.skipped_objects
            .extend(self.corruption.drain(..).map(|why| format!("a spare copy of {name}, because {why}")));
        if let Some(later) =
            all_series.iter().filter_map(Series::written_end).max().filter(|later| *later > end)
        {
            let last = later - 1;
            self.skipped_objects
                .push(format!("an older copy of {name} up to offset {last}, which the cluster had lost"));
        }
    }
}
