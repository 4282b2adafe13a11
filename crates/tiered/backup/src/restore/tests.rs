//! Tests of the choice of backups and segments, and of the new cluster's metadata.

use std::ops::Range;

use ottla_metadata::ResourceType;
use ottla_tiered_core::{
    RemoteSegment, SegmentId,
    backup::object::{BackupObjectName, BackupSection},
    description::TopicDescription,
};
use ottla_types::{NO_LEADER, Offset, REMOTE_METADATA_TOPIC};
use uuid::Uuid;

use super::*;
use crate::contents::tests::{config, image, topic};

const TIERED: TopicPartitionId = TopicPartitionId { topic: TopicId(Uuid::from_u128(9)), partition: 0 };

fn segment(offsets: Range<Offset>, epoch: LeaderEpoch) -> RemoteSegment {
    RemoteSegment {
        id: SegmentId(Uuid::from_u64_pair(offsets.start as u64, epoch as u64)),
        topic: "t".into(),
        partition: TIERED,
        epochs: vec![(epoch, offsets.start)],
        max_timestamp: offsets.end,
        offsets,
        size: 100,
        has_no_aborts: true,
        custom: None,
        broker: 1,
        started: Millis(0),
    }
}

fn chain(
    mut segments: Vec<RemoteSegment>,
    epochs: &[(LeaderEpoch, Offset)],
    log_start: Offset,
) -> RecoveredLog {
    RecoveredLog::sort(&mut segments);
    RecoveredLog::new(segments, epochs, Default::default(), log_start..log_start)
}

#[test]
fn tries_both_newest_copies_before_older_metadata() {
    let names = ["metadata.9.500", "metadata.10.20", "metadata-copy.9.400", "valid-1.0.9"];
    let found =
        backup::metadata_candidates(&names.map(|name| BackupObjectName::parse(name).expect("parses")));
    let found: Vec<_> = found.iter().map(|(name, is_newest)| (name.section, name.at.0, *is_newest)).collect();
    assert_eq!(
        found,
        [
            (BackupSection::Metadata, 20, true),
            (BackupSection::MetadataCopy, 400, true),
            (BackupSection::Metadata, 500, false)
        ]
    );
}

#[test]
fn chooses_backup_of_owner_only_when_all_are_related() {
    let life = |topic_id, at| Backup {
        image: image(topic("t", topic_id, &[1])),
        valid_until: Millis(at),
        ..Backup::default()
    };
    let chosen = backup::choose(Some(life(9, 1)), vec![life(9, 3)]).expect("they are related");
    assert_eq!(chosen.map(|backup| backup.valid_until), Some(Millis(1)));
    let refused = backup::choose(Some(life(8, 3)), vec![life(9, 1)]).expect_err("an empty cluster owns");
    assert_eq!(refused.matches("--from").count(), 2, "{refused}");
    assert!(backup::choose(None, vec![life(9, 1), life(9, 3)]).is_err());
}

/// Returns a plan with the tiered topic `t`, which ends at offset 10.
fn plan() -> Plan {
    let topics = [("t", 9), ("plain", 8), (REMOTE_METADATA_TOPIC, 7), (TRANSACTIONS_TOPIC, 6)];
    let records = topics.into_iter().flat_map(|(name, id)| topic(name, id, &[2]));
    let configs = ["t", TRANSACTIONS_TOPIC].map(|name| config(ResourceType::TOPIC, name, "preallocate"));
    let mut backup = Backup { image: image(records.chain(configs)), ..Backup::default() };
    backup.incarnations.push(backup.incarnation);
    backup.image.position.offset = 100;
    let mut plan = Plan::new(backup, &BrokerConfig::default());
    plan.tiered_logs.insert(TIERED, chain(vec![segment(0..10, 1)], &[(1, 0)], 0));
    plan
}

