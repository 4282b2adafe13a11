//! Object stores behind one small interface: S3, Google Cloud Storage, Azure, and a directory.
//!
//! Names are whole keys of the bucket. Callers begin them with [`Bucket::prefix`]. Each request has a
//! deadline, which includes its retries.

mod buffers;
mod client;
mod directory;
mod error;
mod settings;
#[cfg(test)]
mod tests;
mod upload;

use std::{
    fmt, io,
    ops::Range,
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{TryStreamExt, future::BoxFuture};
use ottla_config::{StoreConfig, StorePlace};
use parking_lot::Mutex;

pub use self::{buffers::Buffers, error::BucketError, upload::Upload};
use self::{client::Client, error::Cause};

/// Maximum number of objects in a listing. A longer one fails.
const MAX_LISTED: usize = 10_000_000;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The whole name.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
}

/// An object store. `Display` shows its URL without secrets.
pub struct Bucket {
    store: Arc<Store>,
    prefix: String,
    /// Buffers for parts. Only uploads keep them alive.
    parts: Mutex<Weak<Buffers>>,
}

/// The part of a bucket that its uploads share.
struct Store {
    client: Client,
    /// `None` unless the store is a directory.
    root: Option<Arc<Path>>,
    /// The URL before the names, with the final slash.
    url: String,
    timeout: Duration,
    /// Values of options that no error may show.
    secrets: Vec<String>,
}

impl Store {
    /// Runs a request for an object, with the deadline. `verb` describes the request in errors.
    async fn request<T>(
        &self,
        verb: &str,
        name: &str,
        work: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, BucketError> {
        let result = if is_valid_name(name) { self.in_time(work).await } else { Err(Cause::Name) };
        result.map_err(|cause| self.error(verb, name, &cause))
    }

    /// Runs a request that creates or deletes an object. `work` must do nothing before it is polled.
    async fn change<T>(
        &self,
        verb: &str,
        name: &str,
        work: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, BucketError> {
        let checked = async move {
            if let Some(root) = &self.root {
                directory::check_root(Arc::clone(root)).await?;
            }
            work.await
        };
        self.request(verb, name, checked).await
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
        let result = tokio::time::timeout(self.timeout, Box::pin(work)).await;
        result.unwrap_or(Err(Cause::Timeout(self.timeout)))
    }

    fn error(&self, verb: &str, name: &str, cause: &Cause) -> BucketError {
        BucketError::new(&format!("{verb} {}{}", self.url, name.escape_debug()), cause, &self.secrets)
    }

    /// Lists all objects below a directory. The empty name stands for the whole bucket.
    async fn list(&self, directory: &str) -> Result<Vec<Listed>, Cause> {
        if !directory.is_empty() && !is_valid_name(directory) {
            return Err(Cause::Name);
        }
        if let Some(root) = &self.root {
            self.in_time(directory::check_root(Arc::clone(root))).await?;
        }
        let mut objects = self.client.list(directory)?;
        // Each page is a request with its own deadline.
        let mut listed = Vec::new();
        while let Some(object) = self.in_time(objects.try_next()).await? {
            add_listed(&mut listed, object)?;
        }
        Ok(listed)
    }
}

/// True if all stores keep the name unchanged, and it cannot leave a directory.
fn is_valid_name(name: &str) -> bool {
    !name.contains(|c: char| c.is_ascii_control())
        && name.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

fn add_listed(listed: &mut Vec<Listed>, object: Listed) -> Result<(), Cause> {
    if listed.len() >= MAX_LISTED {
        return Err(Cause::Wrong(format!("there are more than {MAX_LISTED} objects")));
    }
    listed.push(object);
    Ok(())
}

impl Bucket {
    /// Prepares the store. Opens no connection and starts no thread.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn open(config: &StoreConfig) -> Result<Self, BucketError> {
        let url = match &config.place {
            StorePlace::Directory(root) => {
                format!("file://{}/", root.to_string_lossy().trim_end_matches('/'))
            }
            StorePlace::S3 { bucket } => format!("s3://{bucket}/"),
            StorePlace::Google { bucket } => format!("gs://{bucket}/"),
            StorePlace::Azure { container } => format!("az://{container}/"),
        };
        let prefix = config.prefix.clone();
        let secrets = settings::secrets(&config.options);
        let timeout = Duration::from_millis(config.request_timeout_ms.max(1).unsigned_abs());
        let is_valid = is_valid_name(&format!("{prefix}name"));
        let client = if is_valid { settings::open(config, timeout).map(Client) } else { Err(Cause::Name) };
        let root =
            if let StorePlace::Directory(root) = &config.place { Some(root.as_path().into()) } else { None };
        let client =
            client.map_err(|cause| BucketError::new(&format!("use {url}{prefix}"), &cause, &secrets))?;
        Ok(Self {
            store: Arc::new(Store { client, root, url, timeout, secrets }),
            prefix,
            parts: Mutex::default(),
        })
    }

    /// Returns the beginning of the names of this cluster's objects. It may be empty, and need not end with a
    /// slash.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Writes a small object, or replaces it. Afterwards it survives a power cut, also in a directory.
    ///
    /// # Errors
    /// If the store fails or is too slow. The object may exist all the same.
    pub fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move { self.store.change("write", name, self.store.client.put(name, bytes)).await })
    }

