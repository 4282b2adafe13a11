//! Builds the first objects of a restored cluster's own backup, from the consumer positions (committed
//! offsets and the like) that the restore has chosen.
//!
//! A restore only uses *covered* positions: those for which the backup has later log end offsets that the
//! restored logs reach, which proves that no output of the application is lost. If the new cluster is lost
//! again before its new records reach the bucket, none of the positions that its brokers have backed up would
//! be covered, and all groups would be rewound to the log start offsets. The restore therefore stores its own
//! positions, together with the ends of the restored logs.

use bytes::Bytes;
use ottla_metadata::Image;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{Millis, NodeId, OFFSETS_TOPIC, partition_for_key};

use super::{
    Positions, RestoredLogs,
    ends::{LogEnds, encode_offsets},
    snapshot::{self, Snapshot},
};

impl Positions {
    /// Returns the names and entries of objects with these positions, and with the ends that cover them.
    pub(crate) fn first_objects(
        &self,
        image: &Image,
        logs: &RestoredLogs,
        node: NodeId,
        at: Millis,
    ) -> Result<Vec<(BackupObjectName, Vec<Bytes>)>, String> {
        let name = |section| BackupObjectName { section, epoch: 0, at };
        let count = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
        let mut shards = vec![Snapshot::new(); count as usize];
        for (id, group) in &self.groups {
            shards[partition_for_key(id, count) as usize].insert(id.clone(), group.clone());
        }
        let mut objects = vec![(name(BackupSection::Sources(node)), vec![encode_offsets(&self.source_ends)])];
        for (groups, shard) in shards.iter().zip(0..) {
            objects.push((name(BackupSection::Offsets(shard)), snapshot::encode(groups, image)?));
        }
        let ends = LogEnds {
            preceding_objects: objects.iter().map(|(name, _)| (name.section, *name)).collect(),
            end_offsets: logs.iter().map(|(id, log)| (*id, log.complete_until)).collect(),
            ..LogEnds::default()
        };
        objects.push((name(BackupSection::Ends(node)), ends.encode()));
        Ok(objects)
    }
}
