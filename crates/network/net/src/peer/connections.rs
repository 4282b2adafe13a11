//! A set of connections to other nodes, which are created on demand and replaced when a node's address
//! changes.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use ottla_metadata::Image;
use ottla_types::NodeId;
use parking_lot::Mutex;

use super::{Peer, PeerId, PeerOptions};
use crate::BufferPool;

/// Host and port of a node.
pub type Address = (Arc<str>, u16);

/// Connections to other nodes, all with the same settings. Each key has one connection. A key is a node id,
/// or an address where the node id is unknown.
#[derive(Debug)]
pub struct Connections<K> {
    options: PeerOptions,
    buffers: Arc<BufferPool>,
    peers: Mutex<HashMap<K, Peer>>,
}

impl<K: Eq + Hash> Connections<K> {
    /// Creates an empty set. Its connections share a pool that keeps at most `buffer_bytes` of buffers for
    /// large responses; any more are freed after use.
    pub fn new(options: PeerOptions, buffer_bytes: usize) -> Self {
        Self { options, buffers: BufferPool::new(buffer_bytes), peers: Mutex::default() }
    }

    /// Returns the buffer pool for large responses.
    pub fn buffers(&self) -> &Arc<BufferPool> {
        &self.buffers
    }

    /// Returns the connection for a key, which must reach the node `id`. The first request opens the
    /// connection. If the key had another node or address before, its old connection is closed, and requests
    /// in flight fail.
    pub fn to(&self, key: K, id: PeerId, host: &str, port: u16) -> Peer {
        self.get(key, Some(id), host, port)
    }

    /// Same as [`to`](Self::to), for an address at which any node may answer.
    pub fn at(&self, key: K, host: &str, port: u16) -> Peer {
        self.get(key, None, host, port)
    }

    fn get(&self, key: K, id: Option<PeerId>, host: &str, port: u16) -> Peer {
        let mut peers = self.peers.lock();
        match peers.get(&key) {
            Some(peer) if peer.0.target.id == id && peer.address() == (host, port) => peer.clone(),
            _ => {
                let peer = self.separate(id, host, port);
                if let Some(old) = peers.insert(key, peer.clone()) {
                    old.close();
                }
                peer
            }
        }
    }

    /// Returns a new connection without a key. Use it for a slow request, which would otherwise delay all
    /// later responses on a shared connection.
    pub fn separate(&self, id: Option<PeerId>, host: &str, port: u16) -> Peer {
        Peer::with_pool(id, host, port, self.options.clone(), self.buffers.clone())
    }

    /// Removes the connections of all keys for which `keep` returns false. Each connection closes after its
    /// last request.
    pub fn retain(&self, mut keep: impl FnMut(&K) -> bool) {
        self.peers.lock().retain(|key, _| keep(key));
    }
}

impl Connections<NodeId> {
    /// Returns the connection to a broker at the listener with this name. `None` if the image has no such
    /// broker or listener.
    pub fn to_broker(&self, image: &Image, id: NodeId, listener: &str) -> Option<Peer> {
        let at = image.broker(id)?.listener(listener)?;
        Some(self.to(id, PeerId::Broker(id), &at.host, at.port))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{RegisterBrokerRecord, register_broker_record::BrokerEndpoint};
    use ottla_metadata::MetadataEntry;

    use super::*;

    fn image(port: u16) -> Image {
        let at = BrokerEndpoint::default().with_name("INTERNAL".into()).with_host("b".into()).with_port(port);
        let broker = RegisterBrokerRecord::default().with_broker_id(2).with_end_points(vec![at]);
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(broker, i16::MAX));
        image
    }

    #[test]
    fn follows_a_broker_to_its_new_address() {
        let connections = Connections::new(PeerOptions::default(), 0);
        let first = connections.to_broker(&image(1), 2, "INTERNAL").expect("registered");
        assert_eq!(first.address(), ("b", 1));
        let moved = connections.to_broker(&image(9), 2, "INTERNAL").expect("registered");
        assert_eq!(moved.address(), ("b", 9));
        assert!(connections.to_broker(&image(1), 3, "INTERNAL").is_none());
        assert!(connections.to_broker(&image(1), 2, "EXTERNAL").is_none());
    }
}
