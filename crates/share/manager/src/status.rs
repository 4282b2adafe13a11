//! The state of each share partition that this broker leads, for metrics and for the console.

use std::{collections::BTreeMap, sync::Arc};

use ottla_net::blocking::lock;
use ottla_replica_manager::Replica;
use ottla_share_core::{
    DeliverySettings,
    delivery::{DeliveryDiagnostics, DeliveryStats, SharePartition},
};
use ottla_share_state::ShareKey;
use ottla_types::{ErrorCode, Offset};

use crate::{Deliveries, batches::isolation_of};

/// The state of one share partition.
#[derive(Clone, Debug)]
pub struct QueueStatus {
    /// The group and the partition.
    pub key: ShareKey,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The reason why the state cannot be read. If set, the backlog is unknown and `backlog` is empty.
    pub load_error: Option<ErrorCode>,
    /// The records that are not finished.
    pub backlog: Backlog,
    /// Dead letters that this broker has written for the partition.
    pub dead_letters: i64,
    /// The same for the whole topic. The number does not shrink when another broker takes a partition.
    pub dead_letters_of_topic: i64,
}

/// The records of a share partition that are not finished.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    /// The information that is available without reading the log.
    pub progress: QueueProgress,
    /// Offset of the first such record.
    pub start: Offset,
    /// Number of such records, including those that were never delivered.
    pub lag: i64,
    /// Age of the first such record, in milliseconds. 0 if there is none.
    pub oldest_ms: i64,
    /// First offset of the open transaction that blocks the group, if there is one.
    pub open_transaction_offset: Option<Offset>,
}

/// The progress of a group in a partition.
#[derive(Clone, Debug, Default)]
pub struct QueueProgress {
    /// The group's settings.
    pub settings: Arc<DeliverySettings>,
    /// The offsets and record counts.
    pub stats: DeliveryStats,
    /// The reasons for slow progress.
    pub diagnostics: DeliveryDiagnostics,
    /// The reason why dead letters cannot be written, with the remedy.
    pub dead_letter_error: Option<String>,
    /// The reason why acknowledgements cannot be stored.
    pub write_error: Option<ErrorCode>,
    /// The start offset and the timestamp of its record, cached from the last read of the log.
    pub(crate) oldest: Option<(Offset, i64)>,
}

impl QueueProgress {
    pub(crate) fn of(core: &SharePartition) -> Self {
        let settings = core.settings().clone();
        Self { settings, stats: core.stats(), diagnostics: core.diagnostics(), ..Self::default() }
    }
}

impl Deliveries {
    /// Returns the state of each share partition that this broker leads. May read from disks.
    #[must_use]
    pub fn statuses(&self) -> Vec<QueueStatus> {
        let mut all = BTreeMap::new();
        let monitored = lock(&self.monitor.statuses).clone();
        for (key, status) in monitored {
            let Ok(replica) = self.leader(key.partition) else { continue };
            let backlog = status.map(|progress| self.backlog(&replica, progress));
            if let (Ok(backlog), Some(Ok(cached))) = (&backlog, lock(&self.monitor.statuses).get_mut(&key)) {
                cached.oldest = backlog.progress.oldest;
            }
            all.insert(key, (replica, backlog));
        }
        for loaded in self.all_loaded() {
            all.extend(loaded.backlog().map(|it| (loaded.key.clone(), (loaded.replica.clone(), Ok(it)))));
        }
        let letters = lock(&self.dead_letter_counts).clone();
        let mut letters_by_topic = BTreeMap::<_, i64>::new();
        for (key, count) in &letters {
            *letters_by_topic.entry((key.group.clone(), key.partition.topic)).or_default() += count;
        }
        let statuses = all.into_iter().map(|(key, (replica, backlog))| QueueStatus {
            topic: replica.name().topic.clone(),
            load_error: backlog.as_ref().err().copied(),
            backlog: backlog.unwrap_or_default(),
            dead_letters: letters.get(&key).copied().unwrap_or(0),
            dead_letters_of_topic: letters_by_topic
                .get(&(key.group.clone(), key.partition.topic))
                .copied()
                .unwrap_or(0),
            key,
        });
        statuses.collect()
    }

    /// Compares a group's progress with the log.
    pub(crate) fn backlog(&self, replica: &Replica, mut progress: QueueProgress) -> Backlog {
        let view = replica.view();
        let start = progress.stats.start.max(view.log_start);
        let end = progress.stats.end.max(start);
        let unread = (view.high_watermark - end).max(0);
        // A full window delays nothing if the log has no further records.
        if unread == 0 {
            progress.diagnostics.limit = None;
        }
        // Read the timestamp from the log, unless it is cached for this start offset.
        progress.oldest = progress.oldest.filter(|(offset, _)| *offset == start).or_else(|| {
            let header =
                replica.read_batches(start, 1, isolation_of(&progress.settings)).ok()?.first()?.header;
            (header.max_timestamp >= 0).then_some((start, header.max_timestamp))
        });
        let now = self.dependencies.clock.wall().0;
        // True if the group has read up to the last stable offset, and waits for an open transaction.
        let awaits_transaction =
            progress.settings.reads_committed && unread > 0 && end >= view.last_stable_offset;
        Backlog {
            start,
            lag: progress.stats.open + unread,
            oldest_ms: progress.oldest.map_or(0, |(_, timestamp)| now.saturating_sub(timestamp).max(0)),
            open_transaction_offset: awaits_transaction.then_some(view.last_stable_offset),
            progress,
        }
    }
}
