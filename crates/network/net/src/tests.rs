//! Frames over real sockets: order, limits, memory and shutdown.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicUsize},
    },
};
pub(crate) use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use ottla_metrics::ResponseCounts;
use ottla_security_core::Principal;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::Handle,
    sync::Semaphore,
};
pub(crate) use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
    time::Instant,
};

use crate::{
    Admission, BufferPool, CallOutcome, ConnectionInfo, Frame, FramePart, FrameService, Listener,
    NextRequest, SecurityProtocol, SendMeter, Server, Tls, WorkClass, bind, shared::BLOCKING_MAX,
};
pub(crate) use crate::{ConnectionLimits, Limits};

/// Size in bytes of a response that is too large for the socket buffers, so the client has to read it.
pub(crate) const LARGE: usize = 24 << 20;

/// A service that echoes frames, unless the first byte selects a different behavior:
/// - `w` waits for a later `g`.
/// - `m` is the same, but may exceed the limit on requests in flight while memory is free.
/// - `s` sends no response.
/// - `c` closes the connection.
/// - `f` sends a file.
/// - `h` waits for a later `g`, and then counts a change. The next request is served after the response.
/// - `d` is the same without a response, and outlives its client.
/// - `q` is answered with `q` and the number of changes.
/// - `B` blocks the thread of the connection's next request until a later `g`.
/// - `p` delays the next request by as many milliseconds as the rest of the frame says.
/// - `L` is long work, with a response of [`LARGE`] bytes. `W` is the same, but waits for a later `g`.
/// - `G` is large work with such a response.
/// - `H` is long work that blocks its thread until a later `g`. `K` is the same as large work.
/// - `e` is exempt from quotas, so it has no meter.
/// - `N` is work for another node (`WorkClass::Cluster`).
/// - `R` is answered with [`LARGE`] bytes of records.
pub(crate) struct Echo {
    pub(crate) go: Arc<Semaphore>,
    pub(crate) calls: AtomicUsize,
    pub(crate) changes: Arc<AtomicU8>,
    /// True if clients must send a frame before they count as authenticated.
    pub(crate) needs_auth: AtomicBool,
    /// Identities of the clients, from their certificates.
    pub(crate) certified: Mutex<Vec<Option<Principal>>>,
    /// The id of the connection that most recently exceeded its quota, and the time at which its throttling
    /// ends.
    pub(crate) paused: Mutex<Option<(u64, Instant)>>,
    /// Counts the measured writes, from the second request of each connection on.
    pub(crate) writes: Arc<AtomicUsize>,
    file: Arc<std::fs::File>,
}

impl SendMeter for AtomicUsize {
    fn add_time(&self, _: Duration) {
        self.fetch_add(1, Ordering::SeqCst);
    }
}

/// A connection, and the number of its requests.
pub(crate) struct Session {
    connection: u64,
    calls: usize,
    blocks: bool,
    is_exempt: bool,
}

impl FrameService for Echo {
    type Session = Session;

    fn open(&self, connection: ConnectionInfo) -> Session {
        self.certified.lock().push(connection.certificate_principal);
        Session { connection: connection.id, calls: 0, blocks: false, is_exempt: false }
    }

    fn pause(&self, session: &Session) -> Option<Duration> {
        let (_, end) = self.paused.lock().filter(|(connection, _)| *connection == session.connection)?;
        Some(end.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero())
    }

    fn send_meter(&self, session: &Session) -> Option<Arc<dyn SendMeter>> {
        if session.calls > 1 && !session.is_exempt { Some(self.writes.clone()) } else { None }
    }

    fn is_authenticated(&self, session: &Session) -> bool {
        session.calls > 0 || !self.needs_auth.load(Ordering::SeqCst)
    }

    fn work(&self, session: &Session, frame: &Bytes) -> WorkClass {
        match frame.first() {
            _ if session.blocks => WorkClass::Authentication,
            Some(b'L' | b'W' | b'H') => WorkClass::Long,
            Some(b'G') => WorkClass::Large,
            Some(b'N') => WorkClass::Cluster,
            Some(b'K') => WorkClass::Large,
            _ => WorkClass::Quick,
        }
    }

