//! Transaction coordinators, and the markers that they send to the leaders of partitions.

use ottla_codec::{
    StrBytes,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ShareGroupDescribeRequest,
        ShareGroupDescribeResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        add_partitions_to_txn_response::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
        },
        write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        },
    },
    persisted::metadata::{MetadataRecord, RemoveTopicRecord},
};
use ottla_config::{ClientStateMemory, StateCreator, StateKind};
use ottla_metadata::MetadataEntry;
use ottla_transactions::{
    DescribeTransaction, EndTxn, InitProducerId, ListTransactions, Producer, ProducerIds, ProducerResult,
    State, Transactions, TransactionsConfig,
};
use ottla_types::{NodeId, TRANSACTIONS_TOPIC, TopicPartition};

use super::{
    coordinators::{partition, topic, with},
    *,
};
use crate::{Brokers, Coordinators, MarkerSender, TransactionDependencies};

const STATE_ID: TopicId = TopicId::METADATA;

/// Brokers that write each marker, except to the refused partitions of topic `t`.
#[derive(Default)]
struct TestBrokers {
    refused: Mutex<HashMap<i32, ErrorCode>>,
    /// Brokers that do not respond.
    silent: Mutex<Vec<NodeId>>,
    /// The error codes with which a remote coordinator responds to AddPartitionsToTxn, taken from the end.
    /// Once they are used up, requests fail with a top-level error.
    joined: Mutex<Vec<ErrorCode>>,
    /// The markers of all requests, as `broker: partition outcome`.
    received: Mutex<Vec<String>>,
}

impl TestBrokers {
    fn write(&self, broker: NodeId, request: &WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        let refused = self.refused.lock();
        let mut results = Vec::new();
        for marker in &request.markers {
            let outcome = if marker.transaction_result { "commit" } else { "abort" };
            let mut topics = Vec::new();
            for topic in &marker.topics {
                let mut partitions = Vec::new();
                for index in &topic.partition_indexes {
                    let error = refused.get(index).copied().unwrap_or(ErrorCode::NONE);
                    self.received.lock().push(format!("{broker}: {}-{index} {outcome}", topic.name.as_str()));
                    partitions.push(
                        WritableTxnMarkerPartitionResult::default()
                            .with_partition_index(*index)
                            .with_error_code(error.0),
                    );
                }
                topics.push(
                    WritableTxnMarkerTopicResult::default()
                        .with_name(topic.name.clone())
                        .with_partitions(partitions),
                );
            }
            results.push(
                WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics),
            );
        }
        WriteTxnMarkersResponse::default().with_markers(results)
    }

    fn take(&self) -> Vec<String> {
        let mut received = std::mem::take(&mut *self.received.lock());
        received.sort();
        received
    }
}

impl Brokers for TestBrokers {
    fn write_markers(
        &self,
        _: &Image,
        broker: NodeId,
        request: WriteTxnMarkersRequest,
    ) -> BoxFuture<'static, Option<WriteTxnMarkersResponse>> {
        let answer = self.write(broker, &request);
        let answer = (!self.silent.lock().contains(&broker)).then_some(answer);
        async move { answer }.boxed()
    }

    fn add_partitions(
        &self,
        _: &Image,
        _: NodeId,
        request: AddPartitionsToTxnRequest,
    ) -> BoxFuture<'static, Option<AddPartitionsToTxnResponse>> {
        let response = AddPartitionsToTxnResponse::default();
        let response = match self.joined.lock().pop() {
            Some(error) => response.with_results_by_transaction(vec![join_result(&request, error)]),
            None => response.with_error_code(ErrorCode::NOT_COORDINATOR.0),
        };
        async move { Some(response) }.boxed()
    }

    fn describe_share_groups(
        &self,
        _: &Image,
        _: NodeId,
        _: ShareGroupDescribeRequest,
    ) -> BoxFuture<'static, Option<ShareGroupDescribeResponse>> {
        unreachable!("only group coordinators ask")
    }
}

/// Returns the same error for all partitions of a transaction.
fn join_result(request: &AddPartitionsToTxnRequest, error: ErrorCode) -> AddPartitionsToTxnResult {
    let partition = |index: &i32| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(*index)
            .with_partition_error_code(error.0)
    };
    let topics = request.transactions[0].topics.iter().map(|topic| {
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(topic.partitions.iter().map(partition).collect())
    });
    AddPartitionsToTxnResult::default().with_topic_results(topics.collect())
}

