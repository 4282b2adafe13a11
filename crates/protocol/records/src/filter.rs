//! Removes records from a batch, for log compaction. Offsets, producer fields and codec are preserved.

use crate::{
    compression::{Codec, Encoder},
    error::BatchError,
    header::BatchHeader,
    record::{self, RecordView},
    source::Cursor,
    varint,
};

/// Result of [`BatchFilter::choose`]: how many records of a batch are retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterCounts {
    /// Number of retained records.
    pub kept: i32,
    /// Number of records that are removed.
    pub removed: i32,
    /// True if a retained record is a tombstone.
    pub has_tombstone: bool,
}

/// Number of records per call of `keep` in [`BatchFilter::choose`].
const GROUP: usize = 64;

/// Chooses records of a batch, and writes a batch with only these. It reuses its memory from batch to batch.
#[derive(Debug, Default)]
pub struct BatchFilter {
    /// One bit per record, set if the record is retained.
    kept: Vec<u64>,
    /// The first fields of a record, up to its timestamp.
    record_prefix: Vec<u8>,
}

impl BatchFilter {
    /// Chooses the records to retain. `extract` extracts from each record the data that the decision needs.
    /// `keep` receives this data for up to 64 records at once, so that their lookups can overlap, and returns
    /// a bit for each record (see [`kept_bits`]). `payload` is the batch without its header. Records of more
    /// than `limit` bytes are refused.
    ///
    /// # Errors
    /// [`BatchError::Crc`] if the batch is corrupt, because a corrupt key could remove the records of another
    /// key.
    /// Otherwise as [`Records::try_next`](crate::Records::try_next).
    pub fn choose<T>(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        limit: usize,
        mut extract: impl FnMut(&RecordView<'_>) -> T,
        mut keep: impl FnMut(&[T]) -> u64,
    ) -> Result<FilterCounts, BatchError> {
        verify(header, payload)?;
        self.kept.clear();
        let mut counts = FilterCounts::default();
        let mut group = Vec::with_capacity(GROUP);
        let mut tombstones = 0;
        let mut decide = |group: &mut Vec<T>, tombstones: u64| {
            let kept = keep(group) & (u64::MAX >> (GROUP - group.len()));
            self.kept.push(kept);
            counts.kept += kept.count_ones() as i32;
            counts.removed += group.len() as i32 - kept.count_ones() as i32;
            counts.has_tombstone |= kept & tombstones != 0;
            group.clear();
        };
        let mut cursor = Cursor::new(header, payload, u64::MAX, limit)?;
        each_body(&mut cursor, limit, |base, index, body| {
            let fields = record::parse(body).map_err(|error| BatchError::Record { index, error })?;
            tombstones |= u64::from(fields.value.is_none()) << group.len();
            group.push(extract(&base.view(fields)));
            if group.len() == GROUP {
                decide(&mut group, std::mem::take(&mut tombstones));
            }
            Ok(())
        })?;
        if !group.is_empty() {
            decide(&mut group, tombstones);
        }
        Ok(counts)
    }

    /// Appends a batch with the chosen records to `out`. The arguments are those of the last
    /// [`choose`](Self::choose). `delete_horizon` sets the delete horizon (KIP-534), in milliseconds; `None`
    /// keeps it as it was. Returns the new header.
    ///
    /// Records are copied unchanged, unless there is a new delete horizon. The horizon replaces the base
    /// timestamp, so the timestamp deltas change.
    ///
    /// # Errors
    /// As `choose`, but the checksum is not verified again.
    pub fn write(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        limit: usize,
        delete_horizon: Option<i64>,
        out: &mut Vec<u8>,
    ) -> Result<BatchHeader, BatchError> {
        let mut new = *header;
        if let Some(horizon) = delete_horizon {
            new.set_delete_horizon(horizon);
        }
        let shift = header.base_timestamp.wrapping_sub(new.base_timestamp);
        let mut count = 0;
        let mut latest = crate::NO_TIMESTAMP;
        let start = out.len();
        out.resize(start + BatchHeader::LEN, 0);
        let mut encoder = Encoder::new(header.compression()?, None, std::mem::take(out));
        let mut cursor = Cursor::new(header, payload, u64::MAX, limit)?;
        each_body(&mut cursor, limit, |base, index, body| {
            if self.kept[index.unsigned_abs() as usize / 64] >> (index % 64) & 1 == 0 {
                return Ok(());
            }
            // The timestamp delta follows one byte of attributes.
            let mut at = 1;
            let delta =
                varint::read_i64(body, &mut at).map_err(|error| BatchError::Record { index, error })?;
            latest = latest.max(base.timestamp(delta));
            count += 1;
            // Only the delta may change, so the rest is copied as it is.
            let delta = delta.wrapping_add(shift);
            let rest = &body[at..];
            let size = 1 + varint::size(delta) + rest.len();
            self.record_prefix.clear();
            varint::write(&mut self.record_prefix, size as i64);
            self.record_prefix.push(body[0]);
            varint::write(&mut self.record_prefix, delta);
            encoder.write(&self.record_prefix);
            encoder.write(rest);
            Ok(())
        })?;
        *out = encoder.finish();
        new.records_count = count;
        new.max_timestamp = latest;
        crate::builder::seal(&mut new, &mut out[start..]);
        Ok(new)
    }
}

/// Returns a bit for each item, beginning with the lowest. A set bit keeps the record.
pub fn kept_bits(keep: impl IntoIterator<Item = bool>) -> u64 {
    keep.into_iter().zip(0..).fold(0, |bits, (keep, at)| bits | u64::from(keep) << at)
}

/// Appends a batch without records to `out`, and returns its header. Compaction keeps such a batch where its
/// offsets or producer fields are still needed.
pub fn write_empty(header: &BatchHeader, out: &mut Vec<u8>) -> BatchHeader {
    let mut new = *header;
    new.set(crate::header::DELETE_HORIZON, false);
    new.set_codec(Codec::None);
    new.records_count = 0;
    new.base_timestamp = crate::NO_TIMESTAMP;
    let start = out.len();
    out.resize(start + BatchHeader::LEN, 0);
    crate::builder::seal(&mut new, &mut out[start..]);
    new
}

/// Verifies the checksum of a batch whose header and payload are separate.
fn verify(header: &BatchHeader, payload: &[u8]) -> Result<(), BatchError> {
    let head = crc32c::crc32c(&header.to_bytes()[BatchHeader::CRC_FROM..]);
    let computed = crc32c::crc32c_append(head, payload);
    if computed == header.crc { Ok(()) } else { Err(BatchError::Crc { stored: header.crc, computed }) }
}

/// Calls `each` with index and body of every record. The body is the record without its length field.
fn each_body(
    cursor: &mut Cursor<'_>,
    limit: usize,
    mut each: impl FnMut(crate::source::Base, i32, &[u8]) -> Result<(), BatchError>,
) -> Result<(), BatchError> {
    let base = cursor.base();
    while cursor.index < cursor.count {
        let index = cursor.index;
        let Some((at, len)) = cursor.locate(limit)? else {
            return Err(BatchError::TooLarge { limit: limit as u64 });
        };
        each(base, index, cursor.take(at, len))?;
    }
    cursor.check_end()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Batch, BatchBuilder, Header, Producer, TimestampType, testing::ALL};

