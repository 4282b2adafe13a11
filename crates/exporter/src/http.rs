//! A small HTTP server without a library. Each connection serves one GET request. Sizes and times are
//! limited.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc, oneshot},
    time::{sleep, timeout},
};
use tracing::warn;

use crate::{Detail, Exporter};

/// Maximum number of connections that have not sent their request yet. Beyond it, the oldest one is closed.
const MAX_WAITING: usize = 128;
/// Maximum number of clients that receive metrics at a time. Further ones get an error. Health pages do not
/// count, so that slow clients cannot make a healthy node look dead.
const MAX_SCRAPES: usize = 64;
/// Maximum size of a request in bytes. Longer ones get no answer.
const MAX_REQUEST: usize = 8 << 10;
/// Longest time that a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for the page and its transfer. Prometheus waits 10 seconds by default.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A response: status, content type, and the parts of the body.
type Response = (&'static str, &'static str, mpsc::Receiver<String>);

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Accepts connections until the runtime ends.
pub(crate) async fn serve(listener: TcpListener, exporter: Arc<Exporter>) {
    // Dropping a sender closes its connection.
    let mut waiting: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    let scrapes = Arc::new(Semaphore::new(MAX_SCRAPES));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                waiting.retain(|sender| !sender.is_closed());
                if waiting.len() == MAX_WAITING {
                    waiting.pop_front();
                }
                let (sender, evicted) = oneshot::channel();
                waiting.push_back(sender);
                let (exporter, scrapes) = (exporter.clone(), scrapes.clone());
                tokio::spawn(async move {
                    // An error means that the client has closed its connection.
                    let _ = answer(stream, evicted, scrapes, &exporter).await;
                });
            }
            Err(e) => {
                warn!("Error while accepting an HTTP connection: {e}");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Answers one request. `evicted` ends the wait for it. `scrapes` limits the clients that read metrics.
async fn answer(
    mut stream: TcpStream,
    evicted: oneshot::Receiver<()>,
    scrapes: Arc<Semaphore>,
    exporter: &Arc<Exporter>,
) -> io::Result<()> {
    let request = tokio::select! {
        biased;
        request = timeout(REQUEST_TIMEOUT, read(&mut stream)) => request??,
        _ = evicted => return Ok(()),
    };
    let wants_metrics = request.split(' ').nth(1).is_some_and(|target| target.starts_with("/metrics"));
    let place = wants_metrics.then(|| scrapes.try_acquire_owned());
    let is_refused = matches!(place, Some(Err(_)));
    let respond = async {
        let (status, content, mut body) = if is_refused {
            ("503 Service Unavailable", TEXT, short("Too many clients read metrics. Try again later.\n"))
        } else {
            respond(&request, exporter).await
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content}\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        if !request.starts_with("HEAD ") {
            while let Some(part) = body.recv().await {
                stream.write_all(format!("{:x}\r\n{part}\r\n", part.len()).as_bytes()).await?;
            }
            stream.write_all(b"0\r\n\r\n").await?;
        }
        stream.shutdown().await
    };
    let done = timeout(RESPONSE_TIMEOUT, respond).await?;
    drop(place);
    done
}

/// Reads a request up to the end of its headers.
async fn read(stream: &mut TcpStream) -> io::Result<String> {
    let mut request = Vec::new();
    let mut part = [0; 1024];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        let count = stream.read(&mut part).await?;
        if count == 0 || request.len() + count > MAX_REQUEST {
            return Err(io::ErrorKind::InvalidData.into());
        }
        request.extend_from_slice(&part[..count]);
    }
    Ok(String::from_utf8_lossy(&request).into_owned())
}

async fn respond(request: &str, exporter: &Arc<Exporter>) -> Response {
    let mut words = request.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    if !matches!(method, "GET" | "HEAD") {
        return ("405 Method Not Allowed", TEXT, short("Use GET.\n"));
    }
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    match path {
        "/metrics" => match detail(query) {
            Some(detail) => ("200 OK", METRICS, exporter.page(detail).await),
            None => ("400 Bad Request", TEXT, short("detail must be broker, topic or partition.\n")),
        },
        "/metrics/clients" => ("200 OK", METRICS, exporter.client_page().await),
        "/health/live" => ("200 OK", TEXT, short("live\n")),
        "/health/ready" if exporter.is_ready() => ("200 OK", TEXT, short("ready\n")),
        "/health/ready" => ("503 Service Unavailable", TEXT, short("not ready\n")),
        _ => {
            ("404 Not Found", TEXT, short("Pages: /metrics, /metrics/clients, /health/live, /health/ready\n"))
        }
    }
}

/// Returns a body of one part.
fn short(text: &str) -> mpsc::Receiver<String> {
    let (sender, body) = mpsc::channel(1);
    sender.try_send(text.to_owned()).expect("there is room for one part");
    body
}

