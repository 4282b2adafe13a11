//! Finds the next record that a consumer would receive, by reading only batch headers (ADR 0067).

use std::ops::Range;

use ottla_records::BatchHeader;
use ottla_types::{Offset, ProducerId};

use crate::Replica;

/// Maximum number of batches that one search skips. Beyond it, the result is unknown.
const MAX_SKIPPED: usize = 256;

/// The first record in a range of offsets that an application would receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreadRecord {
    /// The range contains only markers, aborted transactions and gaps left by compaction.
    Nothing,
    /// A record.
    Record {
        /// Its offset. Compaction may have left only later records of this batch.
        offset: Offset,
        /// The newest timestamp of its batch; -1 if there is none.
        timestamp: i64,
        /// The producer of its batch; -1 without idempotence.
        producer: ProducerId,
    },
}

impl Replica {
    /// Finds the first record in `offsets` that a consumer would receive. Searches only the local log, and
    /// may block on the disk. `None` if the result is unknown.
    #[must_use]
    pub fn next_record(&self, mut offsets: Range<Offset>) -> Option<UnreadRecord> {
        for _ in 0..MAX_SKIPPED {
            if offsets.is_empty() {
                return Some(UnreadRecord::Nothing);
            }
            let header = self.read_log(|log| Ok(log.header_at(offsets.start)?)).ok()?;
            let Some(header) = header.filter(|header| header.base_offset < offsets.end) else {
                return Some(UnreadRecord::Nothing);
            };
            if !header.is_control() && header.records_count > 0 && !self.is_batch_aborted(&header)? {
                return Some(UnreadRecord::Record {
                    offset: header.base_offset.max(offsets.start),
                    timestamp: header.max_timestamp,
                    producer: header.producer_id,
                });
            }
            offsets.start = header.next_offset();
        }
        None
    }

    /// True if the batch belongs to an aborted transaction. `None` if the lookup fails.
    fn is_batch_aborted(&self, header: &BatchHeader) -> Option<bool> {
        if !header.is_transactional() {
            return Some(false);
        }
        let aborted = self.aborted(header.base_offset..header.next_offset())?;
        let mut own = aborted.iter().filter(|it| it.producer_id == header.producer_id);
        Some(own.any(|it| (it.first_offset..it.last_offset).contains(&header.base_offset)))
    }
}
