//! The options and results of an append to a leader's log.

use ottla_records::validate::BatchRejection;
use ottla_storage::BufferPin;
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::{PendingAck, log_dirs::Dir};

/// Options of an append.
#[derive(Clone, Copy, Debug)]
pub struct AppendOptions<'a> {
    /// -1 waits for all in-sync replicas, 1 only for this broker, 0 for none.
    pub acks: i16,
    /// The kind of client.
    pub origin: Origin,
    /// Version of the Produce request. Coordinators use the newest.
    pub version: i16,
    /// The request's buffer, if the records are a slice of it.
    pub frame: Option<&'a FrameRef>,
    /// If set, the append is refused in any other leader epoch.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl AppendOptions<'_> {
    /// Returns the options of a coordinator's batch, with acks=all. `leader_epoch` is the epoch in which the
    /// coordinator loaded the partition.
    #[must_use]
    pub const fn coordinator(origin: Origin, leader_epoch: Option<LeaderEpoch>) -> AppendOptions<'static> {
        AppendOptions { acks: -1, origin, version: 13, frame: None, leader_epoch }
    }
}

/// A buffer that contains the records of one request.
///
/// Each log directory keeps recently appended batches in memory (the tail cache), as slices of this buffer. A
/// single slice keeps the whole buffer allocated, so the cache must count the buffer's size, but only once
/// per log directory. Create one `FrameRef` per request, and use it for all partitions of that request.
#[derive(Debug)]
pub struct FrameRef {
    bytes: usize,
    /// One pin for each log directory that caches records of the buffer, with the directory's number.
    pins: Mutex<SmallVec<(usize, BufferPin), 1>>,
}

impl FrameRef {
    /// Returns a handle for a request's buffer of `bytes` bytes. Pass it to each append of records from this
    /// buffer.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self { bytes, pins: Mutex::default() }
    }

    /// Returns the pin that charges this buffer to the tail cache of `dir`, creating it on first use.
    pub(crate) fn pin(&self, dir: &Dir) -> BufferPin {
        let mut pins = self.pins.lock();
        if let Some((_, pin)) = pins.iter().find(|(number, _)| *number == dir.number) {
            return pin.clone();
        }
        let pin = BufferPin::new(self.bytes);
        pins.push((dir.number, pin.clone()));
        pin
    }
}

/// Result of an append, or of a duplicate that the log already has.
#[derive(Debug)]
pub struct AppendResult {
    /// Offset of the batch's first record.
    pub base_offset: Offset,
    /// Offset of the batch's last record.
    pub last_offset: Offset,
    /// `log_append_time_ms` of the response: -1 for CreateTime. For a duplicate, the batch's largest
    /// timestamp, as in Kafka.
    pub log_append_time: i64,
    /// First offset of the log.
    pub log_start: Offset,
    /// Tells when the append may be acknowledged.
    pub pending_ack: PendingAck,
}

/// Reason why a batch was not appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceRefusal {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// Description of an invalid batch.
    pub message: Option<String>,
    /// Invalid records (KIP-467): index in the batch, and message.
    pub record_errors: Vec<(i32, Option<String>)>,
    /// First offset of the log; -1 if the batch was refused before the log was read.
    pub log_start: Offset,
    /// This leader's epoch, if it has appended nothing from the producer
    /// ([`ottla_replica_core::Partition::epoch_if_no_appends`]).
    pub epoch_if_no_appends: Option<LeaderEpoch>,
    /// True if the batch was rejected because the memory pool for client state is full.
    pub lacks_memory: bool,
}

impl ProduceRefusal {
    /// Returns a refusal with an error code only.
    #[must_use]
    pub fn code(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
            record_errors: Vec::new(),
            log_start: -1,
            epoch_if_no_appends: None,
            lacks_memory: false,
        }
    }

    /// Returns the rejection of a new producer for whose state there is no memory. Kafka has no error code
    /// for this case, so we use one that the Java client and librdkafka retry, knowing that the batch is not
    /// in the log.
    #[must_use]
    pub fn no_memory() -> Self {
        let message = Some("The broker has no memory for more producer ids".to_owned());
        Self { message, lacks_memory: true, ..Self::code(ErrorCode::NOT_ENOUGH_REPLICAS) }
    }

    pub(super) fn from_rejection(refusal: BatchRejection, log_start: Offset) -> Self {
        // Kafka reports the log start offset only with errors of individual records.
        let is_batch_error = matches!(
            refusal.code,
            ErrorCode::CORRUPT_MESSAGE | ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE
        );
        Self {
            // As in Kafka, clients get a message only with errors of individual records.
            message: (!refusal.record_errors.is_empty()).then_some(refusal.message),
            record_errors: refusal.record_errors,
            log_start: if is_batch_error { -1 } else { log_start },
            ..Self::code(refusal.code)
        }
    }
}
