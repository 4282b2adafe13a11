//! Fetch (1), versions 4–18.
//!
//! Returns records starting at an offset. Partitions are read in request order. Batches are never split, and
//! the first one is returned even if it exceeds the limits (KIP-74). The offsets of a partition with an error
//! are -1.
//!
//! The response is sent immediately if `min_bytes` are available, if there is an error or a diverging epoch,
//! or if no partition is requested. It is also sent if a partition has more records than were read,
//! regardless of which limit ended the read. Otherwise the request waits up to `max_wait_ms` for more
//! records. The wait also ends when a requested topic is deleted or a requested partition moves to another
//! broker. A leader change ends it too, provided that the request has a leader epoch or a version before 11.
//!
//! Versions: 4 adds the isolation level; 5 the log start offset; 7 sessions (KIP-227); 9 leader epochs
//! (KIP-320); 11 the rack; 12 the last fetched epoch and diverging epochs (KIP-595), and is flexible; 13
//! topic ids (KIP-516); 15 the replica state (KIP-903); 16 the addresses of current leaders (KIP-951); 17 the
//! directory id; 18 the follower's high watermark (KIP-1166).
//!
//! With `replica.selector.class`, the leader redirects consumers to an in-sync replica in their rack
//! (KIP-392). From version 11 on, a follower serves consumers up to the high watermark that it knows. For an
//! offset outside its log, it returns OFFSET_OUT_OF_RANGE, and the consumer goes back to the leader. A
//! follower that has left the ISR sends consumers that have a rack back to the leader with
//! NOT_LEADER_OR_FOLLOWER. Brokers can fetch only from the leader, and only partitions of which they have a
//! replica.
//!
//! Reads of a backlog (records that were not written recently) are throttled: the response may be smaller
//! than its limits allow, and is delayed by up to half a second if its disk reads have slowed down producers
//! (docs/adr/0050).
//!
//! Records in remote storage are served from a cache (KIP-405). Their downloads run concurrently and outlive
//! the request. Unless other partitions have records, the request waits for the downloads for up to
//! `remote.fetch.max.wait.ms` or `max_wait_ms`, whichever is longer. A follower gets
//! OFFSET_MOVED_TO_TIERED_STORAGE instead.
//!
//! A request is handled in these steps:
//!
//! 1. `request` extracts the parameters and the partitions.
//! 2. The fetch session, if there is one, selects the partitions to read. Replicas report their changes to
//!    the session, so it can leave out those that have nothing new.
//! 3. `read` reads the partitions that the client is authorized for, and decides whether the result is
//!    enough.
//! 4. If it is not, the request waits for new records, and then repeats the read.
//! 5. `build_reply` charges the quota, updates the session and builds the response, which `reply` encodes.

mod build_reply;
#[cfg(test)]
mod cluster_tests;
mod preferred;
mod read;
mod reply;
mod request;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;
mod versions;
#[cfg(test)]
mod waiting_tests;

use ottla_config::MemoryPool;
use ottla_metrics::Metrics;
use ottla_net::blocking::block_in_place_if;
use ottla_replica_manager::{FetchIsolation, LongPoll};
use tokio::time::Instant;

use crate::{
    Charge,
    fetch_session::{
        ChangeWatch, FetchPlan, FetchSessions, Mode, PartitionKey, PartitionRequest, SessionLimits,
        SessionRequest,
    },
    prelude::*,
    topics::topic_ref::TopicRef,
};
use read::{PartitionRead, can_complete, is_loading, record_bytes, schedule_pauses};
use request::{authorize_partitions, partitions, refuse_isolation};

pub(crate) use preferred::RACK_AWARE;
pub(crate) use reply::{FetchReply, PartitionReply, TopicReply};

/// Maximum number of topics and partitions in a request that is served directly on a Tokio worker thread.
/// Most partitions have no new records and are cheap to read.
const MAX_INLINE_PARTITIONS: u32 = 2048;

/// Maximum number of partitions in a session for which a connection may have several requests waiting at
/// once.
const SMALL_SESSION: usize = 32;

/// Settings of [`Fetch`].
pub(crate) struct FetchOptions {
    /// `fetch.max.bytes`.
    pub(crate) max_bytes: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub(crate) session_slots: usize,
    /// Maximum memory of all sessions in bytes.
    pub(crate) session_bytes: usize,
    /// Random number, from which session ids are derived.
    pub(crate) seed: u64,
    /// True if `replica.selector.class` sends consumers to replicas in their rack.
    pub(crate) by_rack: bool,
    /// Receives the counts and the memory usage of fetch sessions.
    pub(crate) metrics: Arc<Metrics>,
}

