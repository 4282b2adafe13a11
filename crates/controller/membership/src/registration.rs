//! Registers this broker and keeps its session alive with heartbeats (KIP-631), like Kafka's
//! `BrokerLifecycleManager`.
//!
//! The server calls these steps in order:
//!
//! 1. [`register`] obtains the broker epoch. The broker is still fenced.
//! 2. [`Registration::unfence`] sends heartbeats until the controller unfences the broker.
//! 3. [`Registration::start_heartbeats`] sends the periodic heartbeats in the background.
//! 4. [`Registration::controlled_shutdown`] asks the controller to move leadership to other brokers.
//!
//! Heartbeats carry two tagged fields of Ottla's own, which Kafka's controllers ignore. *Log reports* give
//! the offsets and leader epochs of this broker's replicas of partitions without a leader, so that the
//! controller can elect the most complete log. The *connectivity* field and its counterpart in the response
//! serve to detect a broker that is isolated from the cluster (`connectivity`).

use std::{sync::Arc, time::Duration};

use anyhow::{Result, anyhow, bail};
use futures::future::BoxFuture;
use ottla_codec::{
    messages::{
        BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerId, BrokerRegistrationRequest,
        broker_registration_request::Listener,
    },
    text::wire,
};
use ottla_config::BrokerConfig;
use ottla_controller_core::registration_request;
use ottla_metadata::{Endpoint, Image, ImageCell, directory, feature};
use ottla_replica_manager::{CONNECTIVITY_TAG, REPORTS_TAG, ReplicaManager, encode_reports};
use ottla_service::{Task, halt};
use ottla_types::{Backoff, ErrorCode, NodeId, WarnOnce, warn_once};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use uuid::Uuid;

use crate::{JOIN_REMEDY, controller::ActiveController, failed_dirs::DirWatch};

/// Backoff between attempts to register.
const BACKOFF: Backoff = Backoff::from_millis(20, 1_000);
/// Heartbeat interval while the broker waits for the controller to unfence it or to approve its shutdown.
const WAITING_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before the next heartbeat after a failed one.
const FAILED_INTERVAL: Duration = Duration::from_millis(200);
/// How long a controlled shutdown waits for a response from the controller.
const SHUTDOWN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a controlled shutdown waits for the leadership of all partitions to move to other brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// The components of this node that registration and heartbeats need.
#[derive(Clone)]
pub struct RegistrationContext {
    /// Sends requests to the active controller.
    pub controller: ActiveController,
    /// The metadata image that this node has applied.
    pub image: Arc<ImageCell>,
    /// This broker's replicas.
    pub replicas: Arc<ReplicaManager>,
}

/// A registered broker.
#[derive(Clone)]
pub struct Registration {
    node_id: NodeId,
    epoch: i64,
    request: Arc<BrokerRegistrationRequest>,
    context: RegistrationContext,
}

/// Registers this broker, retrying until `initial.broker.registration.timeout.ms` expires.
///
/// If this node is also a controller, the timeout does not start until an active controller responds, because
/// the quorum may need this node's vote to elect one.
///
/// # Errors
/// The controllers refuse this broker, or the timeout expires.
pub fn register(
    config: &BrokerConfig,
    request: BrokerRegistrationRequest,
    context: RegistrationContext,
) -> BoxFuture<'_, Result<Registration>> {
    Box::pin(async move {
        let timeout = config.initial_broker_registration_timeout_ms.max(0).unsigned_abs();
        let timeout = Duration::from_millis(timeout.into());
        let mut deadline = Instant::now() + timeout;
        let node_id = config.node_id;
        let mut backoff = BACKOFF;
        let warnings = WarnOnce::default();
        loop {
            let code = match context.controller.send(request.clone()).await {
                Ok(response) if response.error_code == 0 => {
                    let epoch = response.broker_epoch;
                    info!(
                        "[BrokerLifecycleManager id={node_id}] Successfully registered broker {node_id} with broker epoch {epoch}"
                    );
                    return Ok(Registration { node_id, epoch, request: Arc::new(request), context });
                }
                Ok(response) => ErrorCode(response.error_code),
                Err(code) => code,
            };
            let why = explain_registration_error(config, &request.cluster_id, code);
            if is_permanent_error(code) {
                bail!(why);
            }
            warn_once!(warnings, "[BrokerLifecycleManager id={node_id}] {why}. Retrying");
            // Restart the timeout while no controller is active, because the election may need this node's
            // vote.
            if config.is_controller
                && matches!(code, ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT)
            {
                deadline = Instant::now() + timeout;
            } else if Instant::now() >= deadline {
                bail!("{why}. initial.broker.registration.timeout.ms has expired");
            }
            sleep(backoff.next_wait()).await;
        }
    })
}

