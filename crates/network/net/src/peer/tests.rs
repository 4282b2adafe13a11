//! Requests to a simulated peer: pipelining, lost connections, timeouts and hostile responses.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{BufMut, BytesMut};
use ottla_codec::{
    api, encode_response, header,
    messages::{
        ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, MetadataRequest, OttlaRaftRequest,
        OttlaReportRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
        api_versions_response::ApiVersion,
    },
};
use ottla_config::{KerberosLogin, PasswordCredentials, SaslCredentials, SaslMechanism, TokenSource};
use ottla_security_core::sasl::SecurityContext;
use ottla_types::Backoff;
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    time::Instant,
};

use super::{socket::set_options, *};
use crate::tests::without_time;

/// How a simulated peer handles each request except ApiVersions. Returns the bytes to send, or `None` to
/// close the connection.
type Play = Box<dyn FnMut(i16, i16, i32) -> Option<Vec<u8>> + Send>;

pub(super) fn options() -> PeerOptions {
    PeerOptions {
        request_timeout: Duration::from_secs(60),
        backoff: Backoff::from_millis(20, 80),
        max_response_bytes: 1 << 20,
        ..PeerOptions::default()
    }
}

pub(super) fn versions() -> ApiVersionsResponse {
    let one =
        |(key, from, to)| ApiVersion::default().with_api_key(key).with_min_version(from).with_max_version(to);
    let sasl = [(api::SASL_HANDSHAKE, 0, 1), (api::SASL_AUTHENTICATE, 0, 2)];
    let others = [(api::API_VERSIONS, 0, 3), (api::HEARTBEAT, 0, 2), (OttlaRaftRequest::KEY, 1, 2)];
    let keys = others.into_iter().chain(sasl).map(one);
    ApiVersionsResponse::default().with_api_keys(keys.collect())
}

async fn request(stream: &mut TcpStream) -> io::Result<(i16, i16, i32)> {
    let length = stream.read_u32().await?;
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await?;
    Ok(header::peek(&frame).expect("a head"))
}

/// Answers ApiVersions up to version 3, and passes all other requests to `play`.
async fn play(mut stream: TcpStream, mut play: Play) -> io::Result<()> {
    loop {
        let (key, version, correlation_id) = request(&mut stream).await?;
        let answer = match key {
            api::API_VERSIONS if version > 3 => {
                let refused = versions().with_error_code(35);
                encode_response(key, 0, correlation_id, &refused).expect("encodes").to_vec()
            }
            api::API_VERSIONS => {
                encode_response(key, version, correlation_id, &versions()).expect("encodes").to_vec()
            }
            _ => match play(key, version, correlation_id) {
                Some(answer) => answer,
                None => return Ok(()),
            },
        };
        stream.write_all(&answer).await?;
    }
}

/// Starts a simulated peer and counts its connections. `made` creates the request handler for each
/// connection.
async fn peer(options: PeerOptions, made: impl Fn() -> Play + Send + 'static) -> (Peer, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("has an address").port();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(play(stream, made()));
        }
    });
    (Peer::new("127.0.0.1", port, options), count)
}

pub(super) fn answer(version: i16, correlation_id: i32, code: i16) -> Vec<u8> {
    let response = HeartbeatResponse::default().with_error_code(code);
    encode_response(api::HEARTBEAT, version, correlation_id, &response).expect("encodes").to_vec()
}

fn ok() -> Play {
    Box::new(|_, version, id| Some(answer(version, id, 27)))
}

pub(super) async fn heartbeat(peer: &Peer) -> Result<(i16, HeartbeatResponse), PeerError> {
    peer.request(0..=4, |_| HeartbeatRequest::default()).await
}

#[tokio::test]
async fn negotiates_private_api_when_the_peer_lists_it() {
    let (peer, _) = peer(options(), ok).await;
    let link = peer.connection().await.expect("it connects");
    assert_eq!(link.common_version(OttlaRaftRequest::KEY, 0..=3).ok(), Some(2));
    assert!(link.common_version(OttlaReportRequest::KEY, 0..=3).is_err(), "the peer does not list it");
    let error =
        peer.request(0..=0, |_| OttlaRaftRequest::default()).await.expect_err("has no common version");
    let text = "the peer supports versions 1 to 2 of OttlaRaft, and this node versions 0 to 0";
    assert_eq!(error.to_string(), text);
}