/// Serves Fetch.
pub(crate) struct Fetch {
    shared: Arc<FetchContext>,
}

struct FetchContext {
    replicas: Arc<ReplicaManager>,
    sessions: FetchSessions,
    max_bytes: usize,
    /// True if consumers are sent to replicas in their rack.
    by_rack: bool,
}

/// The parameters of a request that apply to all its partitions.
#[derive(Clone, Debug)]
struct FetchParams {
    reader: FetchIsolation,
    /// Broker epoch of the follower; -1 before version 15.
    broker_epoch: i64,
    /// True if only the leader may serve the request.
    leader_only: bool,
    /// The consumer's rack, if replicas are selected by rack.
    rack: Option<StrBytes>,
    min_bytes: usize,
    max_bytes: usize,
    max_wait: Duration,
    uses_ids: bool,
    names_leaders: bool,
    listener: Arc<str>,
    session: SessionRequest,
    mode: Mode,
    /// True if the sender is a broker that fetches copies of batches which are corrupt in its own replica. It
    /// reads like a consumer, but is authorized like a follower.
    is_repair: bool,
    /// False for the first read of the request, and true for the reads after a wait.
    has_waited: bool,
    /// Charges the response to the consumer's quota. `None` without quotas, and for followers.
    charge: Option<Charge>,
}

impl FetchParams {
    fn topic<'a>(&self, key: &'a PartitionKey) -> TopicRef<'a> {
        TopicRef::new(self.uses_ids, key.topic_id, &key.topic)
    }
}

impl Fetch {
    #[must_use]
    pub(crate) fn new(replicas: Arc<ReplicaManager>, options: &FetchOptions) -> Self {
        let FetchOptions { max_bytes, session_slots, session_bytes, seed, by_rack, ref metrics } = *options;
        let full_check_interval_ms = replicas.full_check_interval_ms();
        let limits = SessionLimits { slots: session_slots, bytes: session_bytes, full_check_interval_ms };
        let sessions = FetchSessions::new(limits, seed, Arc::clone(&metrics.fetch_sessions));
        let shared = Arc::new(FetchContext { replicas, sessions, max_bytes, by_rack });
        metrics.memory.add(MemoryPool::FetchSessions.name(), &shared, |shared| shared.sessions.bytes());
        Self { shared }
    }
}

impl Handler for Fetch {
    type Request = FetchRequest;
    type Response = FetchReply;
    const VERSIONS: RangeInclusive<i16> = 4..=18;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        request.work_by_entries(MAX_INLINE_PARTITIONS)
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let params = self.shared.params(ctx, &request);
        // A small incremental request can cause reads of a large session.
        let is_large = is_large(self.shared.sessions.work(&params.session));
        block_in_place_if(is_large, || self.serve(ctx, request, params))
    }
}

/// True if reading this many partitions is too much work for a Tokio worker thread.
fn is_large(partitions: usize) -> bool {
    partitions > MAX_INLINE_PARTITIONS as usize
}

/// Returns a reply that is sent after the throttling delay `pause`.
fn delayed_reply(pause: Duration, reply: FetchReply) -> Reply<FetchReply> {
    if pause.is_zero() {
        return Reply::Now(reply);
    }
    let partitions: usize = reply.topics.iter().map(|topic| topic.partitions.len()).sum();
    let throttled = Reply::later(async move {
        tokio::time::sleep(pause).await;
        reply
    });
    // The memory budget for requests does not count the records of a delayed response, so allow only one such
    // response per connection.
    throttled.holding(partitions * size_of::<PartitionReply>()).before_next_request()
}

