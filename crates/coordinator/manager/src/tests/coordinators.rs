//! Tests of `Coordinators` as a whole: reacting to metadata changes and running timers.

use ottla_codec::{
    StrBytes,
    persisted::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord},
};
use ottla_groups::DescribeGroup;
use ottla_metadata::MetadataEntry;
use ottla_types::OFFSETS_TOPIC;

use super::{
    consumers::{beat, heartbeat},
    *,
};
use crate::Coordinators;

const OFFSETS_ID: TopicId = TopicId::METADATA;

pub(super) fn start(log: &Arc<MemoryLog>) -> Arc<Coordinators> {
    let mut drawn = 0;
    let rng = Box::new(move || {
        drawn += 1;
        drawn
    });
    let clock = Arc::new(TestClock(tokio::time::Instant::now()));
    let parts = super::share_groups::parts();
    Coordinators::start(1, 50, parts, log.clone(), clock, rng, tokio::runtime::Handle::current())
}

pub(super) fn with(image: &Arc<Image>, records: Vec<MetadataRecord>) -> Arc<Image> {
    let mut image = Image::clone(image);
    for record in records {
        image.apply(&MetadataEntry::Record(record, 0));
    }
    Arc::new(image)
}

pub(super) fn topic(name: &'static str, id: TopicId) -> MetadataRecord {
    MetadataRecord::Topic(
        TopicRecord::default().with_name(StrBytes::from_static_str(name)).with_topic_id(id.0),
    )
}

pub(super) fn partition(id: TopicId, index: i32, leader: i32, epoch: i32) -> MetadataRecord {
    let record = PartitionRecord::default().with_topic_id(id.0).with_partition_id(index);
    let record =
        record.with_replicas(vec![1, 2]).with_isr(vec![1, 2]).with_leader(leader).with_leader_epoch(epoch);
    MetadataRecord::Partition(record)
}

/// Returns an image in which broker 1 leads both partitions of the topic.
pub(super) fn offsets_topic() -> Arc<Image> {
    let records = vec![
        topic(OFFSETS_TOPIC, OFFSETS_ID),
        partition(OFFSETS_ID, 0, 1, 0),
        partition(OFFSETS_ID, 1, 1, 0),
    ];
    with(&Arc::new(Image::new()), records)
}

pub(super) async fn ask<Q: CoreRequest<Groups>>(
    coordinators: &Coordinators,
    question: Q,
) -> Outcome<Q::Output> {
    coordinators.submit("g", question).outcome().await
}

/// Repeats a request until its outcome is not `error`. Returns this outcome.
async fn when_no_longer(error: ErrorCode, coordinators: &Coordinators) -> Outcome<OffsetFetchResult> {
    for _ in 0..1000 {
        match ask(coordinators, fetch()).await {
            Err(same) if same == error => tokio::time::sleep(Duration::from_millis(50)).await,
            outcome => return outcome,
        }
    }
    panic!("the error stays {error}")
}

/// Returns the first outcome after the load of the partition has succeeded or failed.
async fn when_loaded(coordinators: &Coordinators) -> Outcome<OffsetFetchResult> {
    when_no_longer(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, coordinators).await
}

#[tokio::test(start_paused = true)]
async fn refuses_requests_when_the_topic_does_not_exist() {
    let coordinators = start(&MemoryLog::new());
    assert_eq!(ask(&coordinators, fetch()).await, Err(ErrorCode::NOT_COORDINATOR));
    let listing = coordinators.list(ListGroups::default()).await;
    assert_eq!((listing.error, listing.groups.len()), (ErrorCode::NONE, 0));
}

#[tokio::test(start_paused = true)]
async fn runs_timers_when_no_request_comes() {
    let coordinators = start(&MemoryLog::new());
    coordinators.apply_image(&offsets_topic());
    // Only the timer task notices that the initial delay is over.
    let joined = ask(&coordinators, join("")).await.expect("joined");
    assert_eq!((joined.error, joined.generation_id), (ErrorCode::NONE, 1));
    let state = || async {
        let described = ask(&coordinators, DescribeGroup("g".into())).await.expect("an answer");
        described.ok().map(|group| group.state)
    };
    assert_eq!(state().await, Some(ClassicGroupState::CompletingRebalance));
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(state().await, Some(ClassicGroupState::Empty), "the session has timed out");
    // A group without members and offsets is deleted by the next expiry check.
    tokio::time::sleep(Duration::from_secs(601)).await;
    assert_eq!(state().await, None);
    assert_eq!(coordinators.deadline(), None, "no timer is left");
}

