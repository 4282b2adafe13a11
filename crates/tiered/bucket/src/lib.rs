//! Object stores behind one small interface: S3, Google Cloud Storage, Azure, and a directory.
//!
//! Object names are full keys within the bucket, so callers must begin them with [`Bucket::prefix`]. A
//! request times out when it stops making progress, not after a fixed total time. Writes are verified, and
//! succeed only if the store has received exactly the bytes that were sent.

mod buffers;
mod client;
mod directory;
mod error;
mod limiter;
mod probe;
mod settings;
mod store;
mod symptom;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod write;

use std::{
    fmt,
    ops::Range,
    sync::{Arc, Weak, atomic::Ordering},
};

use bytes::Bytes;
use futures::{TryFutureExt, future::BoxFuture};
use ottla_config::StoreConfig;
use ottla_types::Millis;
use parking_lot::Mutex;

pub use self::{
    buffers::BufferPool, error::BucketError, limiter::Permit, probe::StoreCapabilities,
    settings::aws_identity, upload::Upload, write::Verification,
};
use self::{client::WriteTarget, error::Cause, store::Store};

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The full name, including the prefix.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Time of the last write, by the store's clock. Some stores give whole seconds.
    pub modified: Millis,
}

/// An object store. `Display` shows its URL without secrets.
pub struct Bucket {
    store: Arc<Store>,
    prefix: String,
    /// The buffer pool for parts, which is kept alive only by uploads.
    part_buffers: Mutex<Weak<BufferPool>>,
}

