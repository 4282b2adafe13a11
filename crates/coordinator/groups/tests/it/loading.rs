//! Changes of the metadata while a coordinator cannot load its partition.

use std::sync::Arc;

use ottla_groups::{CommittedOffset, Groups, GroupsConfig, Record};
use ottla_state_machine::{Ctx, RequestToken, Shard};
use ottla_types::{Millis, TopicId};

use crate::cluster::Cluster;

#[test]
fn keeps_one_change_with_the_effect_of_all() {
    let mut cluster = Cluster::default();
    cluster.grow("gone", 1, None);
    cluster.grow("kept", 1, None);
    let mut groups = Groups::new(Arc::new(GroupsConfig::default()), cluster.image.clone());
    for topic in ["gone", "kept"] {
        let value = CommittedOffset {
            offset: 5,
            leader_epoch: -1,
            metadata: "".into(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            is_mirrored: false,
            topic_id: TopicId::ZERO,
        };
        groups.replay(Record::Offset { group: "g".into(), topic: topic.into(), partition: 0, value });
    }
    let ctx = &mut Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 };
    let mut shard = Shard::<Groups>::new(0, 1000);
    let mut changes = Vec::new();
    for name in ["other", "gone", "other", "gone"] {
        changes.extend([cluster.delete(name), cluster.grow(name, 1, None), cluster.delete(name)]);
    }
    for change in changes.into_iter().flatten() {
        assert!(shard.notify(ctx, RequestToken(0), change).is_none());
    }
    let (_, mut kept) = shard.lead(ctx, groups).expect("it still leads");
    assert_eq!(kept.len(), 1);
    let decision = shard.notify(ctx, RequestToken(0), kept.remove(0)).expect("it leads");
    let tombstone = Record::OffsetTombstone { group: "g".into(), topic: "gone".into(), partition: 0 };
    assert_eq!(decision.records, [tombstone]);
}