/// Returns the id and the retention of `t` after descriptions, each with an id and a metadata offset. That
/// offset is also the description's inherited retention.
fn merged(descriptions: &[(u128, Offset)], deleted: &[u128]) -> Option<(u128, i64)> {
    let id = |id: &u128| TopicId(Uuid::from_u128(*id));
    let describe = |(number, offset): &(u128, Offset)| TopicDescription {
        name: "t".into(),
        id: id(number),
        partitions: 1,
        replicas: 1,
        inherited: [("retention.ms".to_owned(), offset.to_string())].into(),
        metadata_offset: *offset,
        ..TopicDescription::default()
    };
    let intact = descriptions.iter().map(describe).collect();
    let mut plan = plan();
    plan.merge_topics(
        &TopicDescriptions {
            intact,
            deleted: deleted.iter().map(id).collect(),
            ..TopicDescriptions::default()
        },
        false,
    );
    plan.image().topic("t").map(|topic| (topic.id.0.as_u128(), plan.config_of(topic).retention_ms))
}

#[test]
fn takes_description_only_when_it_is_newer_than_backup() {
    assert_eq!(merged(&[(9, 99), (20, 50)], &[]), Some((9, 604_800_000)));
    assert_eq!(merged(&[(9, 101)], &[]), Some((9, 101)));
    assert_eq!(merged(&[(9, 101), (21, 103), (20, 102)], &[]), Some((21, 103)));
}

#[test]
fn leaves_topic_out_when_it_has_a_notice_of_deletion() {
    assert_eq!(merged(&[(9, 101)], &[9]), None);
    assert_eq!(merged(&[(9, 101), (20, 50)], &[9]), Some((20, 50)));
}

#[test]
fn reports_corruption_when_head_is_missing_and_cannot_expire() {
    for (segments, offsets) in [(vec![segment(10..20, 1)], "offsets 3 to 9"), (Vec::new(), "offsets 3 to 19")]
    {
        let mut plan = plan();
        plan.report_absent();
        plan.tiered_logs.insert(TIERED, RecoveredLog::new(segments, &[], Default::default(), 3..20));
        plan.report_absent();
        assert!(plan.corruption.is_empty() && plan.left_out[0].contains(offsets), "{:?}", plan.left_out);
        topics::set_config(&mut plan.backup.image, "t", "retention.ms", Some("-1"));
        plan.report_absent();
        assert!(plan.left_out.len() == 1 && plan.corruption[0].contains(offsets), "{:?}", plan.corruption);
    }
}

#[test]
fn places_all_partitions_on_the_first_node() {
    let incarnation = TopicId(Uuid::from_u128(500));
    let dir = Uuid::from_u128(600);
    let target = Target { node: 5, others: vec![6, 7, 8], dirs: vec![dir], incarnation, now: Millis(0) };
    let entries = plan().metadata(&target);
    assert!(ottla_metadata::records::encode(&entries, Millis(0)).is_ok());
    let mut image = Image::new();
    entries.iter().for_each(|entry| image.apply(entry));

    let id = |name: &str| image.topic(name).map(|topic| topic.id);
    assert_eq!(
        (id("t"), id(REMOTE_METADATA_TOPIC), id(TRANSACTIONS_TOPIC)),
        (Some(TIERED.topic), Some(incarnation), None)
    );
    let restored_at = ottla_config::restored::AT.get(image.configs.broker_default());
    assert_eq!((image.configs.iter().count(), restored_at), (2, Ok(Some(target.now.0))));
    assert!(image.next_producer_id > 1_000_000 && image.broker(5).is_some_and(|broker| broker.fenced));
    for partition in image.topics.iter().flat_map(|topic| &topic.partitions) {
        assert_eq!(
            (partition.leader, &partition.isr[..], partition.leader_epoch),
            (NO_LEADER, &[5][..], 1004)
        );
        assert_eq!((partition.replicas.len(), partition.directory_of(5)), (3, Some(dir)));
    }
}

#[test]
fn shows_times_in_utc() {
    assert_eq!(format_time(Millis(86_400_000 + 3_723_999)), "1970-01-02 01:02:03 UTC");
}
