//! Validates the records of a produced batch against the schemas that they refer to (ADR 0077).
//!
//! For a topic with schema validation, the partition leader passes each record to a [`Validation`] before it
//! appends the batch. The key, the value, or both must carry a schema id that is registered under the right
//! subject and, if the topic requires it, have a payload that matches the schema. An invalid record fails the
//! batch, unless the topic is in `count` mode (`refuses` is false), which only counts it.
//!
//! Schemas come from this node's in-memory copy of `_schemas`. Each is looked up once per batch, so further
//! records with the same schema take no lock and allocate nothing.
//!
//! One run over the batch, from `begin` to `end`, is a *pass*. A *quick* pass has a small work limit, because
//! it runs on the thread that serves the connection, whereas a *long* pass runs on another thread. A pass can
//! stop early:
//!
//! | Reason | Error | Consequence |
//! |---|---|---|
//! | Too much work for a quick pass | MESSAGE_TOO_LARGE | The caller starts a long pass |
//! | Too much work for a long pass | MESSAGE_TOO_LARGE | The batch is refused |
//! | Unknown schema, and the copy may lag | OPERATION_NOT_ATTEMPTED | The caller catches up and retries |
//! | Unknown schema, and the copy cannot catch up | NOT_ENOUGH_REPLICAS | The producer retries |
//!
//! In `count` mode, the second and the fourth case are not errors, and the affected records count as
//! unchecked.

mod budget;
mod findings;
mod lookup;

use ottla_config::{FieldValidation, SchemaValidation};
use ottla_records::{BatchHeader, BatchRejection, Codec, RecordView, validate::Inspector};
use ottla_schema_format::{
    envelope::{Envelope, Indexes, KEY_HEADER, SchemaId, VALUE_HEADER},
    limits::{MAX_DEPTH, count_steps},
};
use ottla_types::ErrorCode;

pub use self::findings::{InvalidReason, ValidationResults};
use self::{
    budget::{Budget, QUICK_STEPS, RECORD_STEPS, Stop},
    lookup::{Lookup, LookupResult},
};
use crate::{Registry, parse_limit::ParsePermit};

/// Maximum number of lookup results that a batch caches, for keys and for values each. A full cache is
/// cleared.
const MAX_CACHED_LOOKUPS: usize = 64;
/// The compression ratio that an estimate of the work assumes.
const ASSUMED_RATIO: usize = 4;

const NO_ID: &str = "names no schema: it lacks the magic byte 0 with an id, and has no valid id in a header. \
    Use a serializer for the schema registry, such as KafkaAvroSerializer, KafkaProtobufSerializer or \
    KafkaJsonSchemaSerializer.";

/// How up to date the node's copy of `_schemas` is, which determines how a record with an unknown schema is
/// treated. In `count` mode, a topic only counts invalid records instead of refusing their batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The schema may be newer than the copy. The batch gets OPERATION_NOT_ATTEMPTED, and the caller catches
    /// up.
    MayLag,
    /// The copy has caught up since the batch arrived, so the record is invalid.
    Current,
    /// The copy cannot catch up. The batch gets NOT_ENOUGH_REPLICAS or, in `count` mode, the record counts as
    /// unchecked.
    Unknown,
}

/// The validation of one batch.
pub struct Validation<'a> {
    lookup: Lookup<'a>,
    fields: [Option<Field>; 2],
    budget: Budget,
    stop: Option<Stop>,
    results: ValidationResults,
    index_buffer: Indexes,
}

/// The validation state for either the keys or the values of a batch.
struct Field {
    is_key: bool,
    settings: FieldValidation,
    /// The most recent schema id that makes a record valid without a check of its payload.
    last_valid_id: Option<SchemaId>,
    lookups: Vec<LookupResult>,
}

impl<'a> Validation<'a> {
    /// Prepares the validation of a batch of `batch_bytes` bytes. `registry` is `None` until `_schemas` is
    /// loaded.
    pub fn new(
        registry: Option<&'a Registry>,
        freshness: Freshness,
        topic: &'a str,
        settings: &'a SchemaValidation,
        batch_bytes: usize,
    ) -> Self {
        let field = |is_key, settings| {
            Some(Field { is_key, settings: settings?, last_valid_id: None, lookups: Vec::new() })
        };
        Self {
            lookup: Lookup { registry, freshness, topic, settings, parse_permit: ParsePermit::default() },
            fields: [field(true, settings.key), field(false, settings.value)],
            budget: Budget::new(false),
            stop: None,
            results: ValidationResults::new(if settings.refuses { batch_bytes } else { 0 }),
            index_buffer: [0; MAX_DEPTH],
        }
    }

    /// Returns the results of the last pass, or `None` if that pass did not reach a final result.
    pub fn results(&self) -> Option<&ValidationResults> {
        self.results.are_final.then_some(&self.results)
    }

    /// True if the last pass hit a work or memory limit even though it was a long pass.
    pub fn is_too_large(&self) -> bool {
        self.stop == Some(Stop::TooMuchWork) && self.budget.may_take_long
    }

    /// Drops the parsed schemas, so that they take no memory while the batch is appended, and so that a quick
    /// pass cannot reuse a schema whose payloads may only be checked in a long pass.
    fn release_schemas(&mut self) {
        self.fields.iter_mut().flatten().for_each(|field| field.lookups.clear());
        self.lookup.parse_permit = ParsePermit::default();
    }

