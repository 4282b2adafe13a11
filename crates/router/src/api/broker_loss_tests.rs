//! Tests Metadata and FindCoordinator responses that wait for a newer image, as after the loss of a broker.

use std::{sync::Arc, time::Duration};

use ottla_codec::{
    StrBytes, api,
    messages::{
        FindCoordinatorRequest, MetadataRequest, MetadataResponse, TopicName,
        metadata_request::MetadataRequestTopic,
    },
    persisted::metadata::{PartitionRecord, TopicRecord},
};
use ottla_membership::controller::{ActiveController, ControllerAccess};
use ottla_metadata::{BrokerRegistration, Endpoint, Image, ImageCell, MetadataEntry};
use ottla_net::peer::PeerOptions;
use ottla_types::{NodeId, OFFSETS_TOPIC};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use uuid::Uuid;

use crate::testing::{answer, context};
use crate::{
    ControllerForwarder, Handler, PeerHealth, Reply, RequestContext,
    api::{find_coordinator::FindCoordinator, metadata::Metadata},
};

const MOMENT: Duration = Duration::from_millis(10);

/// Returns an image with brokers 1 and 2. `leader` leads the only partition of `foo`, and that of
/// `__consumer_offsets`.
fn image(leader: NodeId, second_is_fenced: bool) -> Arc<Image> {
    let mut image = Image::new();
    for (name, topic_id) in [("foo", Uuid::from_u128(7)), (OFFSETS_TOPIC, Uuid::from_u128(8))] {
        image.apply(&MetadataEntry::at_level(
            TopicRecord::default().with_name(name.into()).with_topic_id(topic_id),
            33,
        ));
        let partition = PartitionRecord::default()
            .with_topic_id(topic_id)
            .with_partition_id(0)
            .with_replicas(vec![2, 1])
            .with_isr(vec![2, 1])
            .with_leader(leader);
        image.apply(&MetadataEntry::at_level(partition, 33));
    }
    let broker = |id: NodeId, fenced| BrokerRegistration {
        id,
        epoch: i64::from(id) * 10,
        incarnation_id: Uuid::nil(),
        listeners: vec![Endpoint {
            name: "CONTROLLER".into(),
            host: "localhost".into(),
            port: 9092,
            security_protocol: 0,
        }],
        features: Vec::new(),
        rack: None,
        fenced,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
        cordoned_log_dirs: None,
    };
    let brokers = [(1, Arc::new(broker(1, false))), (2, Arc::new(broker(2, second_is_fenced)))];
    image.brokers = Arc::new(brokers.into());
    Arc::new(image)
}

struct Broker {
    image: Arc<ImageCell>,
    health: Arc<PeerHealth>,
    metadata: Metadata,
    coordinator: FindCoordinator,
}

fn broker() -> Broker {
    let image = Arc::new(ImageCell::new(image(2, false)));
    let health = Arc::new(PeerHealth::new(image.clone()));
    let access = ControllerAccess {
        node_id: 1,
        quorum: None,
        leader: watch::channel(None).1,
        peers: PeerOptions::default(),
        image: image.clone(),
        newest: image.clone(),
        kraft_version: Arc::new(|| 0),
        metrics: Arc::default(),
    };
    let controllers =
        Arc::new(ControllerForwarder::new(ActiveController::new(access), &Default::default(), Vec::new()));
    Broker {
        metadata: Metadata {
            image: image.clone(),
            is_hosted: Arc::new(|_| false),
            controllers: controllers.clone(),
            health: health.clone(),
            deleted_topics: Arc::default(),
            cluster_id: "cluster".into(),
            auto_create: false,
        },
        coordinator: FindCoordinator { image: image.clone(), controllers, health: health.clone() },
        image,
        health,
    }
}

fn on(api_key: i16, version: i16) -> RequestContext {
    context(api_key, version)
}

fn topic(name: &'static str) -> MetadataRequest {
    let name = TopicName(StrBytes::from_static_str(name));
    MetadataRequest::default().with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name))]))
}

impl Broker {
    fn ask(&self, request: MetadataRequest) -> Reply<MetadataResponse> {
        self.metadata.handle(&on(api::METADATA, 12), request)
    }
}

fn leader(answer: &MetadataResponse) -> i32 {
    answer.topics[0].partitions[0].leader_id.0
}

