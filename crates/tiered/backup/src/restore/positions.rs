//! The step of a restore that decides where consumers resume.
//!
//! *Positions* are committed offsets, the start offsets of share partitions, and Kafka Connect's source
//! offsets. The newest ones in the backup may be ahead of the restored records, so this module describes how
//! far each log is restored, and `crate::positions` chooses older positions that fit. Connect's source
//! offsets are records in a compacted topic, so they are rewound by truncating that log.

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_types::{Millis, Offset};

use super::{Options, Plan, Target, partitions_of};
use crate::{
    objects::BackupObjects,
    positions::{RestoredLog, RestoredLogs},
};

impl Plan {
    /// Chooses the positions. The tiered and compacted logs must already have been read into the plan.
    pub(super) async fn choose_positions(
        &mut self,
        bucket: &Bucket,
        options: &Options,
    ) -> Result<(), String> {
        let logs = self.restored_logs(options.now);
        let stored =
            BackupObjects { bucket, incarnation: self.backup.incarnation, names: &self.backup.names };
        self.positions =
            stored.positions(&self.backup.image, &logs, options.offsets, &mut self.corruption).await?;
        self.unknown_groups = options.unknown_groups;
        self.left_out.append(&mut self.positions.losses);
        for (id, end) in &self.positions.source_ends {
            self.compacted_logs.truncate_at(*id, *end);
        }
        Ok(())
    }

    /// Writes the restored positions as the first objects of the new cluster's own backup, in case that
    /// cluster is soon lost too. A later restore ignores this backup until a broker has added the metadata.
    ///
    /// # Errors
    /// A message with the remedy, if the bucket fails.
    pub fn store_positions<'a>(
        &'a self,
        bucket: &'a Bucket,
        target: &'a Target,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let backup = BackupObjects { bucket, incarnation: target.incarnation, names: &[] };
            let logs = self.restored_logs(target.now);
            for (name, entries) in
                self.positions.first_objects(self.image(), &logs, target.node, target.now)?
            {
                backup.put(name, &entries).await?;
            }
            Ok(())
        })
    }

    /// Returns the offsets of each restored log, without the remote records that have expired by `now`.
    pub(super) fn restored_logs(&self, now: Millis) -> RestoredLogs {
        let mut logs = RestoredLogs::new();
        for topic in self.topics() {
            let limits = self.retention_of(topic);
            for (id, tiered_log) in self.tiered_logs.range(partitions_of(topic.id)) {
                let start = tiered_log.expiring(limits, now).end.max(tiered_log.prefix.log_start);
                let end = tiered_log.prefix.local_start;
                let aborted = tiered_log
                    .prefix
                    .producers
                    .iter()
                    .filter_map(|(_, producer)| producer.transaction_start());
                let complete_until =
                    aborted.chain(tiered_log.gaps.iter().map(|gap| gap.start)).fold(end, Offset::min);
                logs.insert(*id, RestoredLog { start, end, complete_until, has_source_offsets: false });
            }
        }
        for (id, offsets) in self.compacted_logs.ranges() {
            let has_source_offsets = self.compacted_logs.has_source_offsets(id.topic);
            let end = offsets.end;
            logs.insert(
                id,
                RestoredLog { start: offsets.start, end, complete_until: end, has_source_offsets },
            );
        }
        logs
    }
}
