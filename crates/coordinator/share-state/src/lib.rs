//! The share coordinator (KIP-932), which stores the state of share partitions in `__share_group_state`.
//!
//! A share partition is one partition of a topic, as one group sees it. Its leader hands out the records with
//! the rules of `ottla-share-core`, and sends the outcomes to the share coordinator, whose pure core is
//! [`state`]. The other items of this crate are the values and the [`errors`] that the two exchange.

pub mod errors;
mod history;
pub mod state;
mod stored;

pub use history::LogHistory;
pub use stored::{RecordState, ShareKey, StateBatch, StateSummary, StateWrite, StoredState, UNKNOWN_START};
