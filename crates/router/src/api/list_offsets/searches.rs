//! Runs the searches by timestamp of one ListOffsets request (ADR 0071).
//!
//! The handler passes in a response in which every partition that needs a search has REQUEST_TIMED_OUT as a
//! placeholder. An *attempt* of a search either replaces the placeholder with its result, or finds that it
//! has to wait: for the memory that all searches share (see `memory.rs`), or for a download from remote
//! storage. The searches run in two phases:
//!
//! 1. [`Searches::run`] attempts each search once, synchronously in the handler, until [`INLINE_SEARCH_TIME`]
//!    is used up. If all of them finish, the response is sent immediately.
//! 2. [`Searches::finish`] runs the remaining ones in the reply's future. It waits for memory where
//!    necessary, and repeats the unfinished searches whenever one of their replicas signals a change, as it
//!    does when a download completes. At the deadline, the response is sent with the placeholders that are
//!    left.

use ottla_net::blocking::{TimeSlice, block_in_place};
use ottla_replica_manager::{DiskState, Isolation, LongPoll, OffsetQuery, Replica};
use ottla_types::LeaderEpoch;
use tokio::time::{Instant, timeout_at};

use super::{
    memory::{CONSOLE_MAX_BYTES, SearchMemory, SearchReservation},
    partition_response,
};
use crate::prelude::*;

/// Time for which searches run synchronously in the handler. The remaining ones run one at a time in the
/// reply's future, so that they are canceled when the connection closes.
const INLINE_SEARCH_TIME: Duration = Duration::from_millis(50);

/// The search in one partition.
pub(super) struct Search {
    /// Positions of the topic and the partition in the response.
    pub(super) response_index: (usize, usize),
    pub(super) replica: Arc<Replica>,
    pub(super) query: OffsetQuery,
    pub(super) isolation: Isolation,
    pub(super) leader_epoch: LeaderEpoch,
}

impl Search {
    /// Returns an empty reservation, which can be taken back while the replica's disk is offline or stalled.
    fn new_reservation<'a>(&self, memory: &'a SearchMemory) -> SearchReservation<'a> {
        let replica = self.replica.clone();
        SearchReservation::new(memory, move || {
            replica.is_offline() || replica.disk_state() >= DiskState::Stalled
        })
    }
}

/// What a search has to wait for.
enum Wait {
    /// A download from remote storage.
    Download,
    /// This many bytes of search memory.
    Memory(u32),
}

/// A response under construction. Partitions whose search has not finished have REQUEST_TIMED_OUT.
pub(super) struct Searches {
    pub(super) ctx: RequestContext,
    pub(super) response: ListOffsetsResponse,
    /// Deadline for all waits.
    pub(super) deadline: Instant,
}

impl Searches {
    /// Attempts the searches in the handler for up to [`INLINE_SEARCH_TIME`], and leaves the unfinished ones
    /// to the reply's future.
    pub(super) fn run(
        mut self,
        mut unfinished: Vec<Search>,
        memory: &Arc<SearchMemory>,
    ) -> Reply<ListOffsetsResponse> {
        let began = Instant::now();
        let mut downloads = 0;
        unfinished.retain(|search| {
            if began.elapsed() > INLINE_SEARCH_TIME {
                return true;
            }
            let wait = self.attempt(search, search.new_reservation(memory));
            downloads += usize::from(matches!(wait, Some(Wait::Download)));
            wait.is_some()
        });
        if unfinished.is_empty() {
            return Reply::Now(self.response);
        }
        let response_bytes: usize =
            self.response.topics.iter().map(|topic| size_of_val(&topic.partitions[..])).sum();
        let retained_bytes = response_bytes + size_of_val(&unfinished[..]);
        let is_remote = downloads == unfinished.len();
        let reply = Reply::later(self.finish(unfinished, memory.clone())).holding(retained_bytes);
        // A search on the local disk must not see records that later requests on this connection append, so
        // those requests wait for this response unless only downloads are left (ADR 0017).
        if is_remote { reply } else { reply.before_next_request() }
    }

    /// Retries the searches after each download, until all have a result or the deadline has passed.
    async fn finish(mut self, mut unfinished: Vec<Search>, memory: Arc<SearchMemory>) -> ListOffsetsResponse {
        loop {
            let poll = LongPoll::new(usize::MAX);
            let mut slice = TimeSlice::begin();
            for search in std::mem::take(&mut unfinished) {
                slice.yield_if_over().await;
                // Subscribe to the replica before the attempt, so that a download that completes after it
                // ends the wait below. `false` means as a consumer, not as a follower. The result can be
                // ignored, because the attempt sees any change that has already happened.
                let _ = poll.watch(&search.replica, &search.replica.view(), false);
                if self.attempt_waiting_for_memory(&search, &memory).await.is_some() {
                    unfinished.push(search);
                }
            }
            if unfinished.is_empty()
                || !poll.wait_until(self.deadline).await
                || Instant::now() >= self.deadline
            {
                return self.response;
            }
        }
    }

    /// Same as [`attempt`](Self::attempt), but waits for memory until the deadline.
    async fn attempt_waiting_for_memory(&mut self, search: &Search, memory: &SearchMemory) -> Option<Wait> {
        let mut reservation = search.new_reservation(memory);
        loop {
            let began = Instant::now();
            let wait = block_in_place(|| self.attempt(search, reservation));
            if let Some(charge) = &self.ctx.charge {
                charge.add_time(began.elapsed());
            }
            let Some(Wait::Memory(bytes)) = wait else { return wait };
            reservation = search.new_reservation(memory);
            if timeout_at(self.deadline, reservation.wait(bytes)).await.is_err() {
                return wait;
            }
        }
    }

    /// Puts the result of a search into the response, unless the search must wait.
    fn attempt(&mut self, search: &Search, mut reservation: SearchReservation<'_>) -> Option<Wait> {
        let Search { response_index, ref replica, query, isolation, leader_epoch } = *search;
        // Searches from Ottla's web console have a lower memory limit. Its connections are the only ones on
        // which `user` is set.
        let limit = if self.ctx.client.user.get().is_some() { CONSOLE_MAX_BYTES } else { usize::MAX };
        let mut try_reserve = |bytes| bytes <= limit && reservation.try_grow_to(bytes);
        let result = replica.list_offset_within(query, isolation, leader_epoch, &mut try_reserve);
        if let Some(bytes) = reservation.needed_bytes {
            return Some(Wait::Memory(bytes));
        }
        let partition = &mut self.response.topics[response_index.0].partitions[response_index.1];
        *partition = partition_response(partition.partition_index, result, self.ctx.api_version);
        // The replica returns this error while a download from remote storage is in progress.
        (result == Err(ErrorCode::REQUEST_TIMED_OUT)).then_some(Wait::Download)
    }
}
