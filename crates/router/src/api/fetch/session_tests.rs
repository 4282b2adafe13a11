//! Tests consumer fetch sessions against real replicas: which partitions a request reads, and when its wait
//! ends.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use ottla_codec::{
    api,
    messages::{
        FetchRequest, TopicName,
        fetch_request::{FetchPartition, FetchTopic},
    },
    persisted::metadata::{MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord},
};
use ottla_metadata::{Image, MetadataEntry};
use ottla_metrics::TopicCounter;
use ottla_records::{BatchBuilder, Producer};
use ottla_replica_manager::{AppendOptions, Replica};
use ottla_security_core::acl::Operation;
use ottla_storage_core::{Origin, TransactionEnd, TransactionOutcome};
use ottla_types::{ErrorCode, Offset};

use super::{
    FetchReply,
    cluster_tests::{Node, TOPIC, image, node, request},
};
use crate::{
    Handler, Reply, RequestContext,
    testing::{allowing, answer, ask, context},
};

/// Partition 0 has three replicas. The others have only the one on broker 2.
const PARTITIONS: i32 = 20;
/// The last version with topic names, and one with ids.
const VERSIONS: [i16; 2] = [12, 18];
/// Size in bytes of a record's value.
const VALUE: usize = 1000;

/// A consumer of all partitions at broker 2.
struct Consumer {
    node: Node,
    image: Image,
    ctx: RequestContext,
    /// The next request, without partitions.
    next: FetchRequest,
}

impl Consumer {
    /// Returns a consumer with an established session in which no partition has anything new.
    fn new(version: i16, fields: FetchRequest) -> Self {
        let node = node(2);
        let mut image = Image::clone(&image());
        for index in 1..PARTITIONS {
            let record = PartitionRecord::default().with_topic_id(TOPIC).with_partition_id(index);
            let record = record.with_replicas(vec![2]).with_isr(vec![2]).with_leader(2);
            image.apply(&MetadataEntry::at_level(record.with_leader_epoch(0).with_partition_epoch(0), 33));
        }
        node.replicas.apply_image(&Arc::new(image.clone()), &node.replicas.config());
        let next = fields.with_session_epoch(0).with_min_bytes(1);
        let mut consumer = Self { node, image, ctx: context(api::FETCH, version), next };
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        consumer.next.session_id = consumer.fetch(&all).session_id;
        assert!(consumer.fetch(&[]).topics.is_empty());
        consumer
    }

    fn send(&mut self, moved: &[(i32, Offset)], max_wait_ms: i32) -> Reply<FetchReply> {
        let partition = |&(index, offset): &(i32, Offset)| {
            let partition = FetchPartition::default().with_partition(index).with_fetch_offset(offset);
            partition.with_current_leader_epoch(0).with_partition_max_bytes(1 << 20)
        };
        let topic = match self.ctx.api_version {
            12 => FetchTopic::default().with_topic(TopicName("foo".into())),
            _ => FetchTopic::default().with_topic_id(TOPIC),
        };
        let topics = vec![topic.with_partitions(moved.iter().map(partition).collect())];
        let request = self.next.clone().with_topics(topics).with_max_wait_ms(max_wait_ms);
        self.next.session_epoch += 1;
        self.node.fetch.handle(&self.ctx, request)
    }

    fn fetch(&mut self, moved: &[(i32, Offset)]) -> FetchReply {
        answer(self.send(moved, 0)).now_or_never().expect("no wait")
    }

    /// Sends a request that must wait, until `change` ends the wait.
    async fn wait(&mut self, moved: &[(i32, Offset)], change: impl FnOnce(&mut Self)) -> FetchReply {
        let mut waiting = Box::pin(answer(self.send(moved, 3_600_000)));
        assert!((&mut waiting).now_or_never().is_none(), "the request waits");
        change(self);
        tokio::time::timeout(Duration::from_secs(60), waiting).await.expect("the change ends the wait")
    }

    /// Returns the number of partitions that a request without a wait reads.
    fn reads(&mut self, moved: &[(i32, Offset)]) -> u64 {
        let topic = self.node.replicas.topic("foo").expect("hosted");
        let before = topic.traffic.get(TopicCounter::TotalFetchRequests);
        self.fetch(moved);
        topic.traffic.get(TopicCounter::TotalFetchRequests) - before
    }

    fn replica(&self, partition: i32) -> Arc<Replica> {
        Arc::clone(self.node.replicas.topic("foo").expect("hosted").partition(partition).expect("hosted"))
    }

    fn append(&self, partition: i32) {
        self.append_batch(partition, BatchBuilder::new(0));
    }

    fn append_batch(&self, partition: i32, mut batch: BatchBuilder) {
        batch.append(1, None, Some(&[0; VALUE]), &[]);
        let options =
            AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
        self.node.replicas.append(&self.replica(partition), &batch.build(), &options).expect("appends");
    }

    fn apply(&mut self, record: impl Into<MetadataRecord>) {
        self.image.apply(&MetadataEntry::at_level(record, 33));
        self.node.replicas.apply_image(&Arc::new(self.image.clone()), &self.node.replicas.config());
    }
}

fn usual() -> FetchRequest {
    FetchRequest::default().with_max_bytes(1 << 20)
}

/// Returns the partitions of a response that have records.
fn with_records(reply: &FetchReply) -> Vec<i32> {
    let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|one| !one.records.is_empty()).map(|one| one.index).collect()
}

