//! Decides which process counts as a static voter, if several controllers run with its node id (ADR 0047).
//!
//! This happens, for example, if a controller was replaced and the old machine is still running or comes
//! back. Raft identifies a static voter (`controller.quorum.voters`) by its node id alone, so the two
//! processes could vote twice in one term. They can be told apart by their directory ids, so this controller
//! accepts one directory per node, the *holder*, and `Handle::deliver` refuses messages from any other.
//!
//! The first holder is the directory that the metadata log names, or else the first one that is heard from.
//! Another directory takes over in two cases:
//!
//! - It responds to a request that was sent to the voter's configured address.
//! - It sends a message after the holder has gone *silent*, meaning that a request to the node failed or its
//!   connection closed. This does not apply to a directory that was itself replaced earlier.

use std::collections::{HashMap, VecDeque};

use ottla_types::NodeId;
use uuid::Uuid;

use crate::reports::MAX_MEMBERS;

/// Maximum number of replaced directories to remember for each node. The oldest one is forgotten.
const MAX_REPLACED: usize = 16;

/// The accepted directory of each node.
#[derive(Debug, Default)]
pub(crate) struct Claims(HashMap<NodeId, AcceptedDirectory>);

#[derive(Debug, Default)]
struct AcceptedDirectory {
    directory: Uuid,
    /// True if a request has failed or a connection has closed since the last message of this process.
    is_silent: bool,
    replaced: VecDeque<Uuid>,
}

impl AcceptedDirectory {
    fn accept(&mut self, directory: Uuid) {
        self.is_silent = false;
        if directory != self.directory {
            self.replaced.truncate(MAX_REPLACED - 1);
            self.replaced.push_front(std::mem::replace(&mut self.directory, directory));
        }
    }
}

impl Claims {
    /// Returns true if a message from the process with this directory id is accepted as coming from the node.
    /// `recorded` is the node's directory id in the metadata log, if that differs.
    ///
    /// A new directory may take over from one that has gone silent. A directory that was replaced earlier is
    /// accepted again only after it has responded at the node's address.
    pub(crate) fn admit(&mut self, node: NodeId, directory: Uuid, recorded: Option<Uuid>) -> bool {
        let Some(holder) = self.holder(node, recorded.unwrap_or(directory)) else { return false };
        let may_take_over = holder.is_silent && !holder.replaced.contains(&directory);
        if directory == holder.directory || may_take_over {
            holder.accept(directory);
        }
        directory == holder.directory
    }

    /// Records that the process with this directory has answered at the node's address.
    pub(crate) fn record_response(&mut self, node: NodeId, directory: Uuid) {
        if let Some(holder) = self.holder(node, directory) {
            holder.accept(directory);
        }
    }

    /// Records that the node has not answered a request, or has closed its connection.
    pub(crate) fn record_silence(&mut self, node: NodeId) {
        if let Some(holder) = self.0.get_mut(&node) {
            holder.is_silent = true;
        }
    }

    /// Returns the node's state, initialized with `directory` if it is new. `None` if there are too many
    /// nodes.
    fn holder(&mut self, node: NodeId, directory: Uuid) -> Option<&mut AcceptedDirectory> {
        if self.0.len() >= MAX_MEMBERS {
            self.0.retain(|id, holder| *id == node || !holder.is_silent);
        }
        let has_capacity = self.0.len() < MAX_MEMBERS || self.0.contains_key(&node);
        has_capacity.then(|| {
            self.0
                .entry(node)
                .or_insert_with(|| AcceptedDirectory { directory, ..AcceptedDirectory::default() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Uuid = Uuid::from_u128(7);
    const NEW: Uuid = Uuid::from_u128(8);

    #[test]
    fn refuses_a_second_process_while_the_first_one_sends() {
        let mut claims = Claims::default();
        assert!(claims.admit(1, OLD, None));
        assert!(!claims.admit(1, NEW, None));
        claims.record_silence(1);
        assert!(claims.admit(1, OLD, None));
        assert!(!claims.admit(1, NEW, None));
    }

    #[test]
    fn refuses_the_replaced_process_when_its_successor_is_silent() {
        let mut claims = Claims::default();
        assert!(claims.admit(1, OLD, None));
        claims.record_silence(1);
        assert!(claims.admit(1, NEW, None));
        claims.record_silence(1);
        assert!(!claims.admit(1, OLD, None));
        claims.record_response(1, OLD);
        assert!(claims.admit(1, OLD, None), "the operator has put the old disk back");
    }

    #[test]
    fn follows_the_address_when_the_replaced_process_came_first() {
        let mut claims = Claims::default();
        assert!(claims.admit(1, OLD, None));
        claims.record_response(1, NEW);
        assert!(!claims.admit(1, OLD, None));
        assert!(claims.admit(1, NEW, None));
    }

    #[test]
    fn begins_with_the_directory_in_the_log() {
        let mut claims = Claims::default();
        assert!(!claims.admit(1, OLD, Some(NEW)));
        assert!(claims.admit(1, NEW, None));
    }
}
