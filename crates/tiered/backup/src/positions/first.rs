//! Seeds the position history of a restored cluster.
//!
//! The cluster may be lost again before its new records reach the bucket. Without these initial objects, no
//! position would be covered in that case, and all groups would be rewound to the log start offsets.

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
            after: objects.iter().map(|(name, _)| (name.section, *name)).collect(),
            end_offsets: logs.iter().map(|(id, log)| (*id, log.complete_until)).collect(),
            ..LogEnds::default()
        };
        objects.push((name(BackupSection::Ends(node)), ends.encode()));
        Ok(objects)
    }
}
