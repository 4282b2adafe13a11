//! Changes of the metadata while no coordinator has loaded a partition.

use std::sync::Arc;

use ottla_groups::{
    CommitMirroredOffsets, CommitPartition, CommitTopic, CommittedOffset, FetchBackupOffsets, FetchTopic,
    GroupResponse, Groups, GroupsConfig, OffsetCommit, OffsetFetch, Record,
};
use ottla_state_machine::{Core as _, CoreRequest as _, Ctx, RequestToken, Shard};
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

#[test]
fn ignores_offsets_when_their_topic_was_recreated_without_a_coordinator() {
    let mut cluster = Cluster::default();
    let id = |cluster: &Cluster| cluster.image.topic("t").expect("the topic exists").id;
    cluster.grow("t", 2, None);
    let old_id = id(&cluster);
    cluster.delete("t");
    cluster.grow("t", 2, None);
    let mut groups = Groups::new(Arc::new(GroupsConfig::default()), cluster.image.clone());
    for (partition, topic_id) in [(0, old_id), (1, id(&cluster))] {
        let value = CommittedOffset {
            offset: 5,
            leader_epoch: -1,
            metadata: "".into(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            is_mirrored: false,
            topic_id,
        };
        groups.replay(Record::Offset { group: "g".into(), topic: "t".into(), partition, value });
    }
    let ctx = &mut Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 };
    let mut offsets = |command| {
        let decision = groups.decide(ctx, RequestToken(0), command);
        let Some((_, GroupResponse::OffsetFetch(fetched))) = decision.responses.first() else {
            panic!("a fetch gets offsets")
        };
        Vec::from_iter(fetched.topics[0].partitions.iter().map(|it| (it.partition, it.offset)))
    };
    let fetch = |topics| OffsetFetch {
        group_id: "g".into(),
        member_id: None,
        member_epoch: -1,
        topics,
        require_stable: false,
    };
    let by_name = FetchTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions: vec![0, 1] };
    assert_eq!(offsets(fetch(Some(vec![by_name])).command()), [(0, -1), (1, 5)]);
    assert_eq!(offsets(fetch(None).command()), [(1, 5)]);
    assert_eq!(offsets(FetchBackupOffsets("g".into()).command()), [(1, 5)]);

    // A mirror replaces the offset of the old topic, but not the one that a client has committed for the new.
    let at = |partition| CommitPartition { partition, offset: 2, leader_epoch: -1, metadata: "".into() };
    let commit = OffsetCommit {
        group_id: "g".into(),
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_time_ms: None,
        knows_member_epochs: true,
        topics: vec![CommitTopic {
            name: "t".into(),
            topic_id: id(&cluster),
            partitions: vec![at(0), at(1)],
        }],
    };
    let command = CommitMirroredOffsets { commit, since_ms: i64::MIN }.command();
    let decision = groups.decide(ctx, RequestToken(0), command);
    assert!(matches!(decision.records[..], [Record::Offset { partition: 0, .. }]));
}
