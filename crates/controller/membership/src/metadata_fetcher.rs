//! The metadata fetcher, with which a broker without the controller role replicates the metadata log.
//!
//! Such a node is an observer of the metadata quorum and speaks KRaft's protocol (KIP-595), so the
//! controllers can be Ottla's or Kafka's. The fetcher downloads the active controller's log or snapshot,
//! stores it as a controller would, and applies the committed records.
//!
//! [`Observer`] has the protocol logic, `store` writes to disk, and the thread in this file sends the
//! requests.

mod store;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use ottla_config::BrokerConfig;
use ottla_metadata::Image;
use ottla_metrics::Metrics;
use ottla_net::peer::{Address, Connections, PeerError, PeerId, PeerOptions};
use ottla_raft::{
    SegmentLog,
    observer::{Action, Identity, MAX_WAIT_MS, NextRequest, Observer},
};
use ottla_service::Thread;
use ottla_types::{Backoff, millis};
use tokio::sync::watch;
use tracing::{debug, error, info, warn};
use uuid::Uuid;

use crate::{JOIN_REMEDY, controller::ControllerAddress};
use store::ObserverStore;

/// Versions of Fetch for observers. Older ones do not return the leader's address.
const FETCH: std::ops::RangeInclusive<i16> = 16..=18;
const FETCH_SNAPSHOT: std::ops::RangeInclusive<i16> = 0..=1;
/// Upper limit for the exponential backoff after failed requests, unless the initial backoff is longer.
const MAX_RETRY_MS: i64 = 500;

/// Maximum size in bytes of the buffers that are kept for reuse by large responses. The rest are freed.
const KEPT_BUFFERS: usize = 4 << 20;

/// Receives every new image.
pub type Publish = Box<dyn FnMut(Arc<Image>) + Send>;

/// A running metadata fetcher.
pub struct MetadataFetcher {
    thread: Thread,
    stop: watch::Sender<bool>,
    /// See [`SegmentLog::stopping`](ottla_raft::SegmentLog::stopping).
    log_stopping: Arc<AtomicBool>,
    leader: watch::Receiver<Option<ControllerAddress>>,
    kraft_version: watch::Receiver<i16>,
    error: watch::Receiver<Option<String>>,
}

impl MetadataFetcher {
    /// Watches the active controller. `None` while it is unknown.
    pub fn leader(&self) -> watch::Receiver<Option<ControllerAddress>> {
        self.leader.clone()
    }

    /// Watches the quorum's `kraft.version`.
    pub fn kraft_version(&self) -> watch::Receiver<i16> {
        self.kraft_version.clone()
    }

    /// Watches for a fatal error that has stopped the fetcher, such as a disk failure.
    pub fn error(&self) -> watch::Receiver<Option<String>> {
        self.error.clone()
    }

    /// Stops the thread and syncs the log. Blocks.
    pub fn stop(self) {
        self.log_stopping.store(true, Ordering::Relaxed);
        self.stop.send_replace(true);
        self.thread.join();
    }
}

