//! Steps that the APIs about the metadata quorum have in common.

pub(crate) mod quorum_leader;
pub(crate) mod voters;