#[tokio::test]
async fn uses_the_highest_common_version() {
    let (peer, count) = peer(options(), ok).await;
    let (version, answer) = heartbeat(&peer).await.expect("answered");
    assert_eq!((version, answer.error_code), (2, 27));
    let unknown = peer.request(3..=4, |_| HeartbeatRequest::default()).await;
    assert!(matches!(unknown, Err(PeerError::Unsupported { api: api::HEARTBEAT, .. })));
    let unknown = peer.request(0..=13, |_| MetadataRequest::default()).await;
    assert!(matches!(unknown, Err(PeerError::Unsupported { api: api::METADATA, .. })));
    assert_eq!(count.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn matches_answers_to_many_requests_in_flight() {
    // Answers ten requests at a time.
    let held = || -> Play {
        let mut held = Vec::new();
        let mut count = 0;
        Box::new(move |_, version, id| {
            count += 1;
            held.extend(answer(version, id, i16::try_from(id).expect("small")));
            Some(if count % 10 == 0 { std::mem::take(&mut held) } else { Vec::new() })
        })
    };
    let (peer, count) = peer(options(), held).await;
    let all = futures::future::join_all((0..50).map(|_| heartbeat(&peer))).await;
    let codes: std::collections::BTreeSet<_> =
        all.into_iter().map(|answer| answer.expect("answered").1.error_code).collect();
    assert_eq!(codes.len(), 50);
    assert_eq!(count.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn fails_waiting_requests_and_reconnects_after_a_close() {
    let (peer, count) = peer(options(), || {
        let mut left = 2;
        Box::new(move |_, version, id| {
            left -= 1;
            (left >= 0).then(|| if left == 1 { answer(version, id, 0) } else { Vec::new() })
        })
    })
    .await;
    heartbeat(&peer).await.expect("the first is answered");
    // The second request gets no response, and the third makes the peer close the connection.
    let (second, third) = tokio::join!(heartbeat(&peer), heartbeat(&peer));
    assert!(matches!((second, third), (Err(PeerError::Disconnected), Err(PeerError::Disconnected))));
    heartbeat(&peer).await.expect("a new connection");
    assert_eq!(count.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn closes_the_connection_after_a_timeout() {
    let options = PeerOptions { request_timeout: Duration::from_millis(100), ..options() };
    let (peer, count) = peer(options.clone(), || Box::new(|_, _, _| Some(Vec::new()))).await;
    for _ in 0..2 {
        // Connects first, because the timeout also limits that step.
        without_time(peer.connection()).await.expect("it connects");
        assert!(matches!(heartbeat(&peer).await, Err(PeerError::TimedOut)));
    }
    assert_eq!(count.load(Ordering::SeqCst), 2);
    // A longer timeout permits a late response.
    let (peer, _) = self::peer(options, || {
        Box::new(|_, version, id| {
            std::thread::sleep(Duration::from_millis(300));
            Some(answer(version, id, 0))
        })
    })
    .await;
    let asked = peer.request_within(Duration::from_secs(60), 0..=4, |_| HeartbeatRequest::default()).await;
    assert_eq!(asked.expect("answered").1.error_code, 0);
}

#[tokio::test]
async fn fails_requests_in_flight_when_closed() {
    let (peer, _) = peer(options(), || Box::new(|_, _, _| Some(Vec::new()))).await;
    let asking = tokio::spawn({
        let peer = peer.clone();
        async move { heartbeat(&peer).await }
    });
    while peer.open_connection().is_none() {
        tokio::task::yield_now().await;
    }
    peer.close();
    assert!(matches!(asking.await.expect("it ends"), Err(PeerError::Disconnected)));
}

#[tokio::test]
async fn waits_longer_after_each_failed_connection() {
    // A bound socket refuses connections until it listens, and prevents other tests from taking its port.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let port = socket.local_addr().expect("has an address").port();
    let peer = Peer::new("127.0.0.1", port, options());
    let began = Instant::now();
    for _ in 0..4 {
        assert!(matches!(heartbeat(&peer).await, Err(PeerError::Connect(_))));
    }
    // The backoffs between the four attempts are 20, 40 and 80 ms, and jitter shortens them by at most 20%.
    assert!(began.elapsed() >= Duration::from_millis(112), "{:?}", began.elapsed());
    // The next request waits for the next attempt to connect, and then succeeds.
    let listener = socket.listen(1).expect("listens");
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        play(stream, ok()).await
    });
    heartbeat(&peer).await.expect("connects and is answered");
}

#[tokio::test]
async fn sets_the_receive_buffer_when_it_has_a_size() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let stream = TcpStream::connect(listener.local_addr().expect("has an address")).await.expect("connects");
    set_options(&stream, &PeerOptions { receive_buffer: Some(20_000), ..options() }).expect("valid options");
    // Linux doubles the size, for its own bookkeeping.
    assert_eq!(sockopt::socket_recv_buffer_size(&stream), Ok(40_000));
}

struct OnlyPasswords;

impl Credentials for OnlyPasswords {
    fn token<'a>(&'a self, _: &'a TokenSource, _: &'a str, _: u64) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async { Err("no token".to_owned()) })
    }

    fn ticket(&self, _: &KerberosLogin, _: &str) -> Result<Box<dyn SecurityContext>, String> {
        Err("no ticket".to_owned())
    }
}

