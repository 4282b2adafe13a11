//! Holds back the responses of a log's leader until the records that they depend on are committed.
//!
//! The controller and the coordinators are written as a [`Core`]: decision logic without I/O, whose state is
//! stored in a replicated log. The code that does the I/O for a core is its *driver*. A command passes
//! through these stages:
//!
//! 1. The core *decides*, which yields records and responses.
//! 2. The log *accepts* (appends) the records. [`Leader::accept`] applies them to the core at once, so that
//!    the next command need not wait for replication, and queues the responses.
//! 3. The log *commits* the records. Only now does [`Leader::poll_response`] release the responses, so that
//!    no client sees state that a failover could lose.
//!
//! A read writes no record, so a deposed leader could answer it from stale state. If that is not acceptable,
//! the response stays *unconfirmed* until the log accepts another record, and then waits for that record's
//! commit, which proves that this node was still the leader after the read.

use std::collections::VecDeque;

use ottla_types::Millis;

use crate::{Ctx, Decision, RequestToken};

/// A decision of the core `C`.
pub type DecisionOf<C> = Decision<<C as Core>::Record, <C as Core>::Response>;

/// Rules that run on the leader of a log and decide on commands.
pub trait Core {
    /// A client's request, or an event of a timer.
    type Command;
    /// One record of the log.
    type Record;
    /// The response to a command.
    type Response;

    /// Decides on one command. This cannot fail, because a rejection is also a response.
    ///
    /// Only [`accept`](Self::accept) changes the state that the log's records describe.
    fn decide(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, command: Self::Command) -> DecisionOf<Self>;

    /// Applies records that the log accepted.
    fn accept(&mut self, records: &[Self::Record]);

    /// Returns when [`due`](Self::due) must be called next.
    fn deadline(&self) -> Option<Millis>;

    /// Returns the commands whose timers have expired. The driver submits each one.
    fn due(&mut self, now: Millis) -> Vec<Self::Command>;
}

/// The core on the leader, and the responses that wait until their records are committed.
///
/// A position is a count of the log's records. A response may depend on any record that was accepted before
/// it, so it waits until all of those are committed.
pub(crate) struct Leader<C: Core> {
    pub(crate) core: C,
    accepted: u64,
    committed: u64,
    waiting: VecDeque<PendingResponse<C::Response>>,
    /// Responses to reads that also wait for a future record, whose commit proves that this node is still the
    /// leader.
    unconfirmed: VecDeque<PendingResponse<C::Response>>,
}

struct PendingResponse<A> {
    /// Position up to which the log must be committed before the response is sent.
    position: u64,
    /// Time after which the requester gets an error instead.
    deadline: Millis,
    to: RequestToken,
    response: A,
}

impl<C: Core> Leader<C> {
    /// Returns the state of a new leader. All records of the log, up to `position`, are committed.
    pub(crate) fn new(core: C, position: u64) -> Self {
        let waiting = VecDeque::new();
        let unconfirmed = VecDeque::new();
        Self { core, accepted: position, committed: position, waiting, unconfirmed }
    }

    /// Returns the position after the last accepted record.
    pub(crate) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// Returns the position up to which all records are committed.
    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    /// True if all accepted records are committed.
    pub(crate) fn is_committed(&self) -> bool {
        self.committed >= self.accepted
    }

    /// Applies a decision whose records the log accepted. The decision's responses wait until `deadline` at
    /// most.
    pub(crate) fn accept(&mut self, decision: DecisionOf<C>, deadline: Millis) {
        self.core.accept(&decision.records);
        self.accepted += decision.records.len() as u64;
        let position = self.accepted;
        if !decision.records.is_empty() {
            // The commit of the first new record will confirm the reads that were waiting for one.
            self.waiting.append(&mut self.unconfirmed);
        }
        debug_assert!(
            self.waiting.back().is_none_or(|last| last.position <= position),
            "answers wait in the order of the log"
        );
        debug_assert!(
            self.unconfirmed.front().is_none_or(|first| first.position == position + 1),
            "only the next record confirms a read"
        );
        self.waiting.extend(pending(decision.responses, position, deadline));
    }

    /// Holds responses back until the next record is committed, or until `deadline`. This prevents stale
    /// reads, because a deposed leader cannot commit that record.
    pub(crate) fn hold_until_confirmed(
        &mut self,
        responses: Vec<(RequestToken, C::Response)>,
        deadline: Millis,
    ) {
        self.unconfirmed.extend(pending(responses, self.accepted + 1, deadline));
    }

    /// True if responses are waiting for a record that the log has not accepted yet.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Takes the responses that wait for a record that the log has not accepted yet.
    pub(crate) fn take_unconfirmed(&mut self) -> Vec<(RequestToken, C::Response)> {
        self.unconfirmed.drain(..).map(|pending| (pending.to, pending.response)).collect()
    }

    /// Records that the log has committed all records before `position`.
    pub(crate) fn commit(&mut self, position: u64) {
        self.committed = self.committed.max(position);
    }

    /// Takes the next response whose records are committed, in the order of the decisions.
    pub(crate) fn poll_response(&mut self) -> Option<(RequestToken, C::Response)> {
        let committed = self.committed;
        pop_if(&mut self.waiting, |first| first.position <= committed)
    }

    /// Takes the next response whose deadline has passed.
    pub(crate) fn poll_overdue(&mut self, now: Millis) -> Option<(RequestToken, C::Response)> {
        let is_overdue = |first: &PendingResponse<C::Response>| first.deadline <= now;
        pop_if(&mut self.waiting, is_overdue).or_else(|| pop_if(&mut self.unconfirmed, is_overdue))
    }

    /// Returns the time at which the next waiting response times out.
    pub(crate) fn overdue_at(&self) -> Option<Millis> {
        self.waiting.front().into_iter().chain(self.unconfirmed.front()).map(|first| first.deadline).min()
    }
}

fn pending<A>(
    responses: Vec<(RequestToken, A)>,
    position: u64,
    deadline: Millis,
) -> impl Iterator<Item = PendingResponse<A>> {
    responses.into_iter().map(move |(to, response)| PendingResponse { position, deadline, to, response })
}

fn pop_if<A>(
    queue: &mut VecDeque<PendingResponse<A>>,
    ready: impl FnOnce(&PendingResponse<A>) -> bool,
) -> Option<(RequestToken, A)> {
    queue.pop_front_if(|first| ready(first)).map(|first| (first.to, first.response))
}
