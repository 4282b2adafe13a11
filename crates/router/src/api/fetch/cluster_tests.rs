//! Compares responses with those of Apache Kafka 4.4.0. The partition has three replicas, and broker 2 leads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_codec::{
    StrBytes, api,
    messages::{
        BrokerId, FetchRequest, OffsetForLeaderEpochRequest, ProduceRequest, ProduceResponse, TopicName,
        WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        fetch_request::{FetchPartition, FetchTopic, ReplicaState},
        offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::NodeEndpoint,
        write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
    persisted::metadata::{ConfigRecord, PartitionChangeRecord, PartitionRecord, TopicRecord},
};
use ottla_coordinator_manager::{
    ClusterBrokers, Coordinators, GroupDependencies, MarkerSender, MarkerWriter, ReplicasLog,
    ShareStateClient, ShareStateDependencies, TransactionDependencies, groups::GroupsConfig,
    transactions::TransactionsConfig,
};
use ottla_metadata::{BrokerRegistration, Endpoint, Image, ImageCell, MetadataEntry, ResourceType};
use ottla_net::{FramePart, peer::PeerOptions};
use ottla_records::{BatchBuilder, validate::Inspector};
use ottla_replica_manager::{
    AppendOptions, AppendResult, ProduceRefusal, Replica, ReplicaManager, ReplicaOptions,
};
use ottla_storage::{DirOptions, LogDir, MetaProperties};
use ottla_storage_core::Origin;
use ottla_types::{Clock, ErrorCode, Millis, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicId};
use uuid::Uuid;

use super::{Fetch, FetchOptions};
use crate::{
    Authorization, Handler, Reply, RequestContext,
    api::{
        offset_for_leader_epoch::OffsetForLeaderEpoch, produce::Produce, write_txn_markers::WriteTxnMarkers,
    },
    testing::{FrozenClock, answer, ask, body, context, only},
};

pub(super) const TOPIC: Uuid = Uuid::from_u128(0x3534_8db0_59d5_4d96_9e0e_d521_347a_ce0d);
pub(super) const NONE: i32 = -1;
fn options() -> FetchOptions {
    FetchOptions {
        max_bytes: 1 << 20,
        session_slots: 10,
        session_bytes: 64 << 20,
        seed: 7,
        by_rack: true,
        metrics: Arc::default(),
    }
}

pub(super) struct Node {
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) fetch: Fetch,
    epochs: OffsetForLeaderEpoch,
    _dir: tempfile::TempDir,
}

impl Node {
    fn new(replicas: Arc<ReplicaManager>, cell: Arc<ImageCell>, dir: tempfile::TempDir) -> Self {
        Self {
            fetch: Fetch::new(replicas.clone(), &options()),
            epochs: OffsetForLeaderEpoch { replicas: replicas.clone(), image: cell },
            replicas,
            _dir: dir,
        }
    }

    /// Returns a handler whose transaction coordinators have no partitions.
    pub(super) fn produce(&self) -> Produce {
        let runtime = tokio::runtime::Handle::current();
        let brokers = Arc::new(ClusterBrokers::new("CONTROLLER", PeerOptions::default()));
        let parts = TransactionDependencies {
            config: TransactionsConfig::default(),
            producer_ids: Arc::default(),
            markers: MarkerSender::start(brokers.clone(), Arc::new(FrozenClock), &runtime),
            brokers,
        };
        let log = ReplicasLog::new(self.replicas.clone(), TRANSACTIONS_TOPIC, Duration::from_secs(5));
        let log = Arc::new(log);
        let clock = Arc::new(FrozenClock);
        let transactions = Coordinators::start(1, 50, parts, log, clock, Box::new(|| 0), runtime);
        Produce::new(self.replicas.clone(), transactions, Arc::new(NoSchemas))
    }
}

/// Schema checks for a broker on which no topic has schema validation.
struct NoSchemas;

