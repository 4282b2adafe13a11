//! Runs *cores*, which are pure state machines that keep their state in a log. The leader decides on a
//! command, the log stores the resulting records, and the response is sent once these records can no longer
//! be lost.
//!
//! This crate does no I/O, reads no clock and draws no random numbers. A driver passes commands in, appends
//! the records of each decision, reports what the log has accepted and committed, and sends the responses.
//!
//! There are two runners. They share the leader's logic, [`Core`], and differ in what happens on a node that
//! is not the leader:
//!
//! - [`Shard`] runs a [`Coordinator`] on one partition of an internal topic. A broker that loses the
//!   partition drops the state, and the next leader loads it from the log.
//! - [`Replicated`] runs a [`StateMachine`] on the metadata quorum. Followers apply committed records too, so
//!   the state outlives leadership.

mod audit;
mod leader;
mod replicated;
mod request;
mod shard;
mod timers;

pub use audit::AuditLine;
pub use leader::{Core, DecisionOf};
pub use replicated::{Replicated, StateMachine};
pub use request::{CoreRequest, CoreTypes};
pub use shard::{AppendFailure, Coordinator, Marker, RecordError, Shard, ShardState, Transactional};
pub use timers::TimerQueue;

use ottla_types::Millis;

/// Identifies the client that waits for a response. The driver chooses the number, and maps it to the
/// client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// Time and randomness for one decision.
pub struct Ctx<'a> {
    /// Monotonic clock in milliseconds, for timeouts and sessions.
    pub now: Millis,
    /// Wall clock in milliseconds since the epoch, for timestamps in records.
    pub wall: Millis,
    /// The earliest wall clock time that could be correct, for expiry. It lags behind `wall` while the nodes'
    /// clocks are unconfirmed or disagree.
    pub earliest: Millis,
    /// Random numbers for ids. The log contains the ids, so a replay needs no random numbers.
    pub rng: &'a mut dyn FnMut() -> u64,
}

impl Ctx<'_> {
    /// Returns 128 random bits for an id.
    pub fn random_u128(&mut self) -> u128 {
        (u128::from((self.rng)()) << 64) | u128::from((self.rng)())
    }
}

/// Records to log as one atomic batch, and responses to send once these records and all earlier ones are
/// durable.
///
/// A decision can carry the response to an earlier command. For example, a JoinGroup request gets its
/// response only when the rebalance ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<R, A> {
    /// The records, in order.
    pub records: Vec<R>,
    /// The responses, each with its requester.
    pub responses: Vec<(RequestToken, A)>,
}

impl<R, A> Decision<R, A> {
    /// Returns a decision without records or responses.
    pub fn nothing() -> Self {
        Self { records: Vec::new(), responses: Vec::new() }
    }

    /// Returns a decision with a response but no records. The response still waits for the records of earlier
    /// decisions.
    pub fn answer(to: RequestToken, response: A) -> Self {
        Self { records: Vec::new(), responses: vec![(to, response)] }
    }

    /// Returns a decision with records, and one response to send once they are durable.
    pub fn with(records: Vec<R>, to: RequestToken, response: A) -> Self {
        Self { records, responses: vec![(to, response)] }
    }
}
