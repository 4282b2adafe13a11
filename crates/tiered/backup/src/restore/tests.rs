//! Tests of the choice of backups and segments, and of the new cluster's metadata.

use std::ops::Range;

use ottla_metadata::ResourceType;
use ottla_replica_core::{AbortedTransaction, ProducerTable};
use ottla_tiered_core::{RemoteSegment, SegmentId};
use ottla_types::{NO_LEADER, Offset, REMOTE_METADATA_TOPIC};
use uuid::Uuid;

use super::*;
use crate::{
    contents::tests::{committed, config, image, topic},
    object::{Part, one_backup},
};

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

fn chain(mut segments: Vec<RemoteSegment>, epochs: &[(LeaderEpoch, Offset)], log_start: Offset) -> Chain {
    Chain::sort(&mut segments);
    Chain::new(segments, epochs, Default::default(), log_start..log_start)
}

/// Returns the offsets of a log, and the first and last offset of its gaps.
fn shape(chain: &Chain) -> (Range<Offset>, Vec<(Offset, Offset)>) {
    let gaps = chain.gaps.iter().map(|gap| (gap.start, gap.end - 1));
    (chain.head.log_start..chain.head.local_start, gaps.collect())
}

#[test]
fn starts_log_at_the_greatest_known_start() {
    let segments = || vec![segment(20..30, 1), segment(10..20, 1)];
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 0)), (10..30, vec![]), "the head has expired");
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 15)), (15..30, vec![]), "from the backup");
    assert_eq!(shape(&chain(segments(), &[(1, 22)], 15)), (22..30, vec![]), "from the epochs");
    assert_eq!(shape(&chain(segments(), &[(1, 0)], 40)), (40..40, vec![]), "all are deleted");
    assert_eq!(shape(&chain(Vec::new(), &[], 7)), (7..7, vec![]));
    assert_eq!(chain(segments(), &[(1, 0)], 15).head.epochs.entries(), [(1, 15)]);
}

#[test]
fn reports_gap_when_a_middle_segment_is_missing() {
    let found = chain(vec![segment(0..10, 1), segment(20..30, 1)], &[(1, 0)], 0);
    assert_eq!(shape(&found), (0..30, vec![(10, 19)]));
}

#[test]
fn follows_the_later_leader_when_logs_have_diverged() {
    let segments = vec![segment(0..10, 1), segment(15..25, 2), segment(10..20, 1), segment(20..40, 1)];
    let found = chain(segments, &[(1, 0), (2, 15)], 0);
    assert_eq!((shape(&found), found.bytes, found.records().count()), ((0..25, vec![]), 300, 8));
}

#[test]
fn reports_gap_when_only_a_replaced_leader_has_offsets() {
    let found = chain(vec![segment(0..20, 1), segment(20..30, 2)], &[(1, 0), (2, 12)], 0);
    assert_eq!(shape(&found), (0..30, vec![(12, 19)]));
}

#[test]
fn takes_newest_object_of_each_part() {
    let dir = one_backup("p/", TIERED.topic);
    let other = one_backup("p/", TopicId(Uuid::from_u128(8)));
    let names =
        [format!("{dir}metadata.9.500"), format!("{dir}metadata.10.20"), format!("{other}valid-1.0.9")];
    let incarnations = backup::incarnations("p/", &names.into_iter().map(|name| (name, 1)).collect());
    assert_eq!((incarnations.len(), incarnations[&TIERED.topic][&Part::Metadata].epoch), (1, 10));
}

#[test]
fn chooses_newest_backup_only_when_all_are_related() {
    let incarnation = |topic_id, at| Backup {
        image: image(topic("t", topic_id, &[1])),
        last_round: Millis(at),
        ..Backup::default()
    };
    let chosen = backup::choose(vec![incarnation(9, 1), incarnation(9, 3), incarnation(9, 2)]);
    assert_eq!(chosen.map(|backup| backup.last_round), Ok(Millis(3)));
    let refused =
        backup::choose(vec![incarnation(9, 1), incarnation(8, 3)]).expect_err("an empty cluster is newer");
    assert_eq!(refused.matches("--from").count(), 2, "{refused}");
}

