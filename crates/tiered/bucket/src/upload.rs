//! Multipart upload of a large object. All parts but the last have the same size, because some stores require
//! that.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures::{TryFutureExt, future::BoxFuture};
use object_store::MultipartUpload;
use ottla_service::spawn_job_on;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::JoinSet};

use crate::{
    BucketError, BufferPool, Store, Verification, buffers::Buffer, client::WriteTarget, error::Cause,
    limiter::Permit,
};

/// Size of a part for a cloud, in bytes. A smaller object is written with one request.
pub(crate) const CLOUD_PART_BYTES: usize = 8 << 20;

/// Size of a part for a directory, in bytes. Small parts stay in the processor's cache.
pub(crate) const DIRECTORY_PART_BYTES: usize = 1 << 20;

/// Maximum number of parts in flight for one object. Further writes wait.
const MAX_IN_FLIGHT: usize = 3;

/// Maximum number of bytes in idle part buffers that are kept for reuse. Any excess is freed.
pub(crate) const KEPT_BYTES: usize = 5 * CLOUD_PART_BYTES;

/// How long the buffers are kept for the next upload before they are freed.
const KEPT_TIME: Duration = Duration::from_secs(5);

/// An object that is being written. Dropping it aborts the upload and removes its parts if possible.
///
/// An upload holds memory for which other uploads may be waiting, so a task that writes two at the same time
/// can deadlock.
pub struct Upload {
    store: Arc<Store>,
    name: Arc<str>,
    buffers: Arc<BufferPool>,
    /// The part that is being filled, with its memory reservation. `None` until it gets its first byte.
    part: Option<(Buffer, Permit)>,
    /// Number of bytes in all parts.
    size: u64,
    /// Exists from the first full part until the object is complete. The lock only makes the upload `Sync`.
    open_upload: Mutex<Option<OpenUpload>>,
    in_flight: JoinSet<Result<(usize, String), BucketError>>,
    /// The ids of the stored parts by their numbers.
    stored: BTreeMap<usize, String>,
    /// The CRC-32C of each part, if the object must be read back.
    checksums: Vec<u32>,
    /// The first failure. After it, a part is missing, so the object must never be completed.
    failure: Option<BucketError>,
}

/// An unfinished object in the store.
enum OpenUpload {
    File(Box<dyn MultipartUpload>),
    Cloud { upload: String, verification: Verification },
}

impl OpenUpload {
    async fn new(store: &Store, name: &str) -> Result<Self, Cause> {
        if store.root.is_some() {
            return Ok(Self::File(store.client.begin_file(name).await?));
        }
        let verification = store.verification_of_parts().await?;
        Ok(Self::Cloud { upload: store.client.begin(name).await?, verification })
    }

    async fn complete(&mut self, store: &Store, name: &str, parts: Vec<String>) -> Result<(), Cause> {
        match self {
            Self::File(file) => Ok(file.complete().await.map(drop)?),
            Self::Cloud { upload, .. } => store.client.complete(name, upload, parts).await,
        }
    }

    async fn abort(self, store: &Store, name: &str) -> Result<(), Cause> {
        match self {
            Self::File(mut file) => Ok(file.abort().await?),
            Self::Cloud { upload, .. } => store.client.abort(name, &upload).await,
        }
    }
}

impl Upload {
    pub(crate) fn new(store: Arc<Store>, name: &str, buffers: Arc<BufferPool>) -> Self {
        Self {
            store,
            name: name.into(),
            buffers,
            part: None,
            size: 0,
            open_upload: Mutex::new(None),
            in_flight: JoinSet::new(),
            stored: BTreeMap::new(),
            checksums: Vec::new(),
            failure: None,
        }
    }