impl crate::SchemaChecks for NoSchemas {
    fn check(
        &self,
        _: &ottla_config::StateCreator<'_>,
        _: &Replica,
        _: &ottla_config::SchemaValidation,
        _: usize,
        _: Option<&Result<(), String>>,
        _: &dyn Fn(&mut dyn Inspector) -> Result<AppendResult, ProduceRefusal>,
    ) -> Result<AppendResult, ProduceRefusal> {
        panic!("a topic without rules is checked")
    }

    fn wait(&self, _: bool) -> futures::future::BoxFuture<'static, Result<(), String>> {
        panic!("a topic without rules waits for schemas")
    }
}

fn broker(id: i32) -> BrokerRegistration {
    BrokerRegistration {
        id,
        epoch: 100,
        incarnation_id: Uuid::nil(),
        listeners: vec![Endpoint {
            name: "CONTROLLER".into(),
            host: "127.0.0.1".into(),
            port: 9092,
            security_protocol: 0,
        }],
        features: Vec::new(),
        rack: Some(format!("RACK{id}").into()),
        fenced: false,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
        cordoned_log_dirs: None,
    }
}

pub(super) fn image() -> Arc<Image> {
    let mut image = Image::new();
    let topic = TopicRecord::default().with_name("foo".into()).with_topic_id(TOPIC);
    image.apply(&MetadataEntry::at_level(topic, 33));
    let partition = PartitionRecord::default()
        .with_topic_id(TOPIC)
        .with_partition_id(0)
        .with_replicas(vec![2, 3, 1])
        .with_isr(vec![2, 3, 1])
        .with_leader(2)
        .with_leader_epoch(0)
        .with_partition_epoch(0);
    image.apply(&MetadataEntry::at_level(partition, 33));
    image.brokers = Arc::new((1..=3).map(|id| (id, Arc::new(broker(id)))).collect());
    Arc::new(image)
}

pub(super) fn node(id: i32) -> Node {
    let dir = tempfile::tempdir().expect("a directory");
    let meta = MetaProperties { cluster_id: "c".into(), node_id: id, directory_id: None };
    meta.format(dir.path()).expect("formats");
    let log_dir = LogDir::open(dir.path(), DirOptions::default(), Arc::new(FrozenClock)).expect("opens");
    let replicas =
        ReplicaManager::open(ReplicaOptions::new(id), vec![log_dir], Arc::new(FrozenClock)).expect("opens");
    let image = image();
    replicas.apply_image(&image, &replicas.config());
    let cell = Arc::new(ImageCell::new(image));
    Node::new(replicas, cell, dir)
}

/// Returns a fetch from `offset`. `replica` is the id and epoch of a broker, or [`NONE`] for a consumer.
pub(super) fn request(offset: i64, replica: (i32, i64), leader_epoch: i32) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_fetch_offset(offset)
        .with_current_leader_epoch(leader_epoch)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic_id(TOPIC)
        .with_topic(TopicName("foo".into()))
        .with_partitions(vec![partition]);
    let state = ReplicaState::default().with_replica_id(BrokerId(replica.0)).with_replica_epoch(replica.1);
    FetchRequest::default()
        .with_replica_state(state)
        .with_max_bytes(10 << 20)
        .with_max_wait_ms(0)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

fn consumer(offset: i64, rack: &str) -> FetchRequest {
    request(offset, (NONE, -1), -1).with_rack_id(ottla_codec::StrBytes::from_string(rack.to_owned()))
}

async fn response(node: &Node, version: i16, request: FetchRequest) -> String {
    body(api::FETCH, version, ask(&node.fetch, version, request).await)
}

