//! Finds the records in the payload of a batch, for the readers `Records` and `Entries` and for compaction.
//!
//! A [`Cursor`] hides whether the payload is compressed. An uncompressed payload is read in place. A
//! compressed one may expand to a huge size, so it is decompressed chunk by chunk into a *window*, a buffer
//! that holds only the bytes that are not consumed yet. To read a record, call [`Cursor::locate`], which
//! decompresses until the whole record is in the window, and then [`Cursor::take`].
//!
//! Three limits protect against decompression bombs:
//!
//! - `limit` bounds the decompressed size of the whole payload, and thereby the time.
//! - `block_limit` bounds a block or frame that the codec can only decompress in one piece.
//! - `max_held_bytes` bounds a single record. `locate` stops decompressing for a larger one, and the caller
//!   refuses or skips it.

use crate::{
    compression::{Buffer, Codec, Decoder, DecompressError},
    error::{BatchError, RecordError},
    header::{BatchHeader, TimestampType},
    record::{self, Fields, RecordView},
    varint,
};

/// Lower bound in bytes of the size limit for a codec's blocks.
pub(crate) const BLOCK_MIN: usize = 1 << 20;

/// The bytes of the records.
#[derive(Debug)]
pub(crate) enum Source<'a> {
    /// The unread rest of an uncompressed payload.
    Plain(&'a [u8]),
    /// A compressed payload.
    Stream(Box<Stream<'a>>),
}

/// A compressed payload that is being read. `window` holds the decompressed bytes that are not consumed yet.
#[derive(Debug)]
pub(crate) struct Stream<'a> {
    decoder: Decoder<'a>,
    pub(crate) window: Buffer,
    codec: Codec,
    /// Bytes that may still be decompressed. More are refused.
    allowance: u64,
    limit: u64,
    /// Maximum size of a block or frame that must be decompressed in one piece, in bytes.
    block_limit: usize,
}

impl Stream<'_> {
    /// Decompresses the next chunk into the window. Returns false at the end of the payload.
    pub(crate) fn decompress_chunk(&mut self) -> Result<bool, BatchError> {
        self.window.compact();
        let before = self.window.bytes().len();
        let more = self.decoder.fill(&mut self.window).map_err(|error| self.error(error))?;
        self.spend((self.window.bytes().len() - before) as u64)?;
        Ok(more)
    }

    /// Takes bytes from the allowance.
    pub(crate) fn spend(&mut self, bytes: u64) -> Result<(), BatchError> {
        self.allowance =
            self.allowance.checked_sub(bytes).ok_or(BatchError::TooLarge { limit: self.limit })?;
        Ok(())
    }

    fn error(&self, error: DecompressError) -> BatchError {
        match error {
            DecompressError::TooLarge(limit) if limit == self.block_limit => {
                BatchError::TooLarge { limit: limit as u64 }
            }
            error => BatchError::Decompress { codec: self.codec, error },
        }
    }
}

/// The position in a batch, for [`crate::Records`] and [`crate::Entries`].
#[derive(Debug)]
pub(crate) struct Cursor<'a> {
    pub(crate) source: Source<'a>,
    pub(crate) base_offset: i64,
    pub(crate) base_timestamp: i64,
    /// The timestamp of all records, if the batch has the timestamp type LogAppendTime.
    pub(crate) append_time: Option<i64>,
    pub(crate) count: i32,
    pub(crate) index: i32,
}

impl<'a> Cursor<'a> {
    /// Refuses payloads of more than `limit` decompressed bytes, and blocks of more than `block_limit`.
    pub(crate) fn new(
        header: &BatchHeader,
        payload: &'a [u8],
        limit: u64,
        block_limit: usize,
    ) -> Result<Self, BatchError> {
        let codec = header.compression()?;
        if header.records_count < 0 {
            return Err(BatchError::Count(header.records_count));
        }
        let source = if codec == Codec::None {
            Source::Plain(payload)
        } else {
            let block_limit = block_limit.max(BLOCK_MIN).min(usize::try_from(limit).unwrap_or(usize::MAX));
            let decoder = Decoder::with_limit(codec, payload, block_limit);
            Source::Stream(Box::new(Stream {
                decoder,
                window: Buffer::take(),
                codec,
                allowance: limit,
                limit,
                block_limit,
            }))
        };
        let append_time =
            (header.timestamp_type() == TimestampType::LogAppendTime).then_some(header.max_timestamp);
        Ok(Self {
            source,
            base_offset: header.base_offset,
            base_timestamp: header.base_timestamp,
            append_time,
            count: header.records_count,
            index: 0,
        })
    }

    #[cold]
    pub(crate) fn record_error(&self, error: RecordError) -> BatchError {
        BatchError::Record { index: self.index, error }
    }

    /// Checks that no bytes follow the last record.
    pub(crate) fn check_end(&mut self) -> Result<(), BatchError> {
        let trailing = match &mut self.source {
            Source::Plain(rest) => !rest.is_empty(),
            Source::Stream(stream) => !stream.window.bytes().is_empty() || stream.decompress_chunk()?,
        };
        if trailing { Err(BatchError::TrailingBytes { announced: self.count }) } else { Ok(()) }
    }

