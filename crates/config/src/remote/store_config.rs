//! The location of an object store, and the options for connecting to it.

use std::{fmt, path::PathBuf};

/// The kind and the name of an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLocation {
    /// A directory that all brokers share.
    Directory(PathBuf),
    /// Amazon S3, or a compatible server.
    S3 {
        /// Name of the bucket.
        bucket: String,
    },
    /// Google Cloud Storage.
    Google {
        /// Name of the bucket.
        bucket: String,
    },
    /// Azure Blob Storage.
    Azure {
        /// Name of the container.
        container: String,
    },
}

/// An object store. `Display` shows its URL, which has no secret.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The bucket.
    pub location: StoreLocation,
    /// Prefix of the names of this cluster's objects. It may be empty, and need not end with a slash.
    pub prefix: String,
    /// Names and values of settings of the `object_store` crate. Later ones win. `Debug` hides the values.
    pub options: Vec<(String, String)>,
    /// `ottla.remote.request.timeout.ms`.
    pub request_timeout_ms: i64,
}

impl fmt::Display for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = &self.prefix;
        match &self.location {
            StoreLocation::Directory(path) => {
                write!(f, "file://{}/{prefix}", path.to_string_lossy().trim_end_matches('/'))
            }
            StoreLocation::S3 { bucket } => write!(f, "s3://{bucket}/{prefix}"),
            StoreLocation::Google { bucket } => write!(f, "gs://{bucket}/{prefix}"),
            StoreLocation::Azure { container } => write!(f, "az://{container}/{prefix}"),
        }
    }
}

impl fmt::Debug for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&String> = self.options.iter().map(|(name, _)| name).collect();
        f.debug_struct("StoreConfig")
            .field("place", &self.location)
            .field("prefix", &self.prefix)
            .field("options", &names)
            .field("request_timeout_ms", &self.request_timeout_ms)
            .finish()
    }
}

/// True if the `object_store` crate can address names that begin with `prefix`.
pub(super) fn is_prefix(prefix: &str) -> bool {
    // The text after the last slash is skipped, because it is only the beginning of a path segment.
    let mut parts = prefix.rsplit('/').skip(1);
    !prefix.contains(char::is_control) && parts.all(|part| !matches!(part, "" | "." | ".."))
}