    const LIMIT: usize = 1 << 20;
    const HEADERS: [Header<'static>; 3] = [
        Header { key: b"h", value: Some(b"1") },
        Header { key: b"h", value: None },
        Header { key: b"", value: Some(b"") },
    ];

    /// Builds a batch whose record `i` has the key `i`, and a value unless `i` is 3.
    fn batch(codec: Codec, append_time: bool) -> Batch {
        let producer = Producer { id: 7, epoch: 2, base_sequence: 40 };
        let mut builder = BatchBuilder::new(100).leader_epoch(5).producer(producer).compression(codec, None);
        if append_time {
            builder = builder.log_append_time(9_000);
        }
        for i in 0..70i64 {
            let value = [b'v'; 100];
            builder.append(1000 - i, Some(&[i as u8]), (i != 3).then_some(&value), &HEADERS);
        }
        Batch::parse(&builder.build(), 0).expect("parses")
    }

    fn records(batch: &Batch) -> Vec<(i64, i64, Vec<u8>, bool, usize)> {
        let mut records = batch.records().expect("opens");
        let mut out = Vec::new();
        while let Some(r) = records.try_next().expect("reads") {
            assert!(r.headers.eq(HEADERS));
            out.push((r.offset, r.timestamp, r.key.expect("a key").to_vec(), r.value.is_some(), 3));
        }
        out
    }