    /// Begins a large object. Makes no request yet.
    #[must_use]
    pub fn upload(&self, name: &str) -> Upload {
        let mut shared = self.parts.lock();
        let buffers = shared.upgrade().unwrap_or_else(|| Buffers::new(upload::KEPT_BYTES));
        *shared = Arc::downgrade(&buffers);
        Upload::new(Arc::clone(&self.store), name, buffers)
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// If the object is missing or the store fails. Fails before the download if it exceeds `max_bytes`.
    pub fn get<'a>(&'a self, name: &'a str, max_bytes: u64) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(
            async move { self.store.request("read", name, self.store.client.get(name, max_bytes)).await },
        )
    }

    /// Appends a range of an object to `out`. An empty range needs no request.
    ///
    /// # Errors
    /// If the object is missing or the store fails. Also if the store sends more or fewer bytes.
    pub fn read<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
        out: BytesMut,
    ) -> BoxFuture<'a, Result<BytesMut, BucketError>> {
        Box::pin(async move {
            if range.is_empty() {
                return Ok(out);
            }
            self.store.request("read", name, self.store.client.read(name, range, out)).await
        })
    }

    /// Deletes objects in the given order. Missing ones are no error. In a directory, the files of their
    /// failed uploads go too. In a cloud, a lifecycle rule must remove the parts of a killed process.
    ///
    /// # Errors
    /// The first failure of the store. Later objects stay.
    pub fn delete<'a>(&'a self, names: &'a [&'a str]) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            for name in names {
                let deleted = self.store.change("delete", name, self.store.client.delete(name)).await;
                deleted.or_else(|error| if error.is_missing { Ok(()) } else { Err(error) })?;
                if let Some(root) = self.store.root.clone() {
                    let own = (*name).to_owned();
                    let tidy = tokio::task::spawn_blocking(move || directory::tidy(&root, &own));
                    self.store
                        .request("delete", name, async { Ok(tidy.await.map_err(io::Error::other)??) })
                        .await?;
                }
            }
            Ok(())
        })
    }

    /// Lists all objects whose names begin with `prefix`. The order is arbitrary. A prefix without a final
    /// slash costs a listing of all objects below its last slash.
    ///
    /// # Errors
    /// If the store fails, or has more than ten million such objects.
    pub fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BucketError>> {
        Box::pin(async move {
            let directory = prefix.rsplit_once('/').map_or("", |(directory, _)| directory);
            let listed = self.store.list(directory).await;
            let mut listed = listed.map_err(|cause| self.store.error("list", prefix, &cause))?;
            listed.retain(|object| object.name.starts_with(prefix));
            Ok(listed)
        })
    }

    /// Writes, reads, lists and deletes an object with this unique name below the prefix.
    ///
    /// # Errors
    /// The first step that fails, or whose answer is wrong.
    pub fn probe<'a>(&'a self, unique: &'a str) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            const TEXT: &[u8] = b"Ottla has tried this store. The object can be deleted.\n";
            let directory = format!("{}{unique}/", self.prefix);
            let name = format!("{directory}probe");
            let size = TEXT.len() as u64;
            self.put(&name, Bytes::from_static(TEXT)).await?;
            let checked = async {
                let wrong =
                    |verb: &str, text: &str| self.store.error(verb, &name, &Cause::Wrong(text.to_owned()));
                if self.read(&name, 1..size, BytesMut::new()).await?[..] != TEXT[1..] {
                    return Err(wrong("read", "the store has changed the bytes"));
                }
                if !self.list(&directory).await?.iter().any(|object| object.name == name) {
                    return Err(wrong("list", "the listing lacks the new object"));
                }
                Ok::<(), BucketError>(())
            };
            let checked = checked.await;
            checked.and(self.delete(&[name.as_str()]).await)
        })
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
