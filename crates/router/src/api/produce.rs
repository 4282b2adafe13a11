//! Produce (0), versions 3–13.
//!
//! Appends one batch per partition. `acks` decides when the response is sent:
//! - 0: never. An error closes the connection, because there is no other way to report it.
//! - 1: after the batch was written to the log file.
//! - -1: after every in-sync replica has the batch. If this broker is the only in-sync replica, the batch
//!   must be synced to disk, too. After `timeout_ms`, the response is REQUEST_TIMED_OUT.
//!
//! Other values get INVALID_REQUIRED_ACKS. All batches are appended before the handler returns, so the log
//! has the order of a connection's requests. A duplicate of one of the producer's last five batches is not
//! appended, but the response has the offsets of the first copy.
//!
//! Sequence numbers are missing before a batch if the previous batch was refused, by this leader or by an
//! earlier one. Both batches then get the same error ([`Refused`]). Kafka returns
//! OUT_OF_ORDER_SEQUENCE_NUMBER for the second one.
//!
//! Versions: 0–2 are advertised but not served, because librdkafka before 2.11 probes for them (KAFKA-18659);
//! 3 has record batches and transactional ids; 5 adds the log start; 7 zstd (KIP-110); 8 record errors
//! (KIP-467); 9 is flexible; 10 adds the current leader and its address (KIP-951); 12 adds partitions to
//! transactions implicitly (KIP-890); 13 has topic ids (KIP-516).
//!
//! Before the first batch of a transaction, its coordinator has to confirm that the partition takes part
//! ([`transaction`]). If the answer takes time, the batches are appended after the handler has returned. The
//! connection's next request then waits for the response. The same holds for a schema that the broker does
//! not know yet ([`schemas`]).

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt;
use ottla_codec::{
    StrBytes,
    messages::{
        ProduceRequest, ProduceResponse, TopicName,
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::{
            BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
            TopicProduceResponse,
        },
    },
};
use ottla_coordinator_manager::{Coordinators, transactions::Transactions};
use ottla_metadata::Image;
use ottla_net::blocking::{TimeSlice, block_in_place_if};
use ottla_records::{
    BatchHeader, Refusal,
    validate::{self, check_format, is_transactional},
};
use ottla_replica_core::refused::{Refused, Stream};
use ottla_replica_manager::{
    AppendOptions, Appended, FrameRef, HostedTopic, ProduceRefusal, ReplicaManager, Ticket,
};
use ottla_security_core::acl::{Operation, Resource};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, MAX_TOPIC_NAME, TopicId, millis};
use parking_lot::Mutex;
use tracing::debug;

pub use self::schemas::SchemaChecks;
use self::{
    postponed::Postponed,
    transaction::{Joined, Joining, adds_partitions},
};
use crate::{
    Authorization, Handler, Reply, RequestContext,
    api::ottla_schemas::is_owned_by_registry,
    repeats::merge_repeats,
    text::wire,
    topics::leader_hint::leader_hint,
    topics::topic_ref::{TopicRef, take_refused},
};

mod postponed;
mod protected;
mod schemas;
mod transaction;

/// Size in bytes of a partition's records above which their append leaves the worker.
const LONG_APPEND: usize = 4 << 20;

/// Approximate memory in bytes that waits for the acknowledgement of one batch.
const WAITING_BYTES: usize = 128;

/// Bytes of reasons for invalid records in a response. Beyond them, further batches get only an error code.
/// The reason for a record can be a hundred times as long as the record.
const MAX_REASON_BYTES: usize = 1 << 20;

/// Serves Produce.
pub(crate) struct Produce {
    appender: Arc<Appender>,
    transactions: Arc<Coordinators<Transactions>>,
}

/// Appends the batches of requests.
struct Appender {
    replicas: Arc<ReplicaManager>,
    schemas: Arc<dyn SchemaChecks>,
    refused: Mutex<Refused>,
}

