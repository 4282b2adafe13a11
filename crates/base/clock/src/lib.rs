//! A node's wall clock, which follows a large jump of the system clock only if other nodes agree (ADR 0049).
//!
//! [`ClockCorrector`] contains the rules, and [`NodeClock`] makes the corrected time available to all
//! components of a node.

mod corrector;
mod node_clock;
mod round;

pub use corrector::ClockCorrector;
pub use node_clock::NodeClock;
pub use round::{ClockOffset, ClockReading, ClockRound, Connectivity, TOLERANCE_MS};
