//! Keeps one connection from this broker to each other broker (its *neighbors*), in order to notice at once
//! when one of them is killed.
//!
//! The clients of a killed broker immediately ask the others for the new leaders, which the controller may
//! not have elected yet. This broker delays such Metadata responses (see `responses`), and this module
//! supplies the facts for that in [`PeerHealth`]. One task for each neighbor does the following:
//!
//! - It sends a small request (a *probe*) after connecting, and whenever a client's request needs to know
//!   that the neighbor is still alive. That is necessary because the client may notice the loss before this
//!   broker.
//! - It marks the neighbor as *missing* if the connection is lost or a new one is refused, and reconnects.
//! - It clears that mark when the neighbor responds, or when the task ends because the neighbor was fenced or
//!   has restarted.
//!
//! Only the controller fences brokers, and it monitors them itself (see [`presence`](crate::presence)). A
//! process that hangs or is isolated by a network partition closes no connection, so it is not fenced until
//! its session expires.

use std::{io::ErrorKind, pin::pin, sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, Endpoint};
use ottla_net::peer::{LivenessConnection, PeerError, PeerId, PeerOptions, contact};
use ottla_service::Task;
use ottla_types::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{BrokerIncarnation, PeerHealth, ProbedConnection};

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before the next attempt to connect.
const RETRY: Duration = Duration::from_millis(200);
/// Maximum time that requests wait for the response to a probe. The connections of a killed process are
/// closed within this time.
const PROBE_TIMEOUT: Duration = Duration::from_millis(10);
/// Interval between probes of a broker that responded too late, rejected authentication, or keeps closing
/// connections. Requests do not wait for such a broker until it responds in time again.
const SLOW_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that ends within this time counts as short-lived: the broker may have refused it, for example
/// because of a connection limit, or its proxy may have outlived it. After three in a row, reconnecting is
/// delayed.
const SHORT_LIVED: Duration = Duration::from_secs(1);

/// Starts to watch the other brokers in the image. `listener` is the name of the inter-broker listener, and
/// `peers` has the settings of the connections to it.
pub fn start(node_id: NodeId, listener: &str, peers: PeerOptions, health: &Arc<PeerHealth>) -> Task {
    let listener = listener.to_owned();
    let health = health.clone();
    Task::start("neighbours", async move {
        let start = |broker: &Arc<BrokerRegistration>| {
            let endpoint = broker.listener(&listener)?.clone();
            let watched = WatchedBroker {
                health: health.clone(),
                process: (broker.id, broker.epoch),
                is_connected: false,
            };
            Some(Task::start("neighbour-connection", keep_connected(watched, endpoint, peers.clone())))
        };
        health.watch_brokers(node_id, start).await;
    })
}

/// A broker that a task is monitoring. Dropping this value clears the broker's missing state. The task itself
/// must do that, because an aborted task runs until its next await and could report the loss again.
struct WatchedBroker {
    health: Arc<PeerHealth>,
    process: BrokerIncarnation,
    is_connected: bool,
}

impl Drop for WatchedBroker {
    fn drop(&mut self) {
        let (id, epoch) = self.process;
        let is_fenced = self.health.image.load().broker(id).is_some_and(|it| it.epoch == epoch && it.fenced);
        // `mark_fenced` keeps the broker in Metadata responses for a few seconds, because librdkafka ignores
        // a new leader for a second if the old one vanishes in the same response. That is harmless if the
        // broker refuses connections, but not if it is still connected and hangs, because clients would wait
        // for it.
        if is_fenced && !self.is_connected {
            self.health.mark_fenced(self.process);
        }
        self.health.clear_missing(self.process);
    }
}

