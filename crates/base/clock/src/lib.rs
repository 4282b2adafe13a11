//! A node's wall clock, which follows a large jump of the system clock only if other nodes agree (ADR 0049).
//!
//! [`Keeper`] contains the rules, and [`NodeClock`] makes the corrected time available to all components of a
//! node.

mod keeper;
mod node_clock;
mod round;

pub use keeper::Keeper;
pub use node_clock::NodeClock;
pub use round::{Company, Origin, Reading, Round, TOLERANCE_MS};
