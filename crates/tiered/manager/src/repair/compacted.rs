//! Restores a pending leader of a compacted topic from the topic's backup, if the backup has newer records
//! (docs/adr/0042).

use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_replica_manager::Held;
use ottla_tiered_core::owner::History;
use ottla_types::LeaderEpoch;

use super::resume::skip_epochs;
use crate::shared::JobContext;

/// Access to the backups of compacted topics, which `ottla-backup` maintains. An error is a message that
/// states the cause and the remedy.
pub trait CompactedBackups: Send + Sync + 'static {
    /// True if a single listing shows that the backup is newer than the log, so that the replica needs
    /// [`refill`](Self::refill).
    fn look_newer<'a>(&'a self, bucket: &'a Bucket, held: &'a Held) -> BoxFuture<'a, Result<bool, String>>;

    /// Replaces the log with the backup, if the backup has newer records and belongs to `history`.
    fn refill<'a>(
        &'a self,
        bucket: &'a Bucket,
        history: &'a History,
        held: &'a Held,
    ) -> BoxFuture<'a, Result<Refill, String>>;
}

/// The result of [`CompactedBackups::refill`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refill {
    /// The log is not behind the backup.
    Needless,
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
    held: &Held,
) -> Result<bool, String> {
    // Reading the history requires `__remote_log_metadata`, which outdated cluster metadata may lack.
    shared.metadata.want_topic();
    let history = shared.owner.history().await?;
    match backups.refill(&shared.bucket, &history, held).await? {
        Refill::Needless => {}
        Refill::SkipEpochs(used) => return skip_epochs(shared, held, used).await.map(|()| false),
        Refill::Done => shared.counts.resumed_partitions.add(1),
    }
    Ok(true)
}
