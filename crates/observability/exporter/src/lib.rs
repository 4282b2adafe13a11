//! Serves Prometheus metrics and health endpoints over HTTP.
//!
//! Existing Kafka dashboards work, because metrics have the names that jmx_exporter usually gives Kafka's
//! MBeans, and the metrics about consumer groups and offsets have kafka_exporter's names. Most values are
//! computed at the time of the scrape. Values that this node cannot know are omitted.
//!
//! | Module | Metrics |
//! |---|---|
//! | `requests` | requests by API, connections |
//! | `tls` | revocation lists |
//! | `topics` | traffic by topic |
//! | `partitions` | logs, replicas, ISRs |
//! | `liveness` | running brokers, even without an active controller |
//! | `groups` | groups of all types, and their lag |
//! | `shares` | deliveries to share groups |
//! | `coordinators` | partitions of group and transaction coordinators |
//! | `logs` | syncs and compaction of logs |
//! | `tiered` | uploads to remote storage, remote reads |
//! | `quotas` | quota usage of clients |
//! | `clients` | metrics that clients push, on a page of their own |
//! | `cluster` | the controller, the metadata quorum |
//! | `process` | CPU, memory, files, disk, background services |
//!
//! `history` and `report` provide similar data to the console. `in_sync` implements `/health/in-sync`.

mod clients;
mod cluster;
mod coordinators;
mod groups;
mod history;
mod http;
mod in_sync;
mod liveness;
mod logs;
mod partitions;
mod process;
mod quotas;
mod report;
mod requests;
mod shares;
mod tiered;
mod tls;
mod topics;
mod watermarks;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use futures::future::join;
use ottla_client_metrics::Telemetry;
use ottla_coordinator_manager::{Coordinators, transactions::Transactions};
use ottla_http::{BodyPool, KnownHosts};
use ottla_membership::controller::ControllerAddress;
use ottla_metadata::ImageCell;
use ottla_metrics::{Labels, Metrics, MetricsSource, MetricsWriter, Rates};
use ottla_net::Admission;
use ottla_raft::{QuorumView, Status};
use ottla_replica_manager::ReplicaManager;
use ottla_report::Build;
use ottla_security_core::quotas::Quotas;
use ottla_service::Task;
use ottla_share_manager::{Deliveries, QueueStatus};
use ottla_share_state::state::ShareStates;
use ottla_tiered_manager::Tiering;
use ottla_types::{Clock, NodeId};
use parking_lot::Mutex;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc, watch},
};
use tracing::{info, warn};
pub use watermarks::LeaderOffsetClient;

use crate::liveness::BrokerLiveness;

/// Number of rate updates between two rotations of the histograms, which makes quantiles cover the last 2.5
/// to 5 minutes.
const ROTATE_AFTER: u64 = 30;

/// Number of rate updates between two rotations of averages and maxima, which makes them cover the last 30 to
/// 60 seconds, as in Kafka.
const ROTATE_RECENT_AFTER: u64 = 6;

/// Maximum number of pages of metrics that are written at a time. Further requests wait.
const MAX_PAGES: usize = 4;

/// Serves the metrics and the health endpoints of a node.
pub struct Exporter {
    node: Node,
    state: AtomicU8,
    /// True once `/health/in-sync` has found nothing to wait for. The lock allows only one check at a time.
    was_in_sync: Arc<tokio::sync::Mutex<bool>>,
    broker: OnceLock<Broker>,
    controller: OnceLock<Controller>,
    /// Address of the active controller, on a node without the controller role.
    leader: OnceLock<watch::Receiver<Option<ControllerAddress>>>,
    groups: groups::GroupCache,
    topic_rates: Mutex<topics::TopicRates>,
    quorum_rates: Mutex<cluster::QuorumRates>,
    /// Busy time of the worker threads, in microseconds.
    busy: Mutex<Rates>,
    /// Limits the pages that are written at a time, because each needs memory for all partitions.
    writing: Arc<Semaphore>,
    /// Has one unit for each page that is being sent, so that a slow client cannot keep others from
    /// [`writing`](Self::writing).
    scrapes: BodyPool,
    /// Limits the reports that are collected at a time.
    reporting: Semaphore,
    history: Mutex<history::History>,
    sources: Mutex<Vec<Arc<dyn MetricsSource>>>,
}

/// The components that the exporter reads on every node.
pub struct Node {
    /// Node id.
    pub id: NodeId,
    /// Version and commit.
    pub build: Build,
    /// Counters of the node.
    pub metrics: Arc<Metrics>,
    /// The metadata that this node has applied.
    pub image: Arc<ImageCell>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
}

