//! Runs pure cores that keep their state in a log. The leader decides on a command, and the log stores the
//! resulting records. The answer is sent when these records can no longer be lost.
//!
//! This crate does no I/O, reads no clock and draws no random number. A driver passes commands in and appends
//! the records of each decision. The driver also reports what the log accepted and committed, and sends the
//! answers.
//!
//! Two runners share the leader's part, [`Core`], and differ in what happens without leadership:
//!
//! - [`Shard`] runs a [`Coordinator`] on one partition of an internal topic. A broker that loses the
//!   partition drops the state, and the next leader loads it from the log.
//! - [`Replicated`] runs a [`Machine`] on the metadata quorum. Followers apply committed records too, so the
//!   state outlives leadership.

mod ask;
mod audit;
mod leader;
mod replicated;
mod shard;
mod timers;

pub use ask::{Ask, Rules};
pub use audit::AuditLine;
pub use leader::{Core, DecisionOf};
pub use replicated::{Machine, Replicated};
pub use shard::{Coordinator, Marker, RecordError, Refusal, Shard, ShardState, Transactional};
pub use timers::TimerQueue;

use ottla_types::Millis;

/// Identifies the client that waits for an answer. The driver chooses the number, and knows the client's
/// connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Time and randomness for one decision.
pub struct Ctx<'a> {
    /// Monotonic clock in milliseconds, for timeouts and sessions.
    pub now: Millis,
    /// Wall clock in milliseconds since the epoch, for timestamps in records.
    pub wall: Millis,
    /// The earliest wall clock time that may be true, for expiries. It lags while clocks are in doubt.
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

/// Records to log as one atomic batch, and answers to send when these records and all earlier ones are
/// durable.
///
/// A later decision can have the answer to an earlier command. For example, a JoinGroup request waits until
/// the rebalance ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<R, A> {
    /// The records, in order.
    pub records: Vec<R>,
    /// The answers, each with its requester.
    pub answers: Vec<(Token, A)>,
}

impl<R, A> Decision<R, A> {
    /// Returns a decision without records and answers.
    pub fn nothing() -> Self {
        Self { records: Vec::new(), answers: Vec::new() }
    }

    /// Returns a decision that only answers. The answer still waits for the records of earlier decisions.
    pub fn answer(to: Token, answer: A) -> Self {
        Self { records: Vec::new(), answers: vec![(to, answer)] }
    }

    /// Returns a decision with records, and one answer for when they are durable.
    pub fn with(records: Vec<R>, to: Token, answer: A) -> Self {
        Self { records, answers: vec![(to, answer)] }
    }
}