/// Maintains a connection to a broker, and records when it is lost.
async fn keep_connected(mut watched: WatchedBroker, endpoint: Endpoint, peers: PeerOptions) {
    let health = watched.health.clone();
    let process @ (id, _) = watched.process;
    let mut short_lived_count = 0;
    // True if the broker has closed a connection in an orderly way, and has not responded since.
    let mut has_closed = false;
    loop {
        match contact(Some(PeerId::Broker(id)), &endpoint.host, endpoint.port, CONNECT_TIMEOUT, &peers).await
        {
            Ok(mut contact) => {
                let since = Instant::now();
                watched.is_connected = true;
                let connection = health.add_connection(process);
                let on_response = || {
                    has_closed = false;
                    health.clear_missing(process);
                };
                let end = probe_until_end(&mut contact, &connection, on_response).await;
                has_closed |= contact.was_closed_by_peer();
                // This must happen before `connection` is dropped, so that the requests waiting for a probe
                // see the loss and go on to wait for the controller's decision.
                match &end {
                    DisconnectReason::Lost => health.mark_missing(process),
                    DisconnectReason::Refused(_) => health.clear_missing(process),
                    DisconnectReason::Expired | DisconnectReason::WrongNode => {}
                }
                drop(connection);
                watched.is_connected = false;
                short_lived_count = if since.elapsed() < SHORT_LIVED { short_lived_count + 1 } else { 0 };
                if let DisconnectReason::Refused(why) = end {
                    debug!("Broker {id} is alive, but does not accept this broker: {why}");
                } else if short_lived_count < 3 {
                    // Reconnect immediately. The broker may have closed an idle connection, or it may be
                    // exiting with its listener still open.
                    continue;
                }
                sleep(SLOW_PROBE_INTERVAL).await;
                continue;
            }
            // No process is listening, or the process is exiting.
            Err(e) if matches!(e.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => {
                health.mark_missing(process);
                // A refusal proves that the process has ended only if it follows an orderly close.
                health.update(process, |it| it.has_ended |= has_closed);
            }
            Err(e) => debug!("Broker {id} cannot be reached: {e}"),
        }
        sleep(RETRY).await;
    }
}

/// Reason why a connection is not used any more.
enum DisconnectReason {
    /// The other broker closed the connection. It may be gone.
    Lost,
    /// The other broker rejected this broker's authentication, for this reason.
    Refused(PeerError),
    /// The other broker limits the lifetime of connections.
    Expired,
    /// A different node responded, which says nothing about the monitored broker.
    WrongNode,
}

/// Sends an initial probe, and another whenever a request needs one. Calls `on_response` after every
/// response.
async fn probe_until_end(
    contact: &mut LivenessConnection,
    connection: &ProbedConnection,
    mut on_response: impl FnMut(),
) -> DisconnectReason {
    loop {
        let in_time = match probe(contact, connection).await {
            Ok(in_time) => in_time,
            Err(why @ PeerError::AuthenticationFailed(_)) => return DisconnectReason::Refused(why),
            Err(PeerError::WrongNode(_)) => return DisconnectReason::WrongNode,
            Err(_) => return DisconnectReason::Lost,
        };
        on_response();
        let next = async {
            if in_time {
                connection.wait_until_needed().await;
            } else {
                sleep(SLOW_PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = contact.lost() => return DisconnectReason::Lost,
            () = contact.expired() => return DisconnectReason::Expired,
            () = next => {}
        }
    }
}

/// Sends one probe and waits for the response without a timeout, because the latency between distant brokers
/// can always exceed [`PROBE_TIMEOUT`]. Returns false if the response was late.
async fn probe(contact: &mut LivenessConnection, connection: &ProbedConnection) -> Result<bool, PeerError> {
    let mut answer = pin!(contact.probe());
    if let Ok(answered) = timeout(PROBE_TIMEOUT, answer.as_mut()).await {
        return answered.map(|()| {
            connection.record_answer();
            true
        });
    }
    connection.record_timeout();
    answer.await.map(|()| false)
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use ottla_metadata::{Image, ImageCell};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    fn image(port: u16, fenced: bool) -> Arc<Image> {
        let endpoint =
            Endpoint { name: "PLAINTEXT".into(), host: "127.0.0.1".into(), port, security_protocol: 0 };
        let broker = BrokerRegistration {
            id: 2,
            epoch: 20,
            incarnation_id: uuid::Uuid::nil(),
            listeners: vec![endpoint],
            features: Vec::new(),
            rack: None,
            fenced,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        };
        Arc::new(Image { brokers: Arc::new([(2, Arc::new(broker))].into()), ..Image::new() })
    }

    async fn until(what: &str, mut holds: impl FnMut() -> bool) {
        let wait = async {
            while !holds() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(10), wait).await.unwrap_or_else(|_| panic!("never {what}"));
    }

    /// A simulated broker, which answers probes over one connection at a time and counts them.
    struct Process {
        port: u16,
        probes: Arc<AtomicUsize>,
        task: tokio::task::JoinHandle<()>,
    }

    impl Process {
        async fn start() -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let port = listener.local_addr().expect("bound").port();
            let probes = Arc::new(AtomicUsize::new(0));
            let counted = probes.clone();
            let task = tokio::spawn(async move {
                loop {
                    let (mut stream, _) = listener.accept().await.expect("a connection");
                    while answer_probe(&mut stream).await.is_ok() {
                        counted.fetch_add(1, Ordering::AcqRel);
                    }
                }
            });
            Self { port, probes, task }
        }

        /// Closes the connection and the listener, as kill -9 does.
        async fn kill(self) {
            self.task.abort();
            assert!(self.task.await.expect_err("it was running").is_cancelled());
        }

        fn probes(&self) -> usize {
            self.probes.load(Ordering::Acquire)
        }
    }

    /// Answers an ApiVersions request with version 0 and an empty list of APIs.
    async fn answer_probe(stream: &mut TcpStream) -> io::Result<()> {
        let length = stream.read_i32().await?;
        let mut request = vec![0; usize::try_from(length).expect("a length")];
        stream.read_exact(&mut request).await?;
        assert_eq!(request[..4], [0, 18, 0, 0], "ApiVersions version 0");
        let answer = [&[0, 0, 0, 10], &request[4..8], &[0; 6]].concat();
        stream.write_all(&answer).await
    }

    fn watch(port: u16) -> (Arc<ImageCell>, Arc<PeerHealth>, Task) {
        let cell = Arc::new(ImageCell::new(image(port, false)));
        let health = Arc::new(PeerHealth::new(cell.clone()));
        let watching = start(1, "PLAINTEXT", PeerOptions::default(), &health);
        (cell, health, watching)
    }

    #[tokio::test]
    async fn reports_a_killed_broker_until_it_is_fenced() {
        let process = Process::start().await;
        let port = process.port;
        let (cell, health, _watching) = watch(port);
        until("probed", || process.probes() > 0).await;
        assert!(!health.holds((2, 20), |it| it.missing_since.is_some()));
        process.kill().await;
        until("missing", || health.holds((2, 20), |it| it.missing_since.is_some())).await;
        cell.publish(image(port, true));
        until("fenced", || !health.holds((2, 20), |it| it.missing_since.is_some())).await;
        assert!(health.holds((2, 20), |it| it.was_recently_fenced()));
    }

    #[tokio::test]
    async fn forgets_the_loss_when_its_task_ends() {
        let process = Process::start().await;
        let (_cell, health, watching) = watch(process.port);
        until("probed", || process.probes() > 0).await;
        process.kill().await;
        until("missing", || health.holds((2, 20), |it| it.missing_since.is_some())).await;
        drop(watching);
        until("forgotten", || !health.holds((2, 20), |it| it.missing_since.is_some())).await;
    }

    #[tokio::test]
    async fn finds_a_broker_again_after_it_closed_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (_cell, health, _watching) = watch(listener.local_addr().expect("bound").port());
        let (first, _) = listener.accept().await.expect("a connection");
        drop(first);
        until("missing", || health.holds((2, 20), |it| it.missing_since.is_some())).await;
        let (mut second, _) = listener.accept().await.expect("a second connection");
        assert!(health.holds((2, 20), |it| it.missing_since.is_some()), "the process may be ending");
        answer_probe(&mut second).await.expect("a probe");
        until("found", || !health.holds((2, 20), |it| it.missing_since.is_some())).await;
    }

    #[tokio::test]
    async fn backs_off_when_a_proxy_closes_each_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let _watch = watch(listener.local_addr().expect("bound").port());
        let mut connections = 0;
        let proxy = async {
            while listener.accept().await.is_ok() {
                connections += 1;
            }
        };
        timeout(SLOW_PROBE_INTERVAL * 3 / 4, proxy).await.expect_err("the proxy keeps running");
        assert!(connections <= 3, "{connections} connections");
    }

    #[tokio::test]
    async fn requests_wait_for_a_slow_broker_only_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (_cell, health, _watching) = watch(listener.local_addr().expect("bound").port());
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.readable().await.expect("a probe");
        sleep(3 * PROBE_TIMEOUT).await;
        // After a stall, both timers fire at once. The watcher must see its timeout before the answer.
        sleep(PROBE_TIMEOUT).await;
        answer_probe(&mut stream).await.expect("a late answer");
        stream.readable().await.expect("another probe, though no request waits");
        assert!(!health.needs_liveness_check(|id| id == 2));
        tokio::spawn(async move { while answer_probe(&mut stream).await.is_ok() {} });
        until("fast again", || health.needs_liveness_check(|id| id == 2)).await;
    }

    #[tokio::test]
    async fn does_not_report_a_hanging_broker() {
        // The operating system accepts the connection, but no process reads from it.
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let (cell, health, watching) = watch(port);
        let (held, _) = listener.accept().await.expect("a connection");
        held.readable().await.expect("a probe");
        cell.publish(image(port, true));
        tokio::task::yield_now().await;
        assert!(
            !health.holds((2, 20), |it| it.missing_since.is_some())
                && !health.holds((2, 20), |it| it.was_recently_fenced())
        );
        drop(watching);
    }
}
