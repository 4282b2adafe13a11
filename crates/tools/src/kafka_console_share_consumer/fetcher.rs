//! Fetches the partitions that are assigned to `kafka-console-share-consumer` from all their leaders
//! concurrently.
//!
//! There is one share session (KIP-932) per leader. The caller alternates between [`Fetcher::next_response`]
//! and [`Fetcher::acknowledge`], and each [`Session`] goes through this cycle:
//!
//! 1. `next_response` moves the session from `idle` into a future in `in_flight`, which sends the session's
//!    pending acknowledgements and then fetches. The future is stored in the fetcher, so canceling
//!    `next_response` loses no request.
//! 2. When the response arrives, the session returns to `idle`, and the caller gets the records.
//! 3. The caller prints the records, and passes their *outcomes* (accept, release or reject) to
//!    `acknowledge`, which stores them in the idle session for the next step 1.
//!
//! The leaders are looked up at the start, when the assignment changes, and after a failed fetch. A session
//! whose broker no longer leads an assigned partition is closed in step 1, and then dropped.

use std::collections::{BTreeMap, BTreeSet};

use futures::{
    StreamExt as _,
    future::LocalBoxFuture,
    stream::{self, FuturesUnordered},
};
use ottla_types::NodeId;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    acquired::Acknowledgements,
    member::{Assignment, Member},
    session::{AcquireLimit, FetchedRecords, Partitions, Session},
};
use crate::{
    Exception, Result,
    console_consumers::{REQUEST_TIMEOUT, RETRY_BACKOFF, none_if_retriable},
    hints,
};

/// A session whose request has completed, with the result.
type CompletedFetch<'a> = (Session<'a>, Result<FetchedRecords>);

/// Manages one share session per leader. Each session has at most one request in flight.
pub(super) struct Fetcher<'a> {
    member: &'a Member<'a>,
    assignment: watch::Receiver<Assignment>,
    leaders: BTreeMap<NodeId, Partitions>,
    /// When to look up the leaders next. `None` while all leaders are known.
    next_lookup: Option<Instant>,
    /// Whether the user must still be told that this tool has caused the topic to be created: true if the
    /// topic did not exist before the first lookup, and no lookup has found it yet. `None` before the first
    /// lookup.
    is_topic_new: Option<bool>,
    idle: BTreeMap<NodeId, Session<'a>>,
    in_flight: FuturesUnordered<LocalBoxFuture<'a, CompletedFetch<'a>>>,
    /// Leaders whose sessions are in `in_flight`.
    busy: BTreeSet<NodeId>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(member: &'a Member<'a>, assignment: watch::Receiver<Assignment>) -> Self {
        Self {
            member,
            assignment,
            leaders: BTreeMap::new(),
            // Look up the topic without waiting for an assignment, because the lookup may have to create it.
            next_lookup: Some(Instant::now()),
            is_topic_new: None,
            idle: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Returns the next response, while following changes of the assignment and of leaders. The future can be
    /// canceled.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub(super) async fn next_response(&mut self, limit: AcquireLimit) -> Result<FetchedRecords> {
        loop {
            self.send(limit);
            let lookup = self.next_lookup;
            tokio::select! {
                // Poll the sessions first, so that their acknowledgements are sent before a lookup blocks
                // this task.
                biased;
                Some((session, fetched)) = self.in_flight.next() => {
                    if session.has_failed {
                        self.next_lookup.get_or_insert_with(Instant::now);
                    }
                    self.busy.remove(&session.leader);
                    self.idle.insert(session.leader, session);
                    return fetched;
                }
                _ = self.assignment.changed() => self.next_lookup = Some(Instant::now()),
                () = sleep_until(lookup.unwrap_or_else(Instant::now)), if lookup.is_some() => {
                    self.find_leaders().await?;
                }
            }
        }
    }

    /// Stores the outcomes for a leader's last response, to be sent with the next request to that leader.
    pub(super) fn acknowledge(&mut self, leader: NodeId, outcomes: Acknowledgements) {
        if let Some(session) = self.idle.get_mut(&leader) {
            session.pending_acks = outcomes;
        }
    }

    /// Sends the last outcomes and closes all sessions. This releases the records of unread responses.
    pub(super) async fn close(self) {
        let sessions =
            stream::iter(self.idle.into_values()).chain(self.in_flight.map(|(session, _)| session));
        sessions.for_each_concurrent(None, |mut session| async move { session.close().await }).await;
    }

    /// Starts the next request of each idle session, and creates sessions for new leaders.
    fn send(&mut self, limit: AcquireLimit) {
        let mut ready = std::mem::take(&mut self.idle);
        for leader in self.leaders.keys().filter(|leader| !self.busy.contains(*leader)) {
            ready.entry(*leader).or_insert_with(|| Session::new(self.member, *leader));
        }
        for (leader, mut session) in ready {
            let partitions = self.leaders.get(&leader).cloned();
            // An open session without partitions runs once more, to send its acknowledgements and close.
            if partitions.is_some() || session.is_open() {
                self.busy.insert(leader);
                self.in_flight.push(Box::pin(async move {
                    let fetched = session.next(partitions.unwrap_or_default(), limit).await;
                    (session, fetched)
                }));
            }
        }
    }

    /// Looks up the leaders of the assigned partitions, and schedules another lookup if some are still
    /// unknown.
    async fn find_leaders(&mut self) -> Result<()> {
        let Member { client, topic: name, .. } = *self.member;
        if self.is_topic_new.is_none() {
            self.is_topic_new = Some(hints::is_topic_missing(client, name).await.unwrap_or(false));
        }
        let topic = client.topic_once(name, None, REQUEST_TIMEOUT).await;
        let topic = none_if_retriable(topic.map_err(Exception::from))?;
        self.next_lookup = Some(Instant::now() + RETRY_BACKOFF);
        let Some(topic) = topic else { return Ok(()) };
        if self.is_topic_new == Some(true) {
            hints::report_created_topic(client, name).await;
            self.is_topic_new = Some(false);
        }
        let assignment = self.assignment.borrow();
        let assigned = assignment.get(&topic.id).map_or(&[][..], Vec::as_slice);
        let mut unknown: usize = assignment.values().map(Vec::len).sum();
        self.leaders.clear();
        for partition in
            topic.partitions.iter().filter(|one| one.leader >= 0 && assigned.contains(&one.index))
        {
            let of_leader = self.leaders.entry(partition.leader).or_default();
            of_leader.topic = topic.id;
            of_leader.indexes.push(partition.index);
            unknown = unknown.saturating_sub(1);
        }
        if unknown == 0 {
            self.next_lookup = None;
        }
        Ok(())
    }
}