    fn call(&self, session: &mut Session, frame: Bytes) -> CallOutcome {
        session.calls += 1;
        self.calls.fetch_add(1, Ordering::SeqCst);
        if session.blocks || matches!(frame.first(), Some(b'H' | b'K')) {
            // Panics on a thread that other connections need.
            Handle::current().block_on(self.go.acquire()).expect("never closed").forget();
        }
        session.blocks = frame.first() == Some(&b'B');
        session.is_exempt = frame.first() == Some(&b'e');
        let reply = framed(&frame);
        match frame.first() {
            Some(b'w' | b'm') => {
                let go = self.go.clone();
                let answer = async move {
                    go.acquire().await.expect("never closed").forget();
                    Some(reply)
                };
                let holds = frame.get(1).filter(|&&next| next == b'0').map(|_| 0);
                let next =
                    if frame[0] == b'm' { NextRequest::WhileMemoryIsFree } else { NextRequest::AtOnce };
                CallOutcome::Later { answer: answer.boxed(), retained_bytes: holds, next }
            }
            Some(&kind @ (b'h' | b'd')) => {
                let go = self.go.clone();
                let changes = self.changes.clone();
                let answer = async move {
                    go.acquire().await.expect("never closed").forget();
                    changes.fetch_add(1, Ordering::SeqCst);
                    Some(if kind == b'h' { reply } else { Frame::default() })
                };
                let next = if kind == b'h' { NextRequest::WhenAnswered } else { NextRequest::WhenDone };
                CallOutcome::Later { answer: answer.boxed(), retained_bytes: Some(0), next }
            }
            Some(b'q') => CallOutcome::Now(framed(&[b'q', self.changes.load(Ordering::SeqCst)])),
            Some(b'g') => {
                self.go.add_permits(1);
                CallOutcome::Now(reply)
            }
            Some(b'p') => {
                let ms = std::str::from_utf8(&frame[1..]).ok().and_then(|ms| ms.parse().ok());
                *self.paused.lock() =
                    ms.map(|ms| (session.connection, Instant::now() + Duration::from_millis(ms)));
                CallOutcome::Now(reply)
            }
            Some(b'L' | b'G') => CallOutcome::Now(framed(&vec![0; LARGE])),
            Some(b'W') => {
                let go = self.go.clone();
                let changes = self.changes.clone();
                let answer = async move {
                    go.acquire().await.expect("never closed").forget();
                    changes.fetch_add(1, Ordering::SeqCst);
                    Some(framed(&vec![0; LARGE]))
                };
                CallOutcome::Later { answer: answer.boxed(), retained_bytes: None, next: NextRequest::AtOnce }
            }
            Some(b'R') => {
                let parts = [(LARGE as u32).to_be_bytes().to_vec(), vec![0; LARGE]];
                CallOutcome::Now(Frame(
                    parts.into_iter().map(|bytes| FramePart::Bytes(bytes.into())).collect(),
                ))
            }
            Some(b's') => CallOutcome::Silent,
            Some(b'c') => CallOutcome::Close,
            Some(b'f') => {
                let len = 100_000usize;
                let head = 100_003u32;
                let file = FramePart::File { file: self.file.clone(), offset: 5, len };
                let head = FramePart::Bytes(Bytes::copy_from_slice(&head.to_be_bytes()));
                CallOutcome::Now(Frame(
                    [head, file, FramePart::Bytes(Bytes::from_static(b"end"))].into_iter().collect(),
                ))
            }
            _ => CallOutcome::Now(reply),
        }
    }
}

fn framed(body: &[u8]) -> Frame {
    let len = u32::try_from(body.len()).expect("short").to_be_bytes();
    Bytes::from([&len[..], body].concat()).into()
}

pub(crate) struct World {
    pub(crate) addr: SocketAddr,
    pub(crate) service: Arc<Echo>,
    pub(crate) server: Arc<Server>,
    pub(crate) counts: Arc<ResponseCounts>,
}

impl World {
    /// Begins the shutdown, and returns a task that ends when it is complete.
    pub(crate) fn stop(&self) -> JoinHandle<()> {
        let server = self.server.clone();
        tokio::spawn(async move { server.stop().await })
    }
}