    #[cold]
    pub(crate) fn too_few(&self) -> BatchError {
        BatchError::TooFewRecords { announced: self.count, found: self.index }
    }

    /// True if the records are compressed.
    pub(crate) fn is_compressed(&self) -> bool {
        matches!(self.source, Source::Stream(_))
    }

    /// Finds the next record without parsing it. Returns position and length of its body in the window or
    /// payload. Returns `None` for a compressed record of more than `max_held_bytes` bytes.
    #[inline]
    pub(crate) fn locate(&mut self, max_held_bytes: usize) -> Result<Option<(usize, usize)>, BatchError> {
        match &mut self.source {
            Source::Plain(rest) => {
                let mut at = 0;
                match varint::read_i32(rest, &mut at).map(usize::try_from) {
                    Ok(Ok(len)) if len <= rest.len() - at => Ok(Some((at, len))),
                    Ok(_) => Err(self.record_error(RecordError::PastEnd)),
                    Err(_) if rest.is_empty() => Err(self.too_few()),
                    Err(error) => Err(self.record_error(error)),
                }
            }
            Source::Stream(_) => self.locate_in_stream(max_held_bytes),
        }
    }

    /// Decompresses chunks until the window holds the whole next record, or its length is known to exceed
    /// `max_held_bytes`.
    fn locate_in_stream(&mut self, max_held_bytes: usize) -> Result<Option<(usize, usize)>, BatchError> {
        loop {
            let Source::Stream(stream) = &mut self.source else {
                unreachable!("the caller has checked the source")
            };
            let bytes = stream.window.bytes();
            let mut at = 0;
            match varint::read_i32(bytes, &mut at).map(usize::try_from) {
                Ok(Ok(len)) if len <= bytes.len() - at => return Ok(Some((at, len))),
                Ok(Ok(len)) if len > max_held_bytes => return Ok(None),
                Ok(Ok(_)) | Err(RecordError::PastEnd) => {
                    let empty = bytes.is_empty();
                    if !stream.decompress_chunk()? {
                        return Err(if empty {
                            self.too_few()
                        } else {
                            self.record_error(RecordError::PastEnd)
                        });
                    }
                }
                Ok(Err(_)) => return Err(self.record_error(RecordError::PastEnd)),
                Err(error) => return Err(self.record_error(error)),
            }
        }
    }

    /// Calls `each` with index, fields and size of every record that is complete in the payload or window.
    ///
    /// # Errors
    /// [`BatchError::Record`]. Stops before an incomplete record, without an error.
    #[inline]
    pub(crate) fn for_each_complete_record(
        &mut self,
        mut each: impl FnMut(i32, &Fields<'_>, usize),
    ) -> Result<(), BatchError> {
        let bytes = match &self.source {
            Source::Plain(rest) => *rest,
            Source::Stream(stream) => stream.window.bytes(),
        };
        let mut next = 0;
        let mut index = self.index;
        while index < self.count {
            let mut at = next;
            let Ok(len) = varint::read_i32(bytes, &mut at) else { break };
            let Some(body) = usize::try_from(len).ok().and_then(|len| bytes.get(at..at.checked_add(len)?))
            else {
                break;
            };
            let fields = record::parse(body).map_err(|error| BatchError::Record { index, error })?;
            each(index, &fields, body.len());
            next = at + body.len();
            index += 1;
        }
        self.index = index;
        match &mut self.source {
            Source::Plain(rest) => *rest = &rest[next..],
            Source::Stream(stream) => stream.window.consume(next),
        }
        Ok(())
    }

    /// Reads the record that `locate` found.
    #[inline]
    pub(crate) fn take(&mut self, at: usize, len: usize) -> &[u8] {
        self.index += 1;
        match &mut self.source {
            Source::Plain(rest) => {
                let (record, behind) = rest.split_at(at + len);
                *rest = behind;
                &record[at..]
            }
            Source::Stream(stream) => stream.window.take_bytes(at, len),
        }
    }

    /// Returns the values that deltas are added to.
    #[inline]
    pub(crate) fn base(&self) -> Base {
        Base { offset: self.base_offset, timestamp: self.base_timestamp, append_time: self.append_time }
    }
}

/// The values that the deltas of records are added to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Base {
    offset: i64,
    timestamp: i64,
    append_time: Option<i64>,
}

impl Base {
    #[inline]
    pub(crate) fn offset(self, delta: i32) -> i64 {
        self.offset.wrapping_add(i64::from(delta))
    }

    #[inline]
    pub(crate) fn timestamp(self, delta: i64) -> i64 {
        self.append_time.unwrap_or(self.timestamp.wrapping_add(delta))
    }

    /// Returns the record with these fields.
    #[inline]
    pub(crate) fn view(self, fields: Fields<'_>) -> RecordView<'_> {
        let offset = self.offset(fields.offset_delta);
        let timestamp = self.timestamp(fields.timestamp_delta);
        let Fields { attributes, key, value, headers, .. } = fields;
        RecordView { offset, timestamp, attributes, key, value, headers }
    }
}
