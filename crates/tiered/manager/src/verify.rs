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
    /// A request to the object store failed, or the manifest has a newer format, so the segment may still be
    /// complete.
    #[error(transparent)]
    Store(#[from] BucketError),
}

/// Downloads a segment's manifest. A newer format counts as a failure of the store.
pub(crate) async fn get_manifest(bucket: &Bucket, names: &ObjectNames) -> Result<bytes::Bytes, BucketError> {
    let json = bucket.get(&names.manifest, MAX_MANIFEST_BYTES).await?;
    Manifest::check_format(&names.manifest, &json).map(|()| json).map_err(BucketError::Unusable)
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
    let json = match get_manifest(bucket, &names).await {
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

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use ottla_config::{StoreConfig, StoreLocation};
    use ottla_tiered_core::SegmentId;
    use ottla_types::{Millis, TopicId, TopicPartitionId};
    use uuid::Uuid;

    use super::*;

    /// Returns a bucket in `root`, and a segment whose only object is a manifest in a newer format.
    pub(crate) async fn store_newer_manifest(root: &Path) -> (Bucket, RemoteSegment) {
        let config = StoreConfig {
            location: StoreLocation::Directory(root.to_owned()),
            prefix: "cluster/".to_owned(),
            options: Vec::new(),
            request_timeout_ms: 600_000,
        };
        let bucket = Bucket::open(&config).expect("valid settings");
        let segment = RemoteSegment {
            id: SegmentId(Uuid::from_u128(1)),
            topic: "topic".into(),
            partition: TopicPartitionId { topic: TopicId(Uuid::from_u128(7)), partition: 0 },
            max_timestamp: 0,
            size: 100,
            epochs: vec![(0, 0)],
            offsets: 0..1,
            has_no_aborts: true,
            custom: None,
            broker: 1,
            started: Millis(0),
        };
        let names = ObjectNames::for_segment(bucket.prefix(), &segment).expect("valid names");
        bucket.put(&names.manifest, Bytes::from_static(br#"{"version":"2"}"#)).await.expect("written");
        (bucket, segment)
    }

    #[tokio::test]
    async fn does_not_call_segment_incomplete_when_manifest_is_newer() {
        let root = tempfile::tempdir().expect("a directory");
        let (bucket, segment) = store_newer_manifest(root.path()).await;
        let result = verify(&bucket, &segment).await;
        assert!(matches!(result, Err(VerifyError::Store(BucketError::Unusable(_)))), "{result:?}");
    }
}
