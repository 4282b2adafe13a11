//! Applies the records of `__remote_log_metadata`. One task reads all partitions of one leader.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_metadata::{Image, ImageCell};
use ottla_net::blocking::{block_in_place, block_in_place_if};
use ottla_records::Batch;
use ottla_tiered_core::{BatchMark, Record, metadata_partition};
use ottla_types::{NO_LEADER, NodeId, Offset, REMOTE_METADATA_TOPIC, TopicId, WarnEachMinute};
use tokio::{task::JoinSet, time::sleep};
use tracing::{error, info, warn};

use super::{
    Followed, MetadataLog, Part, Position,
    sources::{Read, Source, Wanted},
};

/// Pause after the first failed read. It grows with each failure.
const PAUSE: Duration = Duration::from_millis(50);

/// Number of failed reads in a row that causes a log line. Fewer failures are usual after an election.
const MANY_FAILURES: u32 = 15;

/// Bytes of batches above which decoding leaves the worker.
const LONG_DECODING: usize = 16 << 10;

/// The facts in some batches.
#[derive(Debug)]
struct Decoded {
    /// The records, each with the base offset of its batch.
    records: Vec<(Record, Offset)>,
    end: Position,
    last: Option<BatchMark>,
    /// Base offset of the first batch with an unusable or unknown record.
    first_skipped: Option<Offset>,
    /// Offset and fault of the first record that cannot be used.
    skipped: Option<String>,
}

impl MetadataLog {
    /// Follows the topic and its leaders. Never returns.
    pub(crate) async fn follow(self: &Arc<Self>, image: &Arc<ImageCell>) {
        let mut images = image.watch();
        let mut known = (TopicId::ZERO, Vec::new());
        let mut tasks = JoinSet::new();
        let mut image = images.get();
        loop {
            let current = leaders(&image);
            if current != known {
                tasks.shutdown().await;
                let followed = self.adopt(current.0, current.1.len());
                let mut by_leader = BTreeMap::<NodeId, Vec<i32>>::new();
                for (index, leader) in (0..).zip(&current.1).filter(|(_, leader)| **leader != NO_LEADER) {
                    by_leader.entry(*leader).or_default().push(index);
                }
                for (leader, indexes) in by_leader {
                    tasks.spawn(Arc::clone(self).follow_leader(Arc::clone(&followed), leader, indexes));
                }
                known = current;
            }
            image = images.changed().await;
        }
    }

    /// Returns the state for a topic with `count` partitions. Drops the facts of an earlier topic.
    fn adopt(&self, topic: TopicId, count: usize) -> Arc<Followed> {
        let before = self.followed();
        if (before.topic, before.parts.len()) == (topic, count) {
            return before;
        }
        if !before.parts.is_empty() {
            error!(
                "{REMOTE_METADATA_TOPIC} was deleted, or has got more partitions. Earlier remote segments \
                 cannot be found any more. Their objects stay in the bucket"
            );
        }
        let followed = Arc::new(block_in_place(|| self.load_all(topic, count)));
        self.resets.fetch_add(1, Ordering::SeqCst);
        *self.followed.write() = Arc::clone(&followed);
        followed
    }

    async fn follow_leader(self: Arc<Self>, followed: Arc<Followed>, leader: NodeId, indexes: Vec<i32>) {
        let source = Source::new(&self, followed.topic, leader);
        let mut failures = 0;
        let trouble = WarnEachMinute::default();
        let positions = || -> Vec<Wanted> {
            indexes
                .iter()
                .map(|&index| Wanted { index, from: followed.part(index).read().wanted() })
                .collect()
        };
        let unready = || indexes.iter().filter(|&&index| !followed.part(index).read().is_ready).count();
        loop {
            let wanted = positions();
            let was_unready = unready();
            let result = match source.read(&wanted, was_unready == 0).await {
                Ok(reads) => self.apply_all(&followed, reads),
                Err(reason) => Err(reason),
            };
            let has_moved = positions() != wanted;
            let got_ready = unready() < was_unready;
            if has_moved || got_ready {
                self.applied.send_replace(());
            }
            if got_ready {
                self.wake_replicas();
            }
            let Err(reason) = result else {
                failures = 0;
                if trouble.ends() {
                    info!("{REMOTE_METADATA_TOPIC} is read from broker {leader} again");
                }
                // Until all partitions are ready, reads do not wait.
                if was_unready > 0 && !has_moved && !got_ready {
                    sleep(PAUSE).await;
                }
                ottla_service::yield_now().await;
                continue;
            };
            failures = MANY_FAILURES.min(failures + 1);
            if failures == MANY_FAILURES && trouble.warns(self.clock.ticks()) {
                warn!("Tiered storage waits, because {REMOTE_METADATA_TOPIC} cannot be read: {reason}");
            }
            sleep(if has_moved { Duration::ZERO } else { PAUSE * failures }).await;
        }
    }

