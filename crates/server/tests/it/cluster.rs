//! Tests with several processes as one cluster: elections, replication, the loss of nodes, controlled
//! shutdowns, separate roles, and nodes that do not belong to the cluster.

use std::net::SocketAddr;

use ottla_codec::messages::{
    MetadataRequest, MetadataResponse, ProduceRequest, metadata_request::MetadataRequestTopic,
};
use ottla_records::Producer;

use crate::support::{
    Client, Node, Signal,
    cluster::{CLUSTER_ID, NodeSetup, ThreeNodeCluster, attempts, ports},
    requests::{PRODUCE, batch, create_topics_request, produce_request, read_all, topic_name},
};

const TOPIC: &str = "kept";

impl ThreeNodeCluster {
    /// Waits until the metadata of every node fulfils the condition.
    fn await_topic(&self, what: &str, enough: impl Fn(&MetadataResponse) -> bool) {
        for node in self.nodes.values() {
            await_metadata(node, what, &enough);
        }
    }

    /// Waits until a node has logged such a line. Other threads collect the output, so it can be late.
    fn await_line(&self, wanted: impl Fn(&str) -> bool) {
        let output = || self.nodes.values().map(Node::output).collect::<Vec<_>>().join("\n");
        assert!(attempts().any(|()| output().lines().any(&wanted)), "{}", output());
    }

    /// Produces with acks=all to the leader. Retries until the record is accepted.
    fn produce(&self, partition: i32, value: &'static [u8]) {
        let taken = attempts().any(|()| self.try_produce(partition, value));
        assert!(taken, "partition {partition} takes nothing");
    }

    fn try_produce(&self, partition: i32, value: &'static [u8]) -> bool {
        let metadata = metadata(&mut self.anyone().connect());
        let Some(address) = leader(&metadata, partition) else { return false };
        let Ok(mut client) = Client::try_connect(address) else { return false };
        let request = produce_request(TOPIC, partition, batch([value], Producer::NONE), -1);
        client.send(PRODUCE, &request).is_ok()
            && client
                .try_receive::<ProduceRequest>(PRODUCE)
                .is_some_and(|answer| answer.responses[0].partition_responses[0].error_code == 0)
    }

    fn read(&self, partition: i32) -> Vec<Vec<u8>> {
        let metadata = metadata(&mut self.anyone().connect());
        let address = leader(&metadata, partition).expect("somebody process");
        read_all(&mut Client::connect(address), TOPIC, partition)
            .into_iter()
            .map(|(_, value)| value)
            .collect()
    }
}

fn metadata(client: &mut Client) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(TOPIC)));
    client.call(12, &MetadataRequest::default().with_topics(Some(vec![topic])))
}

fn await_metadata(node: &Node, what: &str, enough: impl Fn(&MetadataResponse) -> bool) {
    let found = attempts().any(|()| enough(&metadata(&mut node.connect())));
    assert!(found, "timeout while waiting: {what}: {:?}\n{}", metadata(&mut node.connect()), node.output());
}

fn leader(metadata: &MetadataResponse, partition: i32) -> Option<SocketAddr> {
    let topic = metadata.topics.first()?;
    let partition = topic.partitions.iter().find(|one| one.partition_index == partition)?;
    let broker = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
    format!("{}:{}", broker.host.as_str(), broker.port).parse().ok()
}

fn create(node: &Node, replicas: i16) {
    let mut request = create_topics_request(TOPIC, 3, &[("min.insync.replicas", "1")]);
    request.topics[0].replication_factor = replicas;
    let created = node.connect().call(7, &request);
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
}

/// Returns the id of a node's log directory.
fn directory_id(place: &NodeSetup) -> String {
    let text = std::fs::read_to_string(place.home.data().join("meta.properties")).expect("it is formatted");
    let id = text.lines().find_map(|line| line.strip_prefix("directory.id="));
    id.expect("every log dir has one").to_owned()
}

/// True if all three replicas of all partitions are in sync.
fn all_in_sync(metadata: &MetadataResponse) -> bool {
    metadata.brokers.len() == 3
        && metadata.topics[0].partitions.len() == 3
        && metadata.topics[0].partitions.iter().all(|partition| partition.isr_nodes.len() == 3)
}

fn sorted(mut values: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    values.sort();
    values.dedup();
    values
}

