//! The state that a bucket shares with its uploads, and the checks that surround each request.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{TryStreamExt, future::BoxFuture};
use ottla_config::{StoreConfig, StoreLocation};
use tokio::sync::OnceCell;

use crate::{
    BucketError, ObjectInfo, Verification,
    client::Client,
    error::Cause,
    limiter::Limiter,
    settings,
    upload::{CLOUD_PART_BYTES, DIRECTORY_PART_BYTES},
};

/// Maximum bytes of parts in memory until the caller sets a limit. Further uploads wait.
const DEFAULT_BYTES: usize = 8 * CLOUD_PART_BYTES;

/// Initial limit on concurrent large writes. Timeouts lower the limit, and successes raise it.
const INITIAL_LARGE_WRITES: usize = 32;

/// Upper bound for the timeout. A longer setting is capped, because it could overflow a deadline.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Maximum length of a file's name in bytes. Writes with a longer one fail.
const MAX_FILE_NAME_BYTES: usize = 255;

/// The state that a bucket shares with its uploads.
pub(crate) struct Store {
    pub(crate) client: Client,
    /// `None` unless the store is a directory.
    pub(crate) root: Option<Arc<Path>>,
    /// The URL that precedes object names, with a trailing slash.
    pub(crate) url: String,
    timeout: Duration,
    /// Option values that must not appear in error messages.
    secrets: Vec<String>,
    pub(crate) is_read_only: AtomicBool,
    /// Limits the bytes that uploads have in memory.
    pub(crate) memory: Limiter,
    /// Limits the number of concurrent large writes, which compete for bandwidth.
    pub(crate) large_writes: Limiter,
    pub(crate) repeated_writes: AtomicU64,
    /// Name of the object that is written to test whether the store verifies checksums.
    pub(crate) test_name: String,
    pub(crate) object_verification: OnceCell<Verification>,
    pub(crate) part_verification: OnceCell<Verification>,
}

impl Store {
    pub(crate) fn open(config: &StoreConfig, on_retry: Option<fn(&str)>) -> Result<Self, BucketError> {
        let secrets = settings::secrets(&config.options);
        let timeout = Duration::from_millis(config.request_timeout_ms.max(1).unsigned_abs()).min(MAX_TIMEOUT);
        let test_name = format!("{}ottla-checksum-test", config.prefix);
        let client = settings::open(config, timeout, on_retry)
            .and_then(|client| is_valid_name(&test_name).then_some(client).ok_or(Cause::InvalidName));
        let root = if let StoreLocation::Directory(root) = &config.location {
            Some(root.as_path().into())
        } else {
            None
        };
        let verification = root.is_some().then_some(Verification::FileSystem);
        Ok(Self {
            client: client.map_err(|cause| BucketError::new(&format!("use {config}"), &cause, &secrets))?,
            root,
            url: StoreConfig { prefix: String::new(), ..config.clone() }.to_string(),
            timeout,
            secrets,
            is_read_only: AtomicBool::new(false),
            memory: Limiter::new(DEFAULT_BYTES),
            large_writes: Limiter::new(INITIAL_LARGE_WRITES),
            repeated_writes: AtomicU64::new(0),
            test_name,
            object_verification: OnceCell::new_with(verification),
            part_verification: OnceCell::new_with(verification),
        })
    }

    /// Returns the size of the parts of uploads in bytes.
    pub(crate) fn part_bytes(&self) -> usize {
        if self.root.is_some() { DIRECTORY_PART_BYTES } else { CLOUD_PART_BYTES }
    }

