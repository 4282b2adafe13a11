//! Lets followers reach the end of a log that ends in a gap (docs/adr/0062).
//!
//! Truncating a compacted log can leave its last offsets without a batch. Followers would never reach the log
//! end offset and could not join the ISR, so the leader appends an empty batch for them to fetch.

use ottla_records::{Batch, BatchBuilder};
use ottla_replica_core::PartitionView;
use ottla_storage_core::{BatchInfo, Origin};

use crate::{DiskState, Replica};

impl Replica {
    /// Appends a batch without records, like those that compaction leaves, unless the log has changed since
    /// `seen`. If this fails, the follower's next fetch tries again.
    pub(crate) fn append_empty_batch(&self, seen: &PartitionView) -> Option<()> {
        let PartitionView { log_end, leader_epoch, .. } = *seen;
        let bytes = BatchBuilder::new(0).last_offset(0).build();
        let batch = Batch::parse(&bytes, 0).ok()?.stamp(log_end, leader_epoch);
        let batch_info = BatchInfo::from(&batch.header);
        self.change_unless(DiskState::Stalled, |state, effects| {
            if state.partition.leads() != Some(leader_epoch) || state.partition.log_end() != log_end {
                return None;
            }
            let log = state.log.as_mut()?;
            self.on_disk(|| log.append(&[batch]))?;
            state.count_appended(bytes.len());
            let time = (self.clock.ticks(), self.clock.wall());
            state.partition.on_appended(time, &batch_info, Origin::Coordinator, None, effects);
            Some(())
        })??;
        tracing::info!("{}: its log ended in a gap, so offset {log_end} gets an empty batch", self.name);
        Some(())
    }
}