    /// Checks a record, and counts it. An error means that the record was not counted.
    #[inline]
    fn check(&mut self, record: &RecordView<'_>) -> Result<(), Stop> {
        for field in self.fields.iter_mut().flatten() {
            let Some(data) = (if field.is_key { record.key } else { record.value }) else { continue };
            let name = if field.is_key { KEY_HEADER } else { VALUE_HEADER };
            let header = record.headers.filter(|header| header.key == name).last().and_then(|it| it.value);
            let Some(envelope) = Envelope::split(header, data) else {
                self.results.record_invalid(field.noun(), InvalidReason::NoId, &NO_ID);
                return Ok(());
            };
            if field.last_valid_id == Some(envelope.id) {
                continue;
            }
            let noun = field.noun();
            let lookup_result =
                field.find(&envelope, &self.lookup, &mut self.index_buffer, &mut self.budget)?;
            let schema = match &lookup_result.outcome {
                Ok(None) => continue,
                Ok(Some(schema)) => schema,
                Err(None) => {
                    self.results.unchecked += 1;
                    return Ok(());
                }
                Err(Some((reason, text))) => {
                    self.results.record_invalid(noun, *reason, text);
                    return Ok(());
                }
            };
            let message =
                if lookup_result.has_indexes { envelope.message(&mut self.index_buffer) } else { None };
            let (message, payload) = message.unwrap_or((&[], envelope.payload));
            self.budget.take(RECORD_STEPS + payload.len())?;
            let (checked, steps) = count_steps(|| schema.check(message, payload));
            self.budget.take(steps)?;
            if let Err(error) = checked {
                let text = format_args!("does not fit the schema {}. {:.300}", lookup_result.id, error.0);
                self.results.record_invalid(noun, InvalidReason::Payload, &text);
                return Ok(());
            }
        }
        self.results.valid += 1;
        Ok(())
    }
}

impl Field {
    fn noun(&self) -> &'static str {
        if self.is_key { "key" } else { "value" }
    }

    /// Returns the lookup result for an envelope's schema, from the batch's cache if possible.
    fn find(
        &mut self,
        envelope: &Envelope<'_>,
        lookup: &Lookup<'_>,
        index_buffer: &mut Indexes,
        budget: &mut Budget,
    ) -> Result<&LookupResult, Stop> {
        let has_indexes =
            self.lookups.iter().find(|it| it.id == envelope.id).is_some_and(|it| it.has_indexes);
        let indexes =
            if has_indexes { envelope.message(index_buffer).map(|(indexes, _)| indexes) } else { None };
        let position =
            self.lookups.iter().position(|it| it.id == envelope.id && it.indexes.as_deref() == indexes);
        budget.take(position.unwrap_or(self.lookups.len()))?;
        let lookup_result = match position {
            Some(at) => &self.lookups[at],
            None => {
                let lookup_result =
                    lookup.find(self.noun(), self.settings, envelope, index_buffer, budget)?;
                // Limit the memory of these parsed schemas, because nothing else accounts for them once they
                // are evicted from the shared cache.
                let held_bytes: usize = self.lookups.iter().map(LookupResult::bytes).sum();
                if self.lookups.len() == MAX_CACHED_LOOKUPS || held_bytes > lookup.max_held_bytes() {
                    self.lookups.clear();
                }
                self.lookups.push(lookup_result);
                &self.lookups[self.lookups.len() - 1]
            }
        };
        if !lookup_result.has_indexes && matches!(lookup_result.outcome, Ok(None)) {
            self.last_valid_id = Some(envelope.id);
        }
        Ok(lookup_result)
    }
}

impl Inspector for Validation<'_> {
    fn expects_long_work(&self, header: &BatchHeader) -> bool {
        let ratio = if header.compression() == Ok(Codec::None) { 1 } else { ASSUMED_RATIO };
        let records = usize::try_from(header.records_count).unwrap_or(0);
        let bytes = header.size_in_bytes().saturating_mul(ratio);
        self.fields.iter().flatten().any(|field| field.settings.checks_payload)
            && bytes.saturating_add(records.saturating_mul(RECORD_STEPS)) > QUICK_STEPS
    }

    fn begin(&mut self, may_take_long: bool) {
        self.budget = Budget::new(may_take_long);
        self.stop = None;
        self.results.clear();
        self.release_schemas();
    }

    fn record(&mut self, record: Option<&RecordView<'_>>) {
        match record {
            _ if self.stop.is_some() => {}
            Some(record) => match self.check(record) {
                Ok(()) => return,
                Err(stop) => self.stop = Some(stop),
            },
            // `None` is a compressed record that is too large to hold in memory.
            None if self.lookup.settings.refuses => self.stop = Some(Stop::TooMuchWork),
            None => {}
        }
        self.results.unchecked += 1;
    }

    fn end(&mut self) -> Result<(), BatchRejection> {
        self.release_schemas();
        let refuses = self.lookup.settings.refuses;
        let (code, message) = match self.stop {
            Some(Stop::CatchUp) => (ErrorCode::OPERATION_NOT_ATTEMPTED, "the batch waits for the registry"),
            Some(Stop::NoCopy) => (ErrorCode::NOT_ENOUGH_REPLICAS, "the schemas cannot be read"),
            Some(Stop::TooMuchWork) if refuses || !self.budget.may_take_long => {
                (ErrorCode::MESSAGE_TOO_LARGE, "the check of schemas needs too much work")
            }
            Some(Stop::TooMuchWork) | None => {
                self.results.are_final = true;
                return if refuses { self.results.reject_if_invalid() } else { Ok(()) };
            }
        };
        Err(BatchRejection { code, message: message.into(), record_errors: Vec::new(), cause: None })
    }
}
