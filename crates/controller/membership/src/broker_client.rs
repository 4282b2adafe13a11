//! The client that this broker uses to send requests to other brokers.

use std::sync::Arc;

use ottla_client::{Client, Error, PeerOptions};
use ottla_replica_manager::ReplicaManager;

/// Returns a client with its own connections. It finds each broker's `listener` in this broker's metadata.
pub fn broker_client(replicas: Arc<ReplicaManager>, peers: PeerOptions, listener: &str) -> Client {
    let listener = listener.to_owned();
    let address = move |id| match replicas.image().broker(id).and_then(|broker| broker.listener(&listener)) {
        Some(at) => Ok((at.host.clone(), at.port)),
        None => Err(Error::NoListener { id, listener: listener.clone() }),
    };
    Client::with_addresses(peers, Box::new(address))
}
