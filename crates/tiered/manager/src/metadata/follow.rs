//! Applies the records of `__remote_log_metadata`. One task reads all partitions of one leader.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_membership::internal_topic::{ReadPosition, Subscriber, VerifiedBatches};
use ottla_net::blocking::{block_in_place, block_in_place_if};
use ottla_records::{Batch, RecordView};
use ottla_tiered_core::{BatchIdentity, SegmentRecord, metadata_partition};
use ottla_types::{NO_LEADER, NodeId, Offset, REMOTE_METADATA_TOPIC, TopicId};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{
    PartitionCatalog, RemoteMetadataLog, TopicCatalogs,
    sources::{FetchTarget, Outcome, PartitionRead, Source},
};

/// Pause after a read that returned at once without making progress, to avoid a busy loop.
const PAUSE: Duration = Duration::from_millis(50);

/// Total size of the reads in bytes above which they are applied off the runtime's worker threads.
const LONG_READS: usize = 16 << 10;

impl Subscriber for RemoteMetadataLog {
    const TOPIC: &str = REMOTE_METADATA_TOPIC;
    const FEATURE: &str = "Tiered storage";

    type Source = Source;

    fn assign(&self, topic: TopicId, leaders: &[NodeId]) -> Vec<Source> {
        self.adopt_topic(topic, leaders.len());
        let mut by_leader = BTreeMap::<NodeId, Vec<i32>>::new();
        for (index, leader) in (0..).zip(leaders).filter(|(_, leader)| **leader != NO_LEADER) {
            by_leader.entry(*leader).or_default().push(index);
        }
        by_leader.into_iter().map(|(leader, indexes)| Source::new(self, topic, leader, indexes)).collect()
    }

    async fn advance(&self, source: &Source) -> Result<(), String> {
        let catalogs = self.catalogs();
        let states = || source.indexes.iter().map(|&index| (index, catalogs.partition(index).read()));
        let positions =
            || Vec::from_iter(states().map(|(index, state)| FetchTarget { index, from: state.next_read() }));
        let count_unready = || states().filter(|(_, state)| !state.is_ready).count();
        loop {
            let targets = positions();
            let unready_before = count_unready();
            // A read waits for records only after all its partitions have caught up.
            let reads = source.read(&targets, unready_before == 0).await?;
            let result = self.apply_all(&catalogs, &targets, reads);
            let has_moved = positions() != targets;
            let got_ready = count_unready() < unready_before;
            if has_moved || got_ready {
                self.applied.send_replace(());
            } else if unready_before > 0 && result.is_ok() {
                sleep(PAUSE).await;
            }
            if got_ready {
                self.wake_replicas();
            }
            // Returning an error causes a backoff, so continue instead while other partitions are still
            // catching up.
            if result.is_ok() || !has_moved {
                return result;
            }
            ottla_service::yield_now().await;
        }
    }
}

impl RemoteMetadataLog {
    /// Prepares the state for a topic with `count` partitions. Drops the catalogs if the topic's id or
    /// partition count has changed.
    fn adopt_topic(&self, topic: TopicId, count: usize) {
        let before = self.catalogs();
        if (before.topic, before.partitions.len()) == (topic, count) {
            return;
        }
        if !before.partitions.is_empty() {
            error!(
                "{REMOTE_METADATA_TOPIC} was deleted, or partitions were added. Earlier remote segments \
                 cannot be found any more. Their objects stay in the bucket"
            );
        }
        let catalogs = Arc::new(block_in_place(|| self.load_all(topic, count)));
        self.resets.fetch_add(1, Ordering::SeqCst);
        *self.catalogs.write() = catalogs;
    }

    /// Wakes the readers of all tiered replicas, which may have been waiting for a catalog.
    fn wake_replicas(&self) {
        let (topics, _) = self.replicas.traffic();
        let replicas = topics.iter().flat_map(|topic| topic.replicas());
        replicas
            .filter(|replica| replica.tiering().is_some())
            .for_each(|replica| replica.on_download_finished());
    }

