//! Binds listeners and accepts their connections.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::FutureExt;
use ottla_security_core::Principal;
use ottla_service::spawn_job;
use rustix::net::sockopt;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tracing::{debug, error};

use crate::{
    ConnectionInfo, Limits, SecurityProtocol, Tls,
    admission::{Admission, AdmittedConnection},
    close_reason::CloseReason,
    connection,
    disk_writers::SOCKET,
    pacing::{self, RemoteCongestionControl},
    shared::{ListenerState, drain_begins},
    transport::Transport,
};

/// Time without any packet after which the kernel probes an accepted connection.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Time between two of these probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of unanswered probes. After them, the connection is closed.
const KEEPALIVE_PROBES: u32 = 6;

/// Maximum number of refused connections that a listener keeps open for their throttle time; any more are
/// closed immediately. They do not count toward the connection limits, so that a single address cannot
/// exhaust those.
const MAX_REFUSED: usize = 100;

/// Address and protocol of a listener.
#[derive(Clone, Debug)]
pub struct Listener {
    /// Name of the listener in upper case, as in `listeners`.
    pub name: Arc<str>,
    /// Security protocol of its connections.
    pub protocol: SecurityProtocol,
    /// Host to bind; empty for all interfaces.
    pub host: String,
    /// Port to bind; 0 lets the system choose.
    pub port: u16,
    /// TLS settings, if `protocol` needs them.
    pub tls: Option<Arc<Tls>>,
}

/// Error while binding a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The host name cannot be resolved.
    #[error(
        "listener {name}: cannot resolve host {host:?}: {source}. Set a host name or address of this machine in `listeners`."
    )]
    Resolve {
        /// Name of the listener.
        name: Arc<str>,
        /// Configured host.
        host: String,
        /// Error of the resolver.
        source: io::Error,
    },
    /// The address cannot be bound, for example because the port is in use.
    #[error("Socket server failed to bind to {addr} (listener {name}): {source}.{remedy}")]
    Bind {
        /// Name of the listener.
        name: Arc<str>,
        /// Address that could not be bound.
        addr: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
        /// Remedy, as part of the message.
        remedy: &'static str,
    },
}

/// A bound listener that does not accept connections yet.
pub struct BoundListener {
    listener: TcpListener,
    name: Arc<str>,
    protocol: SecurityProtocol,
    tls: Option<Arc<Tls>>,
    congestion_control: RemoteCongestionControl,
}

impl BoundListener {
    /// Returns the listener's name.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the bound address, with the port that the system chose.
    ///
    /// # Errors
    /// [`io::Error`] of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Binds a listener. An empty host means all interfaces, IPv6 and IPv4. As in Java, so does `0.0.0.0`.
///
/// # Errors
/// [`ListenError`] if the host cannot be resolved or the address cannot be bound.
pub async fn bind(listener: &Listener, limits: &Limits) -> Result<BoundListener, ListenError> {
    let name = listener.name.clone();
    let addrs: Vec<SocketAddr> = if matches!(listener.host.as_str(), "" | "0.0.0.0") {
        vec![([0u16; 8], listener.port).into(), ([0, 0, 0, 0], listener.port).into()]
    } else {
        let found = tokio::net::lookup_host((listener.host.as_str(), listener.port)).await;
        let resolve =
            |source| ListenError::Resolve { name: name.clone(), host: listener.host.clone(), source };
        let found: Vec<_> = found.map_err(resolve)?.collect();
        if found.is_empty() {
            return Err(resolve(io::ErrorKind::NotFound.into()));
        }
        found
    };
    let mut last = None;
    for addr in addrs {
        match open(addr, limits) {
            Ok((bound, congestion_control)) => {
                let protocol = listener.protocol;
                let tls = listener.tls.clone();
                return Ok(BoundListener { listener: bound, name, protocol, tls, congestion_control });
            }
            // Stop if the port is in use. Binding only the IPv4 address would hide the conflict.
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => return Err(bind_error(name, addr, e)),
            Err(e) => last = Some((addr, e)),
        }
    }
    let (addr, source) = last.expect("there was at least one address");
    Err(bind_error(name, addr, source))
}

fn bind_error(name: Arc<str>, addr: SocketAddr, source: io::Error) -> ListenError {
    let remedy = match source.kind() {
        io::ErrorKind::AddrInUse => {
            " Another process listens there: stop it, or choose another port in `listeners`."
        }
        io::ErrorKind::PermissionDenied => {
            " Ports below 1024 need privileges: choose a higher one in `listeners`."
        }
        io::ErrorKind::AddrNotAvailable => " This machine does not have the address: correct `listeners`.",
        _ => "",
    };
    ListenError::Bind { name, addr, source, remedy }
}

fn open(addr: SocketAddr, limits: &Limits) -> io::Result<(TcpListener, RemoteCongestionControl)> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit the buffer sizes. If no size is set, the kernel adjusts the buffers itself.
    // Linux reduces a size that is too large, but macOS refuses it, which must not stop the listener.
    if let Some(size) = limits.send_buffer {
        let _ = socket.set_send_buffer_size(size);
    }
    if let Some(size) = limits.receive_buffer {
        let _ = socket.set_recv_buffer_size(size);
    }
    // Accepted sockets inherit these options too. Keepalive detects a machine that dies without closing its
    // connections.
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&socket, KEEPALIVE_PROBES)?;
    socket.bind(&addr.into())?;
    let congestion_control = pacing::disable_pacing(&socket);
    socket.listen(i32::try_from(limits.backlog).unwrap_or(i32::MAX))?;
    Ok((TcpListener::from_std(socket.into())?, congestion_control))
}

