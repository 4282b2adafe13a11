//! Downloads and verifies indexes and chunks. Each download runs in its own task, so it outlives the request
//! that caused it.

use std::sync::Arc;

use ottla_bucket::{Bucket, BucketError};
use ottla_tiered_core::{
    FormatError, RemoteSegment, SegmentState,
    indexes::Indexes,
    manifest::{MAX_INDEXES_BYTES, Manifest},
    names::ObjectNames,
};

use super::{
    CHUNK_BYTES, MAX_SPAN_BYTES, ProblemKey, Reader,
    cache::DownloadFailure,
    objects::{Batches, SegmentLayout, Span},
};
use crate::verify::get_manifest;

/// A failed download, with the message to log.
struct DownloadError(DownloadFailure, String);

impl From<BucketError> for DownloadError {
    fn from(error: BucketError) -> Self {
        let is_corruption = error.is_missing() || error.has_wrong_size();
        let failure = if is_corruption { DownloadFailure::Corruption } else { DownloadFailure::Store };
        Self(failure, error.to_string())
    }
}

fn corrupt(name: &str, error: &FormatError) -> DownloadError {
    DownloadError(DownloadFailure::Corruption, format!("the object {name} cannot be used: {error}"))
}

/// Runs a verification on a blocking thread, so that it does not stall the async workers.
async fn verify_blocking<T: Send + 'static>(
    check: impl FnOnce() -> Result<T, DownloadError> + Send + 'static,
) -> Result<T, DownloadError> {
    let checked = tokio::task::spawn_blocking(check).await;
    checked.unwrap_or_else(|error| {
        Err(DownloadError(DownloadFailure::Store, format!("verification was aborted: {error}")))
    })
}

fn object_names(bucket: &Bucket, segment: &RemoteSegment) -> Result<ObjectNames, DownloadError> {
    ObjectNames::for_segment(bucket.prefix(), segment).map_err(|error| {
        DownloadError(DownloadFailure::Corruption, format!("its objects have no valid names: {error}"))
    })
}

async fn load_layout(bucket: &Bucket, segment: &Arc<RemoteSegment>) -> Result<SegmentLayout, DownloadError> {
    let names = object_names(bucket, segment)?;
    let segment = Arc::clone(segment);
    let (manifest, indexes) =
        tokio::join!(get_manifest(bucket, &names), bucket.get(&names.indexes, MAX_INDEXES_BYTES));
    // Check the format first, because a segment in a newer format need not have the same objects.
    let manifest = manifest?;
    let indexes = indexes?;
    verify_blocking(move || {
        let manifest = Manifest::decode(&manifest).map_err(|error| corrupt(&names.manifest, &error))?;
        // A compressed segment can only be downloaded in whole blocks of several megabytes, so its chunks
        // are larger.
        let chunk_bytes = if manifest.is_compressed() { MAX_SPAN_BYTES } else { CHUNK_BYTES };
        let indexes = Indexes::decode(&segment, &manifest, &indexes, chunk_bytes)
            .map_err(|error| corrupt(&names.indexes, &error))?;
        Ok(SegmentLayout { segment, manifest, indexes })
    })
    .await
}

impl Reader {
    /// Loads the manifest and the indexes of a segment into the cache.
    pub(super) async fn download_layout(self: Arc<Self>, segment: Arc<RemoteSegment>) {
        let result =
            load_layout(&self.shared.bucket, &segment).await.map_err(|failed| self.report(&segment, failed));
        let result = result.map(|layout| (layout.indexes.memory() as u64, layout));
        let result = result.map(|(bytes, layout)| (Arc::new(layout), bytes));
        self.with_caches(|caches, now| caches.layouts.finish(segment.id, result, now));
    }

    /// Loads a span of chunks into the cache.
    pub(super) async fn download_span(self: Arc<Self>, layout: Arc<SegmentLayout>, span: Span) {
        let result =
            self.load_span(&layout, span).await.map_err(|failed| self.report(&layout.segment, failed));
        self.with_caches(|caches, now| caches.finish_span(&layout, span, result, now));
    }

    async fn load_span(&self, layout: &Arc<SegmentLayout>, span: Span) -> Result<Batches, DownloadError> {
        let name = object_names(&self.shared.bucket, &layout.segment)?.log;
        let layout = Arc::clone(layout);
        let range = layout.manifest.stored_range(layout.indexes.chunks.join(span.numbers()).bytes);
        let bytes = range.end.saturating_sub(range.start);
        // Compression never makes a segment much larger, so such a range means that the manifest is corrupt.
        if bytes > 2 * u64::from(layout.segment.size) + MAX_SPAN_BYTES {
            return Err(corrupt(&name, &FormatError(format!("its manifest has a chunk of {bytes} bytes"))));
        }
        let stored = self.shared.bucket.read_pooled(&name, range, &self.buffers).await?;
        verify_blocking(move || {
            Batches::verify(&layout, span, stored).map_err(|error| corrupt(&name, &error))
        })
        .await
    }

    /// True if no reader can need the segment any more, in which case its objects may already be deleted.
    fn has_expired(&self, segment: &RemoteSegment) -> bool {
        let state = self.shared.metadata.with_segments(segment.partition, |all| all.state(segment.id));
        // `state` is `None` while the catalog is not ready, and `Some(None)` if the catalog lacks the
        // segment.
        state.is_some_and(|state| state != Some(SegmentState::CopyFinished))
            || self.starts_after(segment.partition, segment.offsets.end - 1)
    }

    /// Counts and logs a failed download.
    fn report(
        &self,
        segment: &RemoteSegment,
        DownloadError(failure, text): DownloadError,
    ) -> DownloadFailure {
        if self.has_expired(segment) {
            // Readers wait after this kind of failure instead of getting an error. They retry, and then see
            // the new log start offset.
            return DownloadFailure::Store;
        }
        self.shared.counts.for_topic(&segment.topic).fetch_errors.add(1);
        if failure == DownloadFailure::Corruption {
            self.report_corruption(segment, &text);
        } else if self.should_log(ProblemKey::Store) {
            tracing::warn!("A remote read failed, so consumers wait while the broker retries: {text}.");
        }
        failure
    }

    /// Counts and logs a corrupt segment, once while the problem persists.
    pub(super) fn report_corruption(&self, segment: &RemoteSegment, text: &str) {
        if self.should_log(ProblemKey::Segment(segment.id)) {
            self.shared.counts.corrupt.add(1);
            tracing::error!(
                "The remote segment of {}-{} at offset {} is corrupt: {text}. Restore its objects, or delete \
                 the records before offset {}.",
                segment.topic,
                segment.partition.partition,
                segment.offsets.start,
                segment.offsets.end
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::tests::store_newer_manifest;

    #[tokio::test]
    async fn does_not_call_segment_corrupt_when_manifest_is_newer() {
        let root = tempfile::tempdir().expect("a directory");
        let (bucket, segment) = store_newer_manifest(root.path()).await;
        let Err(DownloadError(failure, text)) = load_layout(&bucket, &Arc::new(segment)).await else {
            panic!("the manifest was accepted");
        };
        assert_eq!(failure, DownloadFailure::Store, "{text}");
        assert!(text.contains("has format 2"), "{text}");
    }
}
