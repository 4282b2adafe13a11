//! Fuzzes the inputs of a mirror. The first byte selects either its settings or the records fetched from the
//! source cluster. Accepted batches must be in order, and a partition's producer table must be able to record
//! them.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_mirror_core::{Cursor, CursorParams, Progress, SourceLog, SourceOffsets};
use ottla_mirror_state::Settings;
use ottla_records::{Batch, batches_lenient};
use ottla_replica_core::MirroredLog;
use ottla_storage_core::{BatchInfo, EpochEnd, ProducerTable, TransactionEnd};
use ottla_types::Millis;

/// The position of the checksum in a batch. The checksum covers all bytes after it.
const CRC: std::ops::Range<usize> = 17..21;

fuzz_target!(|data: &[u8]| {
    let [kind, rest @ ..] = data else { return };
    if *kind == 0 {
        let text = String::from_utf8_lossy(rest);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        drop(Settings::parse(&pairs.map(|(key, value)| (key.into(), value.into())).collect()));
    } else {
        store(&accepted(1 << (kind % 62), &with_checksums(rest)));
    }
});

fn with_checksums(input: &[u8]) -> Bytes {
    let mut bytes = input.to_vec();
    let mut at = 0;
    for batch in batches_lenient(Bytes::copy_from_slice(input)).map_while(Result::ok) {
        bytes[at..][CRC].copy_from_slice(&crc32c::crc32c(&batch.bytes[CRC.end..]).to_be_bytes());
        at += batch.bytes.len();
    }
    bytes.into()
}

fn accepted(end: i64, records: &Bytes) -> Vec<Batch> {
    let params = CursorParams {
        leader_epoch: 1000,
        start_epoch: None,
        tombstone_ms: None,
        complete_at: None,
        holds_positions: false,
    };
    let source = SourceLog { start: 0, end, epoch_end: EpochEnd::UNKNOWN };
    let log = MirroredLog::default();
    let mut progress = Progress::default();
    let mut cursor = Cursor::align(params, &log, &source, &progress, &|_| Ok(None)).expect("it is blank");
    cursor.accept(records, SourceOffsets { start: 0, stable: end, end }, &mut progress, Millis(0)).batches
}

fn store(batches: &[Batch]) {
    let mut producers = ProducerTable::default();
    let mut next = 0;
    let mut epoch = 0;
    for batch in batches {
        let batch_info = BatchInfo::from(&batch.header);
        assert!(next <= batch_info.base_offset && batch_info.base_offset <= batch_info.last_offset);
        assert!((epoch..1000).contains(&batch.header.partition_leader_epoch));
        next = batch_info.last_offset + 1;
        epoch = batch.header.partition_leader_epoch;
        if !batch_info.control {
            producers.record(&batch_info, batch_info.max_timestamp);
        } else if let Some(end) = TransactionEnd::of(batch) {
            producers.record_end(&batch_info, end, batch_info.max_timestamp);
        }
    }
    let loaded = ProducerTable::from_snapshot(&producers.snapshot()).expect("the snapshot is valid");
    assert!(loaded.iter().eq(producers.iter()));
    producers.expire(Millis(1), 1);
}