impl Fetch {
    /// Determines the partitions to read from the request and its session, authorizes and reads them, and
    /// then either responds or starts a long poll.
    fn serve(
        &self,
        ctx: &RequestContext,
        request: FetchRequest,
        mut params: FetchParams,
    ) -> Reply<FetchReply> {
        let shared = &self.shared;
        let unknown_isolation = !matches!(request.isolation_level, 0 | 1);
        let (requested, forgotten) = partitions(request);
        let image = shared.replicas.image();
        let refusal = unknown_isolation.then(|| refuse_isolation(&requested, &params.session));
        let FetchPlan { mode, partitions: requested, watch } =
            match shared.sessions.begin(&params.session, requested, &forgotten, &image) {
                Ok(begun) => begun,
                Err(code) => return Reply::Now(FetchReply::refused(code)),
            };
        params.mode = mode;
        // Authorize only the partitions to read. The session's other partitions have already passed this
        // check under the same ACLs.
        let allowed = (ctx.authorizer.is_some() && !params.is_repair)
            .then(|| authorize_partitions(ctx, &requested, &params, &image));
        let may_read = |at: usize| allowed.as_ref().is_none_or(|allowed| allowed[at].is_ok());
        // As in Kafka, an unknown isolation level is refused only if a requested partition exists and the
        // client may read it. The session continues.
        let exists = |key: &PartitionKey| {
            params.topic(key).find(&image).is_ok_and(|topic| topic.partition(key.partition).is_some())
        };
        if let Some(refusal) = refusal
            && requested.iter().enumerate().any(|(at, one)| may_read(at) && exists(&one.key))
        {
            return Reply::Now(refusal);
        }
        let reads = shared.read(&requested, allowed.as_deref(), &params, watch.as_ref());
        let has_no_partitions = requested.is_empty() && watch.is_none();
        if shared.wait_limit(&reads, &params).is_zero() || has_no_partitions || can_complete(&reads, &params)
        {
            let pause = schedule_pauses(&reads);
            return delayed_reply(pause, shared.reply(requested, reads, &params));
        }
        let began = Instant::now();
        let shared = Arc::clone(shared);
        let held_bytes = requested.capacity() * size_of::<PartitionRequest>();
        let has_large_session = params.mode.session().is_some_and(|session| session.size() > SMALL_SESSION);
        let reply = Reply::later(async move {
            params.has_waited = true;
            match shared.wait(requested, reads, watch, &params, began).await {
                Ok((requested, reads)) => {
                    block_in_place_if(is_large(requested.len()), || shared.reply(requested, reads, &params))
                }
                Err(code) => FetchReply::refused(code),
            }
        });
        // A waiting request holds memory in proportion to its session, but the memory budget counts only the
        // small incremental request. With a large session, allow only one waiting request per connection.
        if has_large_session {
            reply.holding(held_bytes).before_next_request()
        } else {
            reply.holding(held_bytes)
        }
    }
}

impl FetchContext {
    /// Returns how long the request may wait. The limit is extended for remote downloads if no records have
    /// been found yet.
    fn wait_limit(&self, reads: &[PartitionRead], params: &FetchParams) -> Duration {
        if !reads.iter().any(is_loading) || reads.iter().any(|one| record_bytes(one) > 0) {
            return params.max_wait;
        }
        params.max_wait.max(millis(self.replicas.config().remote.fetch_max_wait_ms))
    }

    /// Waits until enough records are available or the time from `wait_limit` has passed. Records that were
    /// already read are dropped during the wait, and read again afterwards.
    async fn wait(
        &self,
        mut requested: Vec<PartitionRequest>,
        mut reads: Vec<PartitionRead>,
        mut watched: Option<ChangeWatch>,
        params: &FetchParams,
        began: Instant,
    ) -> Result<(Vec<PartitionRequest>, Vec<PartitionRead>), ErrorCode> {
        loop {
            let deadline = began + self.wait_limit(&reads, params);
            let available_bytes: usize = reads.iter().map(record_bytes).sum();
            let poll = LongPoll::new(params.min_bytes.saturating_sub(available_bytes));
            let follower = matches!(params.reader, FetchIsolation::Follower(_));
            // Register with the session's list of changes, or with each replica if there is none. If
            // something has changed since the read, skip the wait.
            let mut is_unchanged =
                watched.as_ref().is_none_or(|watched| watched.changes.watch(&poll, watched.cursor));
            if watched.is_none() {
                for one in &reads {
                    if let (Some(replica), Ok(fetched)) = (&one.replica, &one.fetched) {
                        is_unchanged &= poll.watch(replica, &fetched.view, follower);
                    }
                }
            }
            drop(reads);
            let in_time = !is_unchanged || poll.wait_until(deadline).await;
            if let Some(session) = params.mode.session() {
                let (unread, now_watched) = session.partitions_to_reread()?;
                requested = unread;
                watched = Some(now_watched);
            }
            reads = self.read(&requested, None, params, watched.as_ref());
            if !in_time || can_complete(&reads, params) || began.elapsed() >= self.wait_limit(&reads, params)
            {
                return Ok((requested, reads));
            }
        }
    }
}
