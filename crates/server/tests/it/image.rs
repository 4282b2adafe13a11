//! Tests of the container image's start scripts (`scripts/image`) without a container engine. Their absolute
//! paths are moved below a temporary directory.

use std::{
    os::unix::{fs::symlink, process::CommandExt as _},
    path::PathBuf,
    process::{Command, Stdio},
};

use ottla_records::Producer;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::{
    Node, NodeDir, Process,
    cluster::ports,
    requests::{batch, create_topic, produce},
};

/// Directories in the image that the scripts name.
const PLACES: [&str; 6] =
    ["/tmp/ottla-", "/etc/kafka", "/etc/confluent", "/var/lib/kafka", "/mnt/shared", "/opt/kafka"];

/// The files of the image, as the Dockerfile places them.
struct Image(NodeDir);

/// The processes of a container. They end when this is dropped.
struct Container(Pid);

impl Drop for Container {
    fn drop(&mut self) {
        // This fails if all processes have ended already.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

impl Image {
    fn new() -> Self {
        let image = Self(NodeDir::new());
        for directory in ["etc/kafka/docker", "etc/confluent/docker", "mnt/shared/config", "bin", "tmp"] {
            std::fs::create_dir_all(image.path(directory)).expect("an empty directory");
        }
        std::fs::create_dir_all(image.path("var/lib/kafka/data")).expect("an empty directory");
        for file in std::fs::read_dir("../../scripts/image").expect("the scripts") {
            let file = file.expect("the scripts").path();
            let name = file.file_name().and_then(|name| name.to_str()).expect("text");
            let text = std::fs::read_to_string(&file).expect("text");
            for layout in ["kafka", "confluent"] {
                let copy = image.path(&format!("etc/{layout}/docker/{name}"));
                // The copy keeps the permissions.
                std::fs::copy(&file, &copy).expect("a new file");
                std::fs::write(copy, image.moved(&text)).expect("a new file");
            }
        }
        symlink("docker/kafka.properties", image.path("etc/kafka/kafka.properties")).expect("a new link");
        for name in ["ottla", "kafka-storage"] {
            symlink(env!("CARGO_BIN_EXE_ottla"), image.path(&format!("bin/{name}"))).expect("a new link");
        }
        let zookeeper = "../etc/kafka/docker/zookeeper-server-start";
        symlink(zookeeper, image.path("bin/zookeeper-server-start")).expect("a new link");
        // Tests that run at the same time cannot all listen on ZooKeeper's port.
        symlink("/bin/true", image.path("bin/nc")).expect("a new link");
        image
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.0.path().join(inside)
    }

    /// Rewrites the image's paths in `text` so that they are below the temporary directory.
    fn moved(&self, text: &str) -> String {
        let root = self.0.path().display();
        PLACES.iter().fold(text.to_owned(), |text, place| text.replace(place, &format!("{root}{place}")))
    }

    /// Returns a command that runs a script with the image's programs.
    fn command(&self, shell: &str, script: &str, variables: &[(&str, String)]) -> Command {
        let mut command = Command::new(shell);
        command.args(["-c", &self.moved(script)]).env_clear().current_dir(self.0.path()).process_group(0);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a script until its node serves.
    fn start(&self, shell: &str, script: &str, variables: &[(&str, String)]) -> (Container, Node) {
        let process = Process::of(self.command(shell, script, variables));
        let container = Container(Pid::from_raw(process.pid().cast_signed()).expect("a process"));
        (container, Node::of(process))
    }

    /// Returns the cluster id in the volume.
    fn cluster_id(&self) -> String {
        let text =
            std::fs::read_to_string(self.path("var/lib/kafka/data/meta.properties")).expect("formatted");
        let id = text.lines().find_map(|line| line.strip_prefix("cluster.id=")).expect("it has one");
        id.to_owned()
    }
}

/// Environment variables that all Testcontainers modules set.
fn variables(kraft: bool) -> Vec<(&'static str, String)> {
    let [client, broker, controller] = ports();
    let mut listeners = format!("PLAINTEXT://0.0.0.0:{client},BROKER://0.0.0.0:{broker}");
    let mut map = "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT".to_owned();
    let mut variables = vec![
        ("KAFKA_BROKER_ID", "1".to_owned()),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER".to_owned()),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1".to_owned()),
        ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", i64::MAX.to_string()),
        ("KAFKA_OTTLA_HTTP_ADDRESS", String::new()),
    ];
    if kraft {
        listeners.push_str(&format!(",CONTROLLER://0.0.0.0:{controller}"));
        map.push_str(",CONTROLLER:PLAINTEXT");
        variables.extend([
            ("KAFKA_NODE_ID", "1".to_owned()),
            ("KAFKA_PROCESS_ROLES", "broker,controller".to_owned()),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", format!("1@localhost:{controller}")),
        ]);
    } else {
        variables.push(("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181".to_owned()));
    }
    variables.extend([("KAFKA_LISTENERS", listeners), ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", map)]);
    variables
}

const ADVERTISE: &str =
    "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:32768,BROKER://localhost:9092";
const RUNNING: &str = "Transitioning from RECOVERY to RUNNING";
const WITH_ZOOKEEPER: &str = "[KafkaServer id=1] started";
const FORMAT: &str = "kafka-storage format --ignore-formatted -c /etc/kafka/kafka.properties -t";

/// Runs the start script of a Testcontainers module, checks for the log line that the module waits for, and
/// produces a record. `cluster_id` is the value of `CLUSTER_ID`. Returns the image.
fn serves(shell: &str, script: &str, cluster_id: Option<&str>, ready: &str) -> Image {
    let image = Image::new();
    let mut variables = variables(ready != WITH_ZOOKEEPER);
    variables.extend(cluster_id.map(|id| ("CLUSTER_ID", id.to_owned())));
    let (container, node) = image.start(shell, script, &variables);
    node.wait_for(ready);
    let mut client = node.connect();
    create_topic(&mut client, "t", 1, &[]);
    let written = produce(&mut client, "t", 0, batch([&b"v"[..]], Producer::NONE));
    assert_eq!((written.error_code, written.base_offset), (0, 0));
    drop(container);
    node.end();
    image
}

#[test]
fn serves_when_started_by_java_testcontainers() {
    let script = format!("{ADVERTISE}\n/etc/kafka/docker/run");
    let image = serves("bash", &script, Some("4L6g3nShT-eMCtK--X86sw"), RUNNING);
    assert_eq!(image.cluster_id(), "4L6g3nShT-eMCtK--X86sw");
}

#[test]
fn serves_when_started_by_go_testcontainers() {
    let script = format!(
        "source /etc/confluent/docker/bash-config\n{ADVERTISE}\n\
         sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure\n\
         echo '{FORMAT} \"$(kafka-storage random-uuid)\"' >> /etc/confluent/docker/configure\n\
         echo '' > /etc/confluent/docker/ensure\n/etc/confluent/docker/configure\n/etc/confluent/docker/launch"
    );
    let image = serves("bash", &script, Some("test-cluster"), RUNNING);
    assert_eq!(image.cluster_id().len(), 22, "the random id of the script");
}

#[test]
fn serves_when_started_by_python_testcontainers() {
    let start = format!(
        "{ADVERTISE}\n. /etc/confluent/docker/bash-config\n/etc/confluent/docker/configure\n\
         /etc/confluent/docker/launch"
    );
    let id = "pTw4Vd5vSHKYVJSSmbcoRA==";
    let script = format!("echo '{FORMAT} {id}' >> /etc/confluent/docker/configure\n{start}");
    assert_eq!(serves("sh", &script, Some(id), "Kafka Server started").cluster_id(), id);
    let script = format!("zookeeper-server-start zookeeper.properties &\n{start}");
    serves("sh", &script, None, WITH_ZOOKEEPER);
}

#[test]
fn serves_when_started_by_node_testcontainers() {
    let id = "4L6g3nShT-eMCtK--X86sw";
    let script = format!(
        "{ADVERTISE}\necho '' > /etc/confluent/docker/ensure\n\
         echo '{FORMAT} \"{id}\"' >> /etc/confluent/docker/configure\n/etc/confluent/docker/run"
    );
    assert_eq!(serves("bash", &script, Some(id), "Kafka Server started").cluster_id(), id);
}

#[test]
fn serves_when_started_by_dotnet_testcontainers() {
    // The module writes this comma if there are no further listeners.
    let script =
        format!("zookeeper-server-start zookeeper.properties &\n{ADVERTISE},\nexec /etc/kafka/docker/run");
    let image = serves("bash", &script, None, WITH_ZOOKEEPER);
    assert_eq!(image.cluster_id(), "5L6g3nShT-eMCtK--X86sw");
}

#[test]
fn keeps_cluster_id_that_a_compose_file_has_formatted() {
    // Compose files for older images append such a command.
    let script = format!(
        "echo '{FORMAT} \"$(kafka-storage random-uuid)\"' >> /etc/confluent/docker/ensure\n{ADVERTISE}\n\
         exec /etc/confluent/docker/run"
    );
    let image = serves("bash", &script, None, RUNNING);
    assert_ne!(image.cluster_id(), "5L6g3nShT-eMCtK--X86sw");
}

#[test]
fn keeps_cluster_id_of_data_that_was_mounted() {
    let image = Image::new();
    let older = image.path("older");
    std::fs::create_dir(&older).expect("a new directory");
    let identity = older.join("meta.properties");
    std::fs::write(&identity, "version=1\nnode.id=1\ncluster.id=older\n").expect("a new file");
    let [client] = ports();
    let variables = [
        ("KAFKA_LOG_DIR", older.display().to_string()),
        ("KAFKA_LISTENERS", format!("PLAINTEXT://127.0.0.1:{client}")),
        ("KAFKA_OTTLA_HTTP_ADDRESS", String::new()),
    ];
    let (_container, node) = image.start("bash", "exec /etc/kafka/docker/run", &variables);
    assert_eq!(node.terminate().code(), Some(0));
    let text = std::fs::read_to_string(identity).expect("formatted");
    assert!(text.contains("cluster.id=older"), "{text}");
}

#[test]
fn starts_again_when_log_dir_was_formatted_with_arguments() {
    let image = Image::new();
    let [client, controller] = ports();
    let variables = [
        ("KAFKA_NODE_ID", "1".to_owned()),
        ("KAFKA_PROCESS_ROLES", "broker,controller".to_owned()),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
        ("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", format!("localhost:{controller}")),
        ("KAFKA_LISTENERS", format!("PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}")),
        ("KAFKA_OTTLA_HTTP_ADDRESS", String::new()),
        ("STORAGE_FORMAT_ARGS", "--standalone".to_owned()),
    ];
    for _ in 0..2 {
        let (_container, node) = image.start("bash", "exec /etc/kafka/docker/run", &variables);
        assert_eq!(node.terminate().code(), Some(0));
        assert_eq!(image.cluster_id(), "5L6g3nShT-eMCtK--X86sw");
    }
}

#[test]
fn names_missing_key_store() {
    let image = Image::new();
    let variables = [
        ("KAFKA_ADVERTISED_LISTENERS", "SSL://localhost:9093".to_owned()),
        ("KAFKA_SSL_KEYSTORE_FILENAME", "lost.jks".to_owned()),
    ];
    let refused = image.command("bash", "exec /etc/kafka/docker/run", &variables).output().expect("it runs");
    let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.starts_with("KAFKA_SSL_KEYSTORE_FILENAME=lost.jks: "), "{refused}");
}

#[test]
fn reads_mounted_file_and_reports_health() {
    let image = Image::new();
    let [http] = ports();
    let file = image.0.properties("");
    std::fs::rename(file, image.path("mnt/shared/config/server.properties")).expect("the same disk");
    let health = [("KAFKA_OTTLA_HTTP_ADDRESS", format!("127.0.0.1:{http}"))];
    let check = || image.command("bash", "/etc/kafka/docker/healthcheck", &health).status().expect("it runs");
    assert!(!check().success());
    let run = "exec /etc/kafka/docker/run KAFKA_NUM_PARTITIONS=0 CLUSTER_ID=mounted";
    let refused = image.command("bash", run, &health).output().expect("it runs");
    let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.starts_with("environment variable KAFKA_NUM_PARTITIONS"), "{refused}");
    let (_container, node) = image.start("bash", &run.replace("=0", "=2"), &health);
    assert!(check().success());
    let identity = std::fs::read_to_string(image.0.data().join("meta.properties")).expect("formatted");
    assert!(identity.contains("cluster.id=mounted"), "{identity}");
    let output = node.output();
    let marks =
        ["Overriding env params with args", "User", "Setting default values", "Configuring", "Launching"];
    let printed: Vec<_> = output.lines().filter_map(|line| line.strip_prefix("===> ")).collect();
    assert_eq!(printed.len(), marks.len());
    assert!(printed.iter().zip(marks).all(|(line, mark)| line.starts_with(mark)), "{output}");
    assert_eq!(node.terminate().code(), Some(0));
}
