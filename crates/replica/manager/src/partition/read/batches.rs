//! Reads for share groups, which select individual batches. Only the batch headers are read into memory.

use bytes::BytesMut;
use ottla_net::FramePart;
use ottla_records::{Batch, BatchHeader};
use ottla_replica_core::FetchPosition;
use ottla_storage_core::AbortedBatches;
use ottla_types::{ErrorCode, Offset};
use smallvec::SmallVec;

use crate::{FetchIsolation, ReadRequest, ReadResult, Replica};

/// A verified batch that can be sent without a copy.
#[derive(Clone, Debug)]
pub struct LogBatch {
    /// The header.
    pub header: BatchHeader,
    /// All bytes, in memory or in a file.
    pub parts: SmallVec<FramePart, 2>,
    /// True if the reader has `read_committed`, and the records belong to an aborted transaction.
    pub is_aborted: bool,
}

impl Replica {
    /// Returns the batches from the one that contains `from`: at least one, and more up to `max_bytes`.
    /// Returns none while they are being downloaded from remote storage.
    ///
    /// # Errors
    /// The errors of [`read`](Self::read) on a leader.
    pub fn read_batches(
        &self,
        from: Offset,
        max_bytes: usize,
        reader: FetchIsolation,
    ) -> Result<Vec<LogBatch>, ErrorCode> {
        let ReadResult { error, records, aborted, .. } = self.read_as_leader(from, max_bytes, reader);
        if !error.is_ok() {
            return Err(error);
        }
        let mut batches = Vec::new();
        let mut parts = records.into_iter();
        while let Some(part) = parts.next() {
            // A part contains either batches in memory, or a range of a segment file with whole batches.
            match &part {
                FramePart::Bytes(run) => {
                    let mut run = run.clone();
                    while !run.is_empty() {
                        let header = BatchHeader::parse(&run).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
                        // A batch that does not end in this part continues in the next one.
                        let head = run.split_to(header.size_in_bytes().min(run.len()));
                        let rest = if head.len() < header.size_in_bytes() { parts.next() } else { None };
                        let parts = [FramePart::Bytes(head)].into_iter().chain(rest).collect();
                        batches.push(LogBatch { header, parts, is_aborted: false });
                    }
                }
                FramePart::File { file, offset, len } => {
                    let mut at = *offset;
                    for header in
                        self.read_log(|log| Ok(log.headers(file, *offset..*offset + *len as u64)?))?
                    {
                        let part =
                            FramePart::File { file: file.clone(), offset: at, len: header.size_in_bytes() };
                        at += part.len() as u64;
                        batches.push(LogBatch { header, parts: SmallVec::from([part]), is_aborted: false });
                    }
                }
            }
        }
        let aborted = AbortedBatches::new(aborted.unwrap_or_default());
        for LogBatch { header, is_aborted, .. } in &mut batches {
            let offsets = header.base_offset..header.next_offset();
            let has_records = header.is_transactional() && !header.is_control();
            *is_aborted = has_records && aborted.contains(header.producer_id, &offsets);
        }
        Ok(batches)
    }

    /// Reads a whole batch into memory.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`. `NOT_LEADER_OR_FOLLOWER` if the log was removed or truncated meanwhile.
    pub fn load_batch(&self, batch: &LogBatch) -> Result<Batch, ErrorCode> {
        let bytes = match &batch.parts[..] {
            [FramePart::File { file, offset, len }] => {
                self.read_log(|log| Ok(log.bytes(file, *offset, *len)?))?
            }
            [FramePart::Bytes(head), FramePart::Bytes(rest)] => {
                head.iter().chain(rest.iter()).collect::<BytesMut>().freeze()
            }
            [FramePart::Bytes(whole)] => whole.clone(),
            _ => bytes::Bytes::new(),
        };
        Batch::parse(&bytes, 0).map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Returns the number of readable bytes from the batch that contains `from`, but at most `max_bytes`. An
    /// error counts as `max_bytes`, so that the caller does not wait.
    #[must_use]
    pub fn bytes_from(&self, from: Offset, max_bytes: usize, reader: FetchIsolation) -> usize {
        let fetched = self.read_as_leader(from, max_bytes, reader);
        let has_more = fetched.bytes > 0 && fetched.end < reader.bound(&fetched.view);
        if has_more || fetched.is_final() { max_bytes } else { fetched.bytes.min(max_bytes) }
    }

    fn read_as_leader(&self, from: Offset, max_bytes: usize, reader: FetchIsolation) -> ReadResult {
        let position =
            FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true };
        self.read(&ReadRequest { position, max_bytes, at_least_one_batch: true, reader })
    }
}