#[test]
fn keeps_acknowledged_records_when_any_node_is_killed() {
    let mut cluster = ThreeNodeCluster::start("");
    create(&cluster.nodes[&2], 3);
    cluster.await_topic("in sync", all_in_sync);
    (0..3).for_each(|partition| cluster.produce(partition, b"before"));
    let mut expected = vec![b"before".to_vec()];
    // One node is the active controller, and each node leads a partition.
    for (id, value) in [(1, &b"one"[..]), (2, b"three"), (3, b"two")] {
        cluster.nodes.remove(&id).expect("it runs").kill();
        (0..3).for_each(|partition| cluster.produce(partition, value));
        expected.push(value.to_vec());
        cluster.restart(id);
        cluster.await_topic("in sync again", all_in_sync);
        for partition in 0..3 {
            assert_eq!(sorted(cluster.read(partition)), sorted(expected.clone()), "partition {partition}");
        }
    }
    for node in cluster.nodes.values() {
        node.assert_healthy();
    }
    // Without a majority, nothing can change. The remaining node logs that, and names the missing nodes.
    for id in [2, 3] {
        cluster.nodes.remove(&id).expect("it runs").kill();
    }
    let missing = [2, 3].map(|id| cluster.places[&id].controller().to_string());
    let left = &cluster.nodes[&1];
    let complains = |line: &str| {
        line.contains("No controller has been active") && missing.iter().all(|at| line.contains(at))
    };
    assert!(attempts().any(|()| left.output().lines().any(complains)), "{}", left.output());
}

#[test]
fn moves_leaders_before_a_controlled_shutdown_ends() {
    let mut cluster = ThreeNodeCluster::start("");
    create(&cluster.nodes[&1], 3);
    cluster.await_topic("in sync", all_in_sync);
    let stopping = cluster.nodes.remove(&2).expect("it runs");
    assert_eq!(stopping.terminate().code(), Some(0));
    assert!(cluster.places[&2].home.is_clean());
    cluster.await_topic("led by others", |metadata| {
        metadata.brokers.len() == 2
            && metadata.topics[0].partitions.iter().all(|one| one.leader_id.0 != 2 && one.leader_id.0 >= 0)
    });
    (0..3).for_each(|partition| cluster.produce(partition, b"without it"));
    cluster.restart(2);
    cluster.await_topic("in sync again", all_in_sync);
}

#[test]
fn replaces_a_node_that_stops_without_moving_leaders() {
    let mut cluster = ThreeNodeCluster::start("controlled.shutdown.enable=false");
    create(&cluster.nodes[&1], 3);
    cluster.await_topic("in sync", all_in_sync);
    let stopping = cluster.nodes.remove(&2).expect("it runs");
    let (status, output) = stopping.stop();
    assert_eq!(status.code(), Some(0));
    assert!(!output.contains("Controlled shutdown completed"), "{output}");
    assert!(cluster.places[&2].home.is_clean());
    cluster.await_topic("led by others", |metadata| {
        metadata.topics[0].partitions.iter().all(|one| one.leader_id.0 != 2 && one.leader_id.0 >= 0)
    });
    cluster.await_line(|line| line.contains("Broker 2 is gone"));
}

#[test]
fn separate_controller_and_broker_restart() {
    let [controller, broker] = ports();
    let voters = format!("controller.quorum.voters=100@127.0.0.1:{controller}");
    let listener =
        format!("process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:{controller}\n{voters}");
    let controller = NodeSetup::new(100, CLUSTER_ID, &listener);
    let listener = format!("process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{broker}\n{voters}");
    let broker = NodeSetup::new(1, CLUSTER_ID, &listener);
    let mut process = controller.home.spawn(&[controller.file()]);
    let node = Node::of(broker.home.spawn(&[broker.file()]));
    process.log.wait_for("Kafka Server started");
    create(&node, 1);
    await_metadata(&node, "led", |metadata| leader(metadata, 2).is_some());
    let request = produce_request(TOPIC, 2, batch([&b"kept"[..]], Producer::NONE), -1);
    let answer = node.connect().call(PRODUCE, &request);
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);

    // Another process with the same id, and a process of another cluster.
    let [other] = ports();
    let listener = format!(
        "process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{other}\n{voters}\n\
         initial.broker.registration.timeout.ms=1000"
    );
    let duplicate = NodeSetup::new(1, CLUSTER_ID, &listener);
    let output = duplicate.home.refused(&[duplicate.file()]);
    assert!(output.contains("another process with this node.id"), "{output}");
    let stranger = NodeSetup::new(2, "c3RyYW5nZXItY2x1c3Rlcg", &listener);
    let output = stranger.home.refused(&[stranger.file()]);
    assert!(output.contains("another cluster"), "{output}");
    // A process whose log directory is a copy of the broker's.
    let copy = NodeSetup::new(3, CLUSTER_ID, &listener);
    let directory = directory_id(&broker);
    let own = directory_id(&copy);
    let file = copy.home.data().join("meta.properties");
    let text = std::fs::read_to_string(&file).expect("read").replace(&own, &directory);
    std::fs::write(&file, text).expect("written");
    let output = copy.home.refused(&[copy.file()]);
    assert!(output.contains("belongs to another broker"), "{output}");
    for why in ["another process with this node.id", "its cluster id is c3Ry", "belongs to broker 1"] {
        process.log.wait_for(why);
    }

    // Kill the broker, then stop both processes. They come back with their records.
    node.kill();
    let node = Node::of(broker.home.spawn(&[broker.file()]));
    await_metadata(&node, "led again", |metadata| leader(metadata, 2).is_some());
    assert_eq!(read_all(&mut node.connect(), TOPIC, 2), [(0, b"kept".to_vec())]);
    assert_eq!(node.terminate().code(), Some(0));
    process.terminate();
    let mut process = controller.home.spawn(&[controller.file()]);
    let node = Node::of(broker.home.spawn(&[broker.file()]));
    await_metadata(&node, "led again", |metadata| leader(metadata, 2).is_some());
    assert_eq!(read_all(&mut node.connect(), TOPIC, 2), [(0, b"kept".to_vec())]);
    node.assert_healthy();
    assert_eq!(node.terminate().code(), Some(0));
    process.terminate();
}

