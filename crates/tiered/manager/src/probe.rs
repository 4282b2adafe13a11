//! Holds back uploads while the object store is failing.
//!
//! Each upload attempt adds a segment to every broker's catalog, even if it fails. After a failure, the
//! broker therefore writes a small probe object, which adds nothing, and resumes uploads only once that
//! succeeds.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_bucket::Bucket;
use ottla_types::NodeId;
use tokio::sync::{Semaphore, SemaphorePermit};
use tracing::debug;

/// Content of the probe's object.
const TEXT: &[u8] = b"Ottla has tried this store after a failed upload. The object can be deleted.\n";

/// This broker's test of the store.
pub(crate) struct Probe {
    /// True from a failed upload until a successful probe.
    is_needed: AtomicBool,
    /// Lets one probe run at a time.
    permit: Semaphore,
}

impl Probe {
    /// Creates a probe that initially assumes that the store works.
    pub(crate) fn new() -> Self {
        Self { is_needed: AtomicBool::new(false), permit: Semaphore::new(1) }
    }

    /// Records a failed upload, so that the next one probes the store first.
    pub(crate) fn require(&self) {
        self.is_needed.store(true, Ordering::Relaxed);
    }

    /// Waits until no other probe is running. The caller must hold the permit while it calls
    /// [`run_if_needed`](Self::run_if_needed).
    pub(crate) async fn acquire(&self) -> Result<SemaphorePermit<'_>, String> {
        self.permit.acquire().await.map_err(|error| error.to_string())
    }

    /// Tries the store if an upload has failed since the last successful probe. Gives up when `stopped`
    /// completes.
    ///
    /// # Errors
    /// The reason with the remedy.
    pub(crate) async fn run_if_needed(
        &self,
        bucket: &Bucket,
        node: NodeId,
        stopped: impl Future<Output = ()>,
    ) -> Result<(), String> {
        if self.is_needed.load(Ordering::Relaxed) {
            tokio::select! {
                () = stopped => return Err("the broker is shutting down".to_owned()),
                written = Box::pin(write_and_delete(bucket, node)) => written?,
            }
            self.is_needed.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Writes a small object and deletes it. The name is fixed, so each probe also removes what an earlier one
/// has left behind.
async fn write_and_delete(bucket: &Bucket, node: NodeId) -> Result<(), String> {
    let name = format!("{}ottla-probe-{node}", bucket.prefix());
    bucket.put(&name, Bytes::from_static(TEXT)).await.map_err(|error| error.to_string())?;
    // Ignore errors, because uploads should work even if the bucket refuses deletions.
    if let Err(error) = bucket.delete(&[name.as_str()]).await {
        debug!("Cannot delete the probe object yet: {error}");
    }
    Ok(())
}
