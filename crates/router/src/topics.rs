//! Finds the topics that requests name, and their leaders.

pub(crate) mod leader_hint;
pub(crate) mod log_ends;
pub(crate) mod topic_key;
pub(crate) mod topic_ref;
