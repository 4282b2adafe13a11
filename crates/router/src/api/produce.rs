//! Produce (0), versions 3–13.
//!
//! Appends one batch per partition. `acks` decides when the response is sent:
//! - 0: never. An error closes the connection, because there is no other way to report it.
//! - 1: after the batch was written to the log file.
//! - -1: after every in-sync replica has the batch. If this broker is the only in-sync replica, the batch
//!   must be synced to disk, too. After `timeout_ms`, the response is REQUEST_TIMED_OUT.
//!
//! Other values get INVALID_REQUIRED_ACKS. Batches are normally appended before the handler returns, so the
//! log preserves the order of a connection's requests. A duplicate of one of the producer's last five batches
//! is not appended again, and the response has the offsets of the original.
//!
//! If a batch was refused, by this leader or by an earlier one, the producer's next batch arrives with a gap
//! in its sequence numbers. It then gets the same error as the first one ([`RecentRefusals`]), so that the
//! producer resends both in order. Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER for the second one.
//!
//! Versions: 0–2 are advertised but not served, because librdkafka before 2.11 probes for them (KAFKA-18659);
//! 3 has record batches and transactional ids; 5 adds the log start; 7 zstd (KIP-110); 8 record errors
//! (KIP-467); 9 is flexible; 10 adds the current leader and its address (KIP-951); 12 adds partitions to
//! transactions implicitly (KIP-890); 13 has topic ids (KIP-516).
//!
//! A request goes through these steps:
//!
//! 1. If it has the first batch of a transaction for a partition, the transaction coordinator verifies that
//!    the partition is part of the transaction ([`transaction`]).
//! 2. Each batch is appended, refused or postponed ([`appending`]). It is *postponed* if it refers to a
//!    schema that this broker does not know yet ([`schemas`]), or if its disk hangs and no other broker can
//!    take over the partition.
//! 3. The postponed batches are tried once more after a wait ([`postponed`]).
//! 4. With acks=-1, the response waits for the in-sync replicas.
//!
//! If step 1 or 3 has to wait, the batches are appended after the handler has returned. To preserve the
//! order, the connection's next request then waits for the response.

use futures::FutureExt;
use ottla_codec::messages::{
    produce_request::PartitionProduceData,
    produce_response::{LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse},
};
use ottla_coordinator_manager::transactions::Transactions;
use ottla_net::{NextRequest, blocking::TimeSlice};
use ottla_records::{
    BatchRejection,
    validate::{self, is_transactional},
};
use ottla_replica_core::refused::RecentRefusals;
use ottla_replica_manager::{FrameRef, PendingAck};
use parking_lot::Mutex;

use self::{
    appending::Appending,
    postponed::Postponed,
    transaction::{PendingVerification, VerifiedPartitions},
};
use crate::{
    prelude::*,
    topics::{
        leader_hint::leader_hint,
        topic_ref::{TopicRef, take_refused},
    },
};

pub use self::schemas::SchemaChecks;

mod appending;
mod postponed;
mod protected;
mod schemas;
mod transaction;

/// Approximate memory in bytes that one batch needs while it waits for its acknowledgement.
const WAITING_BYTES: usize = 128;

/// Serves Produce.
pub(crate) struct Produce {
    appender: Arc<Appender>,
    transactions: Arc<Coordinators<Transactions>>,
}

/// Appends the batches of requests.
struct Appender {
    replicas: Arc<ReplicaManager>,
    schemas: Arc<dyn SchemaChecks>,
    recent_refusals: Mutex<RecentRefusals>,
}