fn start(log: &Arc<MemoryLog>, brokers: &Arc<TestBrokers>) -> Arc<Coordinators<Transactions>> {
    start_with(TransactionsConfig::default(), log, brokers)
}

fn start_with(
    config: TransactionsConfig,
    log: &Arc<MemoryLog>,
    brokers: &Arc<TestBrokers>,
) -> Arc<Coordinators<Transactions>> {
    let runtime = tokio::runtime::Handle::current();
    let producer_ids = Arc::new(ProducerIds::default());
    producer_ids.refill(0..1000);
    let clock = Arc::new(TestClock(tokio::time::Instant::now()));
    let parts = TransactionDependencies {
        config,
        producer_ids,
        markers: MarkerSender::start(brokers.clone(), clock.clone(), &runtime),
        brokers: brokers.clone(),
    };
    Coordinators::start(1, 50, parts, log.clone(), clock, Box::new(|| 0), runtime)
}

/// Returns an image in which broker 1 leads the only partition of `__transaction_state`, and brokers 1 and 2
/// lead one partition of `t` each.
fn image() -> Arc<Image> {
    let id = topic_id();
    let records = vec![
        topic(TRANSACTIONS_TOPIC, STATE_ID),
        partition(STATE_ID, 0, 1, 0),
        topic("t", id),
        partition(id, 0, 1, 0),
        partition(id, 1, 2, 0),
    ];
    with(&Arc::new(Image::new()), records)
}

fn topic_id() -> TopicId {
    "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id")
}

fn producer(producer_epoch: i16) -> Producer {
    Producer { transactional_id: "x".into(), producer_id: 0, producer_epoch }
}

fn partitions() -> Vec<TopicPartition> {
    vec![TopicPartition::new("t", 0), TopicPartition::new("t", 1)]
}

async fn begin(coordinators: &Coordinators<Transactions>) {
    let init = InitProducerId { transactional_id: "x".into(), timeout_ms: 60_000, expected: None };
    let begun = coordinators.submit("x", init).outcome().await;
    assert!(matches!(begun, Ok(producer) if producer.error.is_ok()));
    assert_eq!(
        coordinators.add_or_verify_partitions(producer(0), partitions(), true).await,
        [ErrorCode::NONE; 2]
    );
}

fn commit(coordinators: &Coordinators<Transactions>) -> PendingResponse<ProducerResult> {
    coordinators.submit("x", EndTxn { producer: producer(0), commit: true, client_version: 2 })
}

async fn state(coordinators: &Coordinators<Transactions>) -> State {
    match coordinators.submit("x", DescribeTransaction("x".into())).outcome().await {
        Ok(Some(transaction)) => transaction.state,
        other => panic!("no transaction: {other:?}"),
    }
}

