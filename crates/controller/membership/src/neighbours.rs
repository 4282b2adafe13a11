//! Watches the other brokers, over one connection to each.
//!
//! A process that ends closes its connections, so this broker notices at once that another one was killed.
//! Clients' requests for the new leaders then wait for the controller's decision (see [`Losses`]). Requests
//! may also come before this broker has noticed the loss. So they first wait until the other broker has
//! answered a probe over this connection.
//!
//! Only the controller fences brokers, and it watches them itself (see [`presence`](crate::presence)). A
//! process that hangs, or that the network cuts off, closes no connection. Such a broker is fenced when its
//! session expires.

use std::{
    collections::HashMap,
    io::ErrorKind,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_metadata::{BrokerRegistration, Endpoint, Image, ImageCell};
use ottla_net::peer::{Contact, PeerError, PeerId, PeerOptions, contact};
use ottla_service::Task;
use ottla_types::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::{Losses, ProbedConnection};

/// Timeout for connecting.
const SETUP: Duration = Duration::from_secs(5);
/// Wait before the next attempt to connect.
const RETRY: Duration = Duration::from_millis(200);
/// Longest time that requests wait for the answer to a probe. A killed process closes its connections within
/// this time.
const PROBE: Duration = Duration::from_millis(10);
/// Time between probes of a broker that answered too late or refused the login. Requests do not wait for
/// these probes. After an answer in time, requests wait for probes of this broker again.
const SLOW_PROBE: Duration = Duration::from_secs(1);
/// Maximum duration of a short connection. The broker may have refused such a connection, for example because
/// of a limit on connections. After three short connections, the next attempt waits.
const SHORT: Duration = Duration::from_secs(1);

/// Starts to watch the other brokers in the image. `listener` is the name of the inter-broker listener, and
/// `peers` has the settings of the connections to it.
pub fn start(
    node_id: NodeId,
    listener: &str,
    peers: PeerOptions,
    image: &Arc<ImageCell>,
    losses: &Arc<Losses>,
) -> Task {
    let listener = listener.into();
    let losses = losses.clone();
    let mut watcher = Watcher { node_id, listener, peers, losses, watched: HashMap::new() };
    let mut watch = image.watch();
    Task::start("neighbours", async move {
        loop {
            watcher.update(&watch.get());
            watch.changed().await;
        }
    })
}

/// The watched brokers.
struct Watcher {
    node_id: NodeId,
    listener: Arc<str>,
    peers: PeerOptions,
    losses: Arc<Losses>,
    watched: HashMap<NodeId, Watched>,
}

struct Watched {
    epoch: i64,
    at: Endpoint,
    connected: Arc<AtomicBool>,
    _task: Task,
}

impl Watcher {
    /// Follows the image: ends the tasks of brokers that are gone, and starts tasks for new ones.
    fn update(&mut self, image: &Image) {
        let Self { listener, losses, watched, .. } = self;
        watched.retain(|id, known| {
            let now = image.broker(*id).filter(|now| now.epoch == known.epoch);
            if now.is_some_and(|now| !now.fenced && now.listener(listener) == Some(&known.at)) {
                return true;
            }
            // Answers may still list a broker that refuses connections, because clients notice at once that
            // it is gone. Answers must not list a broker that hangs, because clients would wait for it.
            if now.is_some_and(|now| now.fenced) && !known.connected.load(Ordering::Acquire) {
                losses.gone(*id, known.epoch);
            }
            false
        });
        for broker in image.alive_brokers().filter(|broker| broker.id != self.node_id) {
            if !self.watched.contains_key(&broker.id)
                && let Some(watched) = self.watch_broker(broker)
            {
                self.watched.insert(broker.id, watched);
            }
        }
    }

    fn watch_broker(&self, broker: &BrokerRegistration) -> Option<Watched> {
        let at = broker.listener(&self.listener)?.clone();
        let connected = Arc::new(AtomicBool::new(false));
        let start = (broker.id, broker.epoch);
        let peers = self.peers.clone();
        let watching = keep_connected(start, at.clone(), peers, connected.clone(), self.losses.clone());
        let task = Task::start("neighbour-connection", watching);
        Some(Watched { epoch: broker.epoch, at, connected, _task: task })
    }
}

/// Ends the reported loss of a broker when its task ends. The watcher cannot do that, because an aborted task
/// runs until its next wait, and may report the loss again.
struct LossGuard<'a> {
    losses: &'a Losses,
    id: NodeId,
    epoch: i64,
}