/// Accepts the connections of a listener until it closes.
pub(crate) async fn accept(bound: BoundListener, shared: Arc<ListenerState>, admission: Arc<Admission>) {
    let mut draining = shared.draining.clone();
    let refused = Arc::new(Semaphore::new(MAX_REFUSED));
    loop {
        if let Some(buffer_limits) = shared.limits.socket_buffer_limits {
            buffer_limits.apply(&bound.listener, admission.total());
        }
        let next = async {
            let slot = admission.reserve_slot(&bound.name).await;
            (bound.listener.accept().await, slot)
        };
        let (accepted, slot) = tokio::select! {
            accepted = next => accepted,
            () = drain_begins(&mut draining) => return,
        };
        match accepted {
            Ok((stream, mut peer)) => {
                // A socket for both families reports an IPv4 client as `::ffff:a.b.c.d`.
                let ip = peer.ip().to_canonical();
                peer.set_ip(ip);
                let delay = admission.rate_limiter.charge_listener(admission.now(), &bound.name);
                if !delay.is_zero() {
                    tokio::select! {
                        () = sleep(delay) => {}
                        () = drain_begins(&mut draining) => return,
                    }
                }
                if let Some(delay) = admission.rate_limiter.charge_address(admission.now(), &bound.name, ip) {
                    debug!("Connection from {peer} will be closed: its address connects too often");
                    drop(slot);
                    reset_at_close(&stream);
                    let held = refused.clone().try_acquire_owned();
                    // If too many refused connections are open already, this one is closed immediately.
                    if let Ok(permit) = held {
                        spawn_job(async move {
                            sleep(delay).await;
                            drop((stream, permit));
                        });
                    }
                    continue;
                }
                match admission.admit(ip, slot) {
                    Some(admitted) => start(stream, peer, &bound, shared.clone(), admitted),
                    None => {
                        debug!("Connection from {peer} closed: max.connections.per.ip is reached");
                        reset_at_close(&stream);
                    }
                }
            }
            Err(e) => {
                // The process is probably out of file descriptors. Wait, so that some connections can end.
                error!("Error while accepting connection on listener {}: {e}", bound.name);
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Makes the connection that this task serves end with a TCP reset when it is closed. franz-go interprets an
/// orderly close before its first response as a misconfiguration, and does not retry.
pub fn reset_own_connection() {
    let _ = SOCKET.try_with(|socket| reset_at_close(socket));
}

/// Makes a refused connection end with a TCP reset, because a controller would interpret an orderly close as
/// the exit of this process (ADR 0047).
fn reset_at_close(stream: &TcpStream) {
    let _ = sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

/// Spawns the task that performs the TLS handshake, if any, and serves the connection.
fn start(
    stream: TcpStream,
    peer: SocketAddr,
    bound: &BoundListener,
    shared: Arc<ListenerState>,
    admitted: AdmittedConnection,
) {
    if let Err(e) = stream.set_nodelay(true) {
        debug!("Connection from {peer} lost: {e}");
        return;
    }
    bound.congestion_control.restore(&stream, peer);
    let info = ConnectionInfo {
        id: admitted.id,
        listener: bound.name.clone(),
        protocol: bound.protocol,
        peer,
        certificate_principal: None,
        auth_counts: admitted.auth_counts.clone(),
    };
    let tls = bound.tls.clone();
    spawn_job(async move {
        let end = match tls {
            None => {
                let session = (shared.open_session)(info);
                connection::serve(&shared, Transport::plaintext(stream), session).await
            }
            // Boxed, because the state of a handshake is large.
            Some(tls) => match handshake(&tls, stream, info, &shared).boxed().await {
                Ok((transport, info)) => {
                    let session = (shared.open_session)(info);
                    connection::serve(&shared, transport, session).await
                }
                Err(end) => end,
            },
        };
        if matches!(end, CloseReason::Handshake(_)) {
            admitted.auth_counts.first.failed.add(1);
        }
        (shared.on_close)(admitted.id);
        end.log(peer, &shared.memory);
        drop(admitted);
    });
}

/// Performs the TLS handshake, and adds the client's identity to `info`.
async fn handshake(
    tls: &Tls,
    stream: TcpStream,
    mut info: ConnectionInfo,
    shared: &ListenerState,
) -> Result<(Transport, ConnectionInfo), CloseReason> {
    let config =
        tls.server().ok_or_else(|| CloseReason::Handshake("the listener has no certificate".into()))?;
    let mut draining = shared.draining.clone();
    let handshake_permits = tls.asks_for_certificates().then_some(&*shared.permits.handshakes);
    let accept = Transport::accept(stream, config.clone(), &shared.memory, handshake_permits);
    let accepted = tokio::select! {
        accepted = timeout(shared.limits.handshake, accept) => accepted,
        () = drain_begins(&mut draining) => return Err(CloseReason::Drained),
    };
    let (transport, certificate) = match accepted {
        Err(_) => return Err(CloseReason::HandshakeTimeout),
        // Health checks connect and disconnect without sending anything.
        Ok(Err(e)) if e.kind() == io::ErrorKind::UnexpectedEof => return Err(CloseReason::Peer),
        Ok(Err(e)) => return Err(CloseReason::Handshake(crate::tls::cause(&e))),
        Ok(Ok(accepted)) => accepted,
    };
    if certificate.is_some() && tls.may_have_revoked_since(&config) {
        return Err(CloseReason::Handshake(
            "the revocation lists may have changed during the handshake".into(),
        ));
    }
    // With SASL, clients prove their identity later.
    if let Some(certificate) = certificate
        && !info.protocol.sasl()
    {
        let user = tls.user(&certificate).map_err(CloseReason::Handshake)?;
        info.certificate_principal = Some(Principal::user(&user));
    }
    Ok((transport, info))
}