/// The state of a request after each of its batches has been appended, refused or postponed.
struct ProduceProgress {
    acks: i16,
    /// The result of the coordinator's verification for each partition that a transaction writes to for the
    /// first time.
    verified: VerifiedPartitions,
    /// The buffer that holds the request. The tail cache (the in-memory cache of each log's newest batches)
    /// keeps the whole buffer alive while it caches any batch from it, and uses this handle to count the
    /// buffer once rather than once per batch. `None` once all batches are appended.
    frame: Option<FrameRef>,
    response: ProduceResponse,
    /// True if any batch was refused.
    failed: bool,
    /// Total size in bytes of the per-record error messages in the response.
    record_error_bytes: usize,
    /// Acknowledgements of the appended batches that have not succeeded yet.
    pending_acks: Vec<PendingAck>,
    /// For each entry of `pending_acks`, the positions of its topic and partition in the response.
    response_indexes: Vec<(usize, usize)>,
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
        Self {
            appender: Arc::new(Appender { replicas, schemas, recent_refusals: Mutex::default() }),
            transactions,
        }
    }

    /// Returns the reply to a request with postponed batches.
    fn reply_after_wait(&self, ctx: &RequestContext, progress: ProduceProgress) -> Reply<ProduceResponse> {
        let appender = self.appender.clone();
        let ctx = ctx.clone();
        if progress.acks == 0 {
            return Reply::NoneLater(
                async move { appender.resume(&ctx, progress).await.check_acks_zero() }.boxed(),
            );
        }
        Reply::later(async move { appender.resume(&ctx, progress).await.wait_for_acks(appender).await })
            .before_next_request()
    }
}

impl Handler for Produce {
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    const VERSIONS: RangeInclusive<i16> = 3..=13;
    const IS_LINEAR: bool = true;
    const ADVERTISED_FROM: i16 = 0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if let Some(id) = &request.transactional_id
            && has_transactional_records(request)
            && !ctx.allows(Operation::Write, Resource::transactional_id(id))
        {
            let code = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            if request.acks == 0 {
                return Authorization::Refuse(Reply::Close(acks_zero_close_reason(code)));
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
        let verification = match request_error(&request) {
            Some(error) => Err(error),
            None => PendingVerification::begin(&self.appender.replicas, ctx.api_version, &request),
        };
        let verification = match verification {
            Err((code, _)) if acks == 0 => return Reply::Close(acks_zero_close_reason(code)),
            Ok(Some(_)) if acks == 0 => {
                return Reply::Close("a transaction needs acks=all, not acks=0".into());
            }
            Err((code, message)) => return Reply::Now(refuse_all(request, code, message)),
            Ok(verification) => verification,
        };
        let mut verified = VerifiedPartitions::default();
        if let Some(verification) = verification {
            let transactions = self.transactions.clone();
            let mut verifying = async move { verification.finish(&transactions).await }.boxed();
            // The coordinator usually answers at once if it is on this broker and the client has added the
            // partitions.
            verified = match (&mut verifying).now_or_never() {
                Some(verified) => verified,
                None => {
                    let appender = self.appender.clone();
                    let ctx = ctx.clone();
                    return Reply::later(async move {
                        let progress = appender.append(&ctx, request, verifying.await);
                        appender.resume(&ctx, progress).await.wait_for_acks(appender).await
                    })
                    .before_next_request();
                }
            };
        }
        let mut progress = self.appender.append(ctx, request, verified);
        if !progress.postponed.batches.is_empty() {
            return self.reply_after_wait(ctx, progress);
        }
        if acks == 0 {
            return progress.check_acks_zero().map_or_else(Reply::Close, |()| Reply::None);
        }
        if progress.pending_acks.iter().all(|pending_ack| pending_ack.ready() == Some(ErrorCode::NONE)) {
            return Reply::Now(progress.response);
        }
        // Release the request's frame during the wait. Otherwise a slow follower of one partition could tie
        // up the request memory that all producers need.
        let retained_bytes =
            detach(&mut progress.response.responses) + progress.pending_acks.len() * WAITING_BYTES;
        // Consumers can read records before they are synced, so a slow sync must not hold back later
        // requests. A slow follower may do so, which limits the duplicates after an election.
        let is_replicated = progress.pending_acks.iter().all(PendingAck::is_replicated);
        let next = if is_replicated { NextRequest::WhileMemoryIsFree } else { NextRequest::AtOnce };
        Reply::later(progress.wait_for_acks(self.appender.clone())).holding(retained_bytes).with_next(next)
    }
}

impl Appender {
    /// Appends all batches of a request.
    fn append(
        &self,
        ctx: &RequestContext,
        request: ProduceRequest,
        verified: VerifiedPartitions,
    ) -> ProduceProgress {
        let progress = ProduceProgress {
            acks: request.acks,
            verified,
            frame: Some(FrameRef::new(ctx.frame_bytes)),
            response: ProduceResponse::default().with_responses(Vec::with_capacity(request.topic_data.len())),
            failed: false,
            record_error_bytes: 0,
            pending_acks: Vec::new(),
            response_indexes: Vec::new(),
            postponed: Postponed::default(),
            timeout: millis(request.timeout_ms),
            version: ctx.api_version,
            listener: Arc::clone(&ctx.listener),
        };
        let mut appending = Appending { appender: self, ctx, wait_result: None, progress };
        let slice = TimeSlice::begin();
        slice.for_each(request.topic_data, |topic| appending.append_topic(topic, &slice));
        appending.finish()
    }
}

/// Returns the reason for closing the connection of a producer with acks=0 whose batch has failed.
fn acks_zero_close_reason(code: ErrorCode) -> String {
    format!("a batch failed with {}, and acks=0 allows no response", code.name())
}

impl ProduceProgress {
    /// Returns the reason for closing the connection if a batch of a request with acks=0 has failed.
    fn check_acks_zero(&self) -> Result<(), String> {
        if !self.failed {
            return Ok(());
        }
        let partitions = self.response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let code = partitions.map(|partition| ErrorCode(partition.error_code)).find(|code| !code.is_ok());
        Err(acks_zero_close_reason(code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)))
    }

