//! The share coordinator (KIP-932), which stores the state of share partitions in `__share_group_state`.
//!
//! A share partition is one partition of a topic, as one group sees it. Its leader delivers the records
//! according to the rules in `ottla-share-core`, and sends the delivery outcomes to the share coordinator,
//! whose pure core is in [`state`]. The rest of this crate consists of the values and [`errors`] that the two
//! exchange.

pub mod errors;
mod history;
pub mod state;
mod stored;

pub use history::LeaderEpochHistory;
pub use stored::{RecordState, ShareKey, StateBatch, StateSummary, StateWrite, StoredState, UNKNOWN_START};
