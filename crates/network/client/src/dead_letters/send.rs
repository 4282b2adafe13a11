//! Produces the records that a share group has failed to process to their original partitions again.
//!
//! Each such record has a *dead letter* (KIP-1191): a record in the dead letter topic whose headers name the
//! original partition and offset, and which may contain a copy of the original. One call of
//! [`DeadLetters::send`] is a *run*. It takes a lock that keeps other runs out, and works through the
//! selected offsets in *chunks*:
//!
//! 1. `read_chunk` reads the dead letters of one fetch.
//! 2. `complete` fetches the original records of those without a copy, if the user trusts their offsets.
//! 3. `send_chunk` produces the records, with one batch for consecutive dead letters of the same partition.
//! 4. The *progress*, which is the set of handled offsets, is committed to a consumer group.
//!
//! The progress is stored after the records are written, so each record is sent at least once. A dead letter
//! that cannot be sent is skipped with a [`SkipReason`], and does not count as handled.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Range,
};

use ottla_records::{Batch, BatchBuilder, Codec, RecordView};
use ottla_types::{Clock, ErrorCode, FirstFew, TopicPartition};

use super::{DeadLetters, Origin, ResendError, ScannedRecord, Selection, cannot};
use crate::{ProduceOptions, Producer};

/// Size of a chunk in bytes of records. After a crash, one chunk may be sent twice.
const CHUNK_BYTES: usize = 256 << 10;
/// How much newer than its dead letter an original record may be, in milliseconds. A newer one is assumed to
/// be a different record, for example in a topic that was recreated.
const CLOCK_SKEW_MS: i64 = 60_000;
/// The default maximum record size of a topic, in bytes. A larger record is always compressed.
const MAX_UNCOMPRESSED_BYTES: usize = 1 << 20;
const OPTIONS: ProduceOptions = ProduceOptions { acks_all: true, timeout_ms: 10_000, topic_id: None };
/// Errors that reject a batch because of its content. They guarantee that nothing was written.
const REFUSALS: [ErrorCode; 3] =
    [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE, ErrorCode::INVALID_RECORD];

/// Reason why a dead letter cannot be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant shows its meaning")]
pub enum SkipReason {
    #[error("the headers name a partition that the group does not read, or that ACLs hide from you")]
    TargetNotAllowed,
    #[error(
        "the dead letter has no complete copy of its record. Use --trust-offsets to read the record from \
         its original offset, unless that topic was recreated or has lost records"
    )]
    NoCopy,
    #[error("the dead letter has no complete copy, and the original topic no longer has the record")]
    Gone,
    #[error(
        "the record at the original offset is newer than its dead letter: the topic was recreated, or the \
         producer's clock is ahead. If it is the right record, write a copy in the console"
    )]
    Newer,
    #[error("the record is too large to read. The command reads up to 128 MiB")]
    TooLarge,
    #[error("the topic refuses the record. Check its max.message.bytes and cleanup.policy")]
    Refused,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct ResendOutcome {
    /// Number of records that were written.
    pub sent: usize,
    /// Number of dead letters that cannot be sent.
    pub skipped: usize,
    /// The first few of those dead letters for each reason, as `partition:offset`.
    pub skipped_by_reason: BTreeMap<SkipReason, FirstFew>,
    /// The offsets that the run did not reach, if it ended early. They cannot be derived from the stored
    /// progress if the run included dead letters that were already handled (`include_handled`).
    pub rest: Option<Selection>,
    /// True if the stored progress may not include the last records written, so that another run would repeat
    /// them.
    pub may_repeat: bool,
    /// The error that has ended the run.
    pub error: Option<ResendError>,
}

struct Letter {
    offset: i64,
    timestamp: i64,
    content: Content,
}

enum Content {
    /// The dead letter has no copy, so the record must be fetched from this partition and offset.
    NeedsFetch(TopicPartition, i64),
    /// A batch with only the record.
    Ready(TopicPartition, Batch),
    Skipped(SkipReason),
}

impl Letter {
    fn target(&self) -> Option<&TopicPartition> {
        if let Content::Ready(to, _) = &self.content { Some(to) } else { None }
    }
}

struct Run<'a, 'r> {
    letters: DeadLetters<'a>,
    clock: &'r dyn Clock,
    producers: BTreeMap<TopicPartition, Producer<'a>>,
    outcome: ResendOutcome,
    /// The partition and offset after the last dead letter that the run has resent or skipped.
    next: (i32, i64),
}

impl DeadLetters<'_> {
    /// Sends the records in the order of their dead letters. `progress` is called after each chunk.
    pub async fn send(self, clock: &dyn Clock, progress: &mut dyn FnMut(&ResendOutcome)) -> ResendOutcome {
        let mut run = Run {
            letters: self,
            clock,
            producers: BTreeMap::new(),
            outcome: ResendOutcome::default(),
            next: (0, 0),
        };
        let error = Box::pin(run.send_all(progress)).await.err();
        run.letters.progress.unlock().await;
        ResendOutcome { rest: run.rest(), error, ..run.outcome }
    }
}

