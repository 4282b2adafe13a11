//! Keeps startup fast by storing snapshots of the catalogs and trimming `__remote_log_metadata`
//! (docs/adr/0043).
//!
//! A snapshot is only a cache, so it is not synced to disk. A broker that cannot use it reads the topic
//! instead.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_tiered_core::{Catalog, SegmentId, SnapshotHeader};
use ottla_types::{Offset, REMOTE_METADATA_TOPIC, TopicId, TopicPartitionId, WarnEachMinute};
use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::{task::spawn_blocking, time::sleep};
use tracing::{debug, info, warn};

use super::{PartitionCatalog, ReadPosition, RemoteMetadataLog, TopicCatalogs};

/// Shortest time between two checks for due snapshots.
const PAUSE: Duration = Duration::from_millis(250);

/// Minimum number of new records for a new snapshot. Fewer than this are quick to read at startup.
const MIN_RECORDS: usize = 200;

/// A snapshot is due once there is one new record for this number of segments in the catalog. The ratio
/// limits both the bytes written per record and the number of records to read at startup.
const SEGMENTS_PER_RECORD: usize = 16;

/// Initial capacity in bytes of a snapshot's buffer. It is this large because glibc always returns such an
/// allocation to the operating system, whereas it keeps a smaller one cached for each thread. Untouched pages
/// cost no memory.
const BUFFER_BYTES: usize = 33 << 20;

impl PartitionCatalog {
    fn is_snapshot_due(&self) -> bool {
        // A snapshot must contain only what the topic says, so wait until all anticipated deletions are
        // confirmed.
        self.is_ready
            && self.unconfirmed.is_empty()
            && self.unsaved >= MIN_RECORDS
            && self.unsaved >= self.catalog.segment_count() / SEGMENTS_PER_RECORD
    }
}

impl RemoteMetadataLog {
    /// Loads the available snapshots of a topic with `count` partitions. Blocks on disk I/O.
    pub(super) fn load_all(&self, topic: TopicId, count: usize) -> TopicCatalogs {
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        let load = |partition| self.load(TopicPartitionId { topic, partition }, count).unwrap_or_default();
        let states: Vec<_> = (0..count).map(load).collect();
        let segments: usize = states.iter().map(|state| state.catalog.segment_count()).sum();
        if segments > 0 {
            info!("Loaded {segments} remote segments from snapshots");
        }
        TopicCatalogs { topic, partitions: states.into_iter().map(RwLock::new).collect() }
    }

    /// Loads the snapshot of one partition. `None` if it is missing or unusable, or was made for another
    /// topic id or partition count.
    fn load(&self, source: TopicPartitionId, partitions: i32) -> Option<PartitionCatalog> {
        let path = self.snapshot_path(source.partition)?;
        let read = match read_file(&path) {
            Ok(bytes) => Catalog::from_snapshot(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => Err(error.to_string()),
        };
        let report = |reason: &String| {
            warn!(
                "{} is ignored: {reason}. This broker reads {REMOTE_METADATA_TOPIC} instead",
                path.display()
            );
        };
        let (header, catalog) = read.inspect_err(report).ok()?;
        (header.source == source && header.partitions == partitions).then(|| PartitionCatalog {
            catalog,
            position: ReadPosition { next: header.last.next, epoch: header.last.epoch },
            last: Some(header.last),
            is_unverified: true,
            first_skipped: header.first_skipped,
            ..PartitionCatalog::default()
        })
    }

    /// Stores snapshots and trims the topic whenever enough records have arrived. Never returns.
    pub(crate) async fn keep_snapshots(self: &Arc<Self>, new_id: &(dyn Fn() -> SegmentId + Sync)) {
        let mut changes = self.changes();
        let failure_warning = WarnEachMinute::default();
        loop {
            let catalogs = self.catalogs();
            for index in 0..catalogs.count() {
                if !catalogs.partition(index).read().is_snapshot_due() {
                    continue;
                }
                let log = Arc::clone(self);
                let saved = Arc::clone(&catalogs);
                if let Ok(Err(reason)) = spawn_blocking(move || log.save(&saved, index)).await
                    && failure_warning.warns(self.clock.ticks())
                {
                    warn!("{reason}. The next startup reads more of {REMOTE_METADATA_TOPIC}. Check the disk");
                }
                Box::pin(self.rewrite_if_due(&catalogs, index, new_id)).await;
            }
            sleep(PAUSE).await;
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Stores the snapshot of one partition, and trims that partition. Blocks on disk I/O.
    fn save(&self, catalogs: &TopicCatalogs, index: i32) -> Result<(), String> {
        let mut state = catalogs.partition(index).write();
        let (true, Some(last)) = (state.is_snapshot_due(), state.last) else { return Ok(()) };
        state.unsaved = 0;
        let state = RwLockWriteGuard::downgrade(state);
        let header = SnapshotHeader {
            source: TopicPartitionId { topic: catalogs.topic, partition: index },
            partitions: catalogs.count(),
            last,
            first_skipped: state.first_skipped,
        };
        let bytes = state.catalog.to_snapshot(&header, Vec::with_capacity(BUFFER_BYTES));
        let first_needed = state.catalog.first_needed();
        drop(state);
        self.trim(&header, first_needed);
        let Some(path) = self.snapshot_path(index) else { return Ok(()) };
        replace(&path, &bytes).map_err(|error| format!("{} cannot be written: {error}", path.display()))
    }

    /// Deletes the records before `first_needed`, if this broker leads their partition.
    fn trim(&self, header: &SnapshotHeader, first_needed: Offset) {
        let Some(replica) = self.replicas.by_id(header.source) else { return };
        let view = replica.view();
        if view.is_leader
            && let Some(start) = header.trimmed_start(first_needed, view.leader_epoch)
            && start > view.log_start
            && let Some(Err(error)) = self.replicas.delete_records(&[(&replica, start)]).pop()
        {
            debug!("{} is not trimmed to offset {start}: {error}", replica.name());
        }
    }

    /// Returns the path of a snapshot, directly in the first healthy log directory. It is not in a
    /// subdirectory, because Kafka ignores unknown files there but refuses unknown directories.
    fn snapshot_path(&self, index: i32) -> Option<PathBuf> {
        let mut dirs = self.replicas.dir_status().into_iter();
        let dir = dirs.find(|dir| !dir.hangs && !self.replicas.is_dir_offline(&dir.path))?;
        Some(dir.path.join(format!("remote-catalog-{index}.cache")))
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = fs::File::open(path)?;
    let mut bytes = Vec::with_capacity(BUFFER_BYTES);
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces a file. The old file stays after an error.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let written = fs::write(&temporary, bytes).and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}
