//! Communication between controllers: raft's messages, the search for a leader, and requests to become a
//! voter.

pub mod auto_join;
mod member;
pub mod transport;

pub use member::{Quorum, start_member, submit};
