//! Encodes and decodes the producer table in the format of Kafka's `.snapshot` files, which are stored with
//! remote segments (KIP-405).
//!
//! Numbers are big-endian. An `i16` version and the `u32` CRC-32C of the rest precede a `u32` count of
//! producers. Each has `i64` id, `i16` epoch, `i32` last sequence, `i64` last offset, `i32` offset delta,
//! `i64` timestamp (ms), `i32` coordinator epoch, and `i64` first offset of the open transaction. -1 means
//! none.

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{Millis, ProducerId};

use super::{
    ProducerTable, SnapshotError,
    entry::{ProducerState, SentBatch},
};

const VERSION: i16 = 1;
/// Position of the first byte that the checksum covers.
const CRC_FROM: usize = 2 + 4;
/// Size of a producer in bytes.
const ENTRY: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;

impl ProducerTable {
    /// Encodes the producers in Kafka's format, which has only the last batch of each producer and no
    /// completed transactions.
    pub fn kafka_snapshot(&self) -> Bytes {
        let mut out = Vec::with_capacity(CRC_FROM + 4 + self.len() * ENTRY);
        out.put_i16(VERSION);
        out.put_u32(0);
        out.put_u32(u32::try_from(self.len()).expect("four billion producers do not fit into memory"));
        for (id, producer) in self.iter() {
            out.put_i64(id);
            out.put_i16(producer.epoch);
            out.put_i32(producer.last_sequence());
            out.put_i64(producer.last_offset().unwrap_or(-1));
            out.put_i32(producer.batches().last().map_or(0, |batch| batch.offset_delta));
            out.put_i64(producer.last_timestamp().0);
            out.put_i32(producer.coordinator_epoch);
            out.put_i64(producer.transaction_start.unwrap_or(-1));
        }
        let crc = crc32c::crc32c(&out[CRC_FROM..]);
        out[2..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
        out.into()
    }

    /// Decodes a snapshot in Kafka's format. A producer's timestamp is also used as the time of its last
    /// append.
    ///
    /// # Errors
    /// [`SnapshotError`] if the version is unknown, or the checksum, the length or a producer is wrong.
    pub fn from_kafka_snapshot(mut bytes: &[u8]) -> Result<Self, SnapshotError> {
        if bytes.len() < CRC_FROM + 4 {
            return Err(SnapshotError::Corrupt);
        }
        let version = bytes.get_i16();
        if version != VERSION {
            return Err(u8::try_from(version).map_or(SnapshotError::Corrupt, SnapshotError::Version));
        }
        let crc = bytes.get_u32();
        if crc != crc32c::crc32c(bytes) {
            return Err(SnapshotError::Corrupt);
        }
        let count = bytes.get_u32() as usize;
        let (entries, rest) = bytes.as_chunks::<ENTRY>();
        if entries.len() != count || !rest.is_empty() {
            return Err(SnapshotError::Corrupt);
        }
        let mut table = Self::default();
        for entry in entries {
            let (id, producer) = read_producer(entry).ok_or(SnapshotError::Corrupt)?;
            if let Some(first) = producer.transaction_start {
                table.transactions.begin(id, first);
            }
            // Reject a duplicate producer id, which would leave a transaction open that no marker ends.
            if !table.producers.insert(id, &producer) {
                return Err(SnapshotError::Corrupt);
            }
        }
        Ok(table)
    }
}

/// Reads one producer. Returns `None` if its batch is invalid.
fn read_producer(entry: &[u8; ENTRY]) -> Option<(ProducerId, ProducerState)> {
    let mut from = &entry[..];
    let id = from.get_i64();
    let mut producer = ProducerState::new(from.get_i16());
    let last_sequence = from.get_i32();
    let last_offset = from.get_i64();
    let offset_delta = from.get_i32();
    let timestamp = Millis(from.get_i64());
    producer.last_append = timestamp;
    producer.coordinator_epoch = from.get_i32();
    producer.transaction_start = Some(from.get_i64()).filter(|first| *first >= 0);
    if last_offset >= 0 {
        if offset_delta < 0 {
            return None;
        }
        // Sequences wrap to 0 after `i32::MAX`. Batches written by a coordinator may have no sequence.
        let first_sequence =
            if last_sequence < 0 { last_sequence } else { (last_sequence - offset_delta) & i32::MAX };
        producer.remember(SentBatch { first_sequence, last_sequence, last_offset, offset_delta, timestamp });
    }
    Some((id, producer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::{AppendDecision, BatchInfo, Origin};

    /// Kafka 4.3.1 wrote this snapshot. Both producers have an open transaction, and the second has no batch.
    const SAMPLE: &str = "00011f231fae00000002\
        00000000000000090004000000000000000000000073000000010000000000000415000000060000000000000070\
        000000000000000bffffffffffffffffffffffffffff00000000ffffffffffffffffffffffff000000000000005a";

    fn sample() -> Vec<u8> {
        let byte = |at: usize| u8::from_str_radix(&SAMPLE[at..at + 2], 16).expect("two digits");
        (0..SAMPLE.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn reads_and_writes_the_snapshot_of_kafka() {
        let table = ProducerTable::from_kafka_snapshot(&sample()).expect("a valid snapshot");
        assert_eq!(table.kafka_snapshot(), sample());
        assert_eq!(table.first_unstable(), Some(90));
        let idle = table.get(11).expect("the second producer");
        assert_eq!((idle.epoch(), idle.last_offset(), idle.transaction_start()), (-1, None, Some(90)));
    }

    #[test]
    fn finds_duplicate_when_its_sequence_has_wrapped() {
        let table = ProducerTable::from_kafka_snapshot(&sample()).expect("a valid snapshot");
        let batch = BatchInfo {
            producer_id: 9,
            epoch: 4,
            first_sequence: i32::MAX,
            last_sequence: 0,
            base_offset: 200,
            last_offset: 201,
            max_timestamp: Millis(0),
            transactional: true,
            control: false,
        };
        let duplicate =
            AppendDecision::Duplicate { base_offset: 114, last_offset: 115, timestamp: Millis(1045) };
        assert_eq!(table.check(&batch, Origin::Client).ok(), Some(duplicate));
    }

    #[test]
    fn refuses_snapshot_when_it_is_truncated_or_changed() {
        for at in 0..sample().len() {
            let mut bytes = sample();
            assert!(ProducerTable::from_kafka_snapshot(&bytes[..at]).is_err(), "cut at {at}");
            bytes[at] ^= 0x10;
            assert!(ProducerTable::from_kafka_snapshot(&bytes).is_err(), "changed at {at}");
        }
    }
}
