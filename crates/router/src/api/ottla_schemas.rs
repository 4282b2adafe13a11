//! OttlaSchemas: lets Ottla's built-in schema registry read and write the topic `_schemas`. This is a private
//! API.
//!
//! Several nodes may run a registry, and they all store their schemas in partition 0 of that topic. A
//! registry sends this request to the partition's leader, with one of these actions:
//!
//! - `Read` returns the committed batches from an offset on, and waits if there are none yet.
//! - `FindEnd` returns the offset up to which the registry must read to have all acknowledged records.
//! - `Append` is a compare-and-append: the batch is written only if the log ends at the offset that the
//!   sender expects, so that a registry cannot write without having read the records of all others. Otherwise
//!   the error is OFFSET_OUT_OF_RANGE. After REQUEST_TIMED_OUT, the batch may still be committed. Any other
//!   error guarantees that the batch is not in the log.
//! - `CheckGroup` goes to a group coordinator instead. It checks that the group through which Confluent
//!   Schema Registry and Karapace elect their leader is empty, because members would mean that such a
//!   registry is still running.
//!
//! Ordinary clients must not write to the topic while registries use it, but its leader may run no registry
//! itself. Each `Append` therefore *claims* the topic, which makes this broker refuse other writers for
//! [`CLAIM_MS`]. An `Append` without a batch does nothing else.
//!
//! Every broker serves this API, but only on the inter-broker listener. The sender needs an explicit grant of
//! ClusterAction on the cluster: `allow.everyone.if.no.acl.found` is not enough.

use futures::{FutureExt as _, future::BoxFuture};
use ottla_config::SchemaRegistryConfig;
use ottla_coordinator_manager::groups::DescribeGroup;
use ottla_membership::internal_topic::{LeaderRead, ReadPosition, check_position, wait_for_records};
use ottla_net::blocking::block_in_place;
use ottla_records::BatchHeader;
use ottla_replica_core::PartitionView;
use ottla_replica_manager::{FetchIsolation, LongPoll, PendingAck, Replica};
use ottla_types::Offset;
use tokio::time::Instant;

use crate::prelude::*;

/// Maximum time that a read waits for records, or an append for the in-sync replicas, before the response is
/// sent.
const WAIT: Duration = Duration::from_secs(10);
/// Duration of a claim in milliseconds. After it expires, clients may write to the topic again, unless this
/// broker runs a registry.
const CLAIM_MS: i64 = 15_000;
/// A read adds no further batch once it has this many bytes. The next read returns the remainder.
const READ_BYTES: usize = 512 << 10;

type SchemasResult = Result<OttlaSchemasResponse, ErrorCode>;

/// Serves the requests of schema registries, including the one on this node.
#[derive(Clone)]
pub struct OttlaSchemas {
    /// This broker's replicas.
    pub replicas: Arc<ReplicaManager>,
    /// This broker's group coordinators.
    pub groups: Arc<Coordinators>,
    /// Name of the inter-broker listener. Requests on other listeners are refused.
    pub listener: Arc<str>,
}

