//! The wall clock of a node, which takes a large step only if other nodes agree (ADR 0049).
//!
//! [`Keeper`] has the rules. [`NodeClock`] shows their result to all parts of a node.

mod keeper;
mod node_clock;
mod round;

pub use keeper::Keeper;
pub use node_clock::NodeClock;
pub use round::{Company, Origin, Reading, Round, TOLERANCE_MS};