/// Starts the metadata fetcher.
///
/// `log` is the local copy of the metadata log, and `directory` is the id of the log directory that holds it.
/// The fetcher's thread calls `publish` with every new image. `peers` has the settings for connections to
/// controllers.
///
/// # Errors
/// The local log cannot be read, or the thread cannot be started.
pub fn start(
    config: &BrokerConfig,
    directory: Uuid,
    log: SegmentLog,
    cluster_id: &Arc<str>,
    publish: Publish,
    metrics: &Metrics,
    peers: PeerOptions,
) -> Result<MetadataFetcher> {
    let quorum = &config.quorum;
    let snapshot_bytes = quorum.max_record_bytes_between_snapshots.unsigned_abs();
    let errors = metrics.metadata_errors.clone();
    let store = ObserverStore::open(log, snapshot_bytes, errors);
    let store = store.context("Opening the metadata log")?;
    let identity = Identity {
        node_id: config.node_id,
        cluster_id: cluster_id.clone(),
        directory_id: directory,
        max_bytes: quorum.fetch_max_bytes,
        snapshot_max_bytes: quorum.fetch_snapshot_max_bytes,
    };
    let voters = quorum.voters.iter().map(|voter| (voter.id, (Arc::from(&*voter.host), voter.port)));
    let voters: std::collections::BTreeMap<_, Address> = voters.collect();
    let mut bootstrap: Vec<Address> =
        quorum.bootstrap_servers.iter().map(|(host, port)| (Arc::from(&**host), *port)).collect();
    if bootstrap.is_empty() {
        bootstrap = voters.values().cloned().collect();
    }
    let epoch = store.end().epoch;
    let log_stopping = store.stopping();
    let observer = Observer::new(identity, bootstrap, voters, epoch);
    let timeout = millis(quorum.fetch_timeout_ms.max(1));
    let options = PeerOptions {
        client_id: format!("raft-client-{}", config.node_id).into(),
        request_timeout: timeout.max(millis(MAX_WAIT_MS) * 2),
        setup_timeout: timeout,
        backoff: Backoff::from_millis(20, 200),
        max_response_bytes: 64 << 20,
        metrics: metrics.quorum_channel.clone(),
        setup_timeout_max: None,
        ..peers
    };
    let connections = Connections::new(options, KEPT_BUFFERS);
    let (stop, stopping) = watch::channel(false);
    let (leader, leader_receiver) = watch::channel(None);
    let (version, kraft_version) = watch::channel(0);
    let (error, error_receiver) = watch::channel(None);
    let last_warning = None;
    let has_fetched = false;
    let first_ms = i64::from(quorum.retry_backoff_ms);
    let retry = Backoff::from_millis(first_ms, MAX_RETRY_MS.max(first_ms));
    let runner =
        Runner { observer, store, publish, connections, retry, leader, version, last_warning, has_fetched };
    let runtime = tokio::runtime::Handle::current();
    let thread = Thread::start("metadata-fetch", move || {
        if let Err(problem) = runtime.block_on(runner.run(stopping)) {
            error!("The metadata fetcher has stopped: {problem:#}");
            error.send_replace(Some(format!("{problem:#}")));
        }
    });
    let thread = thread.context("Starting the metadata fetcher")?;
    Ok(MetadataFetcher {
        thread,
        stop,
        log_stopping,
        leader: leader_receiver,
        kraft_version,
        error: error_receiver,
    })
}

/// Interval in ms between syncs of a growing log. Records lost in a power failure are fetched again.
const SYNC_MS: i64 = 5000;

/// The state of the fetcher's thread.
struct Runner {
    observer: Observer,
    store: ObserverStore,
    publish: Publish,
    /// One connection for each bootstrap address. The key of the leader's connection is `None`.
    connections: Connections<Option<Address>>,
    /// Backoff after a failed request, starting at `controller.quorum.retry.backoff.ms`.
    retry: Backoff,
    leader: watch::Sender<Option<ControllerAddress>>,
    /// The quorum's `kraft.version`.
    version: watch::Sender<i16>,
    /// The last warning that was logged, so that it is not repeated.
    last_warning: Option<String>,
    /// True once a leader has served a fetch of its log.
    has_fetched: bool,
}

