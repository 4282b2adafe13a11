//! Tracks which connection carried each peer's last message.
//!
//! When that connection closes, the peer's process has probably exited. Older connections prove nothing,
//! because after a network failure they can stay open on this side for minutes.

use std::collections::HashMap;

use ottla_types::NodeId;

/// The connections of the peers' last messages, each with the information `T` that the peer reported.
#[derive(Debug, Default)]
pub struct PeerConnections<T> {
    /// The reverse of `nodes`: the node that uses each connection.
    connections: HashMap<u64, NodeId>,
    nodes: HashMap<NodeId, (u64, T)>,
}

impl<T> PeerConnections<T> {
    /// Records that a message of a node came over a connection. Returns the node's previous information, if
    /// it came over the same connection.
    ///
    /// If the connection belonged to another node before, that node is forgotten.
    pub fn record_message(&mut self, connection: u64, node: NodeId, info: T) -> Option<T> {
        if let Some(other) = self.connections.insert(connection, node)
            && other != node
        {
            self.nodes.remove(&other);
        }
        let (before, last_info) = self.nodes.insert(node, (connection, info))?;
        if before == connection {
            return Some(last_info);
        }
        self.connections.remove(&before);
        None
    }

    /// Records that a connection was closed. Returns the node whose last message came over it, if any.
    pub fn record_close(&mut self, connection: u64) -> Option<(NodeId, T)> {
        let node = self.connections.remove(&connection)?;
        let (_, last_info) = self.nodes.remove(&node)?;
        Some((node, last_info))
    }

    /// Returns the information of a node whose last connection is open.
    pub fn get(&self, node: NodeId) -> Option<&T> {
        self.nodes.get(&node).map(|(_, last_info)| last_info)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_node_when_its_last_connection_closes() {
        let mut peers = PeerConnections::default();
        assert_eq!(peers.record_message(1, 7, 'a'), None);
        assert_eq!(peers.record_message(3, 8, 'x'), None);
        // The node abandoned connection 1, but this side has not noticed.
        assert_eq!(peers.record_message(2, 7, 'b'), None);
        assert_eq!(peers.record_message(2, 7, 'c'), Some('b'));
        assert_eq!(peers.record_close(2), Some((7, 'c')));
        assert_eq!((peers.get(7), peers.get(8)), (None, Some(&'x')));
        // An old connection says nothing about the node.
        assert_eq!(peers.record_close(1), None);
        assert_eq!(peers.record_close(9), None);
        // The node is back.
        peers.record_message(4, 7, 'd');
        assert_eq!(peers.record_close(4), Some((7, 'd')));
    }

    #[test]
    fn ignores_closed_connection_when_node_has_a_newer_one() {
        let mut peers = PeerConnections::default();
        peers.record_message(1, 7, ());
        peers.record_message(2, 7, ());
        assert_eq!(peers.record_close(1), None);
        assert_eq!(peers.record_close(2), Some((7, ())));
    }

    #[test]
    fn forgets_node_when_connection_changes_owner() {
        let mut peers = PeerConnections::default();
        peers.record_message(1, 7, 'a');
        assert_eq!(peers.record_message(1, 8, 'b'), None);
        assert_eq!(peers.get(7), None);
        assert_eq!(peers.record_close(1), Some((8, 'b')));
        assert!(peers.connections.is_empty() && peers.nodes.is_empty());
    }
}