    fn filtered(batch: &Batch, horizon: Option<i64>, keep: impl Fn(i64) -> bool) -> Batch {
        let mut filter = BatchFilter::default();
        let keep = |offsets: &[i64]| kept_bits(offsets.iter().map(|offset| keep(*offset)));
        let counts = filter.choose(&batch.header, batch.payload(), LIMIT, |r| r.offset, keep);
        let counts = counts.expect("reads");
        let mut out = b"before".to_vec();
        let header = filter.write(&batch.header, batch.payload(), LIMIT, horizon, &mut out).expect("writes");
        let new = Batch::parse(&Bytes::from(out), 6).expect("parses");
        assert_eq!(new.verify_crc(), Ok(()));
        assert_eq!((new.header, header.records_count), (header, counts.kept));
        new
    }

    #[test]
    fn keeps_chosen_records_as_they_were() {
        for (codec, append_time) in ALL.into_iter().flat_map(|codec| [(codec, false), (codec, true)]) {
            let old = batch(codec, append_time);
            let keep = |offset: i64| offset % 3 == 1 || offset == 103;
            let expected: Vec<_> = records(&old).into_iter().filter(|r| keep(r.0)).collect();
            for horizon in [None, Some(1_700_000_000_000)] {
                let new = filtered(&old, horizon, keep);
                assert_eq!(records(&new), expected, "{codec:?}");
                assert_eq!(new.header.compression(), Ok(codec));
                assert_eq!(new.header.delete_horizon(), horizon);
                assert_eq!(new.header.last_offset(), 169, "compaction keeps the last offset");
                assert_eq!(new.header.last_sequence(), old.header.last_sequence());
                assert_eq!(new.header.timestamp_type(), old.header.timestamp_type());
                let latest = expected.iter().map(|r| r.1).max().expect("some");
                assert_eq!(new.header.max_timestamp, latest);
                // Filtering again keeps the horizon.
                let again = filtered(&new, None, |offset| offset == 103);
                assert_eq!((again.header.delete_horizon(), again.header.records_count), (horizon, 1));
                assert_eq!(
                    records(&again),
                    expected.iter().filter(|r| r.0 == 103).cloned().collect::<Vec<_>>()
                );
            }
        }
    }

    #[test]
    fn writes_batches_without_records() {
        let old = batch(Codec::Zstd, true);
        let mut out = Vec::new();
        let header = write_empty(&old.header, &mut out);
        let new = Batch::parse(&Bytes::from(out), 0).expect("parses");
        assert_eq!((new.header, new.verify_crc(), new.bytes.len()), (header, Ok(()), BatchHeader::LEN));
        assert_eq!((header.base_offset, header.last_offset(), header.records_count), (100, 169, 0));
        assert_eq!((header.base_timestamp, header.max_timestamp), (-1, 9_000));
        assert_eq!((header.producer_id, header.last_sequence()), (7, old.header.last_sequence()));
        assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(header.partition_leader_epoch, 5);
    }

    #[test]
    fn refuses_damaged_batches() {
        let old = batch(Codec::None, false);
        let mut payload = old.payload().to_vec();
        payload[30] ^= 1;
        let chosen = BatchFilter::default().choose(&old.header, &payload, LIMIT, |_| (), |_| u64::MAX);
        assert!(matches!(chosen, Err(BatchError::Crc { .. })));
    }
}