    fn wake_replicas(&self) {
        let (topics, _) = self.replicas.traffic();
        let replicas = topics.iter().flat_map(|topic| topic.replicas());
        replicas.filter(|replica| replica.tiering().is_some()).for_each(|replica| replica.downloaded());
    }

    /// Applies the reads of all partitions. Returns the first error.
    fn apply_all(&self, followed: &Followed, reads: Vec<(Wanted, Read)>) -> Result<(), String> {
        let bytes: usize = reads.iter().map(|(_, read)| read.bytes()).sum();
        block_in_place_if(bytes > LONG_DECODING, || {
            let mut result = Ok(());
            for (wanted, read) in reads {
                result = result.and(self.apply(followed, wanted, read));
            }
            result
        })
    }

    fn apply(&self, followed: &Followed, Wanted { index, from }: Wanted, read: Read) -> Result<(), String> {
        match read {
            Read::Failed(reason) => return Err(reason),
            Read::Restart(next) => {
                let position = Position { next, epoch: -1 };
                if position == from && !followed.part(index).read().is_unverified {
                    return Err(format!("partition {index} refuses its first offset. Check its leader"));
                }
                // A later start only means that the leader has trimmed the topic.
                if next <= from.next {
                    warn_of_lost_records(index);
                }
                self.restart(followed, index, position);
            }
            Read::Batches { batches, high_watermark } => {
                if self.verify_snapshot(followed, index, batches.first(), high_watermark) {
                    self.apply_batches(followed, index, &batches, high_watermark)?;
                }
            }
        }
        Ok(())
    }

    /// Drops the facts of a partition, which is then read from `position`.
    fn restart(&self, followed: &Followed, index: i32, position: Position) {
        self.resets.fetch_add(1, Ordering::SeqCst);
        *followed.part(index).write() = Part { position, ..Part::default() };
    }

    /// Compares a snapshot with the `first` batch of a read, and drops a snapshot of another history. True if
    /// the read continues the partition's facts.
    fn verify_snapshot(
        &self,
        followed: &Followed,
        index: i32,
        first: Option<&Batch>,
        high_watermark: Offset,
    ) -> bool {
        let mut part = followed.part(index).write();
        if !part.is_unverified || first.map(mark_of) == part.last {
            part.is_unverified = false;
            return true;
        }
        // A full response has no batches for its last partitions.
        let is_left_out = first.is_none() && high_watermark >= part.position.next;
        drop(part);
        if !is_left_out {
            info!("{REMOTE_METADATA_TOPIC}-{index} differs from its snapshot, so it is read from its start");
            self.restart(followed, index, Position::default());
        }
        false
    }

    fn apply_batches(
        &self,
        followed: &Followed,
        index: i32,
        batches: &[Batch],
        high_watermark: Offset,
    ) -> Result<(), String> {
        let from = followed.part(index).read().position;
        let decoded = decode(batches, from, index, followed.count())?;
        if let Some(fault) = decoded.skipped
            && self.skipped.warns(self.clock.ticks())
        {
            warn!("Skipping unusable records of {REMOTE_METADATA_TOPIC}-{index}, first at {fault}");
        }
        let mut part = followed.part(index).write();
        decoded.records.into_iter().for_each(|(record, offset)| part.apply(record, offset));
        part.position = decoded.end;
        part.last = decoded.last.or(part.last);
        part.first_skipped = part.first_skipped.or(decoded.first_skipped);
        part.is_ready |= decoded.end.next >= high_watermark;
        Ok(())
    }
}

