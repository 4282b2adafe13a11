//! Estimates of memory in bytes, with the allocator's overhead and the free slots of maps.
//!
//! `compat-tests/tests/process/test_client_state.py` compares the sums with the memory of a real process.

use std::sync::Arc;

use crate::Protocol;

/// A group without members and offsets, with its timer.
pub(crate) const GROUP: usize = 1000;
/// The first nodes of the maps of a group with members.
pub(crate) const MEMBER_MAPS: usize = 1600;
/// A member with its timers, without its names, subscription and assignment.
pub(crate) const MEMBER: usize = 900;
/// The first node of the map of a group's topics.
pub(crate) const TOPIC_MAP: usize = 400;
/// The offsets of a topic, with the first node of their map.
pub(crate) const TOPIC: usize = 800;
/// A committed offset, without its metadata.
pub(crate) const OFFSET: usize = 155;
/// An offset in an open transaction, without its names.
pub(crate) const PENDING_OFFSET: usize = 450;
/// An entry of a set or map, such as an assigned partition.
pub(crate) const ENTRY: usize = 64;

/// Returns the memory of a shared text. Empty texts share one allocation.
pub(crate) fn text(text: &str) -> usize {
    if text.is_empty() { 0 } else { 32 + text.len() }
}

/// Returns the memory of texts in a set, a list or a map.
pub(crate) fn texts<'a>(all: impl IntoIterator<Item = &'a Arc<str>>) -> usize {
    all.into_iter().map(|one| ENTRY + text(one)).sum()
}

/// Returns the memory of the protocols of a classic member.
pub(crate) fn protocols(all: &[Protocol]) -> usize {
    all.iter().map(|protocol| ENTRY + text(&protocol.name) + protocol.metadata.len()).sum()
}
