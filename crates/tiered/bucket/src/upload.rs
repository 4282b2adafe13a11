//! Writes a large object in parts of equal size. Some stores refuse other parts.

use std::{io, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::TryFutureExt;
use object_store::MultipartUpload;
use ottla_service::spawn_job_on;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::JoinSet};

use crate::{BucketError, Buffers, Store, error::Cause};

/// Size of a part for a cloud, in bytes. A smaller object is written with one request.
const CLOUD_PART_BYTES: usize = 8 << 20;

/// Size of a part for a directory, in bytes. Small parts stay in the processor's cache.
pub(crate) const DIRECTORY_PART_BYTES: usize = 1 << 20;

/// Maximum number of parts in flight for one object. Further writes wait.
const MAX_IN_FLIGHT: usize = 3;

/// Maximum number of bytes in free buffers for parts. More are freed.
pub(crate) const KEPT_BYTES: usize = 5 * CLOUD_PART_BYTES;

/// Time for which the buffers wait for the next upload. Then they are freed.
const KEPT_TIME: Duration = Duration::from_secs(5);

/// An object that is being written. Dropping it gives the upload up, and removes its parts if possible.
pub struct Upload {
    store: Arc<Store>,
    name: Arc<str>,
    buffers: Arc<Buffers>,
    /// The buffer of the next part, which is allocated when the first bytes arrive.
    part: BytesMut,
    /// Number of bytes in earlier parts.
    sent: u64,
    /// Exists from the first full part until the object is complete. The lock only makes the upload `Sync`.
    target: Mutex<Option<Box<dyn MultipartUpload>>>,
    in_flight: JoinSet<Result<(), BucketError>>,
    /// The first failure. The object lacks a part then, so it must never be completed.
    failure: Option<BucketError>,
}

impl Upload {
    pub(crate) fn new(store: Arc<Store>, name: &str, buffers: Arc<Buffers>) -> Self {
        let part = BytesMut::new();
        let target = Mutex::new(None);
        let in_flight = JoinSet::new();
        Self { store, name: name.into(), buffers, part, sent: 0, target, in_flight, failure: None }
    }

    /// Adds bytes. Copies them into a reused part, and waits while too many parts are in flight.
    ///
    /// # Errors
    /// If this part or an earlier one has failed. All further calls fail too.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), BucketError> {
        let part_bytes = if self.store.root.is_some() { DIRECTORY_PART_BYTES } else { CLOUD_PART_BYTES };
        while !bytes.is_empty() && self.failure.is_none() {
            if self.part.capacity() == 0 {
                self.part = self.buffers.take(part_bytes);
            }
            let (now, later) = bytes.split_at(bytes.len().min(part_bytes - self.part.len()));
            self.part.extend_from_slice(now);
            bytes = later;
            if self.part.len() == part_bytes {
                self.failure = self.send_part().await.err();
            }
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Completes the object, and checks the size that the store reports. Afterwards it survives a power cut.
    ///
    /// # Errors
    /// If a request has failed, or the size is wrong. The object may exist all the same.
    pub async fn finish(mut self) -> Result<(), BucketError> {
        self.failure.take().map_or(Ok(()), Err)?;
        let store = Arc::clone(&self.store);
        let name = Arc::clone(&self.name);
        let size = self.sent + self.part.len() as u64;
        if self.sent == 0 {
            let bytes = self.take_part();
            store.change("write", &name, store.client.put(&name, bytes)).await?;
        } else {
            if !self.part.is_empty() {
                self.send_part().await?;
            }
            self.wait_for_parts(0).await?;
            if let Some(target) = self.target.get_mut() {
                store.request("write", &name, target.complete().map_err(Cause::Store)).await?;
            }
            self.target.get_mut().take();
        }
        store.request("check", &name, store.client.check_size(&name, size)).await
    }

    fn take_part(&mut self) -> Bytes {
        self.buffers.lend(std::mem::take(&mut self.part))
    }

    async fn send_part(&mut self) -> Result<(), BucketError> {
        self.wait_for_parts(MAX_IN_FLIGHT - 1).await?;
        let store = Arc::clone(&self.store);
        let name = Arc::clone(&self.name);
        let known = self.target.get_mut().take();
        let target = match known {
            Some(target) => target,
            None => store.change("write", &name, store.client.begin(&name)).await?,
        };
        let bytes = self.take_part();
        self.sent += bytes.len() as u64;
        let part = self.target.get_mut().insert(target).put_part(bytes.into()).map_err(Cause::Store);
        self.in_flight.spawn(async move { store.request("write", &name, part).await });
        Ok(())
    }

    /// Waits until at most `most` parts are in flight.
    async fn wait_for_parts(&mut self, most: usize) -> Result<(), BucketError> {
        while self.in_flight.len() > most
            && let Some(ended) = self.in_flight.join_next().await
        {
            ended
                .map_err(|error| self.store.error("write", &self.name, &io::Error::other(error).into()))??;
        }
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let store = Arc::clone(&self.store);
        let buffers = Arc::clone(&self.buffers);
        let target = self.target.get_mut().take();
        let mut in_flight = std::mem::take(&mut self.in_flight);
        spawn_job_on(&runtime, async move {
            // A part that arrives after the abort would stay in the store.
            in_flight.shutdown().await;
            // After a failure, only the bucket's lifecycle rule removes the parts.
            if let Some(mut upload) = target {
                drop(store.in_time(upload.abort().map_err(Cause::Store)).await);
            }
            tokio::time::sleep(KEPT_TIME).await;
            drop(buffers);
        });
    }
}