impl Handler for OttlaSchemas {
    type Request = OttlaSchemasRequest;
    type Response = OttlaSchemasResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        if ctx.allows(Operation::ClusterAction, Resource::CLUSTER) && ctx.is_broker() {
            return Authorization::Pass;
        }
        Authorization::refuse(refusal(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // This check cannot be in `authorize`, which runs only on nodes with an authorizer.
        if *ctx.listener != *self.listener {
            return Reply::Now(refusal(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        Reply::later(self.clone().answer(request)).before_next_request()
    }
}

impl OttlaSchemas {
    /// Executes a request whose sender is already authorized.
    pub fn answer(self, request: OttlaSchemasRequest) -> BoxFuture<'static, OttlaSchemasResponse> {
        let result = async move {
            let action = SchemasAction::of(&request).ok_or(ErrorCode::INVALID_REQUEST)?;
            if action == SchemasAction::Append {
                self.replicas.claim_schemas(CLAIM_MS);
            }
            match action {
                SchemasAction::Append if request.batch.is_empty() => Ok(OttlaSchemasResponse::default()),
                SchemasAction::Read => read(&self.replica(&request)?, &request).await,
                SchemasAction::FindEnd => self.find_end(&*self.replica(&request)?),
                // Refuse idempotent batches, because no memory limit would account for their producer state.
                SchemasAction::Append if has_producer_id(&request.batch) => Err(ErrorCode::INVALID_RECORD),
                SchemasAction::Append => append(&self.replica(&request)?, &request).await,
                SchemasAction::CheckGroup => self.check_group().await,
            }
        };
        result.map(|result| result.unwrap_or_else(refusal)).boxed()
    }

    /// Returns this broker's replica of `_schemas`, after checking that the request's topic id belongs to
    /// that topic.
    fn replica(&self, request: &OttlaSchemasRequest) -> Result<Arc<Replica>, ErrorCode> {
        let id = TopicPartitionId { topic: TopicId(request.topic_id), partition: 0 };
        let replica = self.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let is_topic = &*replica.name().topic == SchemaRegistryConfig::TOPIC;
        if is_topic { Ok(replica) } else { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) }
    }

    /// Returns the offset up to which a registry must read to have all acknowledged records.
    fn find_end(&self, replica: &Replica) -> SchemasResult {
        // Once its session with the controller has expired, this broker may unknowingly have been replaced by
        // a leader with newer records. That is ruled out if it commits records without any other replica
        // (`commits_alone`), because only an unclean election could then choose another leader.
        let has_session = self.replicas.has_session();
        let view = check_position(replica, or_log_start(replica, ReadPosition::default()))?;
        if !has_session && !replica.commits_alone(view.leader_epoch) {
            return Err(ErrorCode::STALE_BROKER_EPOCH);
        }
        Ok(progress_response(&view, 0))
    }

    /// Fails with NON_EMPTY_GROUP if the group [`SchemaRegistryConfig::GROUP`] has members.
    async fn check_group(&self) -> SchemasResult {
        let id = SchemaRegistryConfig::GROUP;
        match self.groups.submit(id, DescribeGroup(id.into())).outcome().await? {
            Ok(group) if !group.members.is_empty() => Err(ErrorCode::NON_EMPTY_GROUP),
            _ => Ok(OttlaSchemasResponse::default()),
        }
    }
}

/// True if clients may not change the topic's records, because this broker or another one has a registry.
pub(super) fn is_owned_by_registry(replicas: &ReplicaManager, topic: &str) -> bool {
    topic == SchemaRegistryConfig::TOPIC
        && (replicas.config().schema_registry.is_on() || replicas.are_schemas_claimed())
}

fn has_producer_id(batch: &[u8]) -> bool {
    BatchHeader::parse(batch).is_ok_and(|header| header.has_producer_id())
}

fn refusal(code: ErrorCode) -> OttlaSchemasResponse {
    OttlaSchemasResponse { error_code: code.0, ..OttlaSchemasResponse::default() }
}

/// Returns a response without batches, in which `end` is above all acknowledged records.
fn progress_response(view: &PartitionView, next: Offset) -> OttlaSchemasResponse {
    // The previous leader may have acknowledged records beyond a new leader's high watermark, but they all
    // lie before the start of the new leader's epoch.
    let end = view.high_watermark.max(view.epoch_start);
    OttlaSchemasResponse { end, next, ..OttlaSchemasResponse::default() }
}

fn position(request: &OttlaSchemasRequest) -> ReadPosition {
    ReadPosition { next: request.offset, epoch: request.last_epoch }
}

/// Moves the position of a sender that has read nothing yet to the log start offset.
fn or_log_start(replica: &Replica, from: ReadPosition) -> ReadPosition {
    if from.next == 0 { ReadPosition { next: replica.view().log_start, ..from } } else { from }
}

/// Returns the batches from the sender's position on, waiting up to [`WAIT`] for new records.
async fn read(replica: &Arc<Replica>, request: &OttlaSchemasRequest) -> SchemasResult {
    wait_for_records(&[(replica.clone(), position(request))], WAIT).await;
    let from = or_log_start(replica, position(request));
    if from.next < replica.view().local_start {
        return read_remote(replica, from).await;
    }
    let read = LeaderRead::read(replica, from, READ_BYTES)?;
    Ok(OttlaSchemasResponse { batches: read.batches, ..progress_response(&read.view, read.next) })
}

/// Returns batches from remote storage, where another registry's topic may have its oldest records. If they
/// are not cached, waits up to [`WAIT`] for their download and returns none, so that the sender reads again.
async fn read_remote(replica: &Arc<Replica>, from: ReadPosition) -> SchemasResult {
    let view = block_in_place(|| check_position(replica, from))?;
    // Register before reading, so that the end of the download is not missed. The poll watches as a consumer
    // (`false`), and its byte threshold is too high for appends to end it.
    let download = LongPoll::new(usize::MAX);
    let _ = download.watch(replica, &view, false);
    let mut bytes = Vec::new();
    let mut next = from.next;
    block_in_place(|| -> Result<(), ErrorCode> {
        for batch in replica.read_batches(from.next, READ_BYTES, FetchIsolation::Uncommitted)? {
            bytes.extend_from_slice(&replica.load_batch(&batch)?.bytes);
            next = batch.header.next_offset();
        }
        Ok(())
    })?;
    if bytes.is_empty() {
        download.wait_until(Instant::now() + WAIT).await;
    }
    Ok(OttlaSchemasResponse { batches: bytes.into(), ..progress_response(&view, next) })
}

/// Appends the batch if the log ends at the sender's offset, and waits for the in-sync replicas.
async fn append(replica: &Arc<Replica>, request: &OttlaSchemasRequest) -> SchemasResult {
    // Within one leader epoch the log only grows, so this check is still valid when `append_at` takes the
    // lock.
    let view = check_position(replica, or_log_start(replica, position(request)))?;
    let code = match block_in_place(|| replica.append_at(&request.batch, view.leader_epoch, request.offset)) {
        Ok(pending_ack) => match PendingAck::wait_all(&[pending_ack], WAIT).await[0] {
            ErrorCode::NONE => ErrorCode::NONE,
            _ => ErrorCode::REQUEST_TIMED_OUT,
        },
        // A failed write may still have left the complete batch in the file, so report the outcome as
        // unknown.
        Err(ErrorCode::KAFKA_STORAGE_ERROR) => ErrorCode::REQUEST_TIMED_OUT,
        Err(code) => code,
    };
    // Return the log end offset, because the sender must read all records, including uncommitted ones, before
    // its next append.
    Ok(OttlaSchemasResponse { end: replica.view().log_end, ..refusal(code) })
}