impl Drop for LossGuard<'_> {
    fn drop(&mut self) {
        self.losses.found(self.id, self.epoch);
    }
}

/// Keeps a connection to a broker and reports to `losses` when it is lost.
async fn keep_connected(
    start: (NodeId, i64),
    at: Endpoint,
    peers: PeerOptions,
    connected: Arc<AtomicBool>,
    losses: Arc<Losses>,
) {
    let (id, epoch) = start;
    let _guard = LossGuard { losses: &losses, id, epoch };
    let mut short = 0;
    // True if the broker has closed a connection in order, and has not answered since.
    let mut has_closed = false;
    loop {
        match contact(Some(PeerId::Broker(id)), &at.host, at.port, SETUP, &peers).await {
            Ok(mut contact) => {
                let since = Instant::now();
                connected.store(true, Ordering::Release);
                let connection = losses.connected(id);
                let alive = || {
                    has_closed = false;
                    losses.found(id, epoch);
                };
                let end = probe_until_end(&mut contact, &connection, alive).await;
                has_closed |= contact.was_closed_by_peer();
                // Call this before `connection` is dropped. The requests that wait for a probe then see the
                // loss, and wait for the controller's decision.
                match &end {
                    End::Lost => losses.missing(id, epoch),
                    End::Refused(_) => losses.found(id, epoch),
                    End::Expired | End::WrongNode => {}
                }
                drop(connection);
                connected.store(false, Ordering::Release);
                if let End::Refused(why) = end {
                    debug!("Broker {id} is alive, but does not accept this broker: {why}");
                    sleep(SLOW_PROBE).await;
                    continue;
                }
                short = if since.elapsed() < SHORT { short + 1 } else { 0 };
                // The broker may have closed an idle connection, or it is ending and its listener is still
                // open.
                if short < 3 {
                    continue;
                }
            }
            // No process listens, or the process is ending.
            Err(e) if matches!(e.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => {
                losses.missing(id, epoch);
                if has_closed {
                    losses.ended(start);
                }
            }
            Err(e) => debug!("Broker {id} cannot be reached: {e}"),
        }
        sleep(RETRY).await;
    }
}

/// Reason why a connection is not used any more.
enum End {
    /// The other broker closed the connection. It may be gone.
    Lost,
    /// The other broker refused the login of this one, for this reason.
    Refused(PeerError),
    /// The other broker limits the lifetime of connections.
    Expired,
    /// Another node has answered. That says nothing about the watched broker.
    WrongNode,
}

/// Sends a probe first, and then one whenever requests wait for it. Calls `alive` after every answer.
async fn probe_until_end(
    contact: &mut Contact,
    connection: &ProbedConnection,
    mut alive: impl FnMut(),
) -> End {
    loop {
        let in_time = match probe(contact, connection).await {
            Ok(in_time) => in_time,
            Err(why @ PeerError::Refused(_)) => return End::Refused(why),
            Err(PeerError::WrongNode(_)) => return End::WrongNode,
            Err(_) => return End::Lost,
        };
        alive();
        let next = async {
            if in_time {
                connection.wait_until_needed().await;
            } else {
                sleep(SLOW_PROBE).await;
            }
        };
        tokio::select! {
            () = contact.lost() => return End::Lost,
            () = contact.expired() => return End::Expired,
            () = next => {}
        }
    }
}

/// Sends one probe and waits for the answer, however long that takes. Returns false if the answer was late:
/// the network between distant brokers can be slower than [`PROBE`] at all times.
async fn probe(contact: &mut Contact, connection: &ProbedConnection) -> Result<bool, PeerError> {
    let mut answer = pin!(contact.probe());
    if let Ok(answered) = timeout(PROBE, answer.as_mut()).await {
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
    use std::{io, sync::atomic::AtomicUsize};

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    fn image(port: u16, fenced: bool) -> Arc<Image> {
        let at = Endpoint { name: "PLAINTEXT".into(), host: "127.0.0.1".into(), port, security_protocol: 0 };
        let broker = BrokerRegistration {
            id: 2,
            epoch: 20,
            incarnation_id: uuid::Uuid::nil(),
            listeners: vec![at],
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

    fn watch(port: u16) -> (Arc<ImageCell>, Arc<Losses>, Task) {
        let cell = Arc::new(ImageCell::new(image(port, false)));
        let losses = Arc::new(Losses::new(cell.clone()));
        let watching = start(1, "PLAINTEXT", PeerOptions::default(), &cell, &losses);
        (cell, losses, watching)
    }

    #[tokio::test]
    async fn reports_a_killed_broker_until_it_is_fenced() {
        let process = Process::start().await;
        let port = process.port;
        let (cell, losses, _watching) = watch(port);
        until("probed", || process.probes() > 0).await;
        assert!(!losses.is_missing(2, 20));
        process.kill().await;
        until("missing", || losses.is_missing(2, 20)).await;
        cell.publish(image(port, true));
        until("fenced", || !losses.is_missing(2, 20)).await;
        assert!(losses.has_just_gone(2, 20));
    }

    #[tokio::test]
    async fn forgets_the_loss_when_its_task_ends() {
        let process = Process::start().await;
        let (_cell, losses, watching) = watch(process.port);
        until("probed", || process.probes() > 0).await;
        process.kill().await;
        until("missing", || losses.is_missing(2, 20)).await;
        drop(watching);
        until("forgotten", || !losses.is_missing(2, 20)).await;
    }

    #[tokio::test]
    async fn finds_a_broker_again_after_it_closed_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (_cell, losses, _watching) = watch(listener.local_addr().expect("bound").port());
        let (first, _) = listener.accept().await.expect("a connection");
        drop(first);
        until("missing", || losses.is_missing(2, 20)).await;
        let (mut second, _) = listener.accept().await.expect("a second connection");
        assert!(losses.is_missing(2, 20), "the process may be ending");
        answer_probe(&mut second).await.expect("a probe");
        until("found", || !losses.is_missing(2, 20)).await;
    }

    #[tokio::test]
    async fn requests_wait_for_a_slow_broker_only_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (_cell, losses, _watching) = watch(listener.local_addr().expect("bound").port());
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.readable().await.expect("a probe");
        sleep(3 * PROBE).await;
        // After a stall, both timers fire at once. The watcher must see its timeout before the answer.
        sleep(PROBE).await;
        answer_probe(&mut stream).await.expect("a late answer");
        stream.readable().await.expect("another probe, though no request waits");
        assert!(!losses.is_in_doubt(|id| id == 2));
        tokio::spawn(async move { while answer_probe(&mut stream).await.is_ok() {} });
        until("fast again", || losses.is_in_doubt(|id| id == 2)).await;
    }

    #[tokio::test]
    async fn does_not_report_a_hanging_broker() {
        // The operating system accepts the connection, but no process reads from it.
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let (cell, losses, watching) = watch(port);
        let (held, _) = listener.accept().await.expect("a connection");
        held.readable().await.expect("a probe");
        cell.publish(image(port, true));
        tokio::task::yield_now().await;
        assert!(!losses.is_missing(2, 20) && !losses.has_just_gone(2, 20));
        drop(watching);
    }
}
