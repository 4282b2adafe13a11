//! Fetch (1), versions 4–18.
//!
//! Returns records from an offset on. Partitions are read in the order of the request. Batches are always
//! whole, and the first one is returned even if it exceeds the limits (KIP-74). A partition with an error has
//! offsets -1.
//!
//! The response is sent at once if there are `min_bytes`, an error or a diverging epoch, or if no partition
//! is requested. It is also sent if a partition has more records than were read, whatever limit has ended the
//! read. Otherwise the request waits for more records, at most `max_wait_ms`. The wait also ends when a
//! requested topic is deleted, or when a requested partition moves to another broker. A new leader also ends
//! the wait, if the request has a leader epoch or a version before 11.
//!
//! Versions: 4 adds the isolation level; 5 the log start; 7 sessions (KIP-227); 9 leader epochs (KIP-320); 11
//! the rack; 12 the last fetched epoch and diverging epochs (KIP-595), and is flexible; 13 topic ids
//! (KIP-516); 15 the replica state (KIP-903); 16 the addresses of current leaders (KIP-951); 17 the directory
//! id; 18 the follower's high watermark (KIP-1166).
//!
//! With `replica.selector.class`, the leader sends consumers to an in-sync replica in their rack (KIP-392). A
//! follower serves consumers from version 11 on, up to the high watermark that it knows. For an offset
//! outside its log, the follower returns OFFSET_OUT_OF_RANGE, and the consumer returns to the leader. Outside
//! the in-sync set, it sends consumers with a rack back with NOT_LEADER_OR_FOLLOWER. Brokers can fetch only
//! from the leader, and only partitions of which they have a replica.
//!
//! A response with records of a backlog may be shorter than its limits allow. It also waits up to half a
//! second, if its reads have delayed producers (docs/adr/0050).
//!
//! Records in remote storage come from a cache (KIP-405). Their downloads run side by side, and outlive the
//! request. The request waits for them at least `remote.fetch.max.wait.ms`, unless other partitions have
//! records. A follower gets OFFSET_MOVED_TO_TIERED_STORAGE instead.

mod answer;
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

use std::{sync::Arc, time::Duration};

use ottla_codec::{StrBytes, messages::FetchRequest};
use ottla_config::MemoryPart;
use ottla_metrics::Metrics;
use ottla_net::{Work, blocking::block_in_place_if};
use ottla_replica_manager::{LongPoll, ReadAs, ReplicaManager};
use ottla_types::{ErrorCode, millis};
use tokio::time::Instant;

pub(crate) use preferred::RACK_AWARE;
use read::{Found, bytes, is_enough, is_loading, plan_rests};
pub(crate) use reply::{FetchReply, PartitionReply, TopicReply};
use request::{allowed, partitions, refuse_isolation};

use crate::{
    Authorization, Charge, Handler, RawRequest, Reply, RequestContext,
    fetch_session::{
        Begun, FetchSessions, Mode, PartitionKey, SessionLimits, SessionRequest, Wanted, Watched,
    },
    topics::topic_ref::TopicRef,
};

/// Maximum number of topics and partitions that a worker serves itself. Most have no new records, and cost
/// little.
const FEW_PARTITIONS: u32 = 2048;

/// Maximum number of partitions of a session whose waiting requests may overlap on a connection.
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
    /// Gets the numbers and the memory of fetch sessions.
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

/// The parts of a request that apply to all its partitions.
#[derive(Clone, Debug)]
struct Terms {
    reader: ReadAs,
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
    /// True for a broker that repairs its replica. It reads as a consumer, but with the permission of a
    /// follower.
    repairs: bool,
    /// False when the request arrives, true when it has waited.
    has_waited: bool,
    /// Counts the response for a consumer's quota. `None` without quotas, and for followers.
    charge: Option<Charge>,
}

impl Terms {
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
        metrics.memory.add(MemoryPart::FetchSessions.name(), &shared, |shared| shared.sessions.bytes());
        Self { shared }
    }
}

impl Handler for Fetch {
    type Request = FetchRequest;
    type Response = FetchReply;
    const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;

    fn work(&self, request: RawRequest<'_>) -> Work {
        request.work_by_entries(FEW_PARTITIONS)
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let terms = self.shared.terms(ctx, &request);
        // A small request can stand for a large session.
        let is_large = is_large(self.shared.sessions.work(&terms.session));
        block_in_place_if(is_large, || self.serve(ctx, request, terms))
    }
}

/// True if the work for this many partitions must leave the worker.
fn is_large(partitions: usize) -> bool {
    partitions > FEW_PARTITIONS as usize
}