    /// Runs a request for an object. `verb` describes the request in errors.
    pub(crate) fn request<'a, T: 'a>(
        &'a self,
        verb: &'a str,
        name: &'a str,
        work: impl Future<Output = Result<T, Cause>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, BucketError>> {
        let work = self.with_timeout(work);
        Box::pin(async move {
            let result = if is_valid_name(name) { work.await } else { Err(Cause::InvalidName) };
            result.map_err(|cause| self.error(verb, name, &cause))
        })
    }

    /// Runs a request that creates or deletes an object. `work` must do nothing before it is polled.
    pub(crate) fn modifying_request<'a, T: 'a>(
        &'a self,
        verb: &'a str,
        name: &'a str,
        work: impl Future<Output = Result<T, Cause>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, BucketError>> {
        self.request(verb, name, async move {
            if self.is_read_only.load(Ordering::Relaxed) {
                return Err(Cause::ReadOnly);
            }
            self.check_root().await?;
            work.await
        })
    }

    /// Applies the timeout to `work` if the store is a directory. For a cloud store, the transport detects
    /// stalls instead.
    pub(crate) fn with_timeout<'a, T: 'a>(
        &'a self,
        work: impl Future<Output = Result<T, Cause>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Cause>> {
        let work: BoxFuture<'a, _> = Box::pin(work);
        if self.root.is_none() {
            return work;
        }
        Box::pin(async move {
            tokio::time::timeout(self.timeout, work).await.unwrap_or(Err(Cause::Timeout(self.timeout)))
        })
    }

    pub(crate) fn error(&self, verb: &str, name: &str, cause: &Cause) -> BucketError {
        BucketError::new(&format!("{verb} {}{}", self.url, name.escape_debug()), cause, &self.secrets)
    }

    /// Validates and returns the directory part of a prefix. An empty name stands for the whole bucket.
    async fn directory_of<'a>(&self, prefix: &'a str) -> Result<&'a str, Cause> {
        let directory = prefix.rsplit_once('/').map_or("", |(directory, _)| directory);
        if !directory.is_empty() && !is_valid_name(directory) {
            return Err(Cause::InvalidName);
        }
        self.with_timeout(self.check_root()).await.map(|()| directory)
    }

    /// Fails if the store is a directory that does not exist. If its file system is not mounted, a broker
    /// would otherwise write objects that no other broker can see.
    pub(crate) async fn check_root(&self) -> Result<(), Cause> {
        let Some(root) = self.root.clone() else { return Ok(()) };
        let exists =
            tokio::task::spawn_blocking(move || root.try_exists()).await.map_err(io::Error::other)??;
        if exists { Ok(()) } else { Err(Cause::NoRoot) }
    }

    /// True if the store is a directory and the prefix is too long for any file name. Listing such a prefix
    /// returns nothing instead of an error, so that a topic with a long name cannot make a restore or an
    /// election fail.
    fn is_too_long(&self, prefix: &str) -> bool {
        self.root.is_some() && prefix.split('/').any(|part| part.len() > MAX_FILE_NAME_BYTES)
    }

    pub(crate) async fn list(&self, prefix: &str, after: &str) -> Result<Vec<ObjectInfo>, Cause> {
        if self.is_too_long(prefix) {
            return Ok(Vec::new());
        }
        let mut objects = self.client.list(self.directory_of(prefix).await?, after)?;
        let mut listed = Vec::new();
        while let Some(object) = self.with_timeout(objects.try_next()).await? {
            if object.name.starts_with(prefix) && *object.name > *after {
                listed.push(object);
            }
        }
        Ok(listed)
    }

    pub(crate) async fn list_directories(&self, prefix: &str) -> Result<Vec<String>, Cause> {
        if self.is_too_long(prefix) {
            return Ok(Vec::new());
        }
        let mut names = self.with_timeout(self.client.directories(self.directory_of(prefix).await?)).await?;
        names.retain(|name| name.starts_with(prefix));
        names.sort_unstable();
        Ok(names)
    }
}

/// True if all stores keep the name unchanged, and it cannot escape from a root directory.
fn is_valid_name(name: &str) -> bool {
    !name.contains(|c: char| c.is_ascii_control())
        && name.split('/').all(|part| !matches!(part, "" | "." | ".."))
}
