//! Checks the header of a client's batch.

use super::refusal::BatchRejection;
use crate::header::BatchHeader;

/// Checks record count, control bit and sequence number.
pub(super) fn check(header: &BatchHeader) -> Result<(), BatchRejection> {
    let count = header.records_count;
    // Kafka computes this in 64 bits, so the largest delta does not overflow.
    let from_offsets = i64::from(header.last_offset_delta) + 1;
    if from_offsets <= 0 {
        return Err(BatchRejection::invalid(format!(
            "a batch cannot end at offset delta {}",
            header.last_offset_delta
        )));
    }
    if count <= 0 {
        return Err(BatchRejection::invalid(format!("a batch cannot have {count} records")));
    }
    if from_offsets != i64::from(count) {
        return Err(BatchRejection::invalid(format!(
            "a batch of {from_offsets} offsets cannot have {count} records"
        )));
    }
    if header.is_control() {
        return Err(BatchRejection::invalid("clients may not write control batches"));
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        let sequence = header.base_sequence;
        let id = header.producer_id;
        return Err(BatchRejection::invalid(format!(
            "a batch of producer id {id} cannot have sequence {sequence}"
        )));
    }
    Ok(())
}