/// Returns a plan with the tiered topic `t`, which ends at offset 10.
fn plan(offsets: Vec<Record>) -> Plan {
    let topics = [("t", 9), ("plain", 8), (REMOTE_METADATA_TOPIC, 7), (TRANSACTIONS_TOPIC, 6)];
    let records = topics.into_iter().flat_map(|(name, id)| topic(name, id, &[2]));
    let configs = ["t", TRANSACTIONS_TOPIC].map(|name| config(ResourceType::TOPIC, name, "preallocate"));
    let backup = Backup { image: image(records.chain(configs)), offsets, ..Backup::default() };
    let chains = BTreeMap::from([(TIERED, chain(vec![segment(0..10, 1)], &[(1, 0)], 0))]);
    let unknown = Vec::new();
    let damage = Vec::new();
    let expired = Vec::new();
    let mut plan = Plan { backup, chains, unknown, damage, expired, lowered: 0, dropped: 0 };
    plan.fit_offsets();
    plan
}

#[test]
fn lowers_offsets_when_their_records_are_lost() {
    let plan = plan(vec![committed("t", 10, 1), committed("t", 11, 7), committed("plain", 3, 1)]);
    assert_eq!(plan.backup.offsets, [committed("t", 10, 1), committed("t", 10, -1)]);
    assert_eq!((plan.lowered, plan.dropped, plan.newest_epoch(TIERED)), (1, 1, 7));
}

#[test]
fn drops_offsets_when_topic_was_created_again() {
    let mut old = committed("t", 5, 1);
    if let Record::Offset { value, .. } = &mut old {
        value.topic_id = TopicId(Uuid::from_u128(99));
    }
    let plan = plan(vec![old]);
    assert_eq!((plan.backup.offsets.len(), plan.dropped), (0, 1));
}

#[test]
fn reports_damage_when_head_is_missing_and_cannot_expire() {
    for (segments, offsets) in [(vec![segment(10..20, 1)], "offsets 3 to 9"), (Vec::new(), "offsets 3 to 19")]
    {
        let mut plan = plan(Vec::new());
        plan.report_absent(|_, _| false);
        plan.chains.insert(TIERED, Chain::new(segments, &[], Default::default(), 3..20));
        plan.report_absent(|_, _| true);
        assert!(plan.damage.is_empty() && plan.expired[0].contains(offsets), "{:?}", plan.expired);
        plan.report_absent(|_, _| false);
        assert!(plan.expired.len() == 1 && plan.damage[0].contains(offsets), "{:?}", plan.damage);
    }
}

#[test]
fn skips_producer_ids_when_segments_have_later_ones() {
    let open = |producer_id, first_offset| AbortedTransaction {
        producer_id,
        first_offset,
        last_offset: 20,
        last_stable_offset: 0,
    };
    let mut plan = plan(Vec::new());
    plan.chains.get_mut(&TIERED).expect("a chain").head.producers =
        ProducerTable::default().at_local_start(10, &[open(1_000_000_007, 1), open(i64::MAX, 2)]);
    let target = Target {
        node: 5,
        others: Vec::new(),
        dirs: vec![Uuid::from_u128(600)],
        incarnation: TopicId(Uuid::from_u128(500)),
        now: Millis(0),
    };
    let mut image = Image::new();
    plan.metadata(&target).iter().for_each(|fact| image.apply(fact));
    assert_eq!(image.next_producer_id, 2_000_000_008);
}

#[test]
fn places_all_partitions_on_the_first_node() {
    let incarnation = TopicId(Uuid::from_u128(500));
    let dir = Uuid::from_u128(600);
    let target = Target { node: 5, others: vec![6, 7, 8], dirs: vec![dir], incarnation, now: Millis(0) };
    let facts = plan(Vec::new()).metadata(&target);
    assert!(ottla_metadata::records::encode(&facts, Millis(0)).is_ok());
    let mut image = Image::new();
    facts.iter().for_each(|fact| image.apply(fact));

    let id = |name: &str| image.topic(name).map(|topic| topic.id);
    assert_eq!(
        (id("t"), id(REMOTE_METADATA_TOPIC), id(TRANSACTIONS_TOPIC)),
        (Some(TIERED.topic), Some(incarnation), None)
    );
    assert_eq!(image.configs.iter().count(), 1);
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
    assert_eq!(show_time(Millis(86_400_000 + 3_723_999)), "1970-01-02 01:02:03 UTC");
}