/// Returns a response of version 18 about the partition, in hexadecimal.
fn expected(code: u8, offsets: &str, preferred: &str, tags: &str) -> String {
    let id = "35348db059d54d969e0ed521347ace0d";
    let offsets = offsets.repeat(24);
    format!("0000000000000000000002{id}020000000000{code:02x}{offsets}00{preferred}01{tags}0000")
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_serves_consumers_from_version_11_on() {
    let follower = node(1);
    assert_eq!(response(&follower, 18, consumer(0, "")).await, expected(0, "00", "ffffffff", "00"));
    assert_eq!(response(&follower, 18, consumer(5, "")).await, expected(1, "ff", "ffffffff", "00"));
    let reply = ask(&follower.fetch, 10, consumer(0, "")).await;
    assert_eq!(reply.topics[0].partitions[0].error.0, 6);
    let by_broker = ask(&follower.fetch, 18, request(0, (2, 100), 0)).await;
    let partition = &by_broker.topics[0].partitions[0];
    assert_eq!((partition.error.0, partition.current_leader), (6, Some((2, 0))));
    assert!(by_broker.endpoints.is_empty(), "brokers have the addresses from the metadata");
}

/// KIP-951: from version 10 on, the response has the current leader and its address.
#[tokio::test(flavor = "multi_thread")]
async fn names_the_leader_to_producers() {
    let follower = node(1);
    let produce = follower.produce();
    let mut batch = BatchBuilder::new(0);
    batch.append(0, None, Some(b"value"), &[]);
    let partition = PartitionProduceData::default().with_records(Some(batch.build()));
    let topic = TopicProduceData::default()
        .with_name(TopicName("foo".into()))
        .with_topic_id(TOPIC)
        .with_partition_data(vec![partition.clone(), partition.with_index(1)]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(1000).with_topic_data(vec![topic]);
    for (version, leader, endpoints) in
        [(9, (NONE, NONE), vec![]), (10, (2, 0), vec![2]), (13, (2, 0), vec![2])]
    {
        let answer = ask(&produce, version, request.clone()).await;
        let partitions = &answer.responses[0].partition_responses;
        let hint = |at: usize| {
            (partitions[at].current_leader.leader_id.0, partitions[at].current_leader.leader_epoch)
        };
        assert_eq!([partitions[0].error_code, partitions[1].error_code], [6, 3], "version {version}");
        assert_eq!([hint(0), hint(1)], [leader, (NONE, NONE)], "version {version}");
        let known = |node: &NodeEndpoint| {
            assert_eq!((&*node.host, node.port, node.rack.as_deref()), ("127.0.0.1", 9092, Some("RACK2")));
            node.node_id.0
        };
        assert_eq!(
            answer.node_endpoints.iter().map(known).collect::<Vec<_>>(),
            endpoints,
            "version {version}"
        );
    }
}

/// Sends the same marker twice. Each element of `topics` repeats the topic with the given partitions. No
/// follower replicates the markers.
async fn write_markers(leader: &Node, topics: &[&[i32]]) -> WriteTxnMarkersResponse {
    let log = Arc::new(ReplicasLog::new(leader.replicas.clone(), OFFSETS_TOPIC, Duration::from_secs(5)));
    let runtime = tokio::runtime::Handle::current();
    let peers = PeerOptions::default();
    let parts = ShareStateDependencies::new(Default::default());
    let states = Coordinators::start(
        2,
        50,
        parts,
        log.clone(),
        Arc::new(FrozenClock),
        Box::new(|| 0),
        runtime.clone(),
    );
    let store = ShareStateClient::new(states, "PLAINTEXT", &peers);
    let parts = GroupDependencies::new(
        GroupsConfig::default(),
        store,
        Arc::new(ClusterBrokers::new("PLAINTEXT", peers)),
    );
    let groups = Coordinators::start(2, 50, parts, log, Arc::new(FrozenClock), Box::new(|| 0), runtime);
    let topic = |partitions: &&[i32]| {
        let topic = WritableTxnMarkerTopic::default().with_name(TopicName("foo".into()));
        topic.with_partition_indexes(partitions.to_vec())
    };
    let marker = WritableTxnMarker::default().with_topics(topics.iter().map(topic).collect());
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.clone(), marker]);
    let handler = WriteTxnMarkers { writer: MarkerWriter::new(leader.replicas.clone(), groups) };
    tokio::time::timeout(Duration::from_secs(60), ask(&handler, 2, request)).await.expect("in time")
}