#[tokio::test(start_paused = true)]
async fn loads_and_drops_partitions_when_leadership_moves() {
    let log = MemoryLog::new();
    let coordinators = start(&log);
    let image = offsets_topic();
    coordinators.apply_image(&image);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    let waiting = coordinators.submit("g", join(""));
    // Only the epoch changes. No other broker can have led in between, so the group continues without a
    // reload.
    let image = with(&image, vec![partition(OFFSETS_ID, 0, 1, 1), partition(OFFSETS_ID, 1, 1, 1)]);
    coordinators.apply_image(&image);
    assert_eq!(offset(ask(&coordinators, fetch()).await), 7);
    let elsewhere = with(&image, vec![partition(OFFSETS_ID, 0, 2, 2), partition(OFFSETS_ID, 1, 2, 2)]);
    coordinators.apply_image(&elsewhere);
    assert_eq!(waiting.outcome().await, Err(ErrorCode::NOT_COORDINATOR));
    assert_eq!(ask(&coordinators, fetch()).await, Err(ErrorCode::NOT_COORDINATOR));
    let back = with(&elsewhere, vec![partition(OFFSETS_ID, 0, 1, 3), partition(OFFSETS_ID, 1, 1, 3)]);
    coordinators.apply_image(&back);
    // Another thread loads the partition. Until then, requests get COORDINATOR_LOAD_IN_PROGRESS.
    assert_eq!(offset(when_loaded(&coordinators).await), 7);
    coordinators.close();
    assert_eq!(ask(&coordinators, fetch()).await, Err(ErrorCode::NOT_COORDINATOR));
}

#[tokio::test(start_paused = true)]
async fn drops_groups_when_the_topic_is_created_again() {
    let coordinators = start(&MemoryLog::new());
    let image = offsets_topic();
    coordinators.apply_image(&image);
    let waiting = coordinators.submit("g", join(""));
    let gone = MetadataRecord::RemoveTopic(RemoveTopicRecord::default().with_topic_id(OFFSETS_ID.0));
    let id: TopicId = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
    let anew = vec![gone, topic(OFFSETS_TOPIC, id), partition(id, 0, 1, 0), partition(id, 1, 1, 0)];
    coordinators.apply_image(&with(&image, anew));
    assert_eq!(waiting.outcome().await, Err(ErrorCode::NOT_COORDINATOR));
}

