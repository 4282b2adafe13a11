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
    directory::{self, is_valid_name},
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

/// Number of files that a listing examines within one timeout.
const FILES_PER_STEP: usize = 1024;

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
        let root = match &config.location {
            StoreLocation::Directory(root) => Some(root.as_path().into()),
            _ => None,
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

    /// Runs `work` with the root on a blocking thread. Returns the default unless the store is a directory.
    pub(crate) async fn in_root<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Cause> {
        let Some(root) = self.root.clone() else { return Ok(T::default()) };
        let work = tokio::task::spawn_blocking(move || work(&root));
        self.with_timeout(async { Ok(work.await.map_err(io::Error::other)??) }).await
    }

    /// Fails if the store is a directory that does not exist. If its file system is not mounted, a broker
    /// would otherwise write objects that no other broker can see.
    pub(crate) async fn check_root(&self) -> Result<(), Cause> {
        let is_missing = self.in_root(|root| Ok(!root.try_exists()?)).await?;
        if is_missing { Err(Cause::NoRoot) } else { Ok(()) }
    }

    /// Validates and returns the part of a prefix up to and including its last slash.
    async fn directory_of<'a>(&self, prefix: &'a str) -> Result<&'a str, Cause> {
        let directory = &prefix[..prefix.rfind('/').map_or(0, |at| at + 1)];
        if directory.strip_suffix('/').is_some_and(|name| !is_valid_name(name)) {
            return Err(Cause::InvalidName);
        }
        self.check_root().await.map(|()| directory)
    }

    /// Returns those [`directory::children`] of a directory that begin with `prefix`.
    async fn children(&self, name: String, prefix: &str) -> Result<Vec<String>, Cause> {
        let list = move |root: &Path| directory::children(&root.join(directory::file_path(&name)), &name);
        Ok(self.in_root(list).await?.into_iter().filter(|name| name.starts_with(prefix)).collect())
    }

    pub(crate) async fn list(&self, prefix: &str, after: &str) -> Result<Vec<ObjectInfo>, Cause> {
        let directory = self.directory_of(prefix).await?;
        if self.root.is_none() {
            let mut listed: Vec<_> = self.client.list(directory, after)?.try_collect().await?;
            listed.retain(|object| object.name.starts_with(prefix) && *object.name > *after);
            return Ok(listed);
        }
        let mut listed = Vec::new();
        let mut directories = vec![directory.to_owned()];
        while let Some(directory) = directories.pop() {
            let mut names = self.children(directory, prefix).await?;
            directories.extend(names.extract_if(.., |name| name.ends_with('/')));
            // Examining a file takes far longer than reading its name.
            names.retain(|name| **name > *after);
            for names in names.chunks(FILES_PER_STEP) {
                let names = names.to_vec();
                listed.extend(self.in_root(|root| directory::describe(root, names)).await?);
            }
        }
        Ok(listed)
    }

    pub(crate) async fn list_directories(&self, prefix: &str) -> Result<Vec<String>, Cause> {
        let directory = self.directory_of(prefix).await?;
        let mut names = match self.root {
            Some(_) => self.children(directory.to_owned(), prefix).await?,
            None => self.client.directories(directory).await?,
        };
        names.retain(|name| name.starts_with(prefix) && name.ends_with('/'));
        names.sort_unstable();
        Ok(names)
    }
}