/// If the request did not time out, it would hold up the markers of other transactions.
#[tokio::test(start_paused = true)]
async fn answers_when_followers_do_not_copy_a_marker() {
    let answer = write_markers(&node(2), &[&[0]]).await;
    assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, 7);
}

#[tokio::test(start_paused = true)]
async fn writes_one_marker_when_a_partition_is_repeated() {
    let leader = node(2);
    let answer = write_markers(&leader, &[&[0, 0], &[0]]).await;
    assert_eq!((answer.markers.len(), answer.markers[0].topics.len()), (1, 1));
    let topic = leader.replicas.topic("foo").expect("it exists");
    assert_eq!(topic.partition(0).expect("it exists").view().log_end, 1);
}

/// KIP-951: from version 16 on, the Fetch response has the current leader and its address.
#[tokio::test(flavor = "multi_thread")]
async fn names_the_leader_to_consumers() {
    let without_replica = node(4);
    for (version, leader, endpoints) in
        [(11, None, 0), (15, None, 0), (16, Some((2, 0)), 1), (18, Some((2, 0)), 1)]
    {
        let answer = ask(&without_replica.fetch, version, consumer(0, "")).await;
        let partition = &answer.topics[0].partitions[0];
        assert_eq!((partition.error.0, partition.current_leader), (6, leader), "version {version}");
        assert_eq!(answer.endpoints.len(), endpoints, "version {version}");
        for known in &answer.endpoints {
            assert_eq!((known.node, &*known.host, known.port), (2, "127.0.0.1", 9092));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_consumers_to_a_follower_in_their_rack() {
    let leader = node(2);
    // No follower has fetched yet.
    assert_eq!(response(&leader, 18, consumer(0, "RACK1")).await, expected(0, "00", "ffffffff", "00"));
    let mut fetched = request(0, (1, 100), 0);
    fetched.topics[0].partitions[0].log_start_offset = 0;
    let reply = ask(&leader.fetch, 18, fetched).await;
    assert_eq!(reply.topics[0].partitions[0].error.0, 0);
    assert_eq!(response(&leader, 18, consumer(0, "RACK1")).await, expected(0, "00", "00000001", "00"));
    assert_eq!(response(&leader, 18, consumer(0, "RACK2")).await, expected(0, "00", "ffffffff", "00"));
    let old = "00000000000000000000000000010003666f6f00000001000000000000000000000000000000000000000000000000000000\
               000000ffffffff0000000100000000";
    assert_eq!(response(&leader, 11, consumer(0, "RACK1")).await, old.replace(' ', ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_followers_without_a_replica() {
    let leader = node(2);
    // The follower may have newer metadata than the leader, so it gets a retriable error.
    assert_eq!(response(&leader, 18, request(0, (77, 5), 0)).await, expected(75, "ff", "ffffffff", "00"));
    let hint = "010109000000020000000000";
    let refused = expected(6, "ff", "ffffffff", hint);
    assert_eq!(response(&leader, 18, request(0, (77, 5), -1)).await, refused);
    // The broker epoch is from an earlier incarnation of broker 1.
    assert_eq!(response(&leader, 18, request(0, (1, 1), 0)).await, refused);
}

#[tokio::test(flavor = "multi_thread")]
async fn returns_the_end_offsets_of_epochs() {
    let ask_epoch = |topic: &'static str, partition, current, epoch| {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(partition)
            .with_current_leader_epoch(current)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(TopicName(topic.into()))
            .with_partitions(vec![partition]);
        OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
    };
    let leader = node(2);
    let follower = node(1);
    let unknown = "ff".repeat(12);
    for (node, version, request, recorded) in [
        (
            &leader,
            2,
            ("foo", 0, 0, 0),
            "00000000000000010003666f6f00000001000000000000000000000000000000000000".into(),
        ),
        (
            &leader,
            4,
            ("foo", 0, 0, 0),
            "000000000204666f6f02000000000000000000000000000000000000000000".into(),
        ),
        (&leader, 4, ("foo", 0, -1, 5), format!("000000000204666f6f02000000000000{unknown}000000")),
        (&leader, 4, ("foo", 9, -1, 0), format!("000000000204666f6f02000300000009{unknown}000000")),
        (&leader, 4, ("foo", 0, 1, 0), format!("000000000204666f6f02004b00000000{unknown}000000")),
        (&follower, 4, ("foo", 0, 0, 0), format!("000000000204666f6f02000600000000{unknown}000000")),
        (&follower, 4, ("nope", 0, -1, 0), format!("0000000002056e6f706502000300000000{unknown}000000")),
    ] {
        let (topic, partition, current, epoch) = request;
        let answer = ask(&node.epochs, version, ask_epoch(topic, partition, current, epoch)).await;
        assert_eq!(body(api::OFFSET_FOR_LEADER_EPOCH, version, answer), recorded);
    }
}

impl Node {
    fn append(&self) {
        let mut batch = BatchBuilder::new(0);
        batch.append(1, None, Some(b"value"), &[]);
        let topic = self.replicas.topic_by_id(TopicId(TOPIC)).expect("hosted");
        let options =
            AppendOptions { acks: 1, origin: Origin::Client, version: 12, frame: None, leader_epoch: None };
        self.replicas.append(topic.partition(0).expect("hosted"), &batch.build(), &options).expect("appends");
    }
}

/// Returns the next request of a session. `changed` names partitions with new values.
fn next(session: (i32, i32), wait_ms: i32, changed: Option<FetchRequest>) -> FetchRequest {
    let mut request = changed.unwrap_or_else(|| request(0, (3, 100), 0).with_topics(Vec::new()));
    // Version 18 names topics only by id.
    request.topics.iter_mut().for_each(|topic| topic.topic = TopicName::default());
    request
        .with_session_id(session.0)
        .with_session_epoch(session.1)
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_session_reports_every_change() {
    let leader = node(2);
    let session = ask(&leader.fetch, 18, next((0, 0), 0, Some(request(0, (3, 100), 0)))).await.session_id;
    assert!(session > 0);
    // The first request reads all partitions, later ones only those that have changed.
    for epoch in 1..=3 {
        let reply = ask(&leader.fetch, 18, next((session, epoch), 0, None)).await;
        assert!(reply.topics.is_empty());
    }
    leader.append();
    let reply = ask(&leader.fetch, 18, next((session, 4), 0, None)).await;
    assert!(!reply.topics[0].partitions[0].records.is_empty(), "appended between two requests");
    // The follower has not fetched the records yet, so they are sent again.
    let reply = ask(&leader.fetch, 18, next((session, 5), 0, None)).await;
    assert!(!reply.topics[0].partitions[0].records.is_empty());
    // An append ends the wait of a request.
    let waiting = ask(&leader.fetch, 18, next((session, 6), 60_000, Some(request(1, (3, 100), 0))));
    let woken = tokio::time::timeout(std::time::Duration::from_secs(30), async {
        let (reply, ()) = tokio::join!(waiting, async {
            tokio::task::yield_now().await;
            leader.append();
        });
        reply
    });
    let reply = woken.await.expect("the append ends the wait");
    assert!(!reply.topics[0].partitions[0].records.is_empty());
    // Another follower's fetch moves the high watermark. The next response has it.
    let reply = ask(&leader.fetch, 18, next((session, 7), 0, Some(request(2, (3, 100), 0)))).await;
    assert!(reply.topics.is_empty());
    ask(&leader.fetch, 18, request(2, (1, 100), 0)).await;
    let reply = ask(&leader.fetch, 18, next((session, 8), 0, None)).await;
    assert_eq!(reply.topics[0].partitions[0].high_watermark, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_client_reads_nothing_in_a_followers_session() {
    let leader = node(2);
    let session = ask(&leader.fetch, 18, next((0, 0), 0, Some(request(0, (3, 100), 0)))).await.session_id;
    for epoch in 1..=3 {
        ask(&leader.fetch, 18, next((session, epoch), 0, None)).await;
    }
    let denied = RequestContext { authorizer: only("User:broker"), ..context(api::FETCH, 18) };
    for (epoch, replica) in [(4, (3, 100)), (5, (NONE, -1))] {
        let idle = request(0, replica, -1).with_topics(Vec::new());
        let reply = leader.fetch.handle(&denied, next((session, epoch), 60_000, Some(idle)));
        let Reply::Now(reply) = reply else { panic!("a wait would end with records") };
        assert_eq!(reply.topics[0].partitions[0].error, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_follower_replaces_no_session_of_a_consumer() {
    let leader = node(2);
    for _ in 0..options().session_slots {
        assert_ne!(ask(&leader.fetch, 18, consumer(0, "").with_session_epoch(0)).await.session_id, 0);
    }
    let first = || request(0, (3, 100), 0).with_session_epoch(0);
    let denied = RequestContext { authorizer: only("User:broker"), ..context(api::FETCH, 18) };
    assert_eq!(answer(leader.fetch.handle(&denied, first())).await.session_id, 0);
    assert_ne!(ask(&leader.fetch, 18, first()).await.session_id, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn isolation_level_does_not_tell_which_topics_exist() {
    let leader = node(2);
    let ctx = RequestContext { authorizer: only("User:broker"), ..context(api::FETCH, 12) };
    for name in ["foo", "missing"] {
        let mut request = consumer(0, "").with_isolation_level(2);
        request.topics[0].topic = TopicName(name.into());
        let reply = answer(leader.fetch.handle(&ctx, request)).await;
        let partition = &reply.topics[0].partitions[0];
        assert_eq!((reply.error, partition.error.0), (ErrorCode::NONE, 29), "{name}");
        assert!(partition.aborted.as_ref().is_some_and(Vec::is_empty), "as in Kafka");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_does_not_look_up_unknown_ids_again() {
    let leader = node(2);
    let unknown = Uuid::from_u128(9);
    let ctx = RequestContext { authorizer: only("User:ANONYMOUS"), ..context(api::PRODUCE, 13) };
    let topic = |id| {
        let partitions = vec![PartitionProduceData::default()];
        TopicProduceData::default().with_topic_id(id).with_partition_data(partitions)
    };
    let mut request = ProduceRequest::default().with_topic_data(vec![topic(unknown), topic(TOPIC)]);
    let Authorization::Partial(add) = leader.produce().authorize(&ctx, &mut request) else {
        panic!("an unknown id")
    };
    assert_eq!(request.topic_data, [topic(TOPIC)]);
    let refused = add(ProduceResponse::default()).responses.remove(0);
    assert_eq!((refused.topic_id, refused.partition_responses[0].error_code), (unknown, 100));
}

/// A clock that the test sets.
#[derive(Debug, Default)]
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn wall(&self) -> Millis {
        Millis(1000)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

/// Broker 2 leads. Broker 1 is in sync, broker 3 is not. Followers are throttled to 100 bytes per second.
struct Throttled {
    node: Node,
    clock: Arc<ManualClock>,
    rate: i64,
    image: Image,
}

impl Throttled {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 2, directory_id: None };
        meta.format(dir.path()).expect("formats");
        let clock = Arc::new(ManualClock::default());
        let log_dir = LogDir::open(dir.path(), DirOptions::default(), clock.clone()).expect("opens");
        let replicas =
            ReplicaManager::open(ReplicaOptions::new(2), vec![log_dir], clock.clone()).expect("opens");
        let mut image = Image::clone(&image());
        let behind = PartitionChangeRecord::default().with_topic_id(TOPIC).with_partition_id(0);
        image.apply(&MetadataEntry::at_level(behind.with_isr(Some(vec![2, 1])), 33));
        let cell = Arc::new(ImageCell::new(Arc::new(image.clone())));
        let node = Node::new(replicas, cell, dir);
        let mut throttled = Self { node, clock, rate: 100, image };
        throttled.set_on_topic("leader.replication.throttled.replicas", "0:2");
        throttled
    }

    fn set_on_topic(&mut self, key: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: ResourceType::TOPIC.0,
            resource_name: "foo".into(),
            name: StrBytes::from_string(key.to_owned()),
            value: Some(StrBytes::from_string(value.to_owned())),
            ..Default::default()
        };
        self.image.apply(&MetadataEntry::at_level(record, 33));
        let mut config = self.node.replicas.config();
        Arc::make_mut(&mut config).replication_throttle.leader_rate = self.rate;
        self.node.replicas.apply_image(&Arc::new(self.image.clone()), &config);
    }

    /// Appends three batches that broker 1 fetches. Returns their size in bytes.
    async fn append(&self) -> usize {
        (0..3).for_each(|_| self.node.append());
        assert_eq!(self.gets(1, 3).await, 0);
        self.gets(NONE, 0).await
    }

    /// Returns the size of the records that a broker, or a consumer (`NONE`), gets from an offset on.
    async fn gets(&self, reader: i32, from: i64) -> usize {
        let (epoch, leader_epoch) = if reader == NONE { (-1, -1) } else { (100, 0) };
        let reply = ask(&self.node.fetch, 18, request(from, (reader, epoch), leader_epoch)).await;
        let partition = &reply.topics[0].partitions[0];
        assert_eq!(partition.error.0, 0);
        partition.records.iter().map(FramePart::len).sum()
    }

    fn pass(&self, ms: u64) {
        self.clock.0.fetch_add(ms, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn throttles_followers_that_are_not_in_sync() {
    let throttled = Throttled::new();
    let all = throttled.append().await;
    assert_eq!(throttled.gets(3, 0).await, all);
    assert!(all > 100, "nothing was sent before, so the first response has all records");
    // The rate is exceeded now, so the response has neither records nor an error.
    assert_eq!(throttled.gets(3, 0).await, 0);
    // In-sync followers and consumers are never throttled. But the traffic of in-sync followers counts
    // towards the rate.
    assert_eq!((throttled.gets(1, 0).await, throttled.gets(1, 0).await), (all, all));
    assert_eq!(throttled.gets(NONE, 0).await, all);
    // Three responses were sent to followers. The average rate falls below the limit as time passes.
    let enough = u64::try_from(all * 3 * 10).expect("small");
    throttled.pass(enough - 1);
    assert_eq!(throttled.gets(3, 0).await, 0);
    throttled.pass(1);
    assert_eq!(throttled.gets(3, 0).await, all);
    assert_eq!(throttled.gets(3, 0).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn throttle_follows_dynamic_settings() {
    let mut throttled = Throttled::new();
    let all = throttled.append().await;
    assert_eq!((throttled.gets(3, 0).await, throttled.gets(3, 0).await), (all, 0));
    // A higher rate on the broker.
    throttled.rate = 1 << 20;
    throttled.set_on_topic("retention.ms", "5");
    assert_eq!(throttled.gets(3, 0).await, all);
    throttled.rate = 100;
    throttled.set_on_topic("retention.ms", "6");
    assert_eq!(throttled.gets(3, 0).await, 0);
    // The setting names other replicas, so this one is not throttled any more.
    throttled.set_on_topic("leader.replication.throttled.replicas", "0:1,1:2");
    assert_eq!(throttled.gets(3, 0).await, all);
    throttled.set_on_topic("leader.replication.throttled.replicas", "*");
    assert_eq!(throttled.gets(3, 0).await, 0);
    // The leader ignores the follower's setting.
    throttled.set_on_topic("leader.replication.throttled.replicas", "");
    throttled.set_on_topic("follower.replication.throttled.replicas", "*");
    assert_eq!(throttled.gets(3, 0).await, all);
}