    /// Applies the reads of all `targets`, even if some of them fail, and returns the first error.
    fn apply_all(
        &self,
        catalogs: &TopicCatalogs,
        targets: &[FetchTarget],
        reads: Vec<Outcome>,
    ) -> Result<(), String> {
        let bytes: usize = reads.iter().flatten().map(PartitionRead::bytes).sum();
        block_in_place_if(bytes > LONG_READS, || {
            let mut result = Ok(());
            for (&target, read) in targets.iter().zip(reads) {
                result = result.and(read.and_then(|read| self.apply(catalogs, target, read)));
            }
            result
        })
    }

    /// Applies the result of reading one partition to its catalog.
    fn apply(
        &self,
        catalogs: &TopicCatalogs,
        FetchTarget { index, from }: FetchTarget,
        read: PartitionRead,
    ) -> Result<(), String> {
        match read {
            PartitionRead::Restart(next) => {
                let position = ReadPosition { next, epoch: -1 };
                // Restarting at the position that has just been rejected would loop forever.
                if position == from && !catalogs.partition(index).read().is_unverified {
                    return Err(format!("partition {index} rejects its log start offset. Check its leader"));
                }
                // A later start only means that the leader has trimmed the topic.
                if next <= from.next {
                    warn_of_lost_records(index);
                }
                self.reset_catalog(catalogs, index, position);
            }
            PartitionRead::Batches { read, high_watermark } => {
                if self.verify_snapshot(catalogs, index, read.batches.first(), high_watermark) {
                    // Only this task moves the position, so it can decode without holding the lock.
                    let next = catalogs.partition(index).read().position.next;
                    let decoded = DecodedBatches::new(&read, next, index, catalogs.count(), |error| {
                        if self.skip_warning.warns(self.clock.ticks()) {
                            warn!("Skipping unusable records of {REMOTE_METADATA_TOPIC}-{index}. {error}");
                        }
                    });
                    let mut state = catalogs.partition(index).write();
                    state.apply_batches(decoded);
                    state.is_ready |= read.end.next >= high_watermark;
                }
            }
        }
        Ok(())
    }

    /// Resets the catalog of a partition, which is then read from `position`.
    fn reset_catalog(&self, catalogs: &TopicCatalogs, index: i32, position: ReadPosition) {
        self.resets.fetch_add(1, Ordering::SeqCst);
        *catalogs.partition(index).write() = PartitionCatalog { position, ..PartitionCatalog::default() };
    }

    /// Compares the last batch of a loaded snapshot with the `first` batch of a read, and drops the snapshot
    /// if they differ. Returns true if the read can be applied to the partition's catalog.
    fn verify_snapshot(
        &self,
        catalogs: &TopicCatalogs,
        index: i32,
        first: Option<&Batch>,
        high_watermark: Offset,
    ) -> bool {
        let mut state = catalogs.partition(index).write();
        if !state.is_unverified || first.map(identity_of) == state.last {
            state.is_unverified = false;
            return true;
        }
        // A response that reached its size limit has no batches for its last partitions, which is not a
        // mismatch.
        let is_left_out = first.is_none() && high_watermark >= state.position.next;
        drop(state);
        if !is_left_out {
            info!("{REMOTE_METADATA_TOPIC}-{index} differs from its snapshot, so it is read from its start");
            self.reset_catalog(catalogs, index, ReadPosition::default());
        }
        false
    }
}

/// The records of one read, ready to be applied to a catalog.
struct DecodedBatches {
    /// The records, each with the base offset of its batch.
    records: Vec<(SegmentRecord, Offset)>,
    /// Base offset of the first batch with an unusable or unknown record.
    first_skipped: Option<Offset>,
    end: ReadPosition,
    last: Option<BatchIdentity>,
}