/// Returns options with SASL/PLAIN credentials.
fn auth() -> PeerOptions {
    let settings = SaslCredentials::Password(PasswordCredentials::new(SaslMechanism::Plain, "ann", "secret"));
    let auth = SaslAuthenticator::new(Arc::new(settings), Arc::new(OnlyPasswords), Box::new(|| 1));
    PeerOptions { security: Arc::new(PeerSecurity::new(None, Some(auth))), ..options() }
}

/// Responds to the SASL requests. The session expires after one millisecond.
fn authenticated(key: i16, version: i16, id: i32, code: i16) -> Option<Vec<u8>> {
    let response = SaslAuthenticateResponse::default()
        .with_error_code(code)
        .with_error_message(Some("wrong".into()))
        .with_session_lifetime_ms(1);
    let frame = match key {
        api::SASL_HANDSHAKE => encode_response(key, version, id, &SaslHandshakeResponse::default()),
        api::SASL_AUTHENTICATE => encode_response(key, version, id, &response),
        _ => return None,
    };
    Some(frame.expect("encodes").to_vec())
}

#[tokio::test]
async fn keeps_the_old_connection_until_the_new_one_answers() {
    // Each connection holds a clone, so the peer can record how many are open when a heartbeat arrives.
    let open = Arc::new(());
    let seen = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let held = open.clone();
    let noted = seen.clone();
    let (peer, _) = peer(auth(), move || {
        let held = held.clone();
        let noted = noted.clone();
        Box::new(move |key, version, id| {
            authenticated(key, version, id, 0).or_else(|| {
                noted.lock().push(Arc::strong_count(&held) - 2);
                Some(answer(version, id, 0))
            })
        })
    })
    .await;
    for _ in 0..3 {
        heartbeat(&peer).await.expect("answered");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let seen = seen.lock().clone();
    assert!(seen.len() == 3 && seen[1..].iter().all(|connections| *connections >= 2), "{seen:?}");
    while Arc::strong_count(&open) > 3 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn logs_a_refused_authentication() {
    let options = auth();
    let (peer, _) =
        peer(options.clone(), || Box::new(|key, version, id| authenticated(key, version, id, 58))).await;
    assert!(matches!(heartbeat(&peer).await, Err(PeerError::AuthenticationFailed(_))));
    let line = format!("Connection to 127.0.0.1:{} failed authentication due to: wrong", peer.address().1);
    assert!(!options.security.logged.admits(line, ottla_types::Millis(0)), "the line is logged");
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_u32(u32::try_from(body.len()).expect("short"));
    frame.put_slice(body);
    frame.to_vec()
}

/// After any malformed response, the request must fail and the connection must not be used again.
#[tokio::test]
async fn rejects_malformed_answers() {
    let too_long = |_: i32| ((1u32 << 20) + 1).to_be_bytes().to_vec();
    let negative = |_: i32| (-1i32).to_be_bytes().to_vec();
    let short = |_: i32| framed(&[0, 0]);
    let other = |id: i32| framed(&[&(id + 1).to_be_bytes()[..], &[0; 6]].concat());
    let truncated = |id: i32| framed(&[&id.to_be_bytes()[..], &[0; 3]].concat());
    let hostile: [fn(i32) -> Vec<u8>; 5] = [too_long, negative, short, other, truncated];
    for make in hostile {
        let (peer, count) = peer(options(), move || Box::new(move |_, _, id| Some(make(id)))).await;
        for _ in 0..2 {
            let answer = heartbeat(&peer).await;
            assert!(matches!(answer, Err(PeerError::Corrupt(_))), "{answer:?}");
        }
        assert_eq!(count.load(Ordering::SeqCst), 2);
    }
}

#[tokio::test]
async fn skips_a_long_answer_when_responses_have_a_budget() {
    let memory = Arc::new(tokio::sync::Semaphore::new(1 << 20));
    let options = PeerOptions { response_memory: Some(memory.clone()), ..options() };
    let play = || -> Play {
        let mut lengths = [2 << 20, 996].into_iter();
        Box::new(move |_, _, id| Some(framed(&[&id.to_be_bytes()[..], &vec![0; lengths.next()?]].concat())))
    };
    let (peer, count) = peer(options, play).await;
    assert!(matches!(heartbeat(&peer).await, Err(PeerError::TooLong(..))));
    let request = super::AnyRequest::new(|_| HeartbeatRequest::default());
    let answer = peer.exchange(Duration::from_secs(60), 0..=2, request).await.expect("fits");
    assert_eq!((memory.available_permits(), count.load(Ordering::SeqCst)), ((1 << 20) - 1000, 1));
    drop(answer);
    assert_eq!(memory.available_permits(), 1 << 20);
}

#[tokio::test]
async fn rejects_a_huge_array_before_reserving_memory() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("has an address").port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let (_, _, id) = request(&mut stream).await.expect("ApiVersions");
        // The response has no error code, and declares an array of 900,000 APIs that it does not contain.
        let body = [&id.to_be_bytes()[..], &[0, 0], &[0xa1, 0xf7, 0x36], &[0; 8]].concat();
        stream.write_all(&framed(&body)).await.expect("sent");
        stream.read_u8().await
    });
    let peer = Peer::new("127.0.0.1", port, options());
    assert!(matches!(heartbeat(&peer).await, Err(PeerError::Corrupt(_))));
}