/// Returns a reply that leaves after `rest`.
fn after(rest: Duration, reply: FetchReply) -> Reply<FetchReply> {
    if rest.is_zero() {
        return Reply::Now(reply);
    }
    let partitions: usize = reply.topics.iter().map(|topic| topic.partitions.len()).sum();
    let rested = Reply::later(async move {
        tokio::time::sleep(rest).await;
        reply
    });
    // The budget for requests does not count the records. So a connection may have only one such wait.
    rested.holding(partitions * size_of::<PartitionReply>()).before_next_request()
}

impl Fetch {
    fn serve(&self, ctx: &RequestContext, request: FetchRequest, mut terms: Terms) -> Reply<FetchReply> {
        let shared = &self.shared;
        let unknown_isolation = !matches!(request.isolation_level, 0 | 1);
        let (wanted, forgotten) = partitions(request);
        let image = shared.replicas.image();
        let refusal = unknown_isolation.then(|| refuse_isolation(&wanted, &terms.session));
        let Begun { mode, wanted, watched } =
            match shared.sessions.begin(&terms.session, wanted, &forgotten, &image) {
                Ok(begun) => begun,
                Err(code) => return Reply::Now(FetchReply::refused(code)),
            };
        terms.mode = mode;
        // The session's other partitions have passed this check before, under the same ACLs.
        let allowed =
            (ctx.authorizer.is_some() && !terms.repairs).then(|| allowed(ctx, &wanted, &terms, &image));
        let may_read = |at: usize| allowed.as_ref().is_none_or(|allowed| allowed[at].is_ok());
        // As in Kafka, an unknown isolation level is refused only if a requested partition exists and the
        // client may read it. The session continues.
        let exists = |key: &PartitionKey| {
            terms.topic(key).find(&image).is_ok_and(|topic| topic.partition(key.partition).is_some())
        };
        if let Some(refusal) = refusal
            && wanted.iter().enumerate().any(|(at, one)| may_read(at) && exists(&one.key))
        {
            return Reply::Now(refusal);
        }
        let found = shared.read(&wanted, allowed.as_deref(), &terms, watched.as_ref());
        let nothing = wanted.is_empty() && watched.is_none();
        if shared.patience(&found, &terms).is_zero() || nothing || is_enough(&found, &terms) {
            let rest = plan_rests(&found);
            return after(rest, shared.reply(wanted, found, &terms));
        }
        let began = Instant::now();
        let shared = Arc::clone(shared);
        let holds = wanted.capacity() * size_of::<Wanted>();
        let exceeds_request = terms.mode.session().is_some_and(|session| session.size() > SMALL_SESSION);
        let reply = Reply::later(async move {
            terms.has_waited = true;
            match shared.wait(wanted, found, watched, &terms, began).await {
                Ok((wanted, found)) => {
                    block_in_place_if(is_large(wanted.len()), || shared.reply(wanted, found, &terms))
                }
                Err(code) => FetchReply::refused(code),
            }
        });
        // The budget for requests counts only the small request. So a connection may have only one such wait.
        if exceeds_request { reply.holding(holds).before_next_request() } else { reply.holding(holds) }
    }
}

impl FetchContext {
    /// Returns the longest wait of a request. One without any record also waits for downloads.
    fn patience(&self, found: &[Found], terms: &Terms) -> Duration {
        if !found.iter().any(is_loading) || found.iter().any(|one| bytes(one) > 0) {
            return terms.max_wait;
        }
        terms.max_wait.max(millis(self.replicas.config().remote.fetch_max_wait_ms))
    }

    /// Waits for enough records, within the request's patience. Drops the records of the first read
    /// meanwhile.
    async fn wait(
        &self,
        mut wanted: Vec<Wanted>,
        mut found: Vec<Found>,
        mut watched: Option<Watched>,
        terms: &Terms,
        began: Instant,
    ) -> Result<(Vec<Wanted>, Vec<Found>), ErrorCode> {
        loop {
            let deadline = began + self.patience(&found, terms);
            let have: usize = found.iter().map(bytes).sum();
            let poll = LongPoll::new(terms.min_bytes.saturating_sub(have));
            let follower = matches!(terms.reader, ReadAs::Follower(_));
            let mut is_unchanged =
                watched.as_ref().is_none_or(|watched| watched.changes.watch(&poll, watched.mark));
            if watched.is_none() {
                for one in &found {
                    if let (Some(replica), Ok(fetched)) = (&one.replica, &one.fetched) {
                        is_unchanged &= poll.watch(replica, &fetched.view, follower);
                    }
                }
            }
            drop(found);
            let in_time = !is_unchanged || poll.until(deadline).await;
            if let Some(session) = terms.mode.session() {
                let (unread, now_watched) = session.again()?;
                wanted = unread;
                watched = Some(now_watched);
            }
            found = self.read(&wanted, None, terms, watched.as_ref());
            if !in_time || is_enough(&found, terms) || began.elapsed() >= self.patience(&found, terms) {
                return Ok((wanted, found));
            }
        }
    }
}