impl Runner {
    /// Sends one request at a time and performs the resulting action, until the fetcher is stopped or fails.
    async fn run(mut self, mut stopping: watch::Receiver<bool>) -> Result<()> {
        // Publish the image of the local snapshot without waiting for a controller, which is safe because a
        // snapshot contains only committed records.
        self.publish_image();
        let mut synced_at = tokio::time::Instant::now();
        loop {
            if synced_at.elapsed() >= millis(SYNC_MS) {
                self.store.try_sync()?;
                synced_at = tokio::time::Instant::now();
            }
            let target = self.observer.target();
            let result = tokio::select! {
                result = self.exchange(&target) => result,
                _ = stopping.wait_for(|stop| *stop) => break,
            };
            let action = match result {
                Ok(action) => action,
                Err(problem) => {
                    debug!("A request to the controller at {}:{} failed: {problem}", target.0, target.1);
                    self.observer.record_failure();
                    Action::Wait(None)
                }
            };
            let succeeded = self.perform(action)?;
            self.publish_leader();
            if succeeded {
                self.retry.reset();
                continue;
            }
            let wait = self.retry.next_wait();
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                _ = stopping.wait_for(|stop| *stop) => break,
            }
        }
        self.store.sync()
    }

    /// Sends the observer's next request, a Fetch or a FetchSnapshot, and lets the observer process the
    /// response.
    async fn exchange(&mut self, target: &Address) -> Result<Action, PeerError> {
        let observer = &self.observer;
        let end = self.store.end();
        let (host, port) = target;
        let peer = match observer.leader() {
            Some(leader) => self.connections.to(None, PeerId::Controller(leader.id), host, *port),
            None => self.connections.at(Some(target.clone()), host, *port),
        };
        match observer.next_request() {
            NextRequest::Log => {
                let (_, response) = peer.request(FETCH, |version| observer.fetch(end, version)).await?;
                Ok(self.observer.on_fetch_response(response, end))
            }
            NextRequest::Snapshot { id, position } => {
                let request = |version| observer.fetch_snapshot(id, position, version);
                let (_, response) = peer.request(FETCH_SNAPSHOT, request).await?;
                Ok(self.observer.on_fetch_snapshot_response(response))
            }
        }
    }

    /// Performs an action, and returns true if the next request may be sent immediately. An error stops the
    /// fetcher, and means that this node's disk has failed or that the controllers belong to another cluster.
    fn perform(&mut self, action: Action) -> Result<bool> {
        // `?` propagates a failure of this node's disk, which is fatal. An error in `accepted` only causes a
        // warning and a retry with another controller.
        let accepted = match action {
            Action::Append { records, high_watermark } => {
                let accepted = self.store.append(records)?;
                if self.store.apply_to(high_watermark)? {
                    self.publish_image();
                }
                self.has_fetched = true;
                accepted
            }
            Action::Truncate { epoch, end } => self.store.truncate(epoch, end)?,
            Action::BeginSnapshot(id) => {
                self.store.begin_snapshot(id);
                Ok(())
            }
            Action::AppendToSnapshot { id, bytes, last } => {
                let accepted = self.store.append_to_snapshot(id, &bytes, last)?;
                if last && accepted.is_ok() {
                    self.publish_image();
                }
                accepted
            }
            Action::AskLeader => Ok(()),
            // A controller of another cluster has responded. This is fatal only if no leader has served its
            // log yet, and otherwise causes a warning.
            Action::WrongCluster(why) if !self.has_fetched => anyhow::bail!("{why} {JOIN_REMEDY}"),
            Action::WrongCluster(why) => Err(format!("{why} {JOIN_REMEDY}")),
            Action::Wait(Some(why)) => Err(why),
            Action::Wait(None) => return Ok(false),
        };
        match accepted {
            Ok(()) => {
                self.last_warning = None;
                Ok(true)
            }
            Err(problem) => {
                self.observer.record_failure();
                if self.last_warning.as_ref() != Some(&problem) {
                    warn!("{problem}");
                    self.last_warning = Some(problem);
                }
                Ok(false)
            }
        }
    }

    fn publish_image(&mut self) {
        self.observer.set_kraft_version(self.store.kraft_version());
        self.version.send_replace(self.store.kraft_version());
        (self.publish)(Arc::new(self.store.image().clone()));
    }

    fn publish_leader(&mut self) {
        let leader = self.observer.leader();
        self.leader.send_if_modified(|published| {
            if published.as_ref() == leader {
                return false;
            }
            if let Some(leader) = leader {
                info!("The active controller is node {} at {}:{}", leader.id, leader.host, leader.port);
            }
            *published = leader.cloned();
            true
        });
    }
}
