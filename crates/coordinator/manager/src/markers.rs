//! Sends transaction markers to the leaders of partitions, until every partition has its marker.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_codec::messages::{
    ProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use ottla_service::Task;
use ottla_transactions::{
    MarkerActions, MarkerQueue, Markers, PendingMarkers, Transactions, partitions_by_topic,
};
use ottla_types::{Clock, ErrorCode, Millis, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{Brokers, driver::Driver};

/// The shard of a transaction coordinator.
type Shard = Arc<Driver<Transactions>>;

/// Sends the markers of this broker's transaction coordinators, until it is dropped.
pub struct MarkerSender {
    inbox: Arc<Inbox>,
    _task: Task,
}

/// Markers that the task has not taken yet: at most one transaction per transactional id.
#[derive(Default)]
struct Inbox {
    arrived: Mutex<Vec<PendingMarkers<Shard>>>,
    has_arrived: Notify,
}

/// A broker, the markers that were sent to it, and its response, if any.
type MarkerResponse = (NodeId, Vec<PendingMarkers<Shard>>, Option<WriteTxnMarkersResponse>);

impl MarkerSender {
    /// Starts the task.
    #[must_use]
    pub fn start(brokers: Arc<dyn Brokers>, clock: Arc<dyn Clock>, runtime: &tokio::runtime::Handle) -> Self {
        let inbox = Arc::new(Inbox::default());
        let task = Task::start_on(runtime, "transaction-markers", run(inbox.clone(), brokers, clock));
        Self { inbox, _task: task }
    }

    pub(crate) fn send(&self, shard: Shard, markers: Markers) {
        self.inbox.arrived.lock().push(PendingMarkers::new(shard, markers));
        self.inbox.has_arrived.notify_one();
    }
}

/// Drives the [`MarkerQueue`]: passes it new markers, responses and due retries, and carries out the actions
/// that it returns.
async fn run(inbox: Arc<Inbox>, brokers: Arc<dyn Brokers>, clock: Arc<dyn Clock>) {
    let mut queue = MarkerQueue::default();
    let mut in_flight: FuturesUnordered<BoxFuture<'static, MarkerResponse>> = FuturesUnordered::new();
    loop {
        let retry_in = queue.deadline().map(|at| at.since(clock.ticks()).max(0).unsigned_abs());
        let actions = tokio::select! {
            () = inbox.has_arrived.notified() => {
                let arrived = std::mem::take(&mut *inbox.arrived.lock());
                send(&mut queue, clock.ticks(), arrived)
            }
            Some((broker, sent, response)) = in_flight.next() => {
                let results = response.as_ref().map(results);
                // A function that looks up the error code of a partition, or `None` if the broker did not
                // respond.
                let result = results.as_ref().map(|results| {
                    move |markers: &Markers, TopicPartition { topic, partition }: &TopicPartition| {
                        results.get(&(markers.producer.producer_id, &**topic, *partition)).copied()
                    }
                });
                queue.on_response(clock.ticks(), broker, sent, result)
            }
            () = tokio::time::sleep(Duration::from_millis(retry_in.unwrap_or(0))), if retry_in.is_some() => {
                let due = queue.due(clock.ticks());
                send(&mut queue, clock.ticks(), due)
            }
        };
        actions.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        for (shard, report) in actions.reports {
            shard.notify(report);
        }
        in_flight.extend(
            actions.requests.into_iter().map(|(broker, markers)| send_request(&*brokers, broker, markers)),
        );
    }
}

/// Routes markers to the partition leaders in the latest metadata. Markers of shards that this broker no
/// longer leads are dropped.
fn send(
    queue: &mut MarkerQueue<Shard>,
    now: Millis,
    mut markers: Vec<PendingMarkers<Shard>>,
) -> MarkerActions<Shard> {
    markers.retain(|pending| !pending.shard.with_shard(|shard| shard.is_closed()));
    let image = markers.first().map(|pending| pending.shard.shared.image.get());
    queue.send(now, markers, |TopicPartition { topic, partition }| {
        Some(image.as_ref()?.topic(topic)?.partition(*partition)?.leader)
    })
}

/// Sends one WriteTxnMarkers request. `markers` must not be empty.
fn send_request(
    brokers: &dyn Brokers,
    broker: NodeId,
    markers: Vec<PendingMarkers<Shard>>,
) -> BoxFuture<'static, MarkerResponse> {
    let request = WriteTxnMarkersRequest::default().with_markers(markers.iter().map(to_wire).collect());
    let response = brokers.write_markers(&markers[0].shard.shared.image.load(), broker, request);
    async move { (broker, markers, response.await) }.boxed()
}

fn to_wire(unwritten: &PendingMarkers<Shard>) -> WritableTxnMarker {
    let topics = partitions_by_topic(&unwritten.partitions).map(|(name, indexes)| {
        WritableTxnMarkerTopic::default().with_name(TopicName(name)).with_partition_indexes(indexes)
    });
    let Markers { producer, commit, client_version, .. } = &*unwritten.markers;
    WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(producer.producer_epoch)
        .with_transaction_result(*commit)
        .with_topics(topics.collect())
        .with_coordinator_epoch(unwritten.shard.with_shard(|shard| shard.epoch()))
        .with_transaction_version(i8::try_from(*client_version).unwrap_or(0))
}

/// Returns the error codes of a response by producer id, topic and partition.
fn results(response: &WriteTxnMarkersResponse) -> HashMap<(i64, &str, i32), ErrorCode> {
    let mut results = HashMap::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            for partition in &topic.partitions {
                let key = (marker.producer_id.0, topic.name.as_str(), partition.partition_index);
                results.insert(key, ErrorCode(partition.error_code));
            }
        }
    }
    results
}
