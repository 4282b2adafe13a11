//! Restores a pending leader of a compacted topic from the topic's backup, if the backup has newer records
//! (docs/adr/0042). A pending leader is an elected replica that serves no clients until this check is done.

use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_replica_manager::PendingLeader;
use ottla_tiered_core::owner::History;
use ottla_types::LeaderEpoch;

use super::resume::skip_epochs;
use crate::shared::JobContext;

/// Access to the backups of compacted topics, which `ottla-backup` maintains. An error is a message that
/// states the cause and the remedy.
pub trait CompactedBackups: Send + Sync + 'static {
    /// True if a single listing shows that the backup is newer than the log, so that the replica needs
    /// [`restore_records`](Self::restore_records).
    fn has_newer_backup<'a>(
        &'a self,
        bucket: &'a Bucket,
        pending_leader: &'a PendingLeader,
    ) -> BoxFuture<'a, Result<bool, String>>;

    /// Replaces the log with the backup, if the backup has newer records and belongs to `history`.
    fn restore_records<'a>(
        &'a self,
        bucket: &'a Bucket,
        history: &'a History,
        pending_leader: &'a PendingLeader,
    ) -> BoxFuture<'a, Result<RestoreOutcome, String>>;
}

/// The result of [`CompactedBackups::restore_records`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// The log is not behind the backup.
    NotNeeded,
    /// The replica first needs a leader epoch above this one.
    SkipEpochs(LeaderEpoch),
    /// The log now has the records of the backup.
    Done,
}

/// Brings the log up to date with the backup. Returns false if the replica must wait for its next leader
/// epoch. An error message includes the remedy.
pub(super) async fn catch_up(
    shared: &JobContext,
    backups: &dyn CompactedBackups,
    pending_leader: &PendingLeader,
) -> Result<bool, String> {
    // The history tells which backups belong to this cluster or to those that it was restored from. Reading
    // it requires the topic id of `__remote_log_metadata`, a topic that outdated cluster metadata may lack.
    shared.metadata.want_topic();
    let history = shared.owner.history().await?;
    match backups.restore_records(&shared.bucket, &history, pending_leader).await? {
        RestoreOutcome::NotNeeded => {}
        RestoreOutcome::SkipEpochs(used) => {
            return skip_epochs(shared, pending_leader, used).await.map(|()| false);
        }
        RestoreOutcome::Done => shared.counts.resumed_partitions.add(1),
    }
    Ok(true)
}
