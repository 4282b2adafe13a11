//! Estimates of memory usage in bytes, including allocator overhead and the unused slots of maps.
//!
//! `compat-tests/tests/process/test_client_state.py` compares the sums with the memory of a real process.

use std::sync::Arc;

use crate::Protocol;

/// A group without members and offsets, with its timer.
pub(crate) const GROUP: usize = 1000;
/// The first B-tree nodes of the maps in a group that has members.
pub(crate) const MEMBER_MAPS: usize = 1600;
/// A member with its timers, without its names, subscription and assignment.
pub(crate) const MEMBER: usize = 900;
/// The first B-tree node of the map of a group's topics.
pub(crate) const TOPIC_MAP: usize = 400;
/// The map of one topic's offsets, including its first B-tree node.
pub(crate) const TOPIC: usize = 800;
/// A committed offset, without its metadata.
pub(crate) const OFFSET: usize = 155;
/// An offset in an open transaction, without its names.
pub(crate) const PENDING_OFFSET: usize = 450;
/// An entry of a set or map, such as an assigned partition.
pub(crate) const ENTRY: usize = 64;

/// Returns the size of an `Arc<str>`. Empty strings share one allocation.
pub(crate) fn text(text: &str) -> usize {
    if text.is_empty() { 0 } else { 32 + text.len() }
}

/// Returns the size of the strings in a set, a list or a map.
pub(crate) fn texts<'a>(all: impl IntoIterator<Item = &'a Arc<str>>) -> usize {
    all.into_iter().map(|one| ENTRY + text(one)).sum()
}

/// Returns the memory of the protocols of a classic member.
pub(crate) fn protocols(all: &[Protocol]) -> usize {
    all.iter().map(|protocol| ENTRY + text(&protocol.name) + protocol.metadata.len()).sum()
}
