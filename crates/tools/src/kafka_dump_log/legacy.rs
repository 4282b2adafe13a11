//! Messages of the formats before Kafka 0.11 (magic 0 and 1), which old log directories may still have.
//!
//! An uncompressed message holds one record. A compressed message is a wrapper whose value contains further
//! messages.

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes};
use flate2::Crc;
use ottla_records::{Codec, DEFAULT_RECORD_LIMIT, TimestampType, compression::decompress, legacy::MIN_SIZE};

/// Attribute bit that marks a timestamp set by the broker (`LogAppendTime`).
const LOG_APPEND_TIME: u8 = 0x08;
/// Bytes before the part that the checksum covers: offset, size and checksum.
const CRC_FROM: usize = 16;

/// A message of magic 0 or 1.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) offset: i64,
    pub(super) magic: u8,
    attributes: u8,
    /// Timestamp in milliseconds. -1 in magic 0.
    pub(super) timestamp: i64,
    pub(super) crc: u32,
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    bytes: Bytes,
}

impl Message {
    /// Parses `bytes` as exactly one message, including its offset and size fields.
    pub(super) fn parse(bytes: Bytes) -> Result<Self> {
        let mut rest = bytes.clone();
        let offset = rest.try_get_i64()?;
        let _size = rest.try_get_i32()?;
        let crc = rest.try_get_u32()?;
        let magic = rest.try_get_u8()?;
        let attributes = rest.try_get_u8()?;
        let timestamp = if magic == 0 { -1 } else { rest.try_get_i64()? };
        let key = field(&mut rest)?;
        let value = field(&mut rest)?;
        Ok(Self { offset, magic, attributes, timestamp, crc, key, value, bytes })
    }

    /// Returns the size in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// True if the checksum matches.
    pub(super) fn is_valid(&self) -> bool {
        let mut crc = Crc::new();
        crc.update(self.bytes.get(CRC_FROM..).unwrap_or_default());
        crc.sum() == self.crc
    }

    /// Returns the codec, or `None` if its code is unknown.
    pub(super) fn codec(&self) -> Option<Codec> {
        Codec::from_code(self.attributes & 0x07)
    }

    /// Returns the timestamp type. Magic 0 has none.
    pub(super) fn timestamp_type(&self) -> Option<TimestampType> {
        match (self.magic, self.attributes & LOG_APPEND_TIME) {
            (0, _) => None,
            (_, 0) => Some(TimestampType::CreateTime),
            _ => Some(TimestampType::LogAppendTime),
        }
    }

    /// Returns the records: the message itself, or the messages in its compressed value.
    pub(super) fn records(&self) -> Result<Vec<Self>> {
        let codec = self.codec().ok_or_else(|| anyhow::anyhow!("the compression type does not exist"))?;
        if codec == Codec::None {
            return Ok(vec![self.clone()]);
        }
        let value = self.value.clone().unwrap_or_default();
        let mut rest = Bytes::from(decompress(codec, &value, DEFAULT_RECORD_LIMIT)?);
        let mut records = Vec::new();
        while !rest.is_empty() {
            ensure!(rest.len() >= 12, "a compressed message is truncated");
            let size = i32::from_be_bytes([rest[8], rest[9], rest[10], rest[11]]);
            let whole = usize::try_from(size).unwrap_or(0) + 12;
            ensure!(size >= MIN_SIZE && whole <= rest.len(), "a compressed message has the size {size}");
            records.push(Self::parse(rest.split_to(whole))?);
        }
        self.assign_absolute_offsets(&mut records);
        Ok(records)
    }

    /// Gives the inner messages their absolute offsets, and the wrapper's timestamp if it is `LogAppendTime`.
    /// In magic 1, inner offsets are relative and start at 0, and the wrapper has the absolute offset of the
    /// last inner message.
    fn assign_absolute_offsets(&self, records: &mut [Self]) {
        let last = records.last().map_or(0, |record| record.offset);
        for record in records {
            if self.magic > 0 {
                record.offset = self.offset.wrapping_sub(last).wrapping_add(record.offset);
            }
            if self.timestamp_type() == Some(TimestampType::LogAppendTime) {
                record.timestamp = self.timestamp;
            }
        }
    }
}

/// Reads a length and that many bytes. A negative length means null.
fn field(rest: &mut Bytes) -> Result<Option<Bytes>> {
    let length = rest.try_get_i32()?;
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    ensure!(length <= rest.len(), "a field of {length} bytes does not fit into its message");
    Ok(Some(rest.split_to(length)))
}
