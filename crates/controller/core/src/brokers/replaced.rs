//! Remembers the log directories of brokers whose machine was replaced (ADR 0047).
//!
//! When a broker registers with none of its previous log directories, another machine has taken over its id.
//! The old machine lacks the records that its successor has written since. If it could register again, it
//! would lock the successor out and lead the partitions that have no other replica, so the controller refuses
//! a registration with these directories.

use crate::prelude::*;

/// Maximum number of directories to remember. Beyond it, the oldest ones are dropped.
const MAX_DIRS: usize = 4096;
/// The tagged field of a `NoOpRecord` that stores the directories in a snapshot. Kafka ignores that record.
const TAG: i32 = 10_001;

/// The replaced log directories with their broker ids, newest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplacedDirs(Arc<Vec<(NodeId, Uuid)>>);

impl ReplacedDirs {
    /// True if one of these log directories of the broker was replaced.
    pub(crate) fn has_any(&self, broker: NodeId, dirs: &[Uuid]) -> bool {
        self.0.iter().any(|(id, dir)| *id == broker && dirs.contains(dir))
    }

    /// Applies an entry of the metadata log to the image, and remembers the log directories that it replaces.
    pub(crate) fn apply(&mut self, image: &mut Image, entry: &MetadataEntry) {
        match entry.record() {
            Some(
                MetadataRecord::RegisterBroker(_)
                | MetadataRecord::UnregisterBroker(_)
                | MetadataRecord::EndTransaction(_),
            ) => self.change_brokers(image, entry),
            Some(MetadataRecord::NoOp(record)) => {
                self.load(record);
                image.apply(entry);
            }
            _ => image.apply(entry),
        }
    }

    /// Applies an entry that may change registrations. Remembers the old directories of each broker that has
    /// kept none of them, and forgets those that are registered again or whose broker is gone.
    fn change_brokers(&mut self, image: &mut Image, entry: &MetadataEntry) {
        let before = image.brokers.clone();
        image.apply(entry);
        let dirs = Arc::make_mut(&mut self.0);
        for old in before.values() {
            let Some(new) = image.broker(old.id) else { continue };
            if !old.log_dirs.iter().any(|dir| new.log_dirs.contains(dir)) {
                dirs.splice(..0, old.log_dirs.iter().map(|dir| (old.id, *dir)));
            }
        }
        dirs.retain(|(id, dir)| image.broker(*id).is_some_and(|broker| !broker.log_dirs.contains(dir)));
        dirs.truncate(MAX_DIRS);
    }

    /// Returns the record that stores the list in a snapshot; `None` if the list is empty.
    pub(crate) fn record(&self) -> Option<NoOpRecord> {
        let field = self.0.iter().flat_map(|(id, dir)| id.to_be_bytes().into_iter().chain(dir.into_bytes()));
        (!self.0.is_empty()).then(|| NoOpRecord { unknown_tagged_fields: [(TAG, field.collect())].into() })
    }

    fn load(&mut self, record: &NoOpRecord) {
        let Some(field) = record.unknown_tagged_fields.get(&TAG) else { return };
        let dirs = field.chunks(size_of::<NodeId>() + size_of::<Uuid>()).filter_map(|entry| {
            let (id, dir) = entry.split_first_chunk()?;
            Some((NodeId::from_be_bytes(*id), Uuid::from_slice(dir).ok()?))
        });
        self.0 = Arc::new(dirs.take(MAX_DIRS).collect());
    }
}
