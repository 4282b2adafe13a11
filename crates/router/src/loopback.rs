//! Warns if clients on other machines, or in other containers, are told to connect to localhost.
//!
//! A client asks any broker for metadata, and then connects to the advertised addresses. If the advertised
//! host is localhost, a remote client ends up connecting to its own machine. The broker recognizes such a
//! client by its behavior: it keeps its bootstrap connection open, but only ever sends requests that any
//! broker can serve.

use std::{
    collections::VecDeque,
    net::{IpAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use ottla_codec::api;
use ottla_config::Endpoint;
use ottla_net::ConnectionInfo;
use parking_lot::Mutex;

/// Time from the first Metadata request to the warning. Clients that can use the address connect within a
/// second.
const WARNING_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of addresses per listener whose clients are known to reach this broker. The oldest is
/// forgotten first.
const MAX_KNOWN: usize = 64;

/// The listeners of this broker whose advertised address is a loopback address.
#[derive(Default)]
pub(crate) struct LoopbackListeners(Vec<Arc<Listener>>);

struct Listener {
    name: String,
    /// The advertised host and port.
    advertised: String,
    /// Advice for the operator.
    remedy: String,
    clients: Mutex<Clients>,
}

#[derive(Default)]
struct Clients {
    /// Addresses whose clients have sent requests meant for this specific broker, which shows that they reach
    /// it.
    reaching: VecDeque<IpAddr>,
    is_warned: bool,
}

impl LoopbackListeners {
    /// Selects the listeners from `advertised.listeners`.
    pub(crate) fn among(advertised: &[Endpoint]) -> Self {
        let is_loopback = |endpoint: &&Endpoint| is_loopback(&endpoint.host);
        let reachable = advertised.iter().find(|endpoint| !is_loopback(endpoint));
        let listener = |endpoint: &Endpoint| {
            let remedy = match reachable {
                Some(other) => format!("connect to {} (listener {}) there", address(other), other.name),
                None => format!(
                    "set advertised.listeners (KAFKA_ADVERTISED_LISTENERS) to a host name that the client can resolve, for \
                     example {}://HOST:{}",
                    endpoint.name, endpoint.port
                ),
            };
            let name = endpoint.name.clone();
            Arc::new(Listener { name, advertised: address(endpoint), remedy, clients: Mutex::default() })
        };
        Self(advertised.iter().filter(is_loopback).map(listener).collect())
    }

    /// Returns a tracker for a new connection, or `None` if it need not be watched, as is true for most.
    pub(crate) fn observe(&self, connection: &ConnectionInfo) -> Option<RemoteClient> {
        let peer = connection.peer.ip().to_canonical();
        if peer.is_loopback() {
            return None;
        }
        let listener = self.0.iter().find(|listener| *listener.name == *connection.listener)?;
        let is_settled = listener.clients.lock().is_settled(peer);
        (!is_settled).then(|| RemoteClient {
            listener: listener.clone(),
            peer,
            open_token: None,
            is_reaching: false,
        })
    }
}

/// A connection from another address to a listener that advertises a loopback address.
#[derive(Clone, Debug)]
pub(crate) struct RemoteClient {
    listener: Arc<Listener>,
    peer: IpAddr,
    /// Set by the first Metadata request. The delayed check holds a weak reference to it, to find out whether
    /// the connection is still open.
    open_token: Option<Arc<()>>,
    is_reaching: bool,
}

impl RemoteClient {
    /// Observes a request. Returns a future at the first request for metadata. The future waits, and then
    /// returns the warning if the client seems unable to use the advertised address.
    pub(crate) fn on_request(&mut self, key: i16) -> Option<impl Future<Output = Option<String>> + use<>> {
        if !is_for_any_broker(key) {
            if !self.is_reaching {
                self.is_reaching = true;
                self.listener.clients.lock().add(self.peer);
            }
            return None;
        }
        if key != api::METADATA || self.open_token.is_some() {
            return None;
        }
        let open = Arc::downgrade(self.open_token.insert(Arc::default()));
        let listener = self.listener.clone();
        let peer = self.peer;
        Some(async move {
            tokio::time::sleep(WARNING_DELAY).await;
            let is_lost =
                open.strong_count() > 0 && !is_own(peer) && listener.clients.lock().take_warning(peer);
            is_lost.then(|| {
                format!(
                    "Client {peer} was told to connect to {}, but has not done so. On another machine or in another \
                     container, this address does not lead to this broker: {}",
                    listener.advertised, listener.remedy
                )
            })
        })
    }
}

impl Clients {
    /// True if clients at this address need not be watched, because they reach the broker or the warning was
    /// already logged.
    fn is_settled(&self, peer: IpAddr) -> bool {
        self.is_warned || self.reaching.contains(&peer)
    }

    fn add(&mut self, peer: IpAddr) {
        if !self.reaching.contains(&peer) {
            if self.reaching.len() == MAX_KNOWN {
                self.reaching.pop_front();
            }
            self.reaching.push_back(peer);
        }
    }

    /// Returns true if the warning is due because no client at the address has reached this broker. This
    /// happens at most once per listener.
    fn take_warning(&mut self, peer: IpAddr) -> bool {
        let is_missed = !self.is_settled(peer);
        self.is_warned |= is_missed;
        is_missed
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// True if clients send the request to any broker that they know, also before they connect to advertised
/// addresses.
fn is_for_any_broker(key: i16) -> bool {
    matches!(
        key,
        api::API_VERSIONS
            | api::METADATA
            | api::SASL_HANDSHAKE
            | api::SASL_AUTHENTICATE
            | api::FIND_COORDINATOR
            | api::INIT_PRODUCER_ID
            | api::DESCRIBE_CLUSTER
            | api::GET_TELEMETRY_SUBSCRIPTIONS
            | api::PUSH_TELEMETRY
    )
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// True if the address belongs to this machine, in which case its clients can use localhost too.
fn is_own(peer: IpAddr) -> bool {
    UdpSocket::bind((peer, 0)).is_ok()
}

fn address(endpoint: &Endpoint) -> String {
    endpoint.to_string().split_off(endpoint.name.len() + "://".len())
}

#[cfg(test)]
mod tests;
