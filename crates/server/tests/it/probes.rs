//! Tests that a broker's Metadata response names another broker as a leader only after that broker has
//! answered a probe.

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use ottla_codec::{
    StrBytes, api, encode_response, header,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse, BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest,
        MetadataRequest, MetadataResponse,
        broker_registration_request::{Feature, Listener},
        create_topics_request::CreatableReplicaAssignment,
        metadata_request::MetadataRequestTopic,
    },
};
use uuid::Uuid;

use crate::support::{
    Client, Node,
    cluster::{CLUSTER_ID, NodeSetup, attempts, ports},
    requests::{create_topics_request, topic_name},
};

const TOPIC: &str = "elsewhere";
/// Id of the broker that the test simulates.
const OTHER: BrokerId = BrokerId(2);

/// Answers ApiVersions requests on a port. Counts those with version 0, which are probes.
fn answer_probes(listener: TcpListener) -> Arc<AtomicUsize> {
    let probes = Arc::new(AtomicUsize::new(0));
    let counted = probes.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut client = stream.and_then(Client::of).expect("a connection");
            let counted = counted.clone();
            std::thread::spawn(move || {
                while let Some(request) = client.next_frame() {
                    let (key, version, id) = header::peek(&request).expect("a request");
                    assert_eq!(key, api::API_VERSIONS);
                    let answer = encode_response(key, version, id, &ApiVersionsResponse::default());
                    if client.write(&answer.expect("every version can say this")).is_err() {
                        return;
                    }
                    counted.fetch_add(usize::from(version == 0), Ordering::AcqRel);
                }
            });
        }
    });
    probes
}

/// Registers broker 2 with its listener at `port`, and waits until it is unfenced. If the returned connection
/// closes, the controller considers the broker dead.
fn register(node: &Node, place: &NodeSetup, port: u16) -> Client {
    let asked = ApiVersionsRequest::default()
        .with_client_software_name("test".into())
        .with_client_software_version("1".into());
    let features = node.connect().call(4, &asked).supported_features.into_iter().map(|feature| {
        Feature::default()
            .with_name(feature.name)
            .with_min_supported_version(feature.min_version)
            .with_max_supported_version(feature.max_version)
    });
    let listener =
        Listener::default().with_name("PLAINTEXT".into()).with_host("127.0.0.1".into()).with_port(port);
    let request = BrokerRegistrationRequest::default()
        .with_broker_id(OTHER)
        .with_cluster_id(StrBytes::from_static_str(CLUSTER_ID))
        .with_incarnation_id(Uuid::from_u128(77))
        .with_listeners(vec![listener])
        .with_features(features.collect())
        .with_log_dirs(vec![Uuid::from_u128(78 << 64)]);
    let mut controller = Client::connect(place.controller());
    let registered = controller.call(4, &request);
    assert_eq!(registered.error_code, 0, "{registered:?}\n{}", node.output());
    let beat = BrokerHeartbeatRequest::default()
        .with_broker_id(OTHER)
        .with_broker_epoch(registered.broker_epoch)
        .with_current_metadata_offset(i64::MAX);
    assert!(attempts().any(|()| !controller.call(1, &beat).is_fenced), "{}", node.output());
    controller
}

fn metadata(client: &mut Client) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(TOPIC)));
    client.call(12, &MetadataRequest::default().with_topics(Some(vec![topic])))
}

#[test]
fn probes_the_leader_that_metadata_names() {
    let [controller, broker] = ports();
    let lines = format!(
        "process.roles=broker,controller\n\
         listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\nbroker.session.timeout.ms=600000"
    );
    let place = NodeSetup::new(1, CLUSTER_ID, &lines);
    let node = Node::of(place.home.spawn(&[place.file()]));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let probes = answer_probes(listener);
    let _alive = register(&node, &place, port);

    let mut client = node.connect();
    let mut request = create_topics_request(TOPIC, -1, &[]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments =
        vec![CreatableReplicaAssignment::default().with_partition_index(0).with_broker_ids(vec![OTHER])];
    let created = client.call(7, &request);
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    assert_eq!(metadata(&mut client).topics[0].partitions[0].leader_id, OTHER);

    // A late response to a probe lets the next requests skip theirs, so not every request causes a probe.
    let mut probed = 0;
    let enough = attempts().any(|()| {
        let before = probes.load(Ordering::Acquire);
        metadata(&mut client);
        probed += usize::from(probes.load(Ordering::Acquire) > before);
        probed == 10
    });
    assert!(enough, "{probed} requests were followed by a probe\n{}", node.output());
    node.assert_healthy();
}
