//! The loop over the partitions of a Produce request, which appends, refuses or postpones each batch and
//! builds the response.
//!
//! A batch is *postponed* if it has to wait for a schema that this broker does not know yet, or for a hung
//! disk. Internally, the error OPERATION_NOT_ATTEMPTED signals this, and `postponed.rs` later passes the
//! batch through this code a second time. Each batch goes through three layers, from the outside in:
//!
//! 1. `respond` turns the outcome into the partition's part of the response.
//! 2. `append_partition` handles gaps in the sequence numbers of idempotent producers, as described below.
//! 3. `append` makes Kafka's checks, and writes to the log.
//!
//! An idempotent producer has several batches in flight, so if one is refused with a retriable error, the
//! next one arrives with a gap. Neither of Kafka's reactions is safe with librdkafka. After
//! OUT_OF_ORDER_SEQUENCE_NUMBER, it resends its batches in a new epoch, which can duplicate records. And if
//! the second batch is accepted, because the partition does not know the producer yet (KIP-360), it counts
//! the first one as written too. The broker therefore remembers refusals in [`RecentRefusals`], and gives the
//! second batch the error of the first, so that the producer resends both in order.

use std::{collections::HashSet, sync::atomic::Ordering};

use ottla_codec::messages::{
    produce_request::{PartitionProduceData, TopicProduceData},
    produce_response::{BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse},
};
use ottla_net::blocking::{TimeSlice, block_in_place_if};
use ottla_records::{
    BatchHeader,
    validate::{check_format, is_transactional},
};
use ottla_replica_core::refused::{BatchStream, RecentRefusals};
use ottla_replica_manager::{AppendOptions, AppendResult, HostedTopic, ProduceRefusal};
use ottla_storage_core::Origin;
use ottla_types::MAX_TOPIC_NAME;
use tracing::debug;

use super::{
    Appender, ProduceProgress, add_leader_hints, partition_error, protected,
    transaction::{self, VerifiedPartitions, adds_partitions},
    uses_ids,
};
use crate::{
    api::ottla_schemas::is_owned_by_registry, prelude::*, repeats::merge_repeats, topics::topic_ref::TopicRef,
};

/// If a partition's records are larger than this many bytes, their append must not block a Tokio worker
/// thread.
const LONG_APPEND: usize = 4 << 20;

/// Maximum total bytes of per-record error messages in a response. Beyond this, further batches get only an
/// error code. The limit is needed because a message can be a hundred times as long as its record.
const MAX_RECORD_ERROR_BYTES: usize = 1 << 20;

/// The state of a request while its batches are being appended.
pub(super) struct Appending<'a> {
    pub(super) appender: &'a Appender,
    pub(super) ctx: &'a RequestContext,
    /// The result of the wait for unknown schemas, when postponed batches are retried. `None` during the
    /// first attempt.
    pub(super) wait_result: Option<Result<(), String>>,
    pub(super) progress: ProduceProgress,
}

