//! Encodes the records of a decision as batches and appends them.

use bytes::Bytes;
use ottla_records::{BatchBuilder, Codec, NO_SEQUENCE, Producer};
use ottla_state_machine::{AppendFailure, Marker, Transactional};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, LeaderEpoch, Millis};

use super::Driver;
use crate::{Durable, HostedCoordinator};

/// Size in bytes at which a new batch is started, except between inseparable records. This is half of Kafka's
/// default maximum batch size.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum number of bytes that a record takes in a batch in addition to its key and value.
const RECORD_OVERHEAD: usize = 32;

impl<C: HostedCoordinator> Driver<C> {
    /// Appends records in one or more batches, up to the first batch that the log refuses.
    ///
    /// Also returns a future that completes when the last accepted batch is durable: `Some(None)` if that
    /// batch is durable already, and `None` if no batch was accepted.
    pub(super) fn append(
        &self,
        epoch: LeaderEpoch,
        records: &[C::Record],
    ) -> (Result<(), AppendFailure>, Option<Option<Durable>>) {
        let mut accepted = 0;
        let mut last_durable = None;
        while accepted < records.len() {
            let encoded =
                encode::<C>(&records[accepted..], self.shared.log.codec(), self.shared.clock.wall());
            let appended = encoded.and_then(|(origin, batch, count)| {
                Ok((self.shared.log.append(self.partition, epoch, origin, batch)?, count))
            });
            match appended {
                Ok((durable, count)) => {
                    accepted += count;
                    last_durable = Some(durable);
                }
                Err(error) => {
                    // Do not warn about transactional records, because it is normal for the log to refuse
                    // those of fenced producers.
                    if C::transaction(&records[accepted]).is_none() {
                        tracing::warn!(
                            partition = self.partition,
                            error = error.name(),
                            "[{}] records could not be appended; clients will retry",
                            C::NAME
                        );
                    }
                    return (
                        Err(AppendFailure { accepted, error: retry_if_unverified(error) }),
                        last_durable,
                    );
                }
            }
        }
        (Ok(()), last_durable)
    }
}

/// The log refuses the first offsets of a transaction without a verification (KIP-890), and it can come to
/// need one while the request waits, for example when its disk recovers from a hang. INVALID_TXN_STATE would
/// be fatal for a producer that has done nothing wrong, so it retries instead, and the retry is verified.
fn retry_if_unverified(error: ErrorCode) -> ErrorCode {
    if error == ErrorCode::INVALID_TXN_STATE { ErrorCode::COORDINATOR_LOAD_IN_PROGRESS } else { error }
}

/// Encodes one batch from the start of `records`, and returns it with its number of records, which is at
/// least one. The records of a batch either all belong to the same transaction or are all non-transactional.
fn encode<C: HostedCoordinator>(
    records: &[C::Record],
    codec: Codec,
    wall: Millis,
) -> Result<(Origin, Bytes, usize), ErrorCode> {
    let mut builder = BatchBuilder::new(0).compression(codec, None);
    let mut origin = Origin::Coordinator;
    let transaction = C::transaction(&records[0]);
    if let Some(Transactional { producer_id: id, producer_epoch: epoch, marker }) = transaction {
        let producer = Producer { id, epoch, base_sequence: NO_SEQUENCE };
        builder = builder.producer(producer).transactional(true).control(marker.is_some());
        if let Some(Marker { coordinator_epoch, transaction_version, .. }) = marker {
            // Markers are never compressed.
            builder = builder.compression(Codec::None, None);
            origin = Origin::Marker { coordinator_epoch, transaction_version };
        }
    }
    let mut count: usize = 0;
    for record in records {
        // A batch has at least one record, and must not end between two inseparable records.
        let may_end = count > 0 && !C::is_inseparable(&records[count - 1], record);
        let is_full = may_end && builder.size_in_bytes() >= BATCH_BYTES;
        if is_full || C::transaction(record) != transaction {
            break;
        }
        let (key, value) = C::encode(record).map_err(|_| ErrorCode::INVALID_REQUEST)?;
        // A large record may fit only into a batch of its own.
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
        if may_end && builder.size_in_bytes() + bytes > 2 * BATCH_BYTES - RECORD_OVERHEAD {
            break;
        }
        builder.append(wall.0, Some(&key), value.as_deref(), &[]);
        count += 1;
    }
    Ok((origin, builder.build(), count))
}