pub(crate) async fn world(limits: Limits, connections: ConnectionLimits) -> World {
    protected_world(limits, connections, None).await
}

/// Starts a service on a listener, with TLS if there are settings for it.
pub(crate) async fn protected_world(
    limits: Limits,
    connections: ConnectionLimits,
    tls: Option<Arc<Tls>>,
) -> World {
    let file = tempfile::tempfile().expect("a temporary file");
    let content: Vec<u8> = (0..200_000u32).map(|i| (i % 251) as u8).collect();
    std::os::unix::fs::FileExt::write_all_at(&file, &content, 0).expect("it takes the bytes");
    let service = Arc::new(Echo {
        go: Arc::new(Semaphore::new(0)),
        calls: AtomicUsize::new(0),
        changes: Arc::default(),
        needs_auth: AtomicBool::new(false),
        certified: Mutex::default(),
        paused: Mutex::default(),
        writes: Arc::default(),
        file: Arc::new(file),
    });
    let listener = Listener {
        name: "TEST".into(),
        protocol: if tls.is_some() { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext },
        host: "127.0.0.1".into(),
        port: 0,
        tls,
    };
    let bound = bind(&listener, &limits).await.expect("port 0 is always free");
    let addr = bound.local_addr().expect("has an address");
    let admission = Admission::new(connections);
    let counts = Arc::<ResponseCounts>::default();
    let server = Server::new(service.clone(), limits, admission, BufferPool::new(8 << 20), counts.clone());
    server.open(bound);
    World { addr, service, server: Arc::new(server), counts }
}

pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) {
    let len = u32::try_from(body.len()).expect("short").to_be_bytes();
    stream.write_all(&[&len[..], body].concat()).await.expect("sent");
    stream.flush().await.expect("sent");
}

pub(crate) async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let len = stream.read_u32().await.expect("a length");
    let mut body = vec![0; len as usize];
    stream.read_exact(&mut body).await.expect("a body");
    body
}

pub(crate) async fn closed(stream: &mut (impl AsyncRead + Unpin)) -> bool {
    matches!(stream.read(&mut [0; 16]).await, Ok(0) | Err(_))
}

/// Runs `work` with Tokio's clock frozen, so that `work` cannot rely on a timer, and a stall of the process
/// cannot trigger a timeout.
pub(crate) async fn without_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::pause();
    // A paused clock jumps to the next timer, unless a blocking task runs.
    let (_working, ended) = std::sync::mpsc::channel::<()>();
    let hangs = tokio::task::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(60)));
    let done = tokio::select! {
        biased;
        _ = hangs => panic!("hangs, or waits for a timer"),
        done = work => done,
    };
    tokio::time::resume();
    done
}

#[tokio::test]
async fn answers_in_the_order_of_the_requests() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    for body in [&b"w1"[..], b"2", b"s", b"w3", b"g", b"4", b"g"] {
        send(&mut client, body).await;
    }
    for want in [&b"w1"[..], b"2", b"w3", b"g", b"4", b"g"] {
        assert_eq!(receive(&mut client).await, want);
    }
}

pub(crate) fn together(bodies: &[&[u8]]) -> Vec<u8> {
    bodies
        .iter()
        .flat_map(|body| [&u32::try_from(body.len()).expect("short").to_be_bytes()[..], body].concat())
        .collect()
}

#[tokio::test]
async fn sends_answers_to_one_read_together() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    let now: Vec<&[u8]> = std::iter::repeat_n(&b"now"[..], 50).collect();
    // First responses that are ready at once, then responses that become ready together.
    let later: Vec<&[u8]> = [&b"w"[..]; 20].into_iter().chain([&b"g"[..]; 20]).collect();
    for bodies in [now, later] {
        let bytes = together(&bodies);
        client.write_all(&bytes).await.expect("sent");
        let mut first = vec![0; bytes.len()];
        assert_eq!(client.read(&mut first).await.expect("answers"), bytes.len(), "came in several pieces");
        assert!(first == bytes);
    }
    // The responses include a file range and need more than one write. The responses before the rejected
    // frame near the end must still arrive.
    let large = vec![b'x'; 50_000];
    let bodies = [&b"1"[..], b"f", &large, b"2", &large, &large, b"3", b"c", b"4"];
    client.write_all(&together(&bodies)).await.expect("sent");
    for body in &bodies[..7] {
        let answer = receive(&mut client).await;
        assert!(if *body == b"f" { answer.ends_with(b"end") } else { answer == *body });
    }
    assert!(closed(&mut client).await);
}