fn brokers(answer: &MetadataResponse) -> Vec<i32> {
    answer.brokers.iter().map(|broker| broker.node_id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn metadata_waits_for_a_new_leader_after_a_loss() {
    let broker = broker();
    broker.health.mark_missing((2, 20));
    let asked = tokio::spawn(answer(broker.ask(topic("foo"))));
    tokio::time::sleep(MOMENT).await;
    assert!(!asked.is_finished());
    // Responses that do not name the lost broker are sent at once.
    assert!(matches!(broker.ask(topic("bar")), Reply::Now(_)));
    assert!(matches!(broker.ask(MetadataRequest::default().with_topics(Some(Vec::new()))), Reply::Now(_)));
    broker.image.publish(image(1, true));
    let response = timeout(MOMENT, asked).await.expect("it is decided").expect("no panic");
    assert_eq!((leader(&response), brokers(&response)), (1, vec![1, 2]));
    // The lost broker stays listed for a few more seconds.
    broker.health.mark_fenced((2, 20));
    broker.health.clear_missing((2, 20));
    let response = answer(broker.ask(topic("foo"))).await;
    assert_eq!((leader(&response), brokers(&response)), (1, vec![1, 2]));
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(brokers(&answer(broker.ask(topic("foo"))).await), [1]);
}

/// Runs all tasks that can run without advancing the clock.
async fn run_tasks() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_waits_for_a_probe_of_the_leader_it_names() {
    let broker = broker();
    let connection = broker.health.add_connection((2, 20));
    let asked = tokio::spawn(answer(broker.ask(topic("foo"))));
    connection.wait_until_needed().await;
    run_tasks().await;
    assert!(!asked.is_finished());
    // This request came after the probe was sent, so it waits for the next probe.
    let later = tokio::spawn(answer(broker.ask(topic("foo"))));
    run_tasks().await;
    connection.record_answer();
    assert_eq!(leader(&asked.await.expect("no panic")), 2);
    run_tasks().await;
    assert!(!later.is_finished());
    connection.wait_until_needed().await;
    connection.record_answer();
    assert_eq!(leader(&later.await.expect("no panic")), 2);
    // A response that names no other broker needs no probe.
    assert!(matches!(broker.ask(topic("bar")), Reply::Now(_)));
}

#[tokio::test(start_paused = true)]
async fn metadata_names_the_new_leader_if_lost_meanwhile() {
    let broker = broker();
    let connection = broker.health.add_connection((2, 20));
    let asked = tokio::spawn(answer(broker.ask(topic("foo"))));
    connection.wait_until_needed().await;
    broker.health.mark_missing((2, 20));
    drop(connection);
    run_tasks().await;
    assert!(!asked.is_finished());
    broker.image.publish(image(1, true));
    assert_eq!(leader(&asked.await.expect("no panic")), 1);
}

#[tokio::test(start_paused = true)]
async fn metadata_waits_only_once_for_a_stalled_broker() {
    let broker = broker();
    let connection = broker.health.add_connection((2, 20));
    let asked = tokio::spawn(answer(broker.ask(topic("foo"))));
    connection.wait_until_needed().await;
    connection.record_timeout();
    assert_eq!(leader(&asked.await.expect("no panic")), 2);
    assert!(matches!(broker.ask(topic("foo")), Reply::Now(_)));
    connection.record_answer();
    assert!(matches!(broker.ask(topic("foo")), Reply::Later { .. }));
}

#[tokio::test(start_paused = true)]
async fn metadata_answers_when_no_controller_decides() {
    let broker = broker();
    broker.health.mark_missing((2, 20));
    let began = Instant::now();
    let response = answer(broker.ask(MetadataRequest::default().with_topics(None))).await;
    assert_eq!(brokers(&response), [1, 2]);
    assert!((400..600).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    assert!(matches!(broker.ask(topic("foo")), Reply::Now(_)));
}

#[tokio::test(start_paused = true)]
async fn find_coordinator_waits_for_a_new_coordinator() {
    let broker = broker();
    let request = || FindCoordinatorRequest::default().with_coordinator_keys(vec!["group".into()]);
    let ask = || broker.coordinator.handle(&on(api::FIND_COORDINATOR, 4), request());
    assert_eq!(answer(ask()).await.coordinators[0].node_id.0, 2);
    broker.health.mark_missing((2, 20));
    let asked = tokio::spawn(answer(ask()));
    tokio::time::sleep(MOMENT).await;
    assert!(!asked.is_finished());
    broker.image.publish(image(1, true));
    let response = timeout(MOMENT, asked).await.expect("it is decided").expect("no panic");
    assert_eq!(response.coordinators[0].node_id.0, 1);
}

/// A client that gets an empty list of brokers forgets all their addresses.
#[tokio::test(start_paused = true)]
async fn metadata_lists_brokers_when_all_are_fenced() {
    let broker = broker();
    let mut all_fenced = Image::clone(&image(2, true));
    let fence = |known: &Arc<BrokerRegistration>| {
        Arc::new(BrokerRegistration { fenced: true, ..BrokerRegistration::clone(known) })
    };
    let fenced = all_fenced.brokers.iter().map(|(id, known)| (*id, fence(known))).collect();
    all_fenced.brokers = Arc::new(fenced);
    broker.image.publish(Arc::new(all_fenced));
    assert_eq!(brokers(&answer(broker.ask(topic("foo"))).await), [1, 2]);
}

#[tokio::test]
async fn creates_no_topic_without_a_key() {
    let broker = broker();
    broker.image.publish(Arc::new(Image::new()));
    for version in 4..=6 {
        let reply =
            broker.coordinator.handle(&on(api::FIND_COORDINATOR, version), FindCoordinatorRequest::default());
        assert!(matches!(reply, Reply::Now(response) if response.coordinators.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_a_topic_when_its_replicas_are_open() {
    let mut broker = broker();
    broker.image.publish(Arc::new(Image::new()));
    assert!(matches!(broker.ask(topic("foo")), Reply::Now(_)));
    broker.metadata.is_hosted = Arc::new(|_| true);
    let mut waiting = Box::pin(answer(broker.ask(topic("foo"))));
    assert!(timeout(MOMENT, &mut waiting).await.is_err());
    broker.image.publish(image(1, false));
    assert_eq!(leader(&waiting.await), 1);
}