#[tokio::test]
async fn decodes_a_large_answer() {
    let big = |version, id| {
        let mut response = versions();
        response.api_keys =
            (0..40_000).map(|_| ApiVersion::default().with_api_key(1).with_max_version(2)).collect();
        encode_response(api::API_VERSIONS, version, id, &response).expect("encodes").to_vec()
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("has an address").port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let (_, version, id) = request(&mut stream).await.expect("ApiVersions");
        stream.write_all(&big(version, id)).await.expect("sent");
        stream.read_u8().await
    });
    let peer = Peer::new("127.0.0.1", port, options());
    let link = peer.connection().await.expect("it connects");
    assert_eq!(link.common_version(1, 0..=9).ok(), Some(2));
}

#[tokio::test]
async fn keeps_a_contact_until_the_other_side_closes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("has an address").port();
    let within = Duration::from_secs(60);
    let call = async || contact(None, "127.0.0.1", port, within, &options()).await.expect("connects");
    let last = |contact: LivenessConnection| tokio::spawn(async move { contact.lost().await });
    let lasting = last(call().await);
    let (held, _) = listener.accept().await.expect("a connection");
    // A connection that nobody accepts lasts until the listener is closed.
    let waiting = last(call().await);
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(!lasting.is_finished() && !waiting.is_finished());
    drop(held);
    lasting.await.expect("it ends");
    drop(listener);
    waiting.await.expect("it ends");
    let refused = contact(None, "127.0.0.1", port, within, &options()).await.err().expect("is refused");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
}

/// Kafka closes a connection that sends a second ApiVersions request instead of authenticating.
#[tokio::test]
async fn authenticates_before_the_second_probe() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("has an address").port();
    let served = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut keys = Vec::new();
        while let Ok((key, version, id)) = request(&mut stream).await {
            keys.push(key);
            let answer = match key {
                api::SASL_HANDSHAKE => encode_response(key, version, id, &SaslHandshakeResponse::default()),
                api::SASL_AUTHENTICATE => {
                    let accepted = SaslAuthenticateResponse::default().with_session_lifetime_ms(1);
                    encode_response(key, version, id, &accepted)
                }
                _ => {
                    let one = |key, to| ApiVersion::default().with_api_key(key).with_max_version(to);
                    let known = vec![one(api::SASL_HANDSHAKE, 1), one(api::SASL_AUTHENTICATE, 2)];
                    let known = ApiVersionsResponse::default().with_api_keys(known);
                    encode_response(key, version, id, &known)
                }
            };
            stream.write_all(&answer.expect("encodes")).await.expect("sent");
        }
        keys
    });
    let mut contact =
        contact(None, "127.0.0.1", port, Duration::from_secs(60), &auth()).await.expect("connects");
    contact.probe().await.expect("the login is accepted");
    contact.probe().await.expect("the second probe is answered");
    contact.expired().await;
    drop(contact);
    let versions = api::API_VERSIONS;
    let handshake = api::SASL_HANDSHAKE;
    let token = api::SASL_AUTHENTICATE;
    assert_eq!(served.await.expect("it ends"), [versions, handshake, token, versions]);
}
