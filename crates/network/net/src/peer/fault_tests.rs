//! Tests of requests over an unreliable network: slow DNS, wrong and unresponsive addresses, slow and paused
//! peers.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    mpsc,
};

use bytes::Bytes;
use ottla_codec::{
    api, decode, encode_response, header,
    messages::{ApiVersionsRequest, HeartbeatRequest, OttlaNetworkRequest},
    persisted::metadata::RegisterBrokerRecord,
};
use ottla_metadata::{Image, ImageCell, MetadataEntry};
use ottla_types::{ErrorCode, NodeId};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    dns::DnsCache,
    socket::Socket,
    tests::{answer, heartbeat, options, versions},
    *,
};

/// The node id that the tests connect to.
const WANTED: NodeId = 2;
/// Longest wait for a result. After it, the test fails.
const PATIENCE: Duration = Duration::from_secs(30);

/// The behavior of a simulated node.
#[derive(Clone, Copy, Default)]
struct Node {
    /// `None` if the node does not check its identity.
    id: Option<NodeId>,
    /// Delay of the response to ApiVersions.
    greeting: Duration,
    /// Delay of other responses.
    delay: Duration,
    code: i16,
}

impl Node {
    fn wanted() -> Self {
        Self { id: Some(WANTED), ..Self::default() }
    }

    async fn serve(self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;
            let (key, version, correlation_id) = header::peek(&frame).expect("a head");
            if key != api::API_VERSIONS {
                sleep(self.delay).await;
                stream.write_all(&answer(version, correlation_id, self.code)).await?;
                continue;
            }
            let mut frame = Bytes::from(frame);
            header::parse(&mut frame).expect("a head");
            let request: ApiVersionsRequest = decode(key, version, &mut frame).expect("a body");
            assert_eq!(request.cluster_id.as_deref(), Some("cluster"));
            let mut response = versions();
            if self.id.is_some_and(|id| id != request.node_id) {
                response.error_code = ErrorCode::REBOOTSTRAP_REQUIRED.0;
            }
            sleep(self.greeting).await;
            stream
                .write_all(&encode_response(key, version, correlation_id, &response).expect("encodes"))
                .await?;
        }
    }
}

fn address(index: u8) -> SocketAddr {
    ([127, 0, 0, index + 1], 0).into()
}

/// Starts nodes that share one port, and returns the port. Each node answers at the [`address`] of its index.
async fn start(nodes: Vec<Node>) -> u16 {
    let listener = TcpListener::bind("0.0.0.0:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let ip = stream.local_addr().expect("connected").ip();
            let (_, node) = (0..).zip(&nodes).find(|(index, _)| address(*index).ip() == ip).expect("a node");
            tokio::spawn(node.serve(stream));
        }
    });
    port
}

/// Returns a peer whose host name is resolved by `resolve`, which receives the number of earlier lookups.
fn named(port: u16, resolve: impl Fn(usize) -> Vec<SocketAddr> + Send + Sync + 'static) -> Peer {
    let lookups = AtomicUsize::new(0);
    let mut network = Network::new("cluster".into(), Arc::default());
    network.dns = DnsCache::new(Arc::new(move |_| Ok(resolve(lookups.fetch_add(1, Ordering::SeqCst)))));
    let options = PeerOptions { network: Arc::new(network), setup_timeout: 2 * PATIENCE, ..options() };
    Connections::new(options, 0).to((), PeerId::Controller(WANTED), "name", port)
}

/// Repeats a request with a short timeout until it succeeds.
async fn until_served(peer: &Peer) {
    let ask = || peer.request_within(Duration::from_millis(100), 0..=4, |_| HeartbeatRequest::default());
    let served = async {
        while !ask().await.is_ok_and(|(_, answer)| answer.error_code == 0) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, served).await.expect("a request succeeds");
}

#[tokio::test]
async fn backs_off_when_a_proxy_closes_each_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let peer = Peer::new("127.0.0.1", port, PeerOptions { backoff: Backoff::from_millis(1, 1), ..options() });
    let mut connections = 0;
    let proxy = async {
        while listener.accept().await.is_ok() {
            connections += 1;
        }
    };
    let requests = async { while heartbeat(&peer).await.is_err() {} };
    timeout(Duration::from_millis(500), futures::future::join(proxy, requests))
        .await
        .expect_err("nothing answers");
    // The shortest waits are 40, 80, 160 and 320 ms. A busy machine only lengthens them.
    assert!(connections <= 5, "{connections} connections");
}

#[tokio::test]
async fn connects_when_the_setup_outlasts_each_request() {
    let slow = Duration::from_millis(300);
    let port = start(vec![Node { greeting: slow, ..Node::wanted() }]).await;
    let resolve = move |_| {
        std::thread::sleep(slow);
        vec![address(0)]
    };
    until_served(&named(port, resolve)).await;
}