fn warn_of_lost_records(index: i32) {
    warn!(
        "{REMOTE_METADATA_TOPIC}-{index} has lost records, so it is read again from its start. Leaders add \
         missing segments from the bucket. Avoid unclean elections for this topic"
    );
}

fn mark_of(batch: &Batch) -> BatchMark {
    let header = &batch.header;
    BatchMark {
        base: header.base_offset,
        next: header.next_offset(),
        epoch: header.partition_leader_epoch,
        crc: header.crc,
    }
}

/// Returns the id of the topic, and the leader of each partition.
fn leaders(image: &Image) -> (TopicId, Vec<NodeId>) {
    let Some(topic) = image.topic(REMOTE_METADATA_TOPIC) else { return (TopicId::ZERO, Vec::new()) };
    (topic.id, topic.partitions.iter().map(|partition| partition.leader).collect())
}

/// Decodes the records after `from`, in the partition `index` of `count`.
///
/// # Errors
/// If a batch is damaged. Another read may bring the right bytes.
fn decode(batches: &[Batch], from: Position, index: i32, count: i32) -> Result<Decoded, String> {
    let mut decoded =
        Decoded { records: Vec::new(), end: from, last: None, first_skipped: None, skipped: None };
    for batch in batches {
        let header = &batch.header;
        batch.verify_crc().map_err(|error| {
            format!(
                "partition {index} is damaged at offset {} ({error}). Check its leader",
                header.base_offset
            )
        })?;
        if header.next_offset() <= decoded.end.next {
            continue;
        }
        if !header.is_control()
            && let Err(error) = decoded.add(batch, index, count)
        {
            decoded.skipped.get_or_insert_with(|| format!("offset {}: {error}", header.base_offset));
        }
        if decoded.skipped.is_some() {
            decoded.first_skipped.get_or_insert(header.base_offset);
        }
        decoded.last = Some(mark_of(batch));
        decoded.end = Position { next: header.next_offset(), epoch: header.partition_leader_epoch };
    }
    Ok(decoded)
}

impl Decoded {
    fn add(&mut self, batch: &Batch, index: i32, count: i32) -> Result<(), ottla_records::BatchError> {
        let mut records = batch.records()?;
        while let Some(view) = records.try_next()? {
            if view.offset < self.end.next {
                continue;
            }
            let fault = match Record::decode(view.value.unwrap_or_default()) {
                Ok(Some(record)) if metadata_partition(record.partition(), count) != index => {
                    "the record is in the wrong partition, as after a change of the partition count"
                        .to_owned()
                }
                Ok(Some(record)) => {
                    self.records.push((record, batch.header.base_offset));
                    continue;
                }
                Ok(None) => {
                    self.first_skipped.get_or_insert(batch.header.base_offset);
                    continue;
                }
                Err(error) => error.to_string(),
            };
            self.skipped.get_or_insert_with(|| format!("offset {}: {fault}", view.offset));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_records::{BatchBuilder, Codec};
    use ottla_tiered_core::{Change, SegmentId, SegmentState};
    use ottla_types::{Millis, TopicPartitionId};
    use uuid::Uuid;

    use super::*;

    fn change(id: u128) -> Record {
        Record::Changed(Change {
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
        let batches = [Batch::parse(&batch(), 0).expect("a batch")];
        let decoded = decode(&batches, Position { next: 11, epoch: -1 }, 0, 1).expect("not damaged");
        assert_eq!((decoded.records, decoded.end), (vec![(change(2), 10)], Position { next: 13, epoch: 4 }));
        assert_eq!(decoded.first_skipped, Some(10));
        assert!(decoded.skipped.is_some_and(|fault| fault.starts_with("offset 11")));
    }

    #[test]
    fn refuses_batch_when_checksum_is_wrong() {
        let mut bytes = batch().to_vec();
        *bytes.last_mut().expect("not empty") ^= 1;
        let batches = [Batch::parse(&bytes.into(), 0).expect("a batch")];
        assert!(decode(&batches, Position::default(), 0, 1).is_err());
    }
}