impl DecodedBatches {
    /// Decodes a read from the partition `index` of `count`, beginning at offset `from`, and reports each
    /// record that it cannot use.
    fn new(
        read: &VerifiedBatches,
        from: Offset,
        index: i32,
        count: i32,
        mut report: impl FnMut(String),
    ) -> Self {
        let mut records = Vec::new();
        let mut first_skipped = None;
        // `for_each` only returns errors of the closure, which has none.
        let _ = read.for_each(from, |base, view| {
            match view.and_then(|view| decode(&view, index, count)).map_err(&mut report) {
                Ok(Some(record)) => records.push((record, base)),
                Ok(None) | Err(()) => first_skipped = first_skipped.or(Some(base)),
            }
            Ok(())
        });
        Self { records, first_skipped, end: read.end, last: read.batches.last().map(identity_of) }
    }
}

impl PartitionCatalog {
    /// Applies the records of a read, and moves the position to its end.
    fn apply_batches(&mut self, decoded: DecodedBatches) {
        for (record, base) in decoded.records {
            self.apply(record, base);
        }
        self.first_skipped = self.first_skipped.or(decoded.first_skipped);
        self.position = decoded.end;
        self.last = decoded.last.or(self.last);
    }
}

fn warn_of_lost_records(index: i32) {
    warn!(
        "{REMOTE_METADATA_TOPIC}-{index} has lost records, so it is read again from its start. Leaders add \
         missing segments from the bucket. Avoid unclean elections for this topic"
    );
}

fn identity_of(batch: &Batch) -> BatchIdentity {
    let header = &batch.header;
    BatchIdentity {
        base: header.base_offset,
        next: header.next_offset(),
        epoch: header.partition_leader_epoch,
        crc: header.crc,
    }
}

/// Decodes a record of the partition `index` of `count`. Returns `None` if its type is unknown.
fn decode(view: &RecordView<'_>, index: i32, count: i32) -> Result<Option<SegmentRecord>, String> {
    let offset = view.offset;
    match SegmentRecord::decode(view.value.unwrap_or_default()) {
        Ok(Some(record)) if metadata_partition(record.partition(), count) != index => Err(format!(
            "Offset {offset} is in the wrong partition, as after a change of the partition count"
        )),
        decoded => decoded.map_err(|error| format!("Offset {offset}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_records::{BatchBuilder, Codec, batches};
    use ottla_tiered_core::{SegmentId, SegmentState, SegmentStateChange};
    use ottla_types::{Millis, TopicPartitionId};
    use uuid::Uuid;

    use super::*;

    fn change(id: u128) -> SegmentRecord {
        SegmentRecord::Changed(SegmentStateChange {
            id: SegmentId(Uuid::from_u128(id)),
            topic: "t".into(),
            partition: TopicPartitionId { topic: TopicId(Uuid::from_u128(9)), partition: 0 },
            state: SegmentState::CopyFinished,
            custom: None,
            broker: 1,
            at: Millis(5),
        })
    }

    /// Returns a compressed batch at offset 10: a change, an unusable record, and another change.
    fn batch() -> Bytes {
        let mut batch = BatchBuilder::new(10).leader_epoch(4).compression(Codec::Gzip, None);
        for value in [change(1).encode(), Bytes::from_static(&[1]), change(2).encode()] {
            batch.append(0, None, Some(&value[..]), &[]);
        }
        batch.build()
    }

    #[test]
    fn skips_records_when_they_are_applied_or_unusable() {
        let position = ReadPosition { next: 11, epoch: -1 };
        let read = VerifiedBatches::verify(batches(batch()), position, 11).expect("not corrupt");
        let mut state = PartitionCatalog { position, ..PartitionCatalog::default() };
        let mut errors = Vec::new();
        state.apply_batches(DecodedBatches::new(&read, position.next, 0, 1, |error| errors.push(error)));
        assert_eq!((state.unsaved, state.position), (1, ReadPosition { next: 13, epoch: 4 }));
        assert_eq!(state.first_skipped, Some(10));
        assert!(matches!(&errors[..], [error] if error.starts_with("Offset 11")));
    }
}