/// A request while its partitions are appended.
struct Appending<'a> {
    handler: &'a Appender,
    ctx: &'a RequestContext,
    /// The result of the wait of postponed batches. `None` before it.
    waited: Option<Result<(), String>>,
    written: Written,
}

/// A request whose batches are in the log, refused or postponed.
struct Written {
    acks: i16,
    /// The partitions that a transaction writes to for the first time.
    joined: Joined,
    /// `None` once all batches are appended.
    frame: Option<FrameRef>,
    response: ProduceResponse,
    failed: bool,
    /// Bytes of the response's reasons for invalid records.
    reason_bytes: usize,
    /// Pending acknowledgements.
    tickets: Vec<Ticket>,
    /// For each ticket, the positions of its topic and partition in the response.
    places: Vec<(usize, usize)>,
    postponed: Postponed,
    timeout: Duration,
    version: i16,
    listener: Arc<str>,
}

impl Produce {
    #[must_use]
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        transactions: Arc<Coordinators<Transactions>>,
        schemas: Arc<dyn SchemaChecks>,
    ) -> Self {
        Self { appender: Arc::new(Appender { replicas, schemas, refused: Mutex::default() }), transactions }
    }

    /// Returns the reply to a request with postponed batches.
    fn reply_after_wait(&self, ctx: &RequestContext, written: Written) -> Reply<ProduceResponse> {
        let appender = self.appender.clone();
        let ctx = ctx.clone();
        if written.acks == 0 {
            return Reply::NoneLater(
                async move { appender.resume(&ctx, written).await.unacknowledged() }.boxed(),
            );
        }
        Reply::later(async move { appender.resume(&ctx, written).await.acknowledged(appender).await })
            .before_next_request()
    }
}

impl Handler for Produce {
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 3..=13;
    const IS_LINEAR: bool = true;
    const ADVERTISED_FROM: i16 = 0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if let Some(id) = &request.transactional_id
            && has_transactional_records(request)
            && !ctx.allows(Operation::Write, Resource::transactional_id(id))
        {
            let code = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            if request.acks == 0 {
                return Authorization::Refuse(Reply::Close(without_response(code)));
            }
            let refused = std::mem::take(request);
            return Authorization::refuse(refuse_all(refused, code, None));
        }
        let image = self.appender.replicas.image();
        let by_id = uses_ids(ctx.api_version);
        let refused = take_refused(&mut request.topic_data, |topic| {
            let named = TopicRef::new(by_id, TopicId(topic.topic_id), &topic.name);
            named.check_uses(ctx, Operation::Write, &image, topic.partition_data.len())
        });
        let refuse = |(topic, code)| {
            refuse_all(ProduceRequest::default().with_topic_data(vec![topic]), code, None).responses
        };
        let mut refused: Vec<_> = refused.into_iter().flat_map(refuse).collect();
        detach(&mut refused);
        Authorization::without(refused, |response: &mut ProduceResponse, refused| {
            response.responses.extend(refused);
        })
    }

    fn handle(&self, ctx: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        let acks = request.acks;
        // As in Kafka, the response omits topics without partitions.
        request.topic_data.retain(|topic| !topic.partition_data.is_empty());
        let joining = match request_fault(&request) {
            Some(fault) => Err(fault),
            None => Joining::begin(&self.appender.replicas, ctx.api_version, &request),
        };
        let joining = match joining {
            Err((code, _)) if acks == 0 => return Reply::Close(without_response(code)),
            Ok(Some(_)) if acks == 0 => {
                return Reply::Close("a transaction needs acks=all, not acks=0".into());
            }
            Err((code, message)) => return Reply::Now(refuse_all(request, code, message)),
            Ok(joining) => joining,
        };
        let mut joined = Joined::default();
        if let Some(joining) = joining {
            let transactions = self.transactions.clone();
            let mut answer = async move { joining.finish(&transactions).await }.boxed();
            // The coordinator usually answers at once if it is on this broker and the client has added the
            // partitions.
            joined = match (&mut answer).now_or_never() {
                Some(joined) => joined,
                None => {
                    let appender = self.appender.clone();
                    let ctx = ctx.clone();
                    return Reply::later(async move {
                        let written = appender.append(&ctx, request, answer.await);
                        appender.resume(&ctx, written).await.acknowledged(appender).await
                    })
                    .before_next_request();
                }
            };
        }
        let mut written = self.appender.append(ctx, request, joined);
        if !written.postponed.batches.is_empty() {
            return self.reply_after_wait(ctx, written);
        }
        if acks == 0 {
            return written.unacknowledged().map_or_else(Reply::Close, |()| Reply::None);
        }
        if written.tickets.iter().all(|ticket| ticket.ready() == Some(ErrorCode::NONE)) {
            return Reply::Now(written.response);
        }
        // A slow follower of one partition must not keep the memory for requests from all producers.
        let holds = detach(&mut written.response.responses) + written.tickets.len() * WAITING_BYTES;
        Reply::later(written.acknowledged(self.appender.clone())).holding(holds)
    }
}