#[test]
fn refuses_controllers_of_other_clusters_or_identities() {
    let mut cluster = ThreeNodeCluster::start("");
    // A node that was formatted for another cluster, and a node with the id of another one.
    let stranger = cluster.nodes.remove(&3).expect("it runs");
    stranger.kill();
    let text = std::fs::read_to_string(cluster.places[&3].file()).expect("read");
    let lines: Vec<&str> =
        text.lines().filter(|line| !line.starts_with("log.dirs") && !line.starts_with("node.id")).collect();
    let place = NodeSetup::new(3, "c3RyYW5nZXItY2x1c3Rlcg", &lines.join("\n"));
    let process = place.home.spawn(&[place.file()]);
    process.log.wait_for("belongs to another cluster");
    cluster.await_line(|line| line.contains("was refused") && line.contains("c3RyYW5nZXItY2x1c3Rlcg"));
    drop(process);
    cluster.restart(3);

    let [broker, controller] = ports();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}");
    let lines: Vec<&str> =
        lines.iter().map(|line| if line.starts_with("listeners") { &*listeners } else { line }).collect();
    let place = NodeSetup::new(3, CLUSTER_ID, &lines.join("\n"));
    let process = place.home.spawn(&[place.file()]);
    process.log.wait_for("another process with this node.id is a member of the quorum");
    drop(process);
    create(&cluster.nodes[&1], 3);
    cluster.await_topic("in sync", all_in_sync);
    cluster.await_line(|line| line.contains("another process with this node.id is a member"));
    for node in cluster.nodes.values() {
        node.assert_healthy();
    }
}

#[test]
fn ends_at_once_with_the_second_signal() {
    let ports: [u16; 2] = ports();
    let voters = format!("1@127.0.0.1:{},2@127.0.0.1:{}", ports[0], ports[1]);
    let places: Vec<NodeSetup> = ports
        .iter()
        .zip(1..)
        .map(|(port, id)| {
            let lines = format!(
                "process.roles=broker,controller\ncontroller.quorum.voters={voters}\n\
                 listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}"
            );
            NodeSetup::new(id, CLUSTER_ID, &lines)
        })
        .collect();
    let processes: Vec<_> = places.iter().map(|place| place.home.spawn(&[place.file()])).collect();
    let mut nodes: Vec<Node> = processes.into_iter().map(Node::of).collect();
    nodes.remove(1).kill();
    // Without a majority, no active controller completes the controlled shutdown.
    let node = nodes.remove(0);
    node.signal(Signal::TERM);
    node.wait_for("Terminating process due to signal SIGTERM");
    // SIGHUP from a closed terminal does not count as a second signal.
    std::thread::sleep(std::time::Duration::from_millis(700));
    node.signal(Signal::HUP);
    for () in attempts().take_while(|()| !node.has_ended()) {
        node.signal(Signal::INT);
    }
    let (status, output) = node.end();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(
        output.contains("Ending at once due to another signal SIGINT") && !output.contains("SIGHUP"),
        "{output}"
    );
    assert!(!places[0].home.is_clean(), "the next start must look at the logs");
}
