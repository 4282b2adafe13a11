//! Validates a batch before it is appended to a leader's log, without holding the replica's lock.

use bytes::Bytes;
use ottla_config::TopicConfig;
use ottla_net::blocking::FairLimiter;
use ottla_records::{
    BatchHeader, ProduceRules, ValidatedBatch, compression,
    validate::{self, BatchRejection, Inspector, TargetCompression, check_inspected},
};
use ottla_types::{ErrorCode, Millis};
use tracing::debug;

use crate::{AppendOptions, ProduceRefusal, Replica};

/// Maximum decompressed size of a batch in bytes. Larger batches are refused.
const MAX_UNCOMPRESSED: u64 = 1 << 30;

/// A batch that decompresses to more than this multiple of its size is validated off the Tokio worker thread.
const USUAL_COMPRESSION_RATIO: u64 = 16;

/// Expected uncompressed size in bytes above which recompressing a batch may take long.
const LONG_COMPRESSION: u64 = 64 << 10;

/// Runs the expensive validations, so that they block neither a Tokio worker nor other topics.
static LONG_CHECKS: FairLimiter = FairLimiter::new();

impl Replica {
    /// Validates a batch. If it is idempotent and only the inspector rejects it, returns both the validated
    /// batch and the rejection.
    ///
    /// The log may have accepted that batch earlier, when the schemas or rules were different. Its retry must
    /// then be acknowledged as a duplicate instead of rejected.
    pub(super) fn inspect(
        &self,
        records: &Bytes,
        settings: &TopicConfig,
        options: &AppendOptions<'_>,
        wall: Millis,
        inspector: Option<&mut (dyn Inspector + '_)>,
    ) -> Result<(ValidatedBatch, Option<ProduceRefusal>), ProduceRefusal> {
        let is_inspected = inspector.is_some();
        let refusal = match self.validate(records, settings, options, wall, inspector) {
            Ok(validated) => return Ok((validated, None)),
            Err(refusal) => refusal,
        };
        debug!("{}: refused a batch: {}", self.name, refusal.message);
        self.count_invalid(&refusal);
        let refusal = ProduceRefusal::from_rejection(refusal, self.view().log_start);
        // Validate again without the inspector, to find out whether only the inspector rejects the batch.
        // `OPERATION_NOT_ATTEMPTED` merely postpones the batch.
        if is_inspected
            && refusal.code != ErrorCode::OPERATION_NOT_ATTEMPTED
            && BatchHeader::parse(records).is_ok_and(|header| header.has_producer_id())
            && let Ok(validated) = self.validate(records, settings, options, wall, None)
        {
            return Ok((validated, Some(refusal)));
        }
        Err(refusal)
    }

    /// Validates a batch against the node's clock `wall`, which ignores a jump of the system clock until
    /// other nodes have confirmed it.
    ///
    /// A timestamp that is too far ahead is checked again against the system clock. After a suspend, the jump
    /// is real and the producer's timestamps are right, and clients do not retry `INVALID_TIMESTAMP`.
    fn validate(
        &self,
        records: &Bytes,
        settings: &TopicConfig,
        options: &AppendOptions<'_>,
        wall: Millis,
        mut inspector: Option<&mut (dyn Inspector + '_)>,
    ) -> Result<ValidatedBatch, BatchRejection> {
        validate_batch(records, self.produce_rules(settings, options, wall), inspector.as_deref_mut())
            .or_else(|refusal| {
                let step_ms = self.clock.uncorrected().since(wall);
                if refusal.code != ErrorCode::INVALID_TIMESTAMP || step_ms <= 0 {
                    return Err(refusal);
                }
                let mut rules = self.produce_rules(settings, options, wall);
                rules.timestamp_after_max_ms = rules.timestamp_after_max_ms.saturating_add(step_ms);
                validate_batch(records, rules, inspector)
            })
    }

    /// Returns the validation rules for an append to this topic.
    fn produce_rules<'a>(
        &'a self,
        settings: &TopicConfig,
        options: &AppendOptions<'_>,
        now: Millis,
    ) -> ProduceRules<'a> {
        ProduceRules {
            origin: match options.origin.is_client() {
                true => validate::Origin::Client,
                false => validate::Origin::Coordinator,
            },
            max_message_bytes: settings.max_message_bytes,
            segment_bytes: settings.segment_bytes as usize,
            compacted: settings.cleanup_compact,
            timestamp_type: settings.message_timestamp_type,
            timestamp_before_max_ms: settings.message_timestamp_before_max_ms,
            timestamp_after_max_ms: settings.message_timestamp_after_max_ms,
            compression: settings.compression,
            max_record_bytes: settings.max_decompressed_message_bytes,
            max_uncompressed_bytes: MAX_UNCOMPRESSED,
            max_held_bytes: match options.origin.is_client() {
                true => settings.max_message_bytes.max(compression::memory_limit() / 2),
                false => usize::MAX,
            },
            ..ProduceRules::new(&self.name, options.version, now)
        }
    }
}

/// True if the topic's `compression.type` requires a different codec than the batch has.
fn recompresses(records: &[u8], rules: &ProduceRules<'_>) -> bool {
    let TargetCompression::Codec(target, _) = rules.compression else { return false };
    BatchHeader::parse(records).and_then(|header| header.compression()).is_ok_and(|source| source != target)
}

/// Validates a batch. If the batch decompresses to an unusual size or the inspector expects to take long, the
/// validation runs in [`LONG_CHECKS`], so that it does not block other tasks.
fn validate_batch(
    records: &Bytes,
    rules: ProduceRules<'_>,
    mut inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<ValidatedBatch, BatchRejection> {
    let has_long_inspection = inspector.as_ref().is_some_and(|inspector| {
        BatchHeader::parse(records).is_ok_and(|header| inspector.expects_long_work(&header))
    });
    let mut run_validation = |rules: &ProduceRules<'_>, may_take_long| {
        if let Some(inspector) = &mut inspector {
            inspector.begin(may_take_long);
        }
        check_inspected(records, rules, inspector.as_deref_mut())
    };
    if rules.origin == validate::Origin::Coordinator {
        // A coordinator holds its lock during the append, so it must not queue behind the batches of clients.
        return run_validation(&rules, true);
    }
    let expected_bytes = (records.len() as u64).saturating_mul(USUAL_COMPRESSION_RATIO).saturating_add(4096);
    if has_long_inspection
        || expected_bytes >= rules.max_uncompressed_bytes
        || (expected_bytes > LONG_COMPRESSION && recompresses(records, &rules))
    {
        return LONG_CHECKS.run(&rules.partition.topic, || run_validation(&rules, true));
    }
    // The uncompressed size is not known in advance, so try on this thread with a low limit first.
    match run_validation(&ProduceRules { max_uncompressed_bytes: expected_bytes, ..rules }, false) {
        Err(refusal) if refusal.code == ErrorCode::MESSAGE_TOO_LARGE => {
            LONG_CHECKS.run(&rules.partition.topic, || run_validation(&rules, true))
        }
        checked => checked,
    }
}