impl Run<'_, '_> {
    /// Returns the selected offsets that the run has not reached, or `None` if it has finished.
    fn rest(&self) -> Option<Selection> {
        let open = self
            .letters
            .selected_ranges
            .iter()
            .filter(|(at, offsets)| (at.partition, offsets.end) > self.next);
        let open = open.map(|(at, offsets)| {
            let (partition, start) = self.next.max((at.partition, offsets.start));
            (partition, start..offsets.end)
        });
        Some(Selection(open.collect())).filter(|rest| !rest.0.is_empty())
    }

    async fn send_all(&mut self, progress: &mut dyn FnMut(&ResendOutcome)) -> Result<(), ResendError> {
        self.letters.progress.lock().await?;
        // If the progress cannot be stored, fail before any record is resent.
        self.letters.progress.store_all().await?;
        for (at, mut offsets) in self.letters.selected_ranges.clone() {
            while !offsets.is_empty() {
                let start = offsets.start;
                let Some(chunk) = self.read_chunk(&at, &mut offsets).await? else { return Ok(()) };
                let sent = self.send_chunk(&at, start..offsets.start, &chunk).await;
                self.letters.progress.store(&at).await.inspect_err(|_| self.outcome.may_repeat = true)?;
                progress(&self.outcome);
                if !sent? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the next dead letters of the group with their records, or `None` if the run must end.
    async fn read_chunk(
        &mut self,
        at: &TopicPartition,
        offsets: &mut Range<i64>,
    ) -> Result<Option<Vec<Letter>>, ResendError> {
        let DeadLetters { reader, group, targets, trusts_offsets, .. } = &mut self.letters;
        let mut chunk = Vec::new();
        let mut bytes = 0;
        let mut add = |scanned: ScannedRecord<'_>| {
            let content = match scanned.record.as_ref().map(Origin::of) {
                // A large record gets a chunk of its own.
                _ if bytes > 0 && bytes + scanned.bytes > CHUNK_BYTES => return false,
                None => Content::Skipped(SkipReason::TooLarge),
                Some(Some(origin)) if origin.group == group => {
                    let to =
                        targets.get(origin.topic).map(|to| TopicPartition::new(to.clone(), origin.partition));
                    match (to, origin.copy) {
                        (None, _) => Content::Skipped(SkipReason::TargetNotAllowed),
                        (Some(to), None) if *trusts_offsets => Content::NeedsFetch(to, origin.offset),
                        (Some(_), None) => Content::Skipped(SkipReason::NoCopy),
                        (Some(to), Some(copy)) => Content::Ready(to, copy_to_batch(&copy)),
                    }
                }
                Some(_) => return true,
            };
            bytes += scanned.bytes;
            let timestamp = scanned.record.map_or(0, |record| record.timestamp);
            chunk.push(Letter { offset: scanned.offset, timestamp, content });
            true
        };
        if !reader.step(at, offsets, true, &mut add).await? || !self.complete(&mut chunk).await? {
            return Ok(None);
        }
        // The original records have filled the chunk, so leave the remaining dead letters to the next one.
        if let Some(first) = chunk.iter().position(|one| matches!(one.content, Content::NeedsFetch(..))) {
            offsets.start = chunk[first].offset;
            chunk.truncate(first);
        }
        Ok(Some(chunk))
    }

    /// Checks that the target partitions exist, and fetches the original records until the chunk is full.
    /// Returns false if the run must end.
    async fn complete(&mut self, chunk: &mut [Letter]) -> Result<bool, ResendError> {
        for letter in &mut *chunk {
            if let Content::NeedsFetch(to, _) | Content::Ready(to, _) = &letter.content
                && self.letters.reader.leader(to).await.map_err(cannot(format!("find {to}")))?.is_none()
            {
                letter.content = Content::Skipped(SkipReason::TargetNotAllowed);
            }
        }
        let mut bytes = 0;
        for first in 0..chunk.len() {
            if bytes < CHUNK_BYTES && !self.read_originals(&mut chunk[first..], &mut bytes).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fetches the original record of the first dead letter, and those of later ones that arrive in the same
    /// fetch.
    async fn read_originals(
        &mut self,
        letters: &mut [Letter],
        bytes: &mut usize,
    ) -> Result<bool, ResendError> {
        let Content::NeedsFetch(at, first) = &letters[0].content else { return Ok(true) };
        let at = at.clone();
        let mut index_by_offset = BTreeMap::new();
        for (index, letter) in letters.iter().enumerate() {
            if let Content::NeedsFetch(to, offset) = &letter.content
                && *to == at
                && offset >= first
            {
                index_by_offset.entry(*offset).or_insert(index);
            }
        }
        let mut offsets = *first..index_by_offset.keys().next_back().unwrap_or(first) + 1;
        let mut fill = |scanned: ScannedRecord<'_>| {
            let has_room = *bytes < CHUNK_BYTES;
            if has_room && let Some(index) = index_by_offset.remove(&scanned.offset) {
                *bytes += scanned.bytes;
                let latest = letters[index].timestamp.saturating_add(CLOCK_SKEW_MS);
                letters[index].content = match scanned.record {
                    Some(record) if record.timestamp > latest => Content::Skipped(SkipReason::Newer),
                    Some(record) => Content::Ready(at.clone(), copy_to_batch(&record)),
                    None => Content::Skipped(SkipReason::TooLarge),
                };
            }
            has_room
        };
        // Use `read_uncommitted`, because by default a share group also receives the records of open and
        // aborted transactions.
        let should_continue = self.letters.reader.step(&at, &mut offsets, false, &mut fill).await?;
        for (_, index) in index_by_offset.range(..offsets.start) {
            letters[*index].content = Content::Skipped(SkipReason::Gone);
        }
        Ok(should_continue)
    }

    /// Resends the dead letters in `offsets` and marks them as handled, along with unrelated records between
    /// them. Returns false if the run must end.
    async fn send_chunk(
        &mut self,
        at: &TopicPartition,
        mut offsets: Range<i64>,
        chunk: &[Letter],
    ) -> Result<bool, ResendError> {
        let same_target = |a: &Letter, b: &Letter| a.target().is_some() && a.target() == b.target();
        let mut batches: Vec<_> = chunk.chunk_by(same_target).rev().collect();
        while let Some(letters) = batches.pop() {
            if (self.letters.reader.context.should_stop)() {
                return Ok(false);
            }
            let end = letters[letters.len() - 1].offset + 1;
            match &letters[0].content {
                Content::Skipped(why) => self.skip(at, &letters[0], *why),
                Content::NeedsFetch(..) => unreachable!("a chunk ends before the first missing record"),
                Content::Ready(to, first) => {
                    let fits_uncompressed = first.bytes.len() <= MAX_UNCOMPRESSED_BYTES;
                    let handled = self.letters.progress.with(at, offsets.start..end)?;
                    // The original record may have fit the topic's limit only because it was compressed, so
                    // fall back to compression.
                    if (fits_uncompressed && self.write(to, letters, Codec::None).await?)
                        || (letters.len() == 1 && self.write(to, letters, Codec::Gzip).await?)
                    {
                        self.outcome.sent += letters.len();
                        self.letters.progress.set(at, handled);
                    } else if letters.len() == 1 {
                        self.skip(at, &letters[0], SkipReason::Refused);
                    } else {
                        // Retry each half of a rejected batch, to find the records that the topic refuses.
                        batches.extend(letters.chunks(letters.len().div_ceil(2)).rev());
                        continue;
                    }
                }
            }
            offsets.start = end;
            self.next = (at.partition, end);
        }
        self.next = (at.partition, offsets.end);
        self.letters.progress.set(at, self.letters.progress.with(at, offsets)?);
        Ok(true)
    }

    fn skip(&mut self, at: &TopicPartition, letter: &Letter, why: SkipReason) {
        self.outcome.skipped += 1;
        self.outcome
            .skipped_by_reason
            .entry(why)
            .or_default()
            .push(format!("{}:{}", at.partition, letter.offset));
    }

    /// Writes one batch. Returns false if the topic rejects its content.
    async fn write(
        &mut self,
        to: &TopicPartition,
        letters: &[Letter],
        codec: Codec,
    ) -> Result<bool, ResendError> {
        let failed = |error| cannot(format!("write to {to}"))(error);
        let reader = &mut self.letters.reader;
        let producer = match self.producers.entry(to.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let leader = reader.leader(to).await.map_err(failed)?.unwrap_or(-1);
                new.insert(Producer::new(reader.context.client, to.clone(), leader, OPTIONS))
            }
        };
        match producer.send(join_records(letters, self.clock.wall().0).compression(codec, None)).await {
            Ok(()) => Ok(true),
            Err(error) if REFUSALS.contains(&error.code()) => Ok(false),
            Err(error) => Err(failed(error)),
        }
    }
}

/// Copies a record into its own batch. A decoded copy could be far larger, for example with millions of empty
/// headers.
fn copy_to_batch(record: &RecordView<'_>) -> Batch {
    let mut batch = BatchBuilder::with_capacity(record.offset, record.size() + 32);
    batch.append_copy(record);
    Batch::parse(&batch.build(), 0).expect("a new batch is valid")
}

/// Combines the records into one batch. They get a new timestamp, so that their retention period restarts.
fn join_records(letters: &[Letter], timestamp: i64) -> BatchBuilder {
    let mut all = BatchBuilder::new(0);
    for (offset, letter) in (0..).zip(letters) {
        if let Content::Ready(_, batch) = &letter.content {
            let mut records = batch.records().expect("a new batch is valid");
            let record = records.try_next().ok().flatten().expect("the batch has one record");
            all.append_copy(&RecordView { offset, timestamp, ..record });
        }
    }
    all
}