async fn pass(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

#[tokio::test(start_paused = true)]
async fn completes_when_every_partition_has_its_marker() {
    let brokers = Arc::new(TestBrokers::default());
    let coordinators = start(&MemoryLog::new(), &brokers);
    coordinators.apply_image(&image());
    begin(&coordinators).await;
    brokers.refused.lock().insert(1, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert!(commit(&coordinators).outcome().await.is_ok());
    pass(10).await;
    assert_eq!(brokers.take(), ["1: t-0 commit", "2: t-1 commit"]);
    assert_eq!(state(&coordinators).await, State::PrepareCommit);

    // Another broker leads the partition now, and the first one gets no second marker.
    coordinators.apply_image(&with(&image(), vec![partition(topic_id(), 1, 3, 1)]));
    brokers.refused.lock().clear();
    pass(100).await;
    assert_eq!(brokers.take(), ["3: t-1 commit"]);
    assert_eq!(state(&coordinators).await, State::CompleteCommit);
}

#[tokio::test(start_paused = true)]
async fn expires_the_oldest_idle_ids_only_when_memory_is_short() {
    const HOUR_MS: u64 = 3_600_000;
    let config = TransactionsConfig {
        max_timeout_ms: i32::MAX,
        abort_interval_ms: 1,
        ..TransactionsConfig::default()
    };
    let coordinators = start_with(config, &MemoryLog::new(), &Arc::default());
    let memory = ClientStateMemory::new(80_000);
    coordinators.set_memory_limit(memory.clone());
    coordinators.apply_image(&image());
    let init = async |number: usize| {
        let id = format!("{number:03}");
        let init = InitProducerId { transactional_id: id.as_str().into(), timeout_ms: 1000, expected: None };
        coordinators.submit_for(Some(&StateCreator::Mirror("any")), &id, init).outcome().await.map(drop)
    };
    let ids = async || coordinators.list(ListTransactions::default()).await.expect("loaded");
    let open = InitProducerId { transactional_id: "x".into(), timeout_ms: 1 << 30, expected: None };
    assert!(coordinators.submit("x", open).outcome().await.is_ok());
    assert_eq!(
        coordinators.add_or_verify_partitions(producer(0), partitions(), true).await,
        [ErrorCode::NONE; 2]
    );
    pass(1).await;
    for number in 0..160 {
        assert_eq!(init(number).await, Ok(()));
        pass(1).await;
    }
    let mut groups = memory.new_reservation(StateKind::Groups);
    groups.set(16_000);
    pass(23 * HOUR_MS).await;
    assert_eq!(init(160).await, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    assert_eq!(ids().await.len(), 161, "no id expires within a day");
    groups.set(0);
    pass(2 * HOUR_MS).await;
    assert_eq!(ids().await.len(), 161, "no id expires while memory is free");
    groups.set(16_000);
    pass(HOUR_MS).await;
    let left = ids().await;
    assert_eq!((&*left[0].transactional_id, left.len()), ("039", 122));
    assert_eq!(state(&coordinators).await, State::Ongoing);
    assert_eq!(init(160).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn waits_with_markers_while_there_is_no_leader() {
    let brokers = Arc::new(TestBrokers::default());
    let coordinators = start(&MemoryLog::new(), &brokers);
    coordinators.apply_image(&with(&image(), vec![partition(topic_id(), 1, -1, 1)]));
    begin(&coordinators).await;
    brokers.silent.lock().push(1);
    assert!(commit(&coordinators).outcome().await.is_ok());
    pass(1_000).await;
    assert!(brokers.take().iter().all(|marker| marker == "1: t-0 commit"));
    assert_eq!(state(&coordinators).await, State::PrepareCommit);

    brokers.silent.lock().clear();
    coordinators.apply_image(&with(&image(), vec![partition(topic_id(), 1, 2, 2)]));
    pass(1_000).await;
    assert_eq!(state(&coordinators).await, State::CompleteCommit);
}

#[tokio::test(start_paused = true)]
async fn skips_markers_when_the_topic_is_deleted() {
    let brokers = Arc::new(TestBrokers::default());
    let coordinators = start(&MemoryLog::new(), &brokers);
    coordinators.apply_image(&image());
    begin(&coordinators).await;
    let gone = MetadataRecord::RemoveTopic(RemoveTopicRecord::default().with_topic_id(topic_id().0));
    coordinators.apply_image(&with(&image(), vec![gone]));
    assert!(commit(&coordinators).outcome().await.is_ok());
    pass(10).await;
    assert_eq!((brokers.take().len(), state(&coordinators).await), (0, State::CompleteCommit));
}

#[tokio::test(start_paused = true)]
async fn sends_markers_only_when_the_outcome_is_durable() {
    let log = MemoryLog::new();
    let brokers = Arc::new(TestBrokers::default());
    let coordinators = start(&log, &brokers);
    coordinators.apply_image(&image());
    begin(&coordinators).await;
    log.hold();
    let ended = commit(&coordinators);
    pass(1_000).await;
    assert!(brokers.take().is_empty());
    log.release();
    assert!(ended.outcome().await.is_ok());
    pass(10).await;
    assert_eq!(brokers.take().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn repeats_all_markers_when_the_coordinator_moves() {
    let log = MemoryLog::new();
    let brokers = Arc::new(TestBrokers::default());
    brokers.refused.lock().insert(1, ErrorCode::NOT_ENOUGH_REPLICAS);
    let first = start(&log, &brokers);
    first.apply_image(&image());
    begin(&first).await;
    assert!(commit(&first).outcome().await.is_ok());
    pass(10).await;
    drop(first);
    brokers.take();
    brokers.refused.lock().clear();

    let next = start(&log, &brokers);
    next.apply_image(&image());
    while next.list(ListTransactions::default()).await.is_err() {
        pass(10).await;
    }
    pass(100).await;
    assert_eq!(brokers.take(), ["1: t-0 commit", "2: t-1 commit"]);
    assert_eq!(state(&next).await, State::CompleteCommit);
}

#[tokio::test(start_paused = true)]
async fn verifies_partitions_at_the_coordinator() {
    let coordinators = start(&MemoryLog::new(), &Arc::new(TestBrokers::default()));
    coordinators.apply_image(&image());
    begin(&coordinators).await;
    let asked = vec![TopicPartition::new("t", 1), TopicPartition::new("t", 2)];
    let verified = coordinators.add_or_verify_partitions(producer(0), asked.clone(), false).await;
    assert_eq!(verified, [ErrorCode::NONE, ErrorCode::TRANSACTION_ABORTABLE]);
    assert_eq!(
        coordinators.add_or_verify_partitions(producer(1), asked.clone(), false).await,
        [ErrorCode::INVALID_PRODUCER_EPOCH; 2]
    );

    // The coordinator is on another broker, then on none.
    coordinators.apply_image(&with(&image(), vec![partition(STATE_ID, 0, 2, 1)]));
    assert_eq!(
        coordinators.add_or_verify_partitions(producer(0), asked.clone(), true).await,
        [ErrorCode::NOT_COORDINATOR; 2]
    );
    coordinators.apply_image(&with(&image(), vec![partition(STATE_ID, 0, -1, 2)]));
    assert_eq!(
        coordinators.add_or_verify_partitions(producer(0), asked, true).await,
        [ErrorCode::COORDINATOR_NOT_AVAILABLE; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn retries_while_the_previous_transaction_is_not_complete() {
    let brokers = Arc::new(TestBrokers::default());
    let coordinators = start(&MemoryLog::new(), &brokers);
    coordinators.apply_image(&with(&image(), vec![partition(STATE_ID, 0, 2, 1)]));
    let concurrent = ErrorCode::CONCURRENT_TRANSACTIONS;
    let join = async |answers: Vec<ErrorCode>, adds| {
        *brokers.joined.lock() = answers;
        coordinators.add_or_verify_partitions(producer(0), partitions(), adds).await
    };
    assert_eq!(join(vec![ErrorCode::NONE, concurrent, concurrent], true).await, [ErrorCode::NONE; 2]);
    assert_eq!(join(vec![ErrorCode::NONE, concurrent], false).await, [concurrent; 2], "only verifies");
    assert_eq!(join(vec![concurrent; 1_000], true).await, [concurrent; 2]);
    assert!(brokers.joined.lock().len() > 900, "waits longer after every attempt");
}

#[tokio::test(start_paused = true)]
async fn retries_more_often_when_the_backoff_is_short() {
    for (retry_backoff_ms, expected) in [(20, 8..12), (2, 30..60)] {
        let brokers = Arc::new(TestBrokers::default());
        let config = TransactionsConfig { retry_backoff_ms, ..TransactionsConfig::default() };
        let coordinators = start_with(config, &MemoryLog::new(), &brokers);
        coordinators.apply_image(&with(&image(), vec![partition(STATE_ID, 0, 2, 1)]));
        *brokers.joined.lock() = vec![ErrorCode::CONCURRENT_TRANSACTIONS; 1_000];
        coordinators.add_or_verify_partitions(producer(0), partitions(), true).await;
        let attempts = 1_000 - brokers.joined.lock().len();
        assert!(expected.contains(&attempts), "{attempts} attempts with {retry_backoff_ms} ms");
    }
}

/// The level of `transaction.version` determines the record format.
#[tokio::test(start_paused = true)]
async fn follows_the_version_of_the_cluster() {
    use ottla_codec::persisted::metadata::FeatureLevelRecord;
    let log = MemoryLog::new();
    let coordinators = start(&log, &Arc::new(TestBrokers::default()));
    coordinators.apply_image(&image());
    begin(&coordinators).await;
    let level = FeatureLevelRecord::default()
        .with_name(StrBytes::from_static_str("transaction.version"))
        .with_feature_level(2);
    let mut image = Image::clone(&image());
    image.apply(&MetadataEntry::at_level(level, i16::MAX));
    coordinators.apply_image(&Arc::new(image));
    assert!(commit(&coordinators).outcome().await.is_ok());
    let batches = log.partitions.lock()[&0].batches.clone();
    let mut versions = Vec::new();
    for batch in &batches {
        let mut records = batch.records().expect("our own batch");
        while let Some(record) = records.try_next().expect("our own record") {
            versions.push(record.value.expect("a value")[1]);
        }
    }
    assert_eq!(versions[..3], [0, 0, 1]);
}