#[tokio::test]
async fn receives_frames_of_every_size() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    let (mut rx, mut tx) = client.split();
    let sizes =
        [1, 2, 3, 16_383, 16_384, 16_385, 40_000, 131_067, 131_068, 131_072, 700_001, 3 << 20, 7_000_001, 5];
    let bodies: Vec<Vec<u8>> = sizes.iter().map(|n| (0..*n).map(|i| (i % 253) as u8).collect()).collect();
    let writing = async {
        for body in &bodies {
            tx.write_all(&u32::try_from(body.len()).expect("short").to_be_bytes()).await.expect("sent");
            tx.write_all(body).await.expect("sent");
        }
    };
    let reading = async {
        for body in &bodies {
            let len = rx.read_u32().await.expect("a length") as usize;
            assert_eq!(len, body.len());
            let mut got = vec![0; len];
            rx.read_exact(&mut got).await.expect("a body");
            assert!(got == *body, "frame of {len} bytes is whole");
        }
    };
    tokio::join!(writing, reading);
}

#[tokio::test]
async fn sends_file_ranges_between_bytes() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"f").await;
    let body = receive(&mut client).await;
    assert_eq!(body.len(), 100_003);
    assert!(body[..100_000].iter().zip(5u32..).all(|(b, i)| *b == (i % 251) as u8));
    assert_eq!(&body[100_000..], b"end");
}

#[tokio::test]
async fn closes_after_a_too_long_or_refused_frame() {
    let limits = Limits { request_max_bytes: 1000, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    for prefix in [1001i32, -1, 0, i32::MAX] {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        client.write_all(&prefix.to_be_bytes()).await.expect("sent");
        assert!(closed(&mut client).await, "{prefix}");
    }
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"before").await;
    send(&mut client, b"c").await;
    send(&mut client, b"after").await;
    assert_eq!(receive(&mut client).await, b"before");
    assert!(closed(&mut client).await);
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 2, "served a frame after the refusal");
}

#[tokio::test]
async fn reserves_no_memory_for_announced_bytes() {
    let limits = Limits { queued_max_bytes: 4 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut announcers = Vec::new();
    for _ in 0..200 {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        client.write_all(&(100i32 << 20).to_be_bytes()).await.expect("sent");
        client.write_all(&[0; 100]).await.expect("sent");
        announcers.push(client);
    }
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, &vec![b'x'; 1 << 20]).await;
    assert_eq!(receive(&mut client).await.len(), 1 << 20);
}

#[tokio::test]
async fn closes_connections_beyond_the_limit_per_address() {
    let limits = ConnectionLimits { per_ip: Some(2), ..ConnectionLimits::default() };
    let world = world(Limits::default(), limits).await;
    let mut first = TcpStream::connect(world.addr).await.expect("connected");
    let mut second = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut first, b"1").await;
    send(&mut second, b"2").await;
    assert_eq!((receive(&mut first).await, receive(&mut second).await), (b"1".to_vec(), b"2".to_vec()));
    let mut third = TcpStream::connect(world.addr).await.expect("connected");
    assert!(closed(&mut third).await);
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn serves_others_while_a_few_calls_block() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let calls = || world.service.calls.load(Ordering::SeqCst);
    let mut blocked = Vec::new();
    for _ in 0..=BLOCKING_MAX {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        send(&mut client, b"B").await;
        assert_eq!(receive(&mut client).await, b"B");
        blocked.push(client);
    }
    let before = calls();
    for client in &mut blocked {
        send(client, b"blocked").await;
    }
    while calls() < before + BLOCKING_MAX {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut other = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut other, b"1").await;
    assert_eq!(receive(&mut other).await, b"1");
    assert_eq!(calls(), before + BLOCKING_MAX + 1, "one call too many blocks a thread");
    for _ in &blocked {
        send(&mut other, b"g").await;
        assert_eq!(receive(&mut other).await, b"g");
    }
    for client in &mut blocked {
        assert_eq!(receive(client).await, b"blocked");
    }
}