/// Reads the parameter `detail`. Returns `None` if its value is invalid.
fn detail(query: &str) -> Option<Detail> {
    match query.split('&').find_map(|parameter| parameter.strip_prefix("detail=")) {
        None | Some("partition") => Some(Detail::Partition),
        Some("topic") => Some(Detail::Topic),
        Some("broker") => Some(Detail::Broker),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::ImageCell;
    use ottla_types::SystemClock;

    use super::*;
    use crate::{Node, State};

    /// Sends bytes to a new server, and returns its answer.
    async fn ask(exporter: &Arc<Exporter>, request: &[u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = tokio::spawn(serve(listener, exporter.clone()));
        let mut client = TcpStream::connect(address).await.expect("connects");
        client.write_all(request).await.expect("sends");
        let mut answer = Vec::new();
        // The server may reset the connection.
        let _ = client.read_to_end(&mut answer).await;
        server.abort();
        String::from_utf8(answer).expect("text")
    }

    fn exporter() -> Arc<Exporter> {
        Exporter::new(Node {
            id: 1,
            metrics: Arc::default(),
            image: Arc::new(ImageCell::default()),
            clock: Arc::new(SystemClock::new()),
        })
    }

    async fn status(exporter: &Arc<Exporter>, request: &str) -> String {
        let answer = ask(exporter, format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await;
        answer.lines().next().unwrap_or_default().to_owned()
    }

    #[tokio::test]
    async fn answers_with_health_and_metrics() {
        let exporter = exporter();
        assert_eq!(status(&exporter, "GET /health/live").await, "HTTP/1.1 200 OK");
        assert_eq!(status(&exporter, "GET /health/ready").await, "HTTP/1.1 503 Service Unavailable");
        exporter.set_state(State::Running);
        assert_eq!(status(&exporter, "GET /health/ready").await, "HTTP/1.1 200 OK");
        assert_eq!(status(&exporter, "GET /other").await, "HTTP/1.1 404 Not Found");
        assert_eq!(status(&exporter, "POST /metrics").await, "HTTP/1.1 405 Method Not Allowed");
        assert_eq!(status(&exporter, "GET /metrics?detail=x").await, "HTTP/1.1 400 Bad Request");
        let page = ask(&exporter, b"GET /metrics?a=b HTTP/1.1\r\n\r\n").await;
        assert!(page.contains("\nprocess_open_fds "), "{page}");
        let head = ask(&exporter, b"HEAD /metrics HTTP/1.1\r\n\r\n").await;
        assert!(head.ends_with("\r\n\r\n") && !head.contains("process_open_fds"), "{head}");
    }

    #[tokio::test]
    async fn answers_health_while_clients_wait_for_metrics() {
        let exporter = exporter();
        exporter.set_state(State::Running);
        // Without these places, no page of metrics is written.
        let _places = exporter.writing.acquire_many(crate::MAX_PAGES as u32).await.expect("not closed");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = tokio::spawn(serve(listener, exporter.clone()));
        let get = async |page: &str| {
            let mut client = TcpStream::connect(address).await.expect("connects");
            client.write_all(format!("GET {page} HTTP/1.1\r\n\r\n").as_bytes()).await.expect("sends");
            client
        };
        let mut waiting = Vec::new();
        for _ in 0..MAX_SCRAPES {
            waiting.push(get("/metrics").await);
        }
        let (mut health, mut answer) = (get("/health/ready").await, String::new());
        tokio::select! {
            biased;
            _ = waiting[0].read_u8() => panic!("health had to wait for the clients that read metrics"),
            read = health.read_to_string(&mut answer) => read.expect("an answer"),
        };
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        server.abort();
    }

    #[tokio::test]
    async fn answers_health_when_many_connections_are_idle() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = tokio::spawn(serve(listener, exporter()));
        let mut idle = Vec::new();
        for _ in 0..MAX_WAITING {
            idle.push(TcpStream::connect(address).await.expect("connects"));
        }
        let health = async |mut client: TcpStream| {
            client.write_all(b"GET /health/live HTTP/1.1\r\n\r\n").await.expect("sends");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("an answer");
            assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
        };
        health(TcpStream::connect(address).await.expect("connects")).await;
        // This connection is still open, so the first answer has not waited for timeouts.
        health(idle.pop().expect("a connection")).await;
        assert!(idle[0].read_u8().await.is_err(), "the oldest connection is closed");
        server.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn closes_connections_without_a_valid_request() {
        let exporter = exporter();
        assert_eq!(ask(&exporter, &[b'x'; 2 * MAX_REQUEST]).await, "");
        assert_eq!(
            ask(&exporter, b"GET /metrics HTTP/1.1\r\n").await,
            "",
            "the end of the headers is missing"
        );
    }
}