impl Appender {
    /// Appends all batches of a request.
    fn append(&self, ctx: &RequestContext, request: ProduceRequest, joined: Joined) -> Written {
        let written = Written {
            acks: request.acks,
            joined,
            frame: Some(FrameRef::new(ctx.frame_bytes)),
            response: ProduceResponse::default().with_responses(Vec::with_capacity(request.topic_data.len())),
            failed: false,
            reason_bytes: 0,
            tickets: Vec::new(),
            places: Vec::new(),
            postponed: Postponed::default(),
            timeout: millis(request.timeout_ms),
            version: ctx.api_version,
            listener: Arc::clone(&ctx.listener),
        };
        let mut appending = Appending { handler: self, ctx, waited: None, written };
        let slice = TimeSlice::begin();
        slice.for_each(request.topic_data, |topic| appending.topic(topic, &slice));
        appending.finish()
    }
}

/// Returns the reason for closing the connection of a producer with acks=0 whose batch has failed.
fn without_response(code: ErrorCode) -> String {
    format!("a batch failed with {}, and acks=0 allows no response", code.name())
}

impl Written {
    /// Returns the reason for closing the connection if a batch of a request with acks=0 has failed.
    fn unacknowledged(&self) -> Result<(), String> {
        if !self.failed {
            return Ok(());
        }
        let partitions = self.response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let code = partitions.map(|partition| ErrorCode(partition.error_code)).find(|code| !code.is_ok());
        Err(without_response(code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)))
    }

    /// Returns the response after all in-sync replicas have the batches.
    async fn acknowledged(self, appender: Arc<Appender>) -> ProduceResponse {
        let Self { mut response, tickets, places, .. } = self;
        let results = Ticket::wait_all(&tickets, self.timeout).await;
        let failed = results.iter().any(|code| *code != ErrorCode::NONE);
        for ((topic, partition), code) in places.into_iter().zip(results) {
            response.responses[topic].partition_responses[partition].error_code = code.0;
        }
        if failed {
            name_leaders(&mut response, &appender.replicas.image(), self.version, &self.listener);
        }
        response
    }
}

