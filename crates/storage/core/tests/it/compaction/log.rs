//! An in-memory log that is compacted in the same way as on a broker.

use std::{collections::HashMap, hash::RandomState};

use bytes::Bytes;
use ottla_records::{Batch, BatchBuilder, Codec, Producer};
use ottla_storage_core::{
    AbortedTransaction, BatchInfo, ProducerTable, TransactionEnd, TransactionOutcome,
    compaction::{BatchOutcome, Cleaning, CleaningParams, OffsetMap},
};
use ottla_types::{Millis, Offset};

const RETENTION_MS: i64 = 100;

pub(crate) type Record = (Offset, u8, Option<Vec<u8>>);

/// A log with its producers. Producer 0 has no producer id, and all others are transactional.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) batches: Vec<Batch>,
    pub(crate) table: ProducerTable,
    pub(crate) end: Offset,
    pub(crate) lacks_a_replica: bool,
    pub(crate) leader_epoch: i32,
    sequences: HashMap<i64, i32>,
}

impl Log {
    fn add(&mut self, bytes: &Bytes, end: Option<TransactionEnd>) {
        let batch = Batch::parse(bytes, 0).expect("parses");
        self.end = batch.header.next_offset();
        match end {
            Some(end) => drop(self.table.record_end(&BatchInfo::from(&batch.header), end, Millis(0))),
            None => self.table.record(&BatchInfo::from(&batch.header), Millis(0)),
        }
        self.batches.push(batch);
    }

    pub(crate) fn write(&mut self, producer: i64, codec: Codec, records: &[(u8, Option<&[u8]>)]) {
        let sequence = self.sequences.entry(producer).or_default();
        let by = Producer { id: producer, epoch: 0, base_sequence: *sequence };
        *sequence += records.len() as i32;
        let mut builder =
            BatchBuilder::new(self.end).leader_epoch(self.leader_epoch).compression(codec, None);
        if producer > 0 {
            builder = builder.producer(by).transactional(true);
        }
        for (key, value) in records {
            builder.append(5, Some(&[*key]), *value, &[]);
        }
        self.add(&builder.build(), None);
    }

    /// Ends the transaction of a producer, if it has one.
    pub(crate) fn end_transaction(&mut self, producer: i64, commit: bool) {
        if self.table.get(producer).is_none_or(|state| state.transaction_start().is_none()) {
            return;
        }
        let by = Producer { id: producer, epoch: 0, base_sequence: -1 };
        let mut builder = BatchBuilder::new(self.end)
            .leader_epoch(self.leader_epoch)
            .producer(by)
            .transactional(true)
            .control(true);
        builder.append(5, Some(&[0, 0, 0, u8::from(commit)]), Some(&[0; 6]), &[]);
        let marker = if commit { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
        self.add(&builder.build(), Some(TransactionEnd { marker, coordinator_epoch: 0 }));
    }

    fn aborted(&self) -> Vec<AbortedTransaction> {
        self.table.aborted(0, Offset::MAX).collect()
    }

    /// Returns the records that a read_committed consumer sees, using the algorithm of the Java client.
    pub(crate) fn committed(&self) -> Vec<Record> {
        let mut later = self.aborted();
        later.sort_by_key(|ended| ended.first_offset);
        let mut later = later.into_iter().peekable();
        let mut open = HashMap::new();
        let mut out = Vec::new();
        for batch in &self.batches {
            let header = &batch.header;
            while let Some(ended) = later.next_if(|ended| ended.first_offset <= header.last_offset()) {
                open.insert(ended.producer_id, ());
            }
            let mut records = batch.records().expect("opens");
            while let Some(record) = records.try_next().expect("reads") {
                if header.is_control() {
                    if record.key.is_some_and(|key| key[3] == 0) {
                        open.remove(&header.producer_id);
                    }
                } else if !header.is_transactional() || !open.contains_key(&header.producer_id) {
                    let value = record.value.map(<[u8]>::to_vec);
                    out.push((record.offset, record.key.expect("a key")[0], value));
                }
            }
        }
        out
    }

    /// Cleans the log up to `end`, with at most `keys` keys. Returns the end of the cleaning.
    pub(crate) fn clean(&mut self, (from, end): (Offset, Offset), keys: usize, now: i64) -> Offset {
        let params = CleaningParams {
            now: Millis(now),
            delete_retention_ms: RETENTION_MS,
            high_watermark: self.end,
            last_records: self.table.last_records(),
            aborted: self.aborted(),
            record_limit: 1000,
            memory_limit: usize::MAX,
        };
        let map = OffsetMap::new(RandomState::new(), from, u64::MAX, (keys + 1) * 16, 0.99);
        let mut cleaning = Cleaning::new(map, from, params);
        if self.lacks_a_replica {
            cleaning.keep_deletions();
        }
        let cleanable = self.batches.partition_point(|batch| batch.header.next_offset() <= end);
        for batch in &self.batches[..cleanable] {
            if !cleaning.index(&batch.header, batch.payload()).expect("indexes") {
                break;
            }
        }
        let cleaned_to = cleaning.end();
        // Some cleanings begin their second pass again, as they do when retention deletes segments.
        if now % 2 == 1 {
            for batch in &self.batches[..cleanable] {
                cleaning.clean(&batch.header, batch.payload(), &mut Vec::new()).expect("cleans");
            }
            cleaning.rewind();
        }
        let mut after = Vec::new();
        for (at, batch) in std::mem::take(&mut self.batches).into_iter().enumerate() {
            let mut out = Vec::new();
            if at >= cleanable || batch.header.base_offset >= cleaned_to {
                after.push(batch);
                continue;
            }
            match cleaning.clean(&batch.header, batch.payload(), &mut out).expect("cleans") {
                BatchOutcome::Unchanged => after.push(batch),
                BatchOutcome::Removed => {}
                BatchOutcome::Rewritten(header) => {
                    after.push(Batch::parse(&Bytes::from(out), 0).expect("parses"));
                    assert_eq!(after.last().map(|batch| batch.header), Some(header));
                }
            }
        }
        self.batches = after;
        self.table.forget_aborted(&cleaning.take_aborted_without_batches());
        cleaned_to
    }
}
