//! Checks that the object store has all objects of a segment.

use ottla_bucket::{Bucket, BucketError};
use ottla_tiered_core::{
    RemoteSegment,
    manifest::{MAX_MANIFEST_BYTES, Manifest},
    names::ObjectNames,
};

/// The reason why a segment could not be confirmed as complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    /// An object is missing or corrupt.
    #[error("{0}")]
    Incomplete(String),
    /// A request to the object store failed, so the segment may still be complete.
    #[error(transparent)]
    Store(#[from] BucketError),
}

/// Checks that the store has a segment's manifest, and its other objects with the right sizes.
pub(crate) async fn verify(bucket: &Bucket, segment: &RemoteSegment) -> Result<(), VerifyError> {
    let lacks = |name: &str| {
        VerifyError::Incomplete(format!(
            "{bucket} has no intact {name}. Check that all brokers see the same ottla.remote.storage.url"
        ))
    };
    let names = ObjectNames::for_segment(bucket.prefix(), segment)
        .map_err(|error| VerifyError::Incomplete(error.0))?;
    let json = match bucket.get(&names.manifest, MAX_MANIFEST_BYTES).await {
        Err(error) if error.is_missing() || error.has_wrong_size() => return Err(lacks(&names.manifest)),
        json => json?,
    };
    let manifest = Manifest::decode(&json)
        .map_err(|why| VerifyError::Incomplete(format!("cannot use {}: {why}", names.manifest)))?;
    let log_bytes = manifest.stored_range(0..manifest.log_bytes()).end;
    for (name, size) in [(names.log, log_bytes), (names.indexes, manifest.indexes_bytes())] {
        if bucket.head(&name).await?.is_none_or(|listed| listed.size != size) {
            return Err(lacks(&name));
        }
    }
    Ok(())
}