fn errors(reply: &FetchReply) -> Vec<ErrorCode> {
    reply.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.error).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_only_partitions_that_have_changed() {
    for version in VERSIONS {
        let mut consumer = Consumer::new(version, usual());
        for offset in 0..3 {
            assert_eq!(consumer.reads(&[]), 0);
            consumer.append(7);
            assert_eq!(consumer.reads(&[]), 1);
            assert_eq!(with_records(&consumer.fetch(&[])), [7], "the consumer has not moved on");
            assert_eq!(consumer.reads(&[(7, offset + 1)]), 1);
        }
        consumer.append(0);
        assert_eq!(consumer.reads(&[]), 0, "consumers cannot see a record that followers lack");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_the_wait_when_an_idle_partition_gets_a_record() {
    for version in VERSIONS {
        let mut consumer = Consumer::new(version, usual());
        let mut moved = Vec::new();
        for (partition, end) in [(3, 1), (4, 1), (3, 2), (3, 3)] {
            let reply = consumer.wait(&moved, |consumer| consumer.append(partition)).await;
            assert_eq!(with_records(&reply), [partition]);
            moved = vec![(partition, end)];
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn adds_up_appends_to_idle_partitions_for_min_bytes() {
    let mut consumer = Consumer::new(18, usual());
    consumer.next.min_bytes = 4 * VALUE as i32;
    let mut waiting = Box::pin(answer(consumer.send(&[], 3_600_000)));
    for partition in [1, 1, 2, 1] {
        assert!((&mut waiting).now_or_never().is_none());
        consumer.append(partition);
    }
    assert_eq!(with_records(&waiting.now_or_never().expect("enough bytes")), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_the_wait_when_a_marker_shows_min_bytes() {
    let mut consumer = Consumer::new(18, usual().with_isolation_level(1));
    consumer.next.min_bytes = VALUE as i32;
    let replica = consumer.replica(5);
    let verification = replica.verify(7, 0);
    let producer = Producer { id: 7, epoch: 0, base_sequence: 0 };
    consumer.append_batch(5, BatchBuilder::new(0).producer(producer).transactional(true));
    drop(verification);
    let end = TransactionEnd { marker: TransactionOutcome::Commit, coordinator_epoch: 0 };
    let commit = |_: &mut Consumer| drop(replica.end_transaction((7, 0), end, 0).expect("ends"));
    assert_eq!(with_records(&consumer.wait(&[], commit).await), [5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn takes_turns_when_the_response_is_full() {
    let mut consumer = Consumer::new(18, usual().with_max_bytes(1));
    [2, 2, 4, 4, 6].into_iter().for_each(|partition| consumer.append(partition));
    let mut moved = Vec::new();
    for (partition, end) in [(2, 1), (4, 1), (6, 1), (2, 2), (4, 2)] {
        assert_eq!(with_records(&consumer.fetch(&moved)), [partition]);
        moved = vec![(partition, end)];
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_the_new_log_start_of_an_idle_partition() {
    let mut consumer = Consumer::new(12, usual());
    consumer.append(1);
    consumer.fetch(&[(1, 1)]);
    assert_eq!(consumer.reads(&[]), 0);
    assert!(consumer.node.replicas.delete_records(&[(&consumer.replica(1), 1)])[0].is_ok());
    assert_eq!(consumer.fetch(&[]).topics[0].partitions[0].log_start, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_idle_partitions_when_the_acls_change() {
    for version in VERSIONS {
        let mut consumer = Consumer::new(version, usual());
        consumer.ctx.authorizer = allowing(Operation::Read, "foo");
        assert_eq!([consumer.reads(&[]), consumer.reads(&[])], [PARTITIONS as u64, 0]);
        consumer.ctx.authorizer = allowing(Operation::Read, "bar");
        for _ in 0..2 {
            let reply = answer(consumer.send(&[], 3_600_000)).now_or_never().expect("no wait");
            assert_eq!(errors(&reply), [ErrorCode::TOPIC_AUTHORIZATION_FAILED; PARTITIONS as usize]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_the_wait_when_leader_or_topic_is_gone() {
    for version in VERSIONS {
        let mut consumer = Consumer::new(version, usual());
        let change =
            PartitionChangeRecord::default().with_topic_id(TOPIC).with_partition_id(0).with_leader(3);
        let reply = consumer.wait(&[], |consumer| consumer.apply(change)).await;
        assert_eq!(errors(&reply), [ErrorCode::FENCED_LEADER_EPOCH]);

        let mut consumer = Consumer::new(version, usual());
        let removal = RemoveTopicRecord::default().with_topic_id(TOPIC);
        let reply = consumer.wait(&[], |consumer| consumer.apply(removal)).await;
        assert_eq!(errors(&reply), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; PARTITIONS as usize]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_the_follower_in_the_rack_once_it_has_fetched() {
    let mut consumer = Consumer::new(18, usual().with_rack_id("RACK1".into()));
    assert_eq!(consumer.reads(&[]), 1, "only partition 0 has a follower");
    ask(&consumer.node.fetch, 18, request(0, (1, 100), 0)).await;
    assert_eq!(consumer.fetch(&[]).topics[0].partitions[0].preferred_replica, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_again_when_a_download_has_ended() {
    let mut consumer = Consumer::new(18, usual());
    consumer.replica(9).on_download_finished();
    assert_eq!([consumer.reads(&[]), consumer.reads(&[])], [1, 0]);
}
