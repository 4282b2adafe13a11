//! Decides when failed log directories require the process to exit (KIP-858).

use std::{path::PathBuf, sync::Arc, time::Duration};

use ottla_config::{BrokerConfig, Settings};
use ottla_replica_manager::ReplicaManager;
use tokio::{sync::watch, time::Instant};

/// Interval between checks of the log directories while a heartbeat is waiting for its response.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the log directories of a broker.
pub struct DirWatch {
    replicas: Arc<ReplicaManager>,
    changed: watch::Receiver<usize>,
    log_dirs: Vec<String>,
    metadata_dir: PathBuf,
    /// `log.dir.failure.timeout.ms`.
    timeout: Duration,
    /// Number of failed directories that have been reported to the controller.
    reported: usize,
    /// When this node first noticed a failed directory that has not been reported to the controller yet.
    unreported_since: Option<Instant>,
}

impl DirWatch {
    /// Watches the log directories of these replicas. `metadata_dir` is the one that holds the metadata log.
    pub fn new(
        replicas: Arc<ReplicaManager>,
        config: &BrokerConfig,
        settings: &Settings,
        metadata_dir: PathBuf,
    ) -> Self {
        let timeout = settings.text("log.dir.failure.timeout.ms").and_then(|text| text.trim().parse().ok());
        Self {
            changed: replicas.watch_failed_dirs(),
            replicas,
            log_dirs: config.dirs.log_dirs.clone(),
            metadata_dir,
            timeout: Duration::from_millis(timeout.unwrap_or(30_000)),
            reported: 0,
            unreported_since: None,
        }
    }

    /// Waits until a log directory fails.
    pub async fn wait_for_failure(&mut self) {
        if self.changed.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Records that a heartbeat has reported this number of failed directories to the controller.
    pub fn record_reported(&mut self, dirs: usize) {
        self.reported = self.reported.max(dirs);
    }

    /// Waits until the process has to exit, and returns the reason.
    pub async fn until_fatal(&mut self) -> String {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(why) = self.check_fatal() {
                return why;
            }
        }
    }

    /// Returns the reason why the process has to exit, in Kafka's words, or `None` if it can continue.
    pub fn check_fatal(&mut self) -> Option<String> {
        let failed = self.replicas.failed_dirs();
        if failed >= self.log_dirs.len() {
            return Some(format!(
                "Shutdown broker because all log dirs in {} have failed",
                self.log_dirs.join(", ")
            ));
        }
        if self.replicas.is_dir_offline(&self.metadata_dir) {
            let dir = self.metadata_dir.display();
            return Some(format!("Shutdown broker because the metadata log dir {dir} has failed"));
        }
        if self.replicas.offline_dir_ids().len() <= self.reported {
            self.unreported_since = None;
            return None;
        }
        (self.unreported_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout).then(|| {
            "Shutdown broker because it could not report failed log dirs to the controller within \
             log.dir.failure.timeout.ms"
                .to_owned()
        })
    }
}