impl Appending<'_> {
    /// Appends to the partitions of a topic in order. Long work leaves the worker.
    fn topic(&mut self, topic: TopicProduceData, slice: &TimeSlice) {
        let TopicProduceData { name, topic_id, partition_data, .. } = topic;
        let id = TopicId(topic_id);
        let replicas = &self.handler.replicas;
        let hosted = TopicRef::new(uses_ids(self.ctx.api_version), id, &name).hosted(replicas);
        let mut partitions = Vec::with_capacity(partition_data.len());
        slice.for_each(last_of_each(partition_data), |partition| {
            let place = (self.written.response.responses.len(), partitions.len());
            partitions.push(self.respond(hosted.as_deref(), (id, &name), partition, place));
        });
        self.written.response.responses.push(
            TopicProduceResponse::default()
                .with_name(name)
                .with_topic_id(topic_id)
                .with_partition_responses(partitions),
        );
    }

    /// Appends or postpones a batch, and returns its part of the response, which belongs at `place`.
    fn respond(
        &mut self,
        hosted: Option<&HostedTopic>,
        topic: (TopicId, &TopicName),
        partition: PartitionProduceData,
        place: (usize, usize),
    ) -> PartitionProduceResponse {
        let index = partition.index;
        let is_long = partition.records.as_ref().is_some_and(|records| records.len() > LONG_APPEND);
        match block_in_place_if(is_long, || self.partition(hosted, topic, &partition)) {
            Ok(appended) => {
                if appended.ticket.ready() != Some(ErrorCode::NONE) {
                    self.written.places.push(place);
                    self.written.tickets.push(appended.ticket);
                }
                PartitionProduceResponse::default()
                    .with_index(index)
                    .with_base_offset(appended.base_offset)
                    .with_log_append_time_ms(appended.log_append_time)
                    .with_log_start_offset(appended.log_start)
            }
            Err(refusal) if refusal.code == ErrorCode::OPERATION_NOT_ATTEMPTED => {
                self.written.postponed.replicas.extend(hosted.and_then(|it| it.partition(index)).cloned());
                self.written.postponed.batches.push((place, partition));
                failed(index, refusal.code)
            }
            Err(mut refusal) => {
                self.written.failed = true;
                if self.written.reason_bytes > MAX_REASON_BYTES && !refusal.record_errors.is_empty() {
                    refusal.record_errors = Vec::new();
                    refusal.message = None;
                }
                let reasons = refusal.record_errors.iter().filter_map(|(_, reason)| reason.as_ref());
                self.written.reason_bytes += reasons.map(String::len).sum::<usize>();
                refusal_response(index, refusal)
            }
        }
    }

    fn finish(self) -> Written {
        let Self { handler, ctx, mut written, .. } = self;
        if written.failed {
            name_leaders(&mut written.response, &handler.replicas.image(), ctx.api_version, &ctx.listener);
        }
        if written.postponed.batches.is_empty() {
            // The tail cache counts the frame while a pin exists.
            written.frame = None;
            written.joined = Joined::default();
        }
        written
    }

    /// Appends a batch. If this fails, the client may get the error of an earlier refused batch.
    ///
    /// If the partition does not know the producer, the batch may start with any sequence number. The batch
    /// is refused only if an earlier refusal shows that batches before it are missing.
    fn partition(
        &self,
        hosted: Option<&HostedTopic>,
        topic: (TopicId, &TopicName),
        partition: &PartitionProduceData,
    ) -> Result<Appended, ProduceRefusal> {
        // Producers without acks=all accept lost batches, so a gap does not matter.
        let origin = if self.written.acks == -1 { Origin::ClientFromZero } else { Origin::Client };
        let refusal = match self.append(hosted, topic, partition, origin) {
            Ok(appended) => return Ok(appended),
            Err(refusal) => self.explain(refusal, topic, partition),
        };
        if refusal.code != ErrorCode::UNKNOWN_PRODUCER_ID {
            return Err(refusal);
        }
        // Each transaction of a new client has its own epoch, which begins with sequence 0 (KIP-890). So a
        // batch is missing.
        let replica = hosted.and_then(|hosted| hosted.partition(partition.index));
        let begins_transaction =
            replica.is_some_and(|replica| self.written.joined.contains_key(replica.name()));
        if begins_transaction && adds_partitions(self.ctx.api_version) {
            return Err(ProduceRefusal { code: ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ..refusal });
        }
        // The client would count an earlier refused batch as written if this one were appended.
        if self.ctx.now.0 < self.ctx.client.unknown_refusals_until.load(Ordering::Relaxed) {
            return Err(ProduceRefusal::no_memory());
        }
        self.append(hosted, topic, partition, Origin::Client)
            .map_err(|refusal| self.explain(refusal, topic, partition))
    }

    /// Returns the refusal that the client gets, which may be that of an earlier batch.
    fn explain(
        &self,
        refusal: ProduceRefusal,
        (id, name): (TopicId, &TopicName),
        partition: &PartitionProduceData,
    ) -> ProduceRefusal {
        let mut known = self.handler.refused.lock();
        if refusal.lacks_memory && known.is_half_full(self.ctx.now) {
            // A flood of new producers must not displace the refusals of other producers.
            let until = self.ctx.now.plus(Refused::REMEMBERED_MS);
            self.ctx.client.unknown_refusals_until.store(until.0, Ordering::Relaxed);
            return refusal;
        }
        // Each partition gets a copy. The start of a huge name shows that no topic has it.
        let name = &name.as_str()[..name.floor_char_boundary(2 * MAX_TOPIC_NAME)];
        let stream = || Stream {
            connection: self.ctx.connection,
            topic: (id, name.into()),
            partition: partition.index,
        };
        let header = partition.records.as_deref().and_then(|batch| BatchHeader::parse(batch).ok());
        let Some(header) = header.filter(|header| header.records_count > 0) else { return refusal };
        let code =
            known.answer(self.ctx.now, stream, &(&header).into(), refusal.code, refusal.epoch_if_no_appends);
        ProduceRefusal { code, ..refusal }
    }

    /// Appends the batch after the same checks as in Kafka. The order of the checks decides the error.
    fn append(
        &self,
        hosted: Option<&HostedTopic>,
        (id, name): (TopicId, &TopicName),
        partition: &PartitionProduceData,
        origin: Origin,
    ) -> Result<Appended, ProduceRefusal> {
        let replica = hosted.and_then(|hosted| hosted.partition(partition.index));
        let Some(replica) = replica else {
            let image = self.handler.replicas.image();
            let topic = TopicRef::new(uses_ids(self.ctx.api_version), id, name);
            return Err(ProduceRefusal::code(topic.absent(&image, partition.index)));
        };
        let Some(records) = &partition.records else {
            return Err(ProduceRefusal::code(ErrorCode::INVALID_RECORD));
        };
        check_format(records, self.ctx.api_version).map_err(|refusal| {
            debug!("{}: refused a batch: {}", replica.name(), refusal.message);
            ProduceRefusal::code(refusal.code)
        })?;
        if !matches!(self.written.acks, -1..=1) {
            return Err(ProduceRefusal::code(ErrorCode::INVALID_REQUIRED_ACKS));
        }
        protected::check(self.ctx, &replica.name().topic).map_err(ProduceRefusal::code)?;
        if is_owned_by_registry(&self.handler.replicas, &replica.name().topic) {
            let message = Some("Only the schema registry writes to this topic. Use its HTTP API".to_owned());
            return Err(ProduceRefusal {
                message,
                ..ProduceRefusal::code(ErrorCode::INVALID_TOPIC_EXCEPTION)
            });
        }
        if let Some(Err(error)) = self.written.joined.get(replica.name()) {
            return Err(transaction::refusal(*error, self.ctx.api_version));
        }
        let options = AppendOptions {
            acks: self.written.acks,
            origin,
            version: self.ctx.api_version,
            frame: self.written.frame.as_ref(),
            leader_epoch: None,
        };
        self.append_checked(replica, records, &options).map_err(|refusal| {
            if refusal.code == ErrorCode::KAFKA_STORAGE_ERROR
                && self.waited.is_none()
                && replica.awaits_disk()
            {
                return ProduceRefusal::code(ErrorCode::OPERATION_NOT_ATTEMPTED);
            }
            // A partition can need a verification that it did not need when the request came, as after an
            // election. The producer has made no mistake then, and its retry is verified.
            let was_skipped = refusal.code == ErrorCode::INVALID_TXN_STATE
                && is_transactional(records)
                && !self.written.joined.contains_key(replica.name());
            if was_skipped { ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER) } else { refusal }
        })
    }
}