    /// Returns the response after all in-sync replicas have the batches.
    async fn wait_for_acks(self, appender: Arc<Appender>) -> ProduceResponse {
        let Self { mut response, pending_acks, response_indexes, .. } = self;
        let results = PendingAck::wait_all(&pending_acks, self.timeout).await;
        let failed = results.iter().any(|code| *code != ErrorCode::NONE);
        for ((topic, partition), code) in response_indexes.into_iter().zip(results) {
            response.responses[topic].partition_responses[partition].error_code = code.0;
        }
        if failed {
            add_leader_hints(&mut response, &appender.replicas.image(), self.version, &self.listener);
        }
        response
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

fn partition_error(index: i32, code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(code.0)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
}

/// Copies the topic names, so that they do not keep the request's frame in memory. Returns the memory size of
/// the topics in bytes.
fn detach(topics: &mut [TopicProduceResponse]) -> usize {
    let mut bytes = size_of_val(topics);
    for topic in topics {
        topic.name = TopicName(StrBytes::from_string(topic.name.as_str().to_owned()));
        bytes += topic.name.len() + size_of_val(&topic.partition_responses[..]);
    }
    bytes
}

/// Adds leaders and their addresses for partitions that other brokers lead (KIP-951).
fn add_leader_hints(response: &mut ProduceResponse, image: &Image, version: i16, listener: &str) {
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

/// Returns the error and message that fail the whole request, if any. As in Kafka, the first batch of any
/// partition can cause this, by having an unknown format or by being transactional in a request without a
/// transactional id.
fn request_error(request: &ProduceRequest) -> Option<(ErrorCode, Option<String>)> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|partition| partition.records.as_deref()).find_map(|records| {
        if let Some(BatchRejection { code, message, .. }) = validate::request_error(records) {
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
    let refused = |partition: &PartitionProduceData| {
        partition_error(partition.index, code).with_error_message(message.clone())
    };
    let topics = request.topic_data.into_iter().map(|topic| {
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partition_responses(topic.partition_data.iter().map(refused).collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}