/// The components of a broker that the exporter reads.
pub struct Broker {
    /// The broker epoch of this process.
    pub epoch: i64,
    /// This broker's replicas.
    pub replicas: Arc<ReplicaManager>,
    /// This broker's group coordinators.
    pub groups: Arc<Coordinators>,
    /// This broker's transaction coordinators.
    pub transactions: Arc<Coordinators<Transactions>>,
    /// This broker's share coordinators.
    pub share_states: Arc<Coordinators<ShareStates>>,
    /// This broker's deliveries to share groups.
    pub deliveries: Arc<Deliveries>,
    /// Connections to the leaders of other partitions, for the lag of groups.
    pub leaders: LeaderOffsetClient,
    /// Connections of the broker's listeners.
    pub connections: Arc<Admission>,
    /// Use of quotas by clients.
    pub quotas: Arc<Quotas>,
    /// Metrics that clients push.
    pub telemetry: Option<Arc<Telemetry>>,
    /// Tiered storage, if it is on.
    pub tiering: Option<Arc<Tiering>>,
}

/// The components of a controller that the exporter reads.
pub struct Controller {
    /// State of the metadata quorum.
    pub quorum: watch::Receiver<Status>,
    /// Returns the members of the metadata quorum.
    pub members: Box<dyn Fn() -> QuorumView + Send + Sync>,
    /// Returns true once the metadata is newer than the start of this process.
    pub has_caught_up: Box<dyn Fn() -> bool + Send + Sync>,
    /// Connections of the controller's listeners.
    pub connections: Arc<Admission>,
}

/// State of a node. The numbers are those of Kafka's `BrokerState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node is starting, and clients have to wait.
    Starting = 1,
    /// The node serves clients.
    Running = 3,
    /// The node is moving its leaderships to other brokers and shutting down.
    Stopping = 6,
}

/// Level of detail of a page. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Detail {
    /// Values of the whole node.
    Broker,
    /// Values of topics, consumer groups and clients with quotas.
    Topic,
    /// Values of partitions.
    Partition,
}

impl Exporter {
    /// Creates the exporter of a node that starts.
    #[must_use]
    pub fn new(node: Node) -> Arc<Self> {
        Arc::new(Self {
            node,
            state: AtomicU8::new(State::Starting as u8),
            was_in_sync: Arc::default(),
            broker: OnceLock::new(),
            controller: OnceLock::new(),
            leader: OnceLock::new(),
            groups: groups::GroupCache::default(),
            topic_rates: Mutex::default(),
            quorum_rates: Mutex::default(),
            busy: Mutex::default(),
            writing: Arc::new(Semaphore::new(MAX_PAGES)),
            scrapes: BodyPool::new(MAX_PAGES),
            reporting: Semaphore::new(MAX_PAGES),
            history: Mutex::default(),
            sources: Mutex::default(),
        })
    }

    /// Serves HTTP at `address` (host and port) until the process ends. Returns the bound address. If the
    /// address cannot be used, only logs a warning.
    pub async fn listen(self: &Arc<Self>, address: &str, hosts: KnownHosts) -> Option<std::net::SocketAddr> {
        let bound = TcpListener::bind(address).await.and_then(|it| Ok((it.local_addr()?, it)));
        let (local, listener) = bound
            .inspect_err(|e| {
                warn!("Metrics are unavailable: cannot listen on ottla.http.address={address}: {e}")
            })
            .ok()?;
        info!("Metrics and health are at http://{local}");
        ottla_http::start("metrics-server", listener, None, http::routes(self.clone(), hosts)).detach();
        Some(local)
    }