impl Appending<'_> {
    /// Appends to the partitions of a topic in order, moving long work off the Tokio worker thread.
    pub(super) fn append_topic(&mut self, topic: TopicProduceData, slice: &TimeSlice) {
        let TopicProduceData { name, topic_id, partition_data, .. } = topic;
        let id = TopicId(topic_id);
        let replicas = &self.appender.replicas;
        let hosted = TopicRef::new(uses_ids(self.ctx.api_version), id, &name).hosted(replicas);
        let mut partitions = Vec::with_capacity(partition_data.len());
        slice.for_each(last_of_each(partition_data), |partition| {
            let response_index = (self.progress.response.responses.len(), partitions.len());
            partitions.push(self.respond(hosted.as_deref(), (id, &name), partition, response_index));
        });
        self.progress.response.responses.push(
            TopicProduceResponse::default()
                .with_name(name)
                .with_topic_id(topic_id)
                .with_partition_responses(partitions),
        );
    }

    /// Appends or postpones a batch, and returns its part of the response, which belongs at `response_index`.
    pub(super) fn respond(
        &mut self,
        hosted: Option<&HostedTopic>,
        topic: (TopicId, &TopicName),
        partition: PartitionProduceData,
        response_index: (usize, usize),
    ) -> PartitionProduceResponse {
        let index = partition.index;
        let is_long = partition.records.as_ref().is_some_and(|records| records.len() > LONG_APPEND);
        match block_in_place_if(is_long, || self.append_partition(hosted, topic, &partition)) {
            Ok(appended) => {
                if appended.pending_ack.ready() != Some(ErrorCode::NONE) {
                    self.progress.response_indexes.push(response_index);
                    self.progress.pending_acks.push(appended.pending_ack);
                }
                PartitionProduceResponse::default()
                    .with_index(index)
                    .with_base_offset(appended.base_offset)
                    .with_log_append_time_ms(appended.log_append_time)
                    .with_log_start_offset(appended.log_start)
            }
            Err(refusal) if refusal.code == ErrorCode::OPERATION_NOT_ATTEMPTED => {
                self.progress.postponed.replicas.extend(hosted.and_then(|it| it.partition(index)).cloned());
                self.progress.postponed.batches.push((response_index, partition));
                partition_error(index, refusal.code)
            }
            Err(mut refusal) => {
                self.progress.failed = true;
                if self.progress.record_error_bytes > MAX_RECORD_ERROR_BYTES
                    && !refusal.record_errors.is_empty()
                {
                    refusal.record_errors = Vec::new();
                    refusal.message = None;
                }
                let reasons = refusal.record_errors.iter().filter_map(|(_, reason)| reason.as_ref());
                self.progress.record_error_bytes += reasons.map(String::len).sum::<usize>();
                refusal_response(index, refusal)
            }
        }
    }

    /// Ends a pass over the batches, and adds the current leaders to the errors (KIP-951). Unless batches are
    /// postponed, it also releases the request's buffer and the transaction verifications.
    pub(super) fn finish(self) -> ProduceProgress {
        let Self { appender, ctx, mut progress, .. } = self;
        if progress.failed {
            add_leader_hints(
                &mut progress.response,
                &appender.replicas.image(),
                ctx.api_version,
                &ctx.listener,
            );
        }
        if progress.postponed.batches.is_empty() {
            // The tail cache (the in-memory cache of each log's newest batches) counts the request's buffer
            // against its limit for as long as this reference exists.
            progress.frame = None;
            progress.verified = VerifiedPartitions::default();
        }
        progress
    }

    /// Appends a batch. If this fails, the client may get the error of an earlier refused batch.
    ///
    /// A producer that the partition does not know may start with any sequence number, unless an earlier
    /// batch of it was refused. To tell the two cases apart, the first attempt requires sequence 0. If that
    /// fails with UNKNOWN_PRODUCER_ID and nothing indicates a missing batch, a second attempt accepts any
    /// sequence number.
    fn append_partition(
        &self,
        hosted: Option<&HostedTopic>,
        topic: (TopicId, &TopicName),
        partition: &PartitionProduceData,
    ) -> Result<AppendResult, ProduceRefusal> {
        // `ClientFromZero` makes the partition refuse an unknown producer that does not start at sequence 0.
        // Producers without acks=all tolerate lost batches, so a sequence gap does not matter for them.
        let origin = if self.progress.acks == -1 { Origin::ClientFromZero } else { Origin::Client };
        let refusal = match self.append(hosted, topic, partition, origin) {
            Ok(appended) => return Ok(appended),
            Err(refusal) => self.resolve_refusal(refusal, topic, partition),
        };
        if refusal.code != ErrorCode::UNKNOWN_PRODUCER_ID {
            return Err(refusal);
        }
        // With KIP-890, each transaction has its own epoch and starts at sequence 0, so a batch must be
        // missing.
        let replica = hosted.and_then(|hosted| hosted.partition(partition.index));
        let begins_transaction =
            replica.is_some_and(|replica| self.progress.verified.contains_key(replica.name()));
        if begins_transaction && adds_partitions(self.ctx.api_version) {
            return Err(ProduceRefusal { code: ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ..refusal });
        }
        // An earlier batch on this connection was refused, but not remembered (see `resolve_refusal`). If
        // this batch followed it and were appended, the client would consider the earlier one written too.
        if self.ctx.now.0 < self.ctx.client.unknown_refusals_until.load(Ordering::Relaxed) {
            return Err(ProduceRefusal::no_memory());
        }
        // Nothing shows that a batch is missing, so accept any first sequence number.
        self.append(hosted, topic, partition, Origin::Client)
            .map_err(|refusal| self.resolve_refusal(refusal, topic, partition))
    }

    /// Remembers a refusal, and returns the one that the client gets. If the batch was refused for a sequence
    /// gap that an earlier refusal has caused, that is the earlier batch's error.
    fn resolve_refusal(
        &self,
        refusal: ProduceRefusal,
        (id, name): (TopicId, &TopicName),
        partition: &PartitionProduceData,
    ) -> ProduceRefusal {
        let mut recent_refusals = self.appender.recent_refusals.lock();
        let can_flood = refusal.lacks_memory || refusal.code == ErrorCode::POLICY_VIOLATION;
        if can_flood && recent_refusals.is_half_full(self.ctx.now) {
            // Producers that are refused for lack of memory, or that keep writing to mirror topics, must not
            // fill the table that the refusals of other producers need. Record only that this connection has
            // had such a refusal, so that `append_partition` does not accept a gap from it for a while.
            let until = self.ctx.now.plus(RecentRefusals::REMEMBERED_MS);
            self.ctx.client.unknown_refusals_until.store(until.0, Ordering::Relaxed);
            return refusal;
        }
        // Truncate a huge topic name, because it is copied for each partition. The truncated name is still
        // too long to be that of any topic.
        let name = &name.as_str()[..name.floor_char_boundary(2 * MAX_TOPIC_NAME)];
        let stream = || BatchStream {
            connection: self.ctx.connection,
            topic: (id, name.into()),
            partition: partition.index,
        };
        let header = partition.records.as_deref().and_then(|batch| BatchHeader::parse(batch).ok());
        let Some(header) = header.filter(|header| header.records_count > 0) else { return refusal };
        let code = recent_refusals.error_for(
            self.ctx.now,
            stream,
            &(&header).into(),
            refusal.code,
            refusal.epoch_if_no_appends,
        );
        ProduceRefusal { code, ..refusal }
    }

    /// Appends the batch after the same checks as in Kafka. The order of the checks decides the error.
    fn append(
        &self,
        hosted: Option<&HostedTopic>,
        (id, name): (TopicId, &TopicName),
        partition: &PartitionProduceData,
        origin: Origin,
    ) -> Result<AppendResult, ProduceRefusal> {
        let replica = hosted.and_then(|hosted| hosted.partition(partition.index));
        let Some(replica) = replica else {
            let image = self.appender.replicas.image();
            let topic = TopicRef::new(uses_ids(self.ctx.api_version), id, name);
            return Err(ProduceRefusal::code(topic.not_hosted_error(&image, partition.index)));
        };
        let Some(records) = &partition.records else {
            return Err(ProduceRefusal::code(ErrorCode::INVALID_RECORD));
        };
        check_format(records, self.ctx.api_version).map_err(|refusal| {
            debug!("{}: refused a batch: {}", replica.name(), refusal.message);
            ProduceRefusal::code(refusal.code)
        })?;
        if !matches!(self.progress.acks, -1..=1) {
            return Err(ProduceRefusal::code(ErrorCode::INVALID_REQUIRED_ACKS));
        }
        protected::check(self.ctx, &replica.name().topic).map_err(ProduceRefusal::code)?;
        if is_owned_by_registry(&self.appender.replicas, &replica.name().topic) {
            let message = Some("Only the schema registry writes to this topic. Use its HTTP API".to_owned());
            return Err(ProduceRefusal {
                message,
                ..ProduceRefusal::code(ErrorCode::INVALID_TOPIC_EXCEPTION)
            });
        }
        if let Some(Err(error)) = self.progress.verified.get(replica.name()) {
            return Err(transaction::refusal(*error, self.ctx.api_version));
        }
        let options = AppendOptions {
            acks: self.progress.acks,
            origin,
            version: self.ctx.api_version,
            frame: self.progress.frame.as_ref(),
            leader_epoch: None,
        };
        self.append_checked(replica, records, &options).map_err(|refusal| {
            // Postpone the batch, at most once, if the disk hangs and the producer has nowhere else to write.
            if refusal.code == ErrorCode::KAFKA_STORAGE_ERROR
                && self.wait_result.is_none()
                && replica.awaits_disk()
            {
                return ProduceRefusal::code(ErrorCode::OPERATION_NOT_ATTEMPTED);
            }
            // A partition can come to need a new transaction verification while the request waits, for
            // example after a leader election. That is not the producer's mistake, so return a retriable
            // error, and the retry will be verified.
            let is_unverified = refusal.code == ErrorCode::INVALID_TXN_STATE && is_transactional(records);
            if is_unverified { ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER) } else { refusal }
        })
    }
}

fn refusal_response(index: i32, refusal: ProduceRefusal) -> PartitionProduceResponse {
    let errors = refusal.record_errors.into_iter().map(|(at, message)| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(at)
            .with_batch_index_error_message(message.map(StrBytes::from_string))
    });
    partition_error(index, refusal.code)
        .with_log_start_offset(refusal.log_start)
        .with_error_message(refusal.message.map(StrBytes::from_string))
        .with_record_errors(errors.collect())
}

/// Removes duplicate partitions. As in Kafka, the last batch wins, at the position of the first.
fn last_of_each(partitions: Vec<PartitionProduceData>) -> Vec<PartitionProduceData> {
    let mut seen = HashSet::new();
    if partitions.len() < 2 || partitions.iter().all(|partition| seen.insert(partition.index)) {
        return partitions;
    }
    merge_repeats(partitions, |partition| partition.index, |first, last| *first = last)
}
