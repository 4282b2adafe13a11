//! Builds a batch record by record.

use bytes::Bytes;

use crate::{
    compression::{Codec, Encoder},
    header::{BatchHeader, CONTROL, NO_SEQUENCE, NO_TIMESTAMP, TRANSACTIONAL, TimestampType},
    record::Header,
    varint,
};

/// The producer fields of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Producer id, or -1.
    pub id: i64,
    /// Producer epoch, which fences older instances of the producer, or -1.
    pub epoch: i16,
    /// Sequence number of the first record, or -1.
    pub base_sequence: i32,
}

impl Producer {
    /// The fields of a producer that is not idempotent.
    pub const NONE: Self = Self { id: -1, epoch: -1, base_sequence: NO_SEQUENCE };
}

/// Builds one batch of format 2.
///
/// [`BatchBuilder::append`] encodes each record. [`BatchBuilder::build`] compresses all of them.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    codec: Codec,
    level: Option<i32>,
    append_time: Option<i64>,
    /// Space for the header, followed by the records.
    bytes: Vec<u8>,
    next_offset: i64,
}

impl BatchBuilder {
    /// Begins a batch whose first record has the offset `base_offset`. Use 0 if the log assigns offsets.
    pub fn new(base_offset: i64) -> Self {
        Self::with_capacity(base_offset, 0)
    }

    /// Does the same as [`BatchBuilder::new`], and reserves memory for `capacity` bytes of records.
    pub fn with_capacity(base_offset: i64, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(BatchHeader::LEN + capacity);
        bytes.resize(BatchHeader::LEN, 0);
        let header = BatchHeader {
            base_offset,
            batch_length: BatchHeader::MIN_LENGTH,
            partition_leader_epoch: -1,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            producer_id: Producer::NONE.id,
            producer_epoch: Producer::NONE.epoch,
            base_sequence: Producer::NONE.base_sequence,
            records_count: 0,
        };
        Self { header, codec: Codec::None, level: None, append_time: None, bytes, next_offset: base_offset }
    }

    /// Compresses the records. `None` means the default level of the codec.
    #[must_use]
    pub fn compression(mut self, codec: Codec, level: Option<i32>) -> Self {
        self.codec = codec;
        self.level = level;
        self
    }

    /// Sets the timestamp type LogAppendTime and the append time `now`, in milliseconds.
    #[must_use]
    pub fn log_append_time(mut self, now: i64) -> Self {
        self.append_time = Some(now);
        self
    }

    /// Sets the leader epoch. The default is -1.
    #[must_use]
    pub fn leader_epoch(mut self, epoch: i32) -> Self {
        self.header.partition_leader_epoch = epoch;
        self
    }

    /// Sets the producer fields.
    #[must_use]
    pub fn producer(mut self, producer: Producer) -> Self {
        self.header.producer_id = producer.id;
        self.header.producer_epoch = producer.epoch;
        self.header.base_sequence = producer.base_sequence;
        self
    }

    /// Makes the batch part of a transaction.
    #[must_use]
    pub fn transactional(mut self, yes: bool) -> Self {
        self.header.set(TRANSACTIONAL, yes);
        self
    }

    /// Makes the batch a control batch.
    #[must_use]
    pub fn control(mut self, yes: bool) -> Self {
        self.header.set(CONTROL, yes);
        self
    }

    /// Appends a record and returns its offset. `timestamp` is in milliseconds, or -1.
    ///
    /// # Panics
    /// If the batch exceeds 2 GiB or 2^31 records. Callers must stay below the topic's `max.message.bytes`.
    pub fn append(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) -> i64 {
        let offset = self.next_offset;
        self.append_at(offset, timestamp, key, value, headers);
        offset
    }

    /// Appends a record with the given offset. Compaction needs this, because it leaves gaps between offsets.
    ///
    /// # Panics
    /// As [`BatchBuilder::append`], and if `offset` is below the next offset, or 2^31 or more above the base
    /// offset.
    pub fn append_at(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) {
        self.write(offset, timestamp, key, value, headers.iter().copied());
    }

    /// Appends a record of another batch, with its offset and timestamp.
    ///
    /// # Panics
    /// As [`BatchBuilder::append_at`].
    pub fn append_copy(&mut self, record: &crate::RecordView<'_>) {
        self.write(record.offset, record.timestamp, record.key, record.value, record.headers);
    }