    /// Creates and registers the counters of a feature, which all later scrapes include.
    pub fn add_source<S: MetricsSource + Default + 'static>(&self) -> Arc<S> {
        let source = Arc::<S>::default();
        self.register_source(source.clone());
        source
    }

    /// Registers an existing source of metrics.
    pub fn register_source(&self, source: Arc<dyn MetricsSource>) {
        self.sources.lock().push(source);
    }

    /// Adds the metrics of a broker.
    pub fn register_broker(&self, broker: Broker) {
        let _ = self.broker.set(broker);
    }

    /// Adds the metrics of a controller.
    pub fn register_controller(&self, controller: Controller) {
        let _ = self.controller.set(controller);
    }

    /// Adds the state of the metadata quorum on a node without the controller role.
    pub fn register_quorum_leader(&self, leader: watch::Receiver<Option<ControllerAddress>>) {
        let _ = self.leader.set(leader);
    }

    /// Returns the counters of the node.
    #[must_use]
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.node.metrics
    }

    /// Changes the state that `/health/ready` reports.
    pub fn set_state(&self, state: State) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    /// Returns the reason why the node is not serving clients, if any. The loss of the quorum alone is not
    /// such a reason, because it would make all nodes unready at once, and Kubernetes would then keep clients
    /// away from the partitions that still work.
    fn why_unready(&self) -> Option<&'static str> {
        match self.state.load(Ordering::Relaxed) {
            state if state == State::Starting as u8 => {
                return Some(
                    "The node is still starting: it is recovering its logs, or waiting for an active \
                     controller.",
                );
            }
            state if state == State::Stopping as u8 => return Some("The node is shutting down."),
            _ => {}
        }
        let replicas = &self.broker.get()?.replicas;
        if replicas.is_self_fenced() {
            return Some("This broker is isolated from the cluster.");
        }
        replicas.dir_status().iter().any(|dir| dir.hangs).then_some("A disk of this broker hangs.")
    }

    /// Starts to update rates and quantiles.
    pub fn start_rates(self: &Arc<Self>) -> Task {
        Task::start("metrics-rates", self.clone().update_rates())
    }

    async fn update_rates(self: Arc<Self>) {
        for update in 1..=u64::MAX {
            tokio::time::sleep(Rates::INTERVAL).await;
            self.busy.lock().update(busy_time().as_micros() as u64);
            if let Some(controller) = self.controller.get() {
                self.quorum_rates.lock().update(&controller.quorum.borrow());
            }
            if let Some(broker) = self.broker.get() {
                self.topic_rates.lock().update(&broker.replicas);
            }
            if update % ROTATE_AFTER == 0 {
                self.node.metrics.requests.rotate();
                self.node.metrics.log_flushes.times.rotate();
            }
            if update % ROTATE_RECENT_AFTER == 0 {
                self.rotate_recent_times();
            }
        }
    }

    fn rotate_recent_times(&self) {
        self.node.metrics.commits.rotate();
        self.node.metrics.elections.rotate();
        if let Some(broker) = self.broker.get() {
            broker.deliveries.counts().load_times.rotate();
            broker.groups.load_times().rotate();
            broker.transactions.load_times().rotate();
            broker.share_states.load_times().rotate();
            broker.share_states.metrics().write_times.rotate();
        }
    }

    /// Starts to write the metrics page, and returns a channel that receives its chunks.
    async fn page(self: &Arc<Self>, detail: Detail) -> mpsc::Receiver<String> {
        let permit = self.writing.clone().acquire_owned().await.expect("the semaphore is never closed");
        let (groups, liveness) = match self.broker.get() {
            Some(broker) => {
                let (groups, liveness) =
                    join(self.groups.describe(broker, None), self.broker_liveness(broker)).await;
                (Some(groups), liveness)
            }
            None => (None, BrokerLiveness::default()),
        };
        let share_partitions = match self.broker.get() {
            Some(broker) if detail >= Detail::Topic => {
                shares::describe(&broker.deliveries).await.unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let (sender, chunks) = mpsc::channel(1);
        let exporter = self.clone();
        // Writing thousands of partitions takes milliseconds, which would block a worker thread.
        tokio::task::spawn_blocking(move || {
            // This fails if the client has closed its connection.
            let text = MetricsWriter::new(move |chunk| sender.blocking_send(chunk).is_ok());
            exporter.write(text, detail, groups.as_ref(), &share_partitions, &liveness);
            drop(permit);
        });
        chunks
    }

    /// Finds out which brokers run. Sends requests only while this node knows no active controller.
    async fn broker_liveness(&self, broker: &Broker) -> BrokerLiveness {
        let has_controller = match self.controller.get() {
            Some(controller) => controller.quorum.borrow().leader.is_some(),
            None => self.leader.get().is_some_and(|leader| leader.borrow().is_some()),
        };
        if has_controller {
            return BrokerLiveness::default();
        }
        let image = self.node.image.get();
        BrokerLiveness { unreachable: broker.leaders.unreachable(&image, self.node.id).await }
    }

    /// Begins to write the page of the metrics that clients have pushed.
    async fn client_page(self: &Arc<Self>) -> mpsc::Receiver<String> {
        let permit = self.writing.clone().acquire_owned().await.expect("the semaphore is never closed");
        let telemetry = self.broker.get().and_then(|broker| broker.telemetry.as_ref());
        let clients = telemetry.map_or_else(Vec::new, |telemetry| telemetry.clients(self.node.clock.ticks()));
        let (sender, chunks) = mpsc::channel(1);
        tokio::task::spawn_blocking(move || {
            // This fails if the client has closed its connection.
            clients::write(MetricsWriter::new(move |chunk| sender.blocking_send(chunk).is_ok()), &clients);
            drop(permit);
        });
        chunks
    }

    /// Writes the page. A slow client can block this function, so it holds no lock while it writes.
    fn write(
        &self,
        mut text: MetricsWriter,
        detail: Detail,
        groups: Option<&groups::Groups>,
        share_partitions: &[QueueStatus],
        liveness: &BrokerLiveness,
    ) {
        let Node { id, build, metrics, image, clock } = &self.node;
        let image = image.get();
        let commit = build.commit.as_deref().unwrap_or("unknown");
        text.gauge("ottla_build_info", "Always 1; the labels name the version and the commit of the binary")
            .sample(&Labels::new(&[("version", &build.version), ("commit", &commit)]), 1);
        process::write(&mut text, &**clock);
        let sources = self.sources.lock().clone();
        sources.iter().for_each(|source| source.write(&mut text));
        requests::write(&mut text, &metrics.requests);
        let admissions = [
            self.broker.get().map(|broker| &broker.connections),
            self.controller.get().map(|controller| &controller.connections),
        ];
        requests::write_connections(&mut text, admissions.into_iter().flatten());
        requests::write_unsupported(&mut text, metrics.unsupported_versions.get());
        requests::write_software(&mut text, &metrics.software);
        tls::write(&mut text, &metrics.revocation_lists, &**clock);
        logs::write_flushes(&mut text, &metrics.log_flushes);
        if let Some(controller) = self.controller.get() {
            let quorum = controller.quorum.borrow().clone();
            cluster::write_controller(&mut text, &image, &quorum, metrics);
            cluster::write_applied(&mut text, &image, &quorum, &**clock);
            cluster::write_quorum(&mut text, &quorum, Some(*id));
            let rates = self.quorum_rates.lock().clone();
            rates.write(&mut text);
            cluster::write_latencies(&mut text, metrics);
            cluster::write_members(&mut text, &(controller.members)());
        }
        if let Some(leader) = self.leader.get() {
            let quorum = Status {
                leader: leader.borrow().as_ref().map(|leader| leader.id),
                epoch: image.position.epoch,
                high_watermark: image.position.offset + 1,
                ..Status::default()
            };
            cluster::write_quorum(&mut text, &quorum, None);
        }
        cluster::write_channel(&mut text, &metrics.quorum_channel);
        cluster::write_forwarding(&mut text, metrics);
        cluster::write_responses(&mut text, metrics);
        cluster::write_features(&mut text, &image);
        if let Some(broker) = self.broker.get() {
            let state = self.state.load(Ordering::Relaxed);
            text.gauge("kafka_server_kafkaserver_brokerstate", "State: 1 starting, 3 running, 6 stopping")
                .value(state);
            text.gauge(
                "ottla_broker_self_fenced",
                "1 while the broker is isolated, and sends its clients elsewhere",
            )
            .value(u8::from(broker.replicas.is_self_fenced()));
            self.write_idle(&mut text);
            cluster::write_broker(&mut text, &image, &self.node, liveness);
            partitions::write(&mut text, &broker.replicas, metrics, liveness, detail);
            requests::write_waiting(&mut text, &metrics.requests);
            requests::write_sessions(&mut text, &metrics.fetch_sessions);
            if detail >= Detail::Topic {
                quotas::write(&mut text, &broker.quotas, clock.ticks());
            }
            logs::write_dirs(&mut text, &broker.replicas);
            logs::write_cleaner(&mut text, &broker.replicas.cleaner_status());
            coordinators::write(&mut text, &broker.groups, &broker.transactions);
            coordinators::write_share(&mut text, &broker.share_states);
            let rates = self.topic_rates.lock().clone();
            rates.write(&mut text, &broker.replicas, detail);
            if let Some(tiering) = &broker.tiering {
                tiered::write(&mut text, tiering, detail);
            }
            let max_bytes =
                usize::try_from(broker.replicas.config().metrics_groups_max_bytes).unwrap_or(usize::MAX);
            if let Some(groups) = groups {
                groups.write(&mut text, detail, max_bytes);
            }
            shares::write_counts(&mut text, &broker.deliveries);
            shares::write_share_partitions(&mut text, share_partitions, detail, max_bytes);
            if let Some(telemetry) = &broker.telemetry {
                clients::write_counts(&mut text, telemetry.counts(clock.ticks()));
            }
        }
        text.finish();
    }

    /// Writes the idle ratio of the worker threads under two names, because Kafka has separate thread pools
    /// for sockets and for request handlers.
    fn write_idle(&self, text: &mut MetricsWriter) {
        let [busy, ..] = self.busy.lock().averages();
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let idle = (1.0 - busy / 1e6 / workers as f64).clamp(0.0, 1.0);
        let help = "Idle share of the worker threads during the last minute, from 0 to 1";
        for name in [
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
            "kafka_network_socketserver_networkprocessoravgidlepercent",
        ] {
            text.gauge(name, help).value(idle);
        }
        // Strimzi's metrics reporter exports Kafka's meter as it is.
        let name = "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_total";
        let idle = self.node.clock.monotonic().saturating_sub(busy_time() / workers as u32);
        text.counter(name, "Idle nanoseconds of an average worker thread").value(idle.as_nanos());
    }
}

/// Returns the total busy time of all worker threads since startup.
fn busy_time() -> Duration {
    let runtime = tokio::runtime::Handle::current().metrics();
    (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum()
}
