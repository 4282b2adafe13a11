//! Several nodes as one cluster.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
    time::Duration,
};

use super::{Node, NodeDir, TIMEOUT};

pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// First port that [`ports`] tries. It is below the ephemeral range, because other tests open thousands of
/// outgoing connections.
const FIRST_PORT: u16 = 12_000;
const PORTS: u32 = 12_000;

/// Returns ports that were free a moment ago. No other test gets them until this process ends.
pub fn ports<const N: usize>() -> [u16; N] {
    let start = std::process::id().wrapping_mul(101) % PORTS;
    let mut candidates =
        (start..start + PORTS).map(|at| FIRST_PORT + u16::try_from(at % PORTS).expect("a port"));
    // The UDP port with the same number serves as a lock between test processes, which is held even while a
    // node is stopped.
    let lock = |port: u16| UdpSocket::bind(("127.0.0.1", port)).map(std::mem::forget).is_ok();
    let is_free = |port: &u16| lock(*port) && TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::array::from_fn(|_| candidates.find(is_free).expect("a free port"))
}

/// Directory and configuration of a node. They outlive its process.
pub struct NodeSetup {
    pub home: NodeDir,
    file: PathBuf,
}

impl NodeSetup {
    pub fn new(id: i32, cluster_id: &str, lines: &str) -> Self {
        let home = NodeDir::new();
        let text = format!(
            "node.id={id}\ncontroller.listener.names=CONTROLLER\nlog.dirs={}\noffsets.topic.replication.factor=1\n\
             broker.heartbeat.interval.ms=500\nlog.retention.ms=-1\n{lines}\n",
            home.data().display()
        );
        let file = home.write("server.properties", &text);
        let format = ["storage", "format", "-t", cluster_id, "-c", file.to_str().expect("text")];
        assert!(home.command(&format).output().expect("it runs").status.success());
        Self { home, file }
    }

    pub fn file(&self) -> &str {
        self.file.to_str().expect("text")
    }

    /// Returns the address of its controller listener.
    pub fn controller(&self) -> SocketAddr {
        let text = std::fs::read_to_string(self.file()).expect("read");
        let (_, at) = text.split_once("CONTROLLER://").expect("it has one");
        at.lines().next().and_then(|at| at.parse().ok()).expect("an address")
    }
}

/// Three nodes with both roles.
pub struct ThreeNodeCluster {
    pub places: BTreeMap<i32, NodeSetup>,
    pub nodes: BTreeMap<i32, Node>,
}

impl ThreeNodeCluster {
    pub fn start(lines: &str) -> Self {
        let controllers: [u16; 3] = ports();
        let brokers: [u16; 3] = ports();
        let voters: Vec<String> =
            controllers.iter().zip(1..).map(|(port, id)| format!("{id}@127.0.0.1:{port}")).collect();
        let places: BTreeMap<i32, NodeSetup> = (1..=3)
            .zip(controllers.iter().zip(brokers))
            .map(|(id, (controller, broker))| {
                let lines = format!(
                    "process.roles=broker,controller\n\
                     listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}\n\
                     controller.quorum.voters={}\n{lines}",
                    voters.join(",")
                );
                (id, NodeSetup::new(id, CLUSTER_ID, &lines))
            })
            .collect();
        let processes: Vec<_> =
            places.iter().map(|(id, place)| (*id, place.home.spawn(&[place.file()]))).collect();
        let nodes = processes.into_iter().map(|(id, process)| (id, Node::of(process))).collect();
        Self { places, nodes }
    }

    pub fn restart(&mut self, id: i32) {
        let place = &self.places[&id];
        self.nodes.insert(id, Node::of(place.home.spawn(&[place.file()])));
    }

    pub fn anyone(&self) -> &Node {
        self.nodes.values().next().expect("somebody runs")
    }
}

/// Returns a limited number of attempts, with a short wait between them.
pub fn attempts() -> impl Iterator<Item = ()> {
    let between = Duration::from_millis(10);
    let count = TIMEOUT.as_millis() / between.as_millis();
    (0..count).map(move |n| {
        if n > 0 {
            std::thread::sleep(between)
        }
    })
}