/// True if the version names topics by id.
fn uses_ids(version: i16) -> bool {
    version >= 13
}

/// True if the response names the current leader.
fn knows_leaders(version: i16) -> bool {
    version >= 10
}

fn failed(index: i32, code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(code.0)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
}

fn refusal_response(index: i32, refusal: ProduceRefusal) -> PartitionProduceResponse {
    let errors = refusal.record_errors.into_iter().map(|(at, message)| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(at)
            .with_batch_index_error_message(message.map(StrBytes::from_string))
    });
    failed(index, refusal.code)
        .with_log_start_offset(refusal.log_start)
        .with_error_message(refusal.message.map(StrBytes::from_string))
        .with_record_errors(errors.collect())
}

/// Copies the names, so that they do not keep the request's frame in memory. Returns the topics' bytes.
fn detach(topics: &mut [TopicProduceResponse]) -> usize {
    let mut bytes = size_of_val(topics);
    for topic in topics {
        topic.name = TopicName(StrBytes::from_string(topic.name.as_str().to_owned()));
        bytes += topic.name.len() + size_of_val(&topic.partition_responses[..]);
    }
    bytes
}

/// Adds leaders and their addresses for partitions that other brokers lead (KIP-951).
fn name_leaders(response: &mut ProduceResponse, image: &Image, version: i16, listener: &str) {
    if !knows_leaders(version) {
        return;
    }
    let ProduceResponse { responses, node_endpoints, .. } = response;
    for topic in responses {
        let named = TopicRef::new(uses_ids(version), TopicId(topic.topic_id), &topic.name);
        let Ok(known) = named.find(image) else { continue };
        let elsewhere = topic
            .partition_responses
            .iter_mut()
            .filter(|partition| partition.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        for partition in elsewhere {
            let Some(((leader, epoch), endpoint)) = leader_hint(image, known, partition.index, listener)
            else {
                continue;
            };
            partition.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(leader.into()).with_leader_epoch(epoch);
            if let Some(endpoint) = endpoint
                && !node_endpoints.iter().any(|known| known.node_id.0 == endpoint.node)
            {
                node_endpoints.push(
                    NodeEndpoint::default()
                        .with_node_id(endpoint.node.into())
                        .with_host(wire(&endpoint.host))
                        .with_port(endpoint.port)
                        .with_rack(endpoint.rack.as_deref().map(wire)),
                );
            }
        }
    }
}

/// Returns the error of the whole request, if there is one, and its message. As in Kafka, the first batch of
/// any partition can cause it: by an unknown format, or by a transaction that the request does not name.
fn request_fault(request: &ProduceRequest) -> Option<(ErrorCode, Option<String>)> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|partition| partition.records.as_deref()).find_map(|records| {
        if let Some(Refusal { code, message, .. }) = validate::request_fault(records) {
            return Some((code, (code != ErrorCode::UNKNOWN_SERVER_ERROR).then_some(message)));
        }
        let unnamed = request.transactional_id.is_none() && is_transactional(records);
        unnamed.then_some((ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, None))
    })
}

fn has_transactional_records(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|partition| partition.records.as_deref()).any(is_transactional)
}

fn refuse_all(request: ProduceRequest, code: ErrorCode, message: Option<String>) -> ProduceResponse {
    let message = message.map(StrBytes::from_string);
    let refused =
        |partition: &PartitionProduceData| failed(partition.index, code).with_error_message(message.clone());
    let topics = request.topic_data.into_iter().map(|topic| {
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partition_responses(topic.partition_data.iter().map(refused).collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}

/// Removes duplicate partitions. As in Kafka, the first position and the last batch count.
fn last_of_each(partitions: Vec<PartitionProduceData>) -> Vec<PartitionProduceData> {
    let mut seen = HashSet::new();
    if partitions.len() < 2 || partitions.iter().all(|partition| seen.insert(partition.index)) {
        return partitions;
    }
    merge_repeats(partitions, |partition| partition.index, |first, last| *first = last)
}