#[tokio::test]
async fn uses_the_last_address_when_dns_hangs() {
    let (_held, never) = mpsc::sync_channel::<()>(0);
    let never = parking_lot::Mutex::new(never);
    let resolve = move |earlier| {
        if earlier > 0 {
            let _ = never.lock().recv();
        }
        vec![address(0)]
    };
    let peer = named(start(vec![Node::wanted()]).await, resolve);
    until_served(&peer).await;
    peer.close();
    sleep(dns::LOOKUP_INTERVAL).await;
    until_served(&peer).await;
}

#[tokio::test]
async fn finds_the_node_when_other_addresses_come_first() {
    let silent = Node { greeting: Duration::MAX, ..Node::wanted() };
    let wrong = Node { id: Some(7), code: 1, ..Node::default() };
    let port = start(vec![silent, wrong, Node::wanted()]).await;
    let answer = heartbeat(&named(port, |_| (0..3).map(address).collect())).await;
    assert_eq!(answer.expect("answered").1.error_code, 0);
    assert!(matches!(heartbeat(&named(port, |_| vec![address(1)])).await, Err(PeerError::WrongNode(_))));
}

#[tokio::test]
async fn follows_the_name_when_its_old_address_is_silent() {
    let port = start(vec![Node { greeting: Duration::MAX, ..Node::wanted() }, Node::wanted()]).await;
    until_served(&named(port, |earlier| vec![address(u8::from(earlier > 0))])).await;
}

#[tokio::test]
async fn leaves_a_node_without_identity_when_refusals_last() {
    let port =
        start(vec![Node { code: ErrorCode::NOT_CONTROLLER.0, ..Node::default() }, Node::default()]).await;
    until_served(&named(port, |_| vec![address(0), address(1)])).await;
}

#[tokio::test]
async fn keeps_the_connection_when_a_private_api_is_missing() {
    let peer = named(start(vec![Node::default()]).await, |_| vec![address(0)]);
    let link = peer.connection().await.expect("it connects");
    tokio::time::pause();
    for _ in 0..2 {
        let answer = peer.request(0..=0, |_| OttlaNetworkRequest::default()).await;
        assert!(matches!(answer, Err(PeerError::Unsupported { .. })));
        sleep(wrong_node::REPLACE_AFTER).await;
    }
    assert!(link.is_open());
}

fn image(epoch: i64, fenced: bool) -> Arc<Image> {
    let broker = RegisterBrokerRecord::default().with_broker_id(WANTED).with_broker_epoch(epoch);
    let mut image = Image::new();
    image.apply(&MetadataEntry::at_level(broker.with_fenced(fenced), i16::MAX));
    Arc::new(image)
}

#[tokio::test]
async fn ends_a_request_when_its_broker_loses_the_role() {
    let port = start(vec![Node { delay: Duration::MAX, ..Node::wanted() }]).await;
    for next in [image(1, true), image(2, false)] {
        let cell = Arc::new(ImageCell::new(image(1, false)));
        let network = Arc::new(Network::new("cluster".into(), cell.clone()));
        let connections = Connections::new(PeerOptions { network, ..options() }, 0);
        let peer = connections.to((), PeerId::Broker(WANTED), "127.0.0.1", port);
        peer.connection().await.expect("it connects");
        tokio::time::pause();
        let mut request = Box::pin(heartbeat(&peer));
        assert!(timeout(5 * DEPOSED_TIMEOUT, &mut request).await.is_err());
        cell.publish(next);
        assert!(matches!(timeout(DEPOSED_TIMEOUT, request).await, Ok(Err(PeerError::TimedOut))));
        tokio::time::resume();
    }
}

#[tokio::test]
async fn counts_sent_bytes_only_when_they_are_acknowledged() {
    // The fallback does not know which bytes are acknowledged.
    if !ottla_os::HAS_TCP_TUNING {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    sockopt::set_socket_recv_buffer_size(&listener, 4096).expect("a valid size");
    let stream = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connects");
    sockopt::set_socket_send_buffer_size(&stream, 200_000).expect("a valid size");
    let (mut far, _) = listener.accept().await.expect("a connection");
    let mut socket = Socket::new(stream);
    let meter = socket.meter();
    socket.write_all(&vec![0; 100_000]).await.expect("the kernel takes it");
    far.read_exact(&mut vec![0; 40_000]).await.expect("received");
    let progress = meter.progress(&mut socket::Transferred::default());
    assert!((20_000..60_000).contains(&progress), "{progress}");
}
