//! Validates and applies acknowledgements, with which a member reports the outcome of its records.

use std::ops::Range;

use ottla_share_state::RecordState;
use ottla_state_machine::Ctx;
use ottla_types::{ApiError, ErrorCode, Offset};

use super::{
    DeadLetterCause, SharePartition,
    entry::{Lock, State},
    locks::{archive_or_dead_letter, retry},
    records::length,
};

/// The type of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record for the application.
    Gap,
    /// The record was processed.
    Accept,
    /// The record should be delivered again.
    Release,
    /// The record must not be delivered again.
    Reject,
    /// The record is still being processed, so its lock is renewed (KIP-1222).
    Renew,
}

/// Consecutive records with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The outcome of each.
    pub outcome: AcknowledgeType,
}

/// An `AcknowledgementBatch` of a request.
#[derive(Clone, Copy, Debug)]
pub struct WireBatch<'a> {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// One type for all offsets, or one for each.
    pub types: &'a [i8],
}

impl Acknowledgement {
    /// Validates and converts the acknowledgement batches of one partition. `may_renew` is the request's
    /// `IsRenewAck`.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for batches out of order, an unknown type, or a wrong number of types.
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = WireBatch<'a>>,
        may_renew: bool,
    ) -> Result<Vec<Self>, ErrorCode> {
        // Indexed by the type's id in the protocol. `Renew` is last, so that it can be sliced off.
        const OUTCOMES: [AcknowledgeType; 5] = [
            AcknowledgeType::Gap,
            AcknowledgeType::Accept,
            AcknowledgeType::Release,
            AcknowledgeType::Reject,
            AcknowledgeType::Renew,
        ];
        let outcomes = &OUTCOMES[..4 + usize::from(may_renew)];
        let mut parsed = Vec::new();
        let mut previous = -1;
        for WireBatch { first, last, types } in batches {
            let has_type_per_offset = last.checked_sub(first) == Some(types.len() as i64 - 1);
            if first > last || first < previous || !(types.len() == 1 || has_type_per_offset) {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            let mut start = first;
            for same_types in types.chunk_by(|a, b| a == b) {
                let outcome = usize::try_from(same_types[0]).ok().and_then(|id| outcomes.get(id));
                let end = if has_type_per_offset {
                    start.saturating_add(same_types.len() as i64)
                } else {
                    last.saturating_add(1)
                };
                parsed
                    .push(Self { offsets: start..end, outcome: *outcome.ok_or(ErrorCode::INVALID_REQUEST)? });
                start = end;
            }
            previous = last;
        }
        Ok(parsed)
    }
}

impl SharePartition {
    /// Applies the acknowledgements of a member, which must be sorted by offset. Those below the start offset
    /// have no effect. Returns true if the response must wait for the next state write.
    ///
    /// # Errors
    /// `INVALID_RECORD_STATE` if the member does not hold one of the records, or may not renew its lock.
    /// `INVALID_REQUEST` if a record was never delivered. After an error, no record has changed.
    pub fn acknowledge(
        &mut self,
        ctx: &mut Ctx<'_>,
        member: &str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<bool, ApiError> {
        let mut previous_end = 0;
        for acknowledgement in acknowledgements.iter().filter(|one| one.offsets.end > self.records.start()) {
            self.check_acknowledgement(member, acknowledgement)?;
            // Reject a range that overlaps the previous one, because it would acknowledge a record twice.
            if acknowledgement.offsets.start
                < std::mem::replace(&mut previous_end, acknowledgement.offsets.end)
            {
                return Err(ApiError::new(ErrorCode::INVALID_RECORD_STATE, NOT_HELD));
            }
        }
        let settings = self.settings.clone();
        let random = (ctx.rng)();
        let until = ctx.now.plus(settings.lock_ms.into());
        let mut is_changed = false;
        for Acknowledgement { offsets, outcome } in acknowledgements {
            let changed = self.change_entries(offsets.clone(), |entry| match outcome {
                AcknowledgeType::Gap => Some(entry.changed(State::Finished(RecordState::Archived))),
                AcknowledgeType::Accept => Some(entry.changed(State::Finished(RecordState::Acknowledged))),
                AcknowledgeType::Release => Some(retry(entry, &settings, ctx.now, random)),
                AcknowledgeType::Reject => {
                    Some(archive_or_dead_letter(entry, &settings, DeadLetterCause::Rejected))
                }
                AcknowledgeType::Renew => {
                    entry.lock().map(|lock| entry.with_state(State::Held(Lock { until, ..lock.clone() })))
                }
            });
            is_changed |= changed > 0 && *outcome != AcknowledgeType::Renew;
        }
        Ok(is_changed)
    }

    /// Checks that `member` holds all acknowledged records from the start offset on, and that the group
    /// allows a renewal if this is one.
    fn check_acknowledgement(&self, member: &str, acknowledgement: &Acknowledgement) -> Result<(), ApiError> {
        let refuse = |text| Err(ApiError::new(ErrorCode::INVALID_RECORD_STATE, text));
        let Acknowledgement { offsets, outcome } = acknowledgement;
        if self.records.start() == self.records.end() {
            return refuse("Batch record not found. The request batch offsets are not found in the cache.");
        }
        if offsets.end > self.records.end() {
            let which = if offsets.start >= self.records.end() { "first" } else { "last" };
            let text =
                format!("Batch record not found. The {which} offset in request is past acquired records.");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
        }
        // Count down the records that the member holds. Any that remain are inactive, and thus not acquired.
        let mut unheld = offsets.end - offsets.start.max(self.records.start());
        for (range, entry) in self.records.active_within(offsets.clone()) {
            match entry.lock() {
                None => return refuse(NOT_HELD),
                Some(lock) if *lock.member != *member => {
                    return refuse("Member is not the owner of batch record");
                }
                Some(_) => unheld -= length(&range),
            }
        }
        if unheld > 0 {
            return refuse(NOT_HELD);
        }
        if *outcome == AcknowledgeType::Renew && !self.settings.allows_renewal {
            return refuse("Renewing acquisition locks is not enabled for the group.");
        }
        Ok(())
    }
}

const NOT_HELD: &str = "The batch cannot be acknowledged. The batch is not in the acquired state.";