/// True if a retry would get the same answer.
fn is_permanent_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::INCONSISTENT_CLUSTER_ID
            | ErrorCode::INVALID_REGISTRATION
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    )
}

/// Returns the configured addresses of the controllers, prefixed with the name of their setting.
fn configured_controllers(config: &BrokerConfig) -> String {
    let voters = config.quorum.voters.iter().map(|voter| format!("{}:{}", voter.host, voter.port));
    let bootstrap = config.quorum.bootstrap_servers.iter().map(|(host, port)| format!("{host}:{port}"));
    let (key, addresses): (_, Vec<String>) = match config.quorum.voters.is_empty() {
        false => ("controller.quorum.voters", voters.collect()),
        true => ("controller.quorum.bootstrap.servers", bootstrap.collect()),
    };
    if addresses.is_empty() { "only this node".to_owned() } else { format!("{key}={}", addresses.join(",")) }
}

/// Explains why the broker is not registered, and names the remedy.
fn explain_registration_error(config: &BrokerConfig, cluster_id: &str, code: ErrorCode) -> String {
    let node_id = config.node_id;
    match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => format!(
            "The controllers refused broker {node_id}: they belong to another cluster than this node's log \
             directories, which are formatted for {cluster_id} ({code}). {JOIN_REMEDY}"
        ),
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => format!(
            "The controllers refused broker {node_id}: another process with this node.id is alive, or was until a \
             moment ago, or has replaced these log directories ({code}). To put a replaced disk back, stop \
             its successor and run `kafka-cluster.sh unregister --id {node_id}`"
        ),
        ErrorCode::UNSUPPORTED_VERSION => format!(
            "The controllers refused broker {node_id}: the cluster uses features that this release does not know \
             ({code})"
        ),
        ErrorCode::INVALID_REGISTRATION => format!(
            "The controllers refused broker {node_id} ({code}): one of its log directories belongs to another broker, \
             perhaps as a copy, or its registration is incomplete. The active controller's log has the details"
        ),
        ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT => format!(
            "Broker {node_id} could not be registered: there is no active controller among {} ({code})",
            configured_controllers(config)
        ),
        code => format!("The controllers refused to register broker {node_id}: {code}"),
    }
}

/// Builds the request to register this broker. `listeners` are the addresses for clients and other brokers.
/// `incarnation` identifies this run of the process.
pub fn request(
    config: &BrokerConfig,
    replicas: &ReplicaManager,
    listeners: Vec<Endpoint>,
    cluster_id: &str,
    incarnation: Uuid,
) -> BrokerRegistrationRequest {
    registration_request(config.node_id, cluster_id, incarnation)
        .with_listeners(advertised(listeners))
        .with_rack(config.rack.as_deref().map(wire))
        .with_log_dirs(replicas.online_dir_ids())
        .with_previous_broker_epoch(replicas.previous_broker_epoch().unwrap_or(-1))
}

fn advertised(listeners: Vec<Endpoint>) -> Vec<Listener> {
    let listener = |at: Endpoint| {
        Listener::default()
            .with_name(wire(&at.name))
            .with_host(wire(&at.host))
            .with_port(at.port)
            .with_security_protocol(at.security_protocol)
    };
    listeners.into_iter().map(listener).collect()
}

