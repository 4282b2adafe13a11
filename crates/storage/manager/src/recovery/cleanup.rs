//! The changes that recovery makes to the files of a log, deferred until it has decided to open the log.

use std::{fs, ops::Range, path::Path};

use ottla_types::Offset;

use crate::{
    disk::{gradual_delete::remove_if_there, text},
    error::{Operation, StorageError},
    log::Log,
    names,
};

/// Pending changes to segment files, which are identified by their base offsets.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// Files that do not fit the log, and that an operator may have put there. They move to a `-stray`
    /// directory.
    pub(crate) strays: Vec<Offset>,
    /// Files to remove in this order, each with the reason.
    pub(crate) removed: Vec<(Offset, &'static str)>,
    /// Byte ranges to truncate from the ends of segments, such as torn writes.
    pub(crate) truncations: Vec<(Offset, Range<u64>)>,
    /// True if the log needs an empty file at its start.
    pub(crate) needs_empty_segment: bool,
}

impl Cleanup {
    pub(crate) fn apply(&self, log: &Log) -> Result<(), StorageError> {
        let reader = &log.reader;
        if !self.strays.is_empty() {
            let stray = log.create_stray()?;
            for base in &self.strays {
                let path = reader.segment_path(*base);
                fs::rename(&path, stray.join(names::segment(*base)))
                    .map_err(StorageError::io("rename", &path))?;
            }
            tracing::warn!(
                "{} has the offsets {} to {}. It cannot use the segments {:?}, because they are corrupt, are \
                 not contiguous with these offsets, or were deleted on purpose. They were moved to {}",
                log.partition(),
                log.log_start(),
                log.log_end() - 1,
                self.strays,
                stray.display()
            );
        }
        for (base, why) in &self.removed {
            let path = reader.segment_path(*base);
            tracing::warn!(path = %path.display(), "removing a segment: {why}");
            remove_if_there(&path)?;
        }
        if !self.removed.is_empty() || !self.strays.is_empty() {
            // Sync the directory, because the next checkpoint no longer lists these files and a power failure
            // must not bring them back.
            text::sync_path(&reader.path())?;
        }
        for (base, torn) in &self.truncations {
            truncate_tail(&reader.segment_path(*base), torn)?;
        }
        if self.needs_empty_segment {
            // An empty file shows where the log begins, even if the index store is lost.
            let path = reader.segment_path(log.log_start());
            fs::File::create(&path).map_err(StorageError::io("create", &path))?;
            // Also create `leader-epoch-checkpoint`, without a sync. If that file is missing when the index
            // store is lost, recovery expects the log to begin at 0.
            text::replace_unsynced(&reader.path().join(names::EPOCHS), text::epochs_text(&[]).as_bytes())
                .or_else(StorageError::ignore_if_temporary)?;
        }
        Ok(())
    }
}

/// Removes the bytes in `torn` from the end of a segment file.
fn truncate_tail(path: &Path, torn: &Range<u64>) -> Result<(), StorageError> {
    let file = fs::File::options().write(true).open(path).map_err(StorageError::io(Operation::Open, path))?;
    file.set_len(torn.start).map_err(StorageError::io("truncate", path))?;
    let bytes = torn.end - torn.start;
    tracing::warn!(path = %path.display(), position = torn.start, bytes, "truncated a corrupt tail");
    Ok(())
}

#[cfg(test)]
mod tests {
    use tracing::{Event, Subscriber};
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    use super::*;

    struct PanicOnEvent;

    impl<S: Subscriber> Layer<S> for PanicOnEvent {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            panic!("unexpected log line: {event:?}");
        }
    }

    #[test]
    fn logs_no_truncation_when_it_fails() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let missing = dir.path().join(names::segment(0));
        let subscriber = tracing_subscriber::registry().with(PanicOnEvent);
        assert!(tracing::subscriber::with_default(subscriber, || truncate_tail(&missing, &(5..9))).is_err());
    }
}