#[tokio::test(start_paused = true)]
async fn deletes_a_group_when_its_last_offset_is_deleted() {
    let coordinators = start(&MemoryLog::new());
    let id: TopicId = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
    let image = with(&offsets_topic(), vec![topic("t", id), partition(id, 0, 1, 0)]);
    coordinators.apply_image(&image);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    assert_eq!(offset(ask(&coordinators, fetch()).await), 7);
    let gone = MetadataRecord::RemoveTopic(RemoveTopicRecord::default().with_topic_id(id.0));
    // The timer task sleeps until the offset would expire.
    tokio::time::sleep(Duration::from_secs(1)).await;
    coordinators.apply_image(&with(&image, vec![gone]));
    // Only the timer task runs the expiry check that deletes the group.
    tokio::time::sleep(Duration::from_secs(601)).await;
    assert!(coordinators.list(ListGroups::default()).await.groups.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deletes_offsets_when_their_topic_is_deleted() {
    let coordinators = start(&MemoryLog::new());
    let id: TopicId = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
    let image = with(&offsets_topic(), vec![topic("t", id), partition(id, 0, 1, 0)]);
    coordinators.apply_image(&image);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    let gone = MetadataRecord::RemoveTopic(RemoveTopicRecord::default().with_topic_id(id.0));
    coordinators.apply_image(&with(&image, vec![gone]));
    assert_eq!(offset(ask(&coordinators, fetch()).await), -1);
}

#[tokio::test(start_paused = true)]
async fn loads_only_when_all_records_are_replicated() {
    let log = MemoryLog::new();
    let coordinators = start(&log);
    let image = offsets_topic();
    coordinators.apply_image(&image);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    let mut member = heartbeat("consumers");
    beat(&coordinators, &mut member).await;
    let elsewhere = with(&image, vec![partition(OFFSETS_ID, 0, 2, 1), partition(OFFSETS_ID, 1, 2, 1)]);
    coordinators.apply_image(&elsewhere);
    // This broker leads again, and no follower has fetched from it yet.
    log.settled.send_replace(false);
    let back = with(&elsewhere, vec![partition(OFFSETS_ID, 0, 1, 2), partition(OFFSETS_ID, 1, 1, 2)]);
    coordinators.apply_image(&back);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(ask(&coordinators, fetch()).await, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    // GROUP_ID_NOT_FOUND would be fatal for librdkafka (its issue 5541).
    let refusal = ask(&coordinators, member.clone()).await.err();
    assert_eq!(refusal, Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    log.settled.send_replace(true);
    assert_eq!(offset(when_loaded(&coordinators).await), 7);
    let epoch = member.member.member_epoch;
    beat(&coordinators, &mut member).await;
    assert_eq!(member.member.member_epoch, epoch);
}

#[tokio::test(start_paused = true)]
async fn retries_when_loading_fails() {
    let log = MemoryLog::new();
    let coordinators = start(&log);
    let id: TopicId = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
    let image = with(&offsets_topic(), vec![topic("u", id), partition(id, 0, 1, 0)]);
    coordinators.apply_image(&image);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    let mut to_delete = commit(8);
    to_delete.topics[0].name = "u".into();
    assert!(ask(&coordinators, to_delete).await.is_ok());
    let elsewhere = with(&image, vec![partition(OFFSETS_ID, 0, 2, 1), partition(OFFSETS_ID, 1, 2, 1)]);
    coordinators.apply_image(&elsewhere);

    *log.unreadable.lock() = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    let back = with(&elsewhere, vec![partition(OFFSETS_ID, 0, 1, 2), partition(OFFSETS_ID, 1, 1, 2)]);
    coordinators.apply_image(&back);
    assert_eq!(when_loaded(&coordinators).await, Err(ErrorCode::NOT_COORDINATOR));
    assert_eq!(coordinators.list(ListGroups::default()).await.error, ErrorCode::NONE);
    // Meanwhile a topic is deleted, and its offsets with it.
    let gone = MetadataRecord::RemoveTopic(RemoveTopicRecord::default().with_topic_id(id.0));
    coordinators.apply_image(&with(&back, vec![gone]));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(ask(&coordinators, fetch()).await, Err(ErrorCode::NOT_COORDINATOR));

    *log.unreadable.lock() = None;
    let found = when_no_longer(ErrorCode::NOT_COORDINATOR, &coordinators).await;
    assert_eq!(offset(found), 7);
    let all = ask(&coordinators, OffsetFetch { topics: None, ..fetch() }).await.expect("offsets");
    assert_eq!(all.topics.iter().map(|topic| &*topic.name).collect::<Vec<_>>(), ["t"]);
}

#[tokio::test(start_paused = true)]
async fn reconfigures_shards_that_lead_load_or_come_later() {
    let log = MemoryLog::new();
    let coordinators = start(&log);
    let limit = |bytes| GroupsConfig { offset_metadata_max_bytes: bytes, ..config() };
    let commit_with_metadata = || async {
        let mut commit = commit(7);
        commit.topics[0].partitions[0].metadata = "xx".into();
        ask(&coordinators, commit).await.expect("an answer").topics[0][0]
    };
    let led_by = |leader, epoch| {
        let partitions = [0, 1].map(|index| partition(OFFSETS_ID, index, leader, epoch));
        coordinators.apply_image(&with(&offsets_topic(), partitions.to_vec()));
    };
    coordinators.reconfigure(limit(1));
    led_by(1, 0);
    assert_eq!(commit_with_metadata().await, ErrorCode::OFFSET_METADATA_TOO_LARGE);
    coordinators.reconfigure(limit(2));
    assert_eq!(commit_with_metadata().await, ErrorCode::NONE);

    led_by(2, 1);
    log.settled.send_replace(false);
    led_by(1, 2);
    // The load has begun with the old limit.
    tokio::time::sleep(Duration::from_secs(1)).await;
    coordinators.reconfigure(limit(1));
    log.settled.send_replace(true);
    assert_eq!(offset(when_loaded(&coordinators).await), 7);
    assert_eq!(commit_with_metadata().await, ErrorCode::OFFSET_METADATA_TOO_LARGE);
}