    /// Appends bytes by copying them into a pooled part buffer. Waits while the upload memory is exhausted.
    ///
    /// # Errors
    /// If this part or an earlier one has failed. All further calls fail too.
    pub fn write<'a>(&'a mut self, mut bytes: &'a [u8]) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            let part_bytes = self.store.part_bytes();
            while !bytes.is_empty() && self.failure.is_none() {
                let Some((part, _)) = &mut self.part else {
                    self.failure = self.open_part().await.err();
                    continue;
                };
                let (now, later) = bytes.split_at(bytes.len().min(part_bytes - part.len()));
                part.grow(now.len()).copy_from_slice(now);
                self.size += now.len() as u64;
                bytes = later;
                if part.len() == part_bytes {
                    self.failure = self.send_part().await.err();
                }
            }
            self.failure.clone().map_or(Ok(()), Err)
        })
    }

    /// Completes and verifies the object. On success, it survives a power failure.
    ///
    /// # Errors
    /// If a request failed, or the stored bytes differ from those written. The object may exist anyway.
    pub fn finish(mut self) -> BoxFuture<'static, Result<(), BucketError>> {
        Box::pin(async move {
            self.failure.take().map_or(Ok(()), Err)?;
            let store = Arc::clone(&self.store);
            let name = Arc::clone(&self.name);
            // An object that has not filled a part is written with a single request.
            if self.open_upload.get_mut().is_none() {
                let (part, _memory) = self.part.take().unzip();
                let bytes = part.map(|part| self.buffers.lend(part)).unwrap_or_default();
                store
                    .modifying_request("write", &name, store.write(&name, WriteTarget::Object, bytes))
                    .await?;
            }
            self.send_part().await?;
            // Wait until no part is in flight.
            self.wait_for_parts(0).await?;
            if let Some(open_upload) = self.open_upload.get_mut() {
                let parts = std::mem::take(&mut self.stored).into_values().collect();
                store.request("write", &name, open_upload.complete(&store, &name, parts)).await?;
            }
            // The upload is complete, so `drop` must not abort it.
            self.open_upload.get_mut().take();
            store.request("check", &name, self.verify()).await
        })
    }

    /// Checks the object's size. If the store does not verify parts itself, also reads them back and compares
    /// their checksums.
    async fn verify(&self) -> Result<(), Cause> {
        let client = &self.store.client;
        Cause::check_size(self.size, client.head(&self.name).await?.size)?;
        for (start, checksum) in (0..).step_by(CLOUD_PART_BYTES).zip(&self.checksums) {
            let range = start..self.size.min(start + CLOUD_PART_BYTES as u64);
            client.verify_crc(&self.name, Some(range), *checksum).await?;
        }
        Ok(())
    }

    /// Takes a buffer for the next part, once there is capacity for another request and enough upload memory.
    async fn open_part(&mut self) -> Result<(), BucketError> {
        self.wait_for_parts(MAX_IN_FLIGHT - 1).await?;
        let memory = self.store.memory.acquire(self.store.part_bytes()).await;
        let buffer = self.buffers.take(self.store.part_bytes()).map_err(|error| self.error(error))?;
        self.part = Some((buffer, memory));
        Ok(())
    }

    /// Starts the request for the open part, if there is one.
    async fn send_part(&mut self) -> Result<(), BucketError> {
        let Some((part, memory)) = self.part.take() else { return Ok(()) };
        let store = Arc::clone(&self.store);
        let name = Arc::clone(&self.name);
        let existing = self.open_upload.get_mut().take();
        let open_upload = match existing {
            Some(open_upload) => open_upload,
            None => store.modifying_request("write", &name, OpenUpload::new(&store, &name)).await?,
        };
        let number = self.stored.len() + self.in_flight.len();
        let bytes = self.buffers.lend(part);
        let sent: BoxFuture<'static, Result<String, Cause>> =
            match self.open_upload.get_mut().insert(open_upload) {
                OpenUpload::File(file) => {
                    Box::pin(file.put_part(bytes.into()).map_ok(|()| String::new()).err_into())
                }
                OpenUpload::Cloud { upload, verification } => {
                    if *verification == Verification::ReadBack {
                        self.checksums.push(crc32c::crc32c(&bytes));
                    }
                    let upload = upload.clone();
                    let store = Arc::clone(&store);
                    let name = Arc::clone(&name);
                    Box::pin(async move {
                        store.write(&name, WriteTarget::Part { upload: &upload, number }, bytes).await
                    })
                }
            };
        self.in_flight.spawn(async move {
            let id = store.request("write", &name, sent).await?;
            drop(memory);
            Ok((number, id))
        });
        Ok(())
    }

    /// Waits until at most `max_in_flight` parts are in flight.
    async fn wait_for_parts(&mut self, max_in_flight: usize) -> Result<(), BucketError> {
        while self.in_flight.len() > max_in_flight
            && let Some(ended) = self.in_flight.join_next().await
        {
            let (number, id) = ended.map_err(|error| self.error(io::Error::other(error)))??;
            self.stored.insert(number, id);
        }
        Ok(())
    }

    fn error(&self, error: io::Error) -> BucketError {
        self.store.error("write", &self.name, &error.into())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let store = Arc::clone(&self.store);
        let name = Arc::clone(&self.name);
        let buffers = Arc::clone(&self.buffers);
        let open_upload = self.open_upload.get_mut().take();
        let mut in_flight = std::mem::take(&mut self.in_flight);
        spawn_job_on(&runtime, async move {
            // A part that arrives after the abort would stay in the store.
            in_flight.shutdown().await;
            // If the abort fails, only the bucket's lifecycle rule will remove the parts.
            if let Some(open_upload) = open_upload {
                drop(store.with_timeout(open_upload.abort(&store, &name)).await);
            }
            tokio::time::sleep(KEPT_TIME).await;
            drop(buffers);
        });
    }
}