impl Registration {
    /// Returns the broker epoch: the offset of the registration's record, except with old releases of Kafka's
    /// controllers.
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// Sends heartbeats until the controller unfences this broker. Returns when this node's image shows the
    /// broker as unfenced.
    pub fn unfence(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                match self.heartbeat(false).await {
                    Ok(response) if !response.is_fenced => break,
                    Ok(_) => sleep(WAITING_INTERVAL).await,
                    Err(e) => {
                        warn!("[BrokerLifecycleManager id={}] {e:#}", self.node_id);
                        sleep(FAILED_INTERVAL).await;
                    }
                }
            }
            let mut watch = self.context.image.watch();
            watch.until(|image| image.broker(self.node_id).is_some_and(|broker| !broker.fenced)).await;
            // Test containers wait for this line.
            info!(
                "[BrokerLifecycleManager id={}] The broker has been unfenced. Transitioning from RECOVERY to RUNNING.",
                self.node_id
            );
        })
    }

    /// Replaces the addresses that other nodes and clients see. Returns when the controller has recorded
    /// them.
    ///
    /// The process registers again with the same incarnation id, and keeps its epoch and its state. Kafka
    /// controllers before 3.7 would treat this as a restart, so with them the addresses change only at the
    /// next startup.
    pub fn advertise(&self, listeners: Vec<Endpoint>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let RegistrationContext { controller, image, replicas } = &self.context;
            let id = self.node_id;
            if image.load().feature_level(feature::METADATA_VERSION) < directory::LEVEL {
                return warn!(
                    "[BrokerLifecycleManager id={id}] New listeners are advertised after a restart"
                );
            }
            let request = BrokerRegistrationRequest::clone(&self.request)
                .with_listeners(advertised(listeners))
                .with_log_dirs(replicas.online_dir_ids());
            let mut backoff = BACKOFF;
            // A replaced process must not register again: it would take the id from its successor.
            while image.get().broker(id).is_none_or(|registered| registered.epoch <= self.epoch) {
                let code = match controller.send(request.clone()).await {
                    Ok(response) => ErrorCode(response.error_code),
                    Err(code) => code,
                };
                if code == ErrorCode::NONE {
                    return info!("[BrokerLifecycleManager id={id}] Advertised the listeners and log dirs");
                }
                if is_permanent_error(code) {
                    return warn!(
                        "[BrokerLifecycleManager id={id}] The controllers refused new listeners: {code}"
                    );
                }
                sleep(backoff.next_wait()).await;
            }
        })
    }

    /// Waits until the cluster tracks log directories but this broker's registration has none. That happens
    /// after an upgrade of `metadata.version`, and [`advertise`](Self::advertise) fixes it.
    pub fn until_dirs_are_missing(&self) -> BoxFuture<'_, ()> {
        let lacks_dirs = |image: &Image| {
            image.feature_level(feature::METADATA_VERSION) >= directory::LEVEL
                && image.broker(self.node_id).is_some_and(|own| own.log_dirs.is_empty())
        };
        Box::pin(async move {
            self.context.image.watch().until(lacks_dirs).await;
        })
    }

    /// Sends one heartbeat, which requests a controlled shutdown if `shut_down` is true. Ottla's own tagged
    /// fields carry the broker's log reports and its connectivity. An error code in the response is returned
    /// as an error.
    async fn heartbeat(&self, shut_down: bool) -> Result<BrokerHeartbeatResponse> {
        let RegistrationContext { controller, image, replicas } = &self.context;
        let image = image.load();
        let level = image.feature_level(feature::METADATA_VERSION);
        // Controllers with a lower `metadata.version` may not know these fields.
        let offline = if level >= directory::LEVEL { replicas.offline_dir_ids() } else { Vec::new() };
        let cordoned = (level >= directory::CORDON_LEVEL).then(|| replicas.cordoned_dir_ids());
        let mut request = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(self.node_id))
            .with_broker_epoch(self.epoch)
            .with_current_metadata_offset(image.position.offset)
            .with_offline_log_dirs(offline)
            .with_cordoned_log_dirs(cordoned)
            .with_want_shut_down(shut_down);
        drop(image);
        // The field is sent even without reports, so that the controller knows that it can wait for them.
        request.unknown_tagged_fields.insert(REPORTS_TAG, encode_reports(&replicas.log_reports()));
        let connectivity = replicas.connectivity();
        request.unknown_tagged_fields.insert(CONNECTIVITY_TAG, connectivity.report().encode());
        let sent = connectivity.now();
        let response = controller.send(request).await;
        let response =
            response.map_err(|code| anyhow!("The controller did not answer a heartbeat: {code}"))?;
        connectivity.on_heartbeat_response(sent, &response);
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response),
            code @ (ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED) => {
                bail!(
                    "The controller no longer knows this process as broker {}: another one was started with this \
                         node.id, or the broker was unregistered ({code})",
                    self.node_id
                )
            }
            code => bail!("The controller refused a heartbeat: {code}"),
        }
    }

    /// Starts sending heartbeats. A heartbeat is sent early if a log directory fails, the cordoned
    /// directories or the connectivity change, or there is a new log report. Exits the process after a fatal
    /// failure of log directories.
    pub fn start_heartbeats(self, interval: Duration, dirs: DirWatch) -> Task {
        let level = self.context.image.load().feature_level(feature::METADATA_VERSION);
        if self.request.log_dirs.len() > 1 && level < directory::LEVEL {
            warn!(
                "If a log directory fails, the leadership of its partitions cannot move to other brokers, \
                 because metadata.version is below 3.7-IV2. Upgrade metadata.version"
            );
        }
        Task::start("heartbeats", async move { halt(&self.keep_alive(interval, dirs).await) })
    }

    /// Sends heartbeats until the process has to exit, and returns the reason.
    async fn keep_alive(self, interval: Duration, mut dirs: DirWatch) -> String {
        let mut wait = interval;
        let warnings = WarnOnce::default();
        loop {
            tokio::select! {
                () = sleep(wait) => {}
                () = dirs.wait_for_failure() => {}
                () = self.context.replicas.new_log_report() => {}
                () = self.context.replicas.cordon_changed() => {}
                () = self.context.replicas.connectivity().report_changed.notified() => {}
            }
            if let Some(why) = dirs.check_fatal() {
                return why;
            }
            let failed = self.context.replicas.offline_dir_ids().len();
            // Keep checking the directories during the heartbeat, because a controller in this same process
            // does not respond while its disk rejects writes.
            let response = tokio::select! {
                response = self.heartbeat(false) => response,
                why = dirs.until_fatal() => return why,
            };
            wait = match response {
                Ok(response) => {
                    dirs.record_reported(failed);
                    warnings.resolve();
                    if response.is_fenced { interval.min(WAITING_INTERVAL * 5) } else { interval }
                }
                Err(e) => {
                    warn_once!(warnings, "[BrokerLifecycleManager id={}] {e:#}", self.node_id);
                    interval.min(FAILED_INTERVAL)
                }
            };
        }
    }

    /// Performs a controlled shutdown: waits until the controller has moved the leadership of this broker's
    /// partitions to other brokers, where possible. The broker keeps serving clients in the meantime.
    pub fn controlled_shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let began = Instant::now();
            let mut last_response_at = began;
            // The first heartbeat moves the leaders. Without other brokers, the second one ends the shutdown.
            let mut pause = Duration::ZERO;
            loop {
                // A controller whose disk is full may not answer.
                let response = timeout(SHUTDOWN_RESPONSE_TIMEOUT, self.heartbeat(true)).await;
                let problem = match response.unwrap_or_else(|_| bail!("The controller does not answer")) {
                    Ok(response) if response.should_shut_down => {
                        info!("[BrokerLifecycleManager id={}] Controlled shutdown completed", self.node_id);
                        return;
                    }
                    Ok(_) => {
                        last_response_at = Instant::now();
                        "this broker still leads partitions".to_owned()
                    }
                    Err(e) => format!("{e:#}"),
                };
                if last_response_at.elapsed() > SHUTDOWN_RESPONSE_TIMEOUT
                    || began.elapsed() > SHUTDOWN_TIMEOUT
                {
                    warn!(
                        "[BrokerLifecycleManager id={}] Stopping without a controlled shutdown: {problem}",
                        self.node_id
                    );
                    return;
                }
                sleep(pause).await;
                pause = WAITING_INTERVAL;
            }
        })
    }
}