    fn write<'h>(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = Header<'h>> + Clone,
    ) {
        assert!(offset >= self.next_offset, "offsets of a batch increase");
        let delta =
            i32::try_from(offset - self.header.base_offset).expect("a batch spans 2^31 offsets at most");
        if self.header.records_count == 0 {
            self.header.base_timestamp = timestamp;
        }
        let timestamp_delta = timestamp.wrapping_sub(self.header.base_timestamp);
        RecordFields { timestamp_delta, offset_delta: delta, key, value }.write(headers, &mut self.bytes);
        self.header.records_count += 1;
        self.header.last_offset_delta = delta;
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        self.next_offset = offset + 1;
    }

    /// Returns the number of records.
    pub fn records_count(&self) -> i32 {
        self.header.records_count
    }

    /// True if the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.header.records_count == 0
    }

    /// Returns the uncompressed size of the batch in bytes.
    pub fn size_in_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the uncompressed size in bytes that the batch would have after [`BatchBuilder::append`].
    pub fn size_with<'h>(
        &self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = Header<'h>> + Clone,
    ) -> usize {
        let timestamp_delta =
            if self.is_empty() { 0 } else { timestamp.wrapping_sub(self.header.base_timestamp) };
        let offset_delta = self.header.last_offset_delta.saturating_add(1);
        let count = headers.clone().count() as i64;
        let size = RecordFields { timestamp_delta, offset_delta, key, value }.size(count, headers);
        self.bytes.len() + varint::size(size as i64) + size
    }

    /// Sets the last offset of the batch. Compaction keeps the last offset even if it removes the last
    /// record.
    ///
    /// # Panics
    /// If `offset` is below that of the last record, or 2^31 or more above the base offset.
    #[must_use]
    pub fn last_offset(mut self, offset: i64) -> Self {
        assert!(offset >= self.next_offset - 1, "the last offset is not before the last record");
        self.header.last_offset_delta =
            i32::try_from(offset - self.header.base_offset).expect("a batch spans 2^31 offsets at most");
        self
    }

    /// Compresses the records and returns the complete batch.
    pub fn build(mut self) -> Bytes {
        if self.codec != Codec::None {
            let mut encoder = Encoder::new(self.codec, self.level, vec![0; BatchHeader::LEN]);
            encoder.write(&self.bytes[BatchHeader::LEN..]);
            self.bytes = encoder.finish();
            self.header.set_codec(self.codec);
        }
        if let Some(now) = self.append_time {
            self.header.set_timestamp_type(TimestampType::LogAppendTime);
            self.header.max_timestamp = now;
        }
        self.header.last_offset_delta = self.header.last_offset_delta.max(0);
        seal(&mut self.header, &mut self.bytes);
        Bytes::from(self.bytes)
    }
}

/// Writes `header` into the first 61 bytes of `bytes`, with the length and checksum of the batch.
pub(crate) fn seal(header: &mut BatchHeader, bytes: &mut [u8]) {
    header.batch_length =
        i32::try_from(bytes.len() - BatchHeader::LOG_OVERHEAD).expect("a batch is smaller than 2 GiB");
    let head = bytes.first_chunk_mut().expect("room for the header was made first");
    header.write(head);
    header.crc = crc32c::crc32c(&bytes[BatchHeader::CRC_FROM..]);
    bytes[17..21].copy_from_slice(&header.crc.to_be_bytes());
}

/// The fields of a record to write, except its headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordFields<'a> {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
}

impl RecordFields<'_> {
    /// Returns the size of the record without its length field. `count` is the number of `headers`.
    #[inline]
    fn size<'h>(&self, count: i64, headers: impl Iterator<Item = Header<'h>>) -> usize {
        let of_headers: usize =
            headers.map(|header| field_size(Some(header.key)) + field_size(header.value)).sum();
        1 + varint::size(self.timestamp_delta)
            + varint::size(i64::from(self.offset_delta))
            + field_size(self.key)
            + field_size(self.value)
            + varint::size(count)
            + of_headers
    }

    /// Appends the record with its length field.
    pub(crate) fn write<'h>(
        &self,
        headers: impl ExactSizeIterator<Item = Header<'h>> + Clone,
        out: &mut Vec<u8>,
    ) {
        let count = headers.len() as i64;
        let size = self.size(count, headers.clone());
        varint::write(out, size as i64);
        // The record's attributes, which are unused.
        out.push(0);
        varint::write(out, self.timestamp_delta);
        varint::write(out, i64::from(self.offset_delta));
        write_field(self.key, out);
        write_field(self.value, out);
        varint::write(out, count);
        for header in headers {
            write_field(Some(header.key), out);
            write_field(header.value, out);
        }
    }
}

fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| varint::size(bytes.len() as i64) + bytes.len())
}

fn write_field(field: Option<&[u8]>, out: &mut Vec<u8>) {
    match field {
        Some(bytes) => {
            varint::write(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
        None => varint::write(out, -1),
    }
}
