//! Tests requests that are waiting at broker 2 while its partition is deleted, moves away, or gets another
//! leader. The expected responses are those of Apache Kafka 4.4.0 in the same situations.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::{
    messages::{
        ProduceRequest, TopicName,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    persisted::metadata::{MetadataRecord, PartitionChangeRecord, RemoveTopicRecord},
};
use ottla_metadata::{Image, MetadataEntry};
use ottla_records::BatchBuilder;
use ottla_types::{LeaderEpoch, NodeId};

use super::cluster_tests::{NONE, Node, TOPIC, image, node, request};
use crate::{Handler, testing::ask};

/// Longer than any test may take.
const WAIT_MS: i32 = 3_600_000;

/// Error code and current leader in the response.
type Outcome = (i16, Option<(NodeId, LeaderEpoch)>);

fn deleted() -> MetadataRecord {
    RemoveTopicRecord::default().with_topic_id(TOPIC).into()
}

/// Makes broker 3 the leader of these replicas.
fn led_by_3(replicas: Vec<NodeId>) -> MetadataRecord {
    let change = PartitionChangeRecord::default().with_topic_id(TOPIC).with_partition_id(0);
    change.with_replicas(Some(replicas.clone())).with_isr(Some(replicas)).with_leader(3).into()
}

/// Sends a request, and changes the metadata while it waits.
async fn ask_before<H: Handler>(
    node: &Node,
    (handler, version): (&H, i16),
    request: H::Request,
    change: MetadataRecord,
) -> H::Response {
    let changed = async {
        let mut image = Image::clone(&image());
        image.apply(&MetadataEntry::at_level(change, 33));
        node.replicas.apply_image(&Arc::new(image), &node.replicas.config());
    };
    let both = async { tokio::join!(ask(handler, version, request), changed).0 };
    tokio::time::timeout(Duration::from_secs(60), both).await.expect("the change ends the wait")
}

async fn fetch_before(version: i16, leader_epoch: LeaderEpoch, change: MetadataRecord) -> Outcome {
    let node = node(2);
    let request = request(0, (NONE, -1), leader_epoch).with_max_wait_ms(WAIT_MS).with_min_bytes(1);
    let reply = ask_before(&node, (&node.fetch, version), request, change).await;
    let partition = &reply.topics[0].partitions[0];
    assert!(partition.aborted.is_none(), "version {version}");
    (partition.error.0, partition.current_leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_a_fetch_when_the_topic_is_deleted() {
    for version in 4..=18 {
        assert_eq!(fetch_before(version, -1, deleted()).await, (3, None), "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_a_fetch_when_the_partition_moves_away() {
    for (version, leader) in [(4, None), (11, None), (13, None), (16, Some((3, 1))), (18, Some((3, 1)))] {
        let outcome = fetch_before(version, -1, led_by_3(vec![3, 1])).await;
        assert_eq!(outcome, (6, leader), "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_a_fetch_when_another_broker_leads() {
    for (version, leader_epoch, outcome) in [
        (4, -1, (6, None)),
        (10, -1, (6, None)),
        (10, 0, (74, None)),
        (11, 0, (74, None)),
        (16, 0, (74, Some((3, 1)))),
        (18, 0, (74, Some((3, 1)))),
    ] {
        let change = led_by_3(vec![2, 3, 1]);
        assert_eq!(fetch_before(version, leader_epoch, change).await, outcome, "version {version}");
    }
}

/// Sends a batch with acks=all, and changes the metadata before the followers have it. Returns the endpoints,
/// too.
async fn produce_before(version: i16, change: MetadataRecord) -> (Outcome, Vec<NodeId>) {
    let node = node(2);
    let mut batch = BatchBuilder::new(0);
    batch.append(1, None, Some(b"value"), &[]);
    let records: Bytes = batch.build();
    let topic = TopicProduceData::default()
        .with_topic_id(TOPIC)
        .with_name(TopicName("foo".into()))
        .with_partition_data(vec![PartitionProduceData::default().with_records(Some(records))]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(WAIT_MS).with_topic_data(vec![topic]);
    let answer = ask_before(&node, (&node.produce(), version), request, change).await;
    let partition = &answer.responses[0].partition_responses[0];
    let leader = &partition.current_leader;
    let leader = (leader.leader_id.0 != NONE).then_some((leader.leader_id.0, leader.leader_epoch));
    let endpoints = answer.node_endpoints.iter().map(|node| node.node_id.0).collect();
    ((partition.error_code, leader), endpoints)
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_a_produce_when_topic_or_leader_is_gone() {
    for version in [9, 12, 13] {
        assert_eq!(produce_before(version, deleted()).await, ((3, None), vec![]), "version {version}");
    }
    for replicas in [vec![3, 1], vec![2, 3, 1]] {
        assert_eq!(produce_before(9, led_by_3(replicas.clone())).await, ((6, None), vec![]));
        assert_eq!(produce_before(10, led_by_3(replicas)).await, ((6, Some((3, 1))), vec![3]));
    }
}