impl Bucket {
    /// Creates the client for a store, without opening a connection or starting a thread.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn open(config: &StoreConfig) -> Result<Self, BucketError> {
        Self::open_with(config, None)
    }

    /// Like [`open`](Self::open), but with `on_retry`, a request that meets throttling or an outage is
    /// retried for four times the request timeout. This is for long work that one failure would throw away.
    /// `on_retry` gets a warning for the operator, and is called less often the more requests fail.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn open_with(config: &StoreConfig, on_retry: Option<fn(&str)>) -> Result<Self, BucketError> {
        let store = Arc::new(Store::open(config, on_retry)?);
        Ok(Self { store, prefix: config.prefix.clone(), part_buffers: Mutex::default() })
    }

    /// Makes all further writes and deletions fail without sending a request. This cannot be undone.
    #[must_use]
    pub fn read_only(self) -> Self {
        self.store.is_read_only.store(true, Ordering::Relaxed);
        self
    }

    /// True after [`read_only`](Self::read_only).
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.store.is_read_only.load(Ordering::Relaxed)
    }

    /// Limits the memory of all uploads together, in bytes. One part is always allowed.
    pub fn limit_uploads(&self, bytes: u64) {
        self.store.memory.set_limit(bytes as usize);
    }

    /// Reserves `bytes` of the upload memory for a buffer of the caller, waiting until they are available. To
    /// avoid a deadlock, the caller must not wait for another reservation or for an [`Upload`] while it holds
    /// this one.
    pub fn reserve(&self, bytes: usize) -> BoxFuture<'_, Permit> {
        Box::pin(self.store.memory.acquire(bytes))
    }

    /// Returns the memory that uploads have reserved, in bytes.
    #[must_use]
    pub fn upload_bytes(&self) -> u64 {
        self.store.memory.in_use() as u64
    }

    /// Returns the number of writes that were retried, because they were corrupted in transit or because a
    /// large request failed.
    #[must_use]
    pub fn repeated_writes(&self) -> u64 {
        self.store.repeated_writes.load(Ordering::Relaxed)
    }

    /// Returns the name prefix of this cluster's objects. It may be empty, and need not end with a slash.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Writes or replaces a small object. On success, the object survives a power failure, even if the store
    /// is a directory.
    ///
    /// # Errors
    /// If the store fails or stalls. The object may have been written anyway.
    pub fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BucketError>> {
        let write = self.store.write(name, WriteTarget::Object, bytes).map_ok(drop);
        self.store.modifying_request("write", name, write)
    }

    /// Writes a small object unless it already exists. Returns true if the object contains `bytes`
    /// afterwards.
    ///
    /// On a store without conditional writes, two callers that race within one round trip can both get true.
    ///
    /// # Errors
    /// If the store fails or stalls. The object may have been written anyway.
    pub fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool, BucketError>> {
        let store = &self.store;
        store.modifying_request("create", name, async move {
            // Run the one-time checksum test now, so that it does not lengthen the race window between the
            // read and the write.
            store.verification_of_objects().await?;
            let mut contents = store.client.get(name, bytes.len() as u64).await;
            if matches!(contents, Err(Cause::Store(object_store::Error::NotFound { .. }))) {
                match store.write(name, WriteTarget::NewObject, bytes.clone()).await {
                    // A retried request may have found the object that its own first attempt created, so the
                    // read below decides.
                    Ok(_) | Err(Cause::Exists) => {}
                    Err(cause) if cause.is_unsupported() => {
                        store.write(name, WriteTarget::Object, bytes.clone()).await?;
                    }
                    Err(cause) => return Err(cause),
                }
                contents = store.client.get(name, bytes.len() as u64).await;
            }
            match contents {
                Err(Cause::TooLarge { .. }) => Ok(false),
                contents => Ok(contents? == bytes),
            }
        })
    }

    /// Returns the size and modification time of an object, or `None` if it does not exist.
    ///
    /// # Errors
    /// If the store fails.
    pub fn head<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<ObjectInfo>, BucketError>> {
        self.store.request("check", name, async move {
            match self.store.client.head(name).await {
                Err(Cause::Store(object_store::Error::NotFound { .. })) => {
                    self.store.check_root().await.map(|()| None)
                }
                result => result.map(Some),
            }
        })
    }

    /// Begins the upload of a large object, without making a request yet.
    #[must_use]
    pub fn upload(&self, name: &str) -> Upload {
        let mut shared = self.part_buffers.lock();
        let buffers = shared.upgrade().unwrap_or_else(|| BufferPool::new(upload::KEPT_BYTES));
        *shared = Arc::downgrade(&buffers);
        Upload::new(Arc::clone(&self.store), name, buffers)
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// If the object is missing or the store fails. Fails before the download if it exceeds `max_bytes`.
    pub fn get<'a>(&'a self, name: &'a str, max_bytes: u64) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        self.store.request("read", name, self.store.client.get(name, max_bytes))
    }

    /// Reads a range of an object into a buffer of the pool. An empty range needs no request.
    ///
    /// # Errors
    /// If the object is missing or the store fails. Also if the store sends more or fewer bytes.
    pub fn read_pooled<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
        pool: &'a Arc<BufferPool>,
    ) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        self.store.request("read", name, async move {
            let bytes = range.end.saturating_sub(range.start) as usize;
            let mut buffer = pool.take(bytes)?;
            buffer.grow(bytes);
            Ok(pool.lend(self.store.client.read(name, range, buffer).await?))
        })
    }

    /// Deletes objects in the given order, ignoring those that do not exist. In a directory, this also
    /// removes the files left by failed uploads of these objects. In a cloud store, the parts left by a
    /// killed process must be removed by a lifecycle rule.
    ///
    /// # Errors
    /// The first failure of the store. The remaining objects are not deleted.
    pub fn delete<'a>(
        &'a self,
        names: &'a [impl AsRef<str> + Sync],
    ) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            for name in names {
                let name = name.as_ref();
                let deleted =
                    self.store.modifying_request("delete", name, self.store.client.delete(name)).await;
                deleted.or_else(|error| if error.is_missing() { Ok(()) } else { Err(error) })?;
                let owned_name = name.to_owned();
                let cleanup =
                    self.store.in_root(move |root| directory::clean_up_after_delete(root, &owned_name));
                self.store.request("delete", name, cleanup).await?;
            }
            Ok(())
        })
    }

    /// Lists all objects whose names begin with `prefix`. The order is arbitrary. A prefix without a final
    /// slash costs a listing of all objects below its last slash.
    ///
    /// # Errors
    /// If the store fails.
    pub fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<ObjectInfo>, BucketError>> {
        self.list_after(prefix, "")
    }

    /// Lists like [`list`](Self::list), but only the names that are greater than `after`.
    ///
    /// # Errors
    /// If the store fails.
    pub fn list_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ObjectInfo>, BucketError>> {
        let listing = self.store.list(prefix, after);
        Box::pin(listing.map_err(move |cause| self.store.error("list", prefix, &cause)))
    }

    /// Lists the directories whose names begin with `prefix`, up to the next slash. Returns their full names,
    /// including that slash, in sorted order. Some stores also list empty directories.
    ///
    /// # Errors
    /// If the store fails.
    pub fn list_directories<'a>(
        &'a self,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, BucketError>> {
        let listing = self.store.list_directories(prefix);
        Box::pin(listing.map_err(move |cause| self.store.error("list", prefix, &cause)))
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.store.url, self.prefix)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