#[tokio::test]
async fn closes_idle_connections_without_pending_answers() {
    let limits = Limits { idle: Duration::from_millis(50), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut waiting = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut waiting, b"w").await;
    let mut idle = TcpStream::connect(world.addr).await.expect("connected");
    assert!(closed(&mut idle).await);
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut waiting).await, b"w");
}

#[tokio::test]
async fn answers_requests_in_flight_during_shutdown() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut busy = TcpStream::connect(world.addr).await.expect("connected");
    let mut idle = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut idle, b"1").await;
    assert_eq!(receive(&mut idle).await, b"1");
    send(&mut busy, b"w").await;
    while world.service.calls.load(Ordering::SeqCst) < 2 {
        tokio::task::yield_now().await;
    }
    let stopping = world.stop();
    assert!(closed(&mut idle).await);
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut busy).await, b"w");
    assert!(closed(&mut busy).await);
    stopping.await.expect("it ends");
    assert!(TcpStream::connect(world.addr).await.is_err(), "still accepts connections");
}

/// Returns a connection whose first request waits for its response.
async fn waiting_client(world: &World) -> TcpStream {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"w").await;
    while world.service.calls.load(Ordering::SeqCst) < 1 {
        tokio::task::yield_now().await;
    }
    client
}

#[tokio::test]
async fn resets_a_connection_when_its_waiting_request_is_ended() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = waiting_client(&world).await;
    world.server.end_waiting_requests();
    let error = client.read_u8().await.expect_err("there is no response");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn answers_no_waiting_request_during_shutdown_when_it_does_not_drain() {
    let world =
        world(Limits { drain: Duration::ZERO, ..Limits::default() }, ConnectionLimits::default()).await;
    let mut client = waiting_client(&world).await;
    world.stop().await.expect("it ends");
    let closing = tokio::time::timeout(Duration::from_secs(30), client.read_u8()).await;
    closing.expect("the request no longer waits").expect_err("there is no response");
}

#[tokio::test]
async fn closes_one_listener_and_serves_the_others() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let second = Listener {
        name: "SECOND".into(),
        protocol: SecurityProtocol::Plaintext,
        host: "127.0.0.1".into(),
        port: 0,
        tls: None,
    };
    let bound = bind(&second, &Limits::default()).await.expect("port 0 is always free");
    let address = bound.local_addr().expect("has an address");
    world.server.open(bound);
    let mut names = world.server.names();
    names.sort();
    assert_eq!(names, ["SECOND".into(), "TEST".into()]);
    let mut first = TcpStream::connect(world.addr).await.expect("connected");
    let mut second = TcpStream::connect(address).await.expect("connected");
    for client in [&mut first, &mut second] {
        send(client, b"1").await;
        assert_eq!(receive(client).await, b"1");
    }
    world.server.close("SECOND").await;
    assert!(closed(&mut second).await);
    assert!(TcpStream::connect(address).await.is_err(), "still accepts connections");
    send(&mut first, b"2").await;
    assert_eq!(receive(&mut first).await, b"2");
    // A listener that is opened after shutdown is closed immediately.
    world.stop().await.expect("it ends");
    let late = Listener {
        name: "LATE".into(),
        protocol: SecurityProtocol::Plaintext,
        host: "127.0.0.1".into(),
        port: 0,
        tls: None,
    };
    let bound = bind(&late, &Limits::default()).await.expect("port 0 is always free");
    let address = bound.local_addr().expect("has an address");
    world.server.open(bound);
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn names_the_port_that_is_in_use() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let listener = Listener {
        name: "EXTERNAL".into(),
        protocol: SecurityProtocol::Plaintext,
        host: "127.0.0.1".into(),
        port: world.addr.port(),
        tls: None,
    };
    let Err(error) = bind(&listener, &Limits::default()).await else { panic!("bound a port that is in use") };
    let text = error.to_string();
    assert!(
        text.contains(&world.addr.to_string())
            && text.contains("EXTERNAL")
            && text.contains("Another process")
    );
}
