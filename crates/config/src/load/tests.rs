//! Tests of precedence, warnings and errors when a configuration is loaded.

use super::*;
use crate::{listeners::SecurityProtocol, overrides::Overrides};

const BASE: &str = "process.roles=broker,controller\n\
                    node.id=1\n\
                    listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
                    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                    controller.listener.names=CONTROLLER\n\
                    controller.quorum.voters=1@127.0.0.1:9093\n";

fn with(text: &str) -> Result<LoadedConfig, String> {
    let text = format!("{BASE}{text}");
    let file = Some(FileText { path: "server.properties", text: &text });
    load(&ConfigSources { file, ..ConfigSources::default() }).map_err(|errors| errors.to_string())
}

fn error(text: &str) -> String {
    with(text).map(|loaded| loaded.broker).expect_err(text)
}

fn bare(environment: &[(&str, &str)], overrides: &[&str]) -> Result<LoadedConfig, String> {
    let environment: Vec<_> = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let overrides: Vec<_> = overrides.iter().map(|text| (*text).to_owned()).collect();
    load(&ConfigSources { environment: &environment, overrides: &overrides, ..ConfigSources::default() })
        .map_err(|errors| errors.to_string())
}

fn listeners(loaded: &LoadedConfig) -> Vec<String> {
    loaded.broker.listeners.listeners.iter().map(|listener| listener.endpoint.to_string()).collect()
}

fn advertised(loaded: &LoadedConfig) -> Vec<String> {
    loaded.broker.listeners.advertised.iter().map(ToString::to_string).collect()
}

#[test]
fn starts_cluster_of_one_node_when_nothing_is_set() {
    let loaded = bare(&[("PATH", "/bin"), ("KAFKA_HEAP_OPTS", "-Xmx1G")], &[]).unwrap();
    assert_eq!(listeners(&loaded), ["PLAINTEXT://:9092", "CONTROLLER://127.0.0.1:9093"]);
    assert_eq!(advertised(&loaded), ["PLAINTEXT://localhost:9092"]);
    let broker = &loaded.broker;
    assert_eq!((broker.node_id, broker.is_broker, broker.is_controller), (1, true, true));
    assert_eq!(broker.dirs.log_dirs, ["./data"]);
    assert_eq!(broker.offsets.topic_replication_factor, 1);
    assert_eq!(broker.listeners.inter_broker.as_deref(), Some("PLAINTEXT"));
    assert_eq!(broker.listeners.protocol("CONTROLLER"), Some(SecurityProtocol::Plaintext));
    assert_eq!(loaded.warnings, Vec::<String>::new());
}

#[test]
fn derives_addresses_from_set_values_when_no_file_exists() {
    let loaded = bare(&[], &["listeners=PLAINTEXT://127.0.0.1:19092", "log.dir=/d"]).unwrap();
    assert_eq!(listeners(&loaded), ["PLAINTEXT://127.0.0.1:19092", "CONTROLLER://127.0.0.1:0"]);
    assert_eq!(advertised(&loaded), ["PLAINTEXT://127.0.0.1:19092"]);
    assert_eq!(loaded.broker.dirs.log_dirs, ["/d"]);
    let loaded = bare(&[("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:29092")], &[]).unwrap();
    assert_eq!(listeners(&loaded), ["PLAINTEXT://0.0.0.0:29092", "CONTROLLER://127.0.0.1:0"]);
    assert_eq!(advertised(&loaded), ["PLAINTEXT://kafka:29092"]);
    for (variable, key) in [
        ("KAFKA_ADVERTISED_LISTENERS", "advertised.listeners"),
        ("KAFKA_LISTENERS", "listeners"),
        ("KAFKA_LOG_DIR", "log.dir"),
    ] {
        let errors = bare(&[(variable, " ")], &[]).map(|loaded| loaded.broker).unwrap_err();
        let problem =
            format!("environment variable {variable}: {key}=\" \": Configuration '{key}' must not be empty");
        assert!(errors.starts_with(&problem) && errors.lines().count() == 1, "{errors}");
    }
}

/// The protocol map in a Compose file for Kafka covers the client listeners, but not the controller listener
/// that Ottla adds.
#[test]
fn maps_controller_listener_when_map_lacks_it() {
    const MAP: &str = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
    let compose = [
        ("KAFKA_BROKER_ID", "1"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:29192"),
        (MAP, "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT"),
    ];
    let loaded = bare(&compose, &[]).unwrap();
    assert_eq!(
        listeners(&loaded),
        ["PLAINTEXT://0.0.0.0:29092", "PLAINTEXT_HOST://0.0.0.0:29192", "CONTROLLER://127.0.0.1:0"]
    );
    assert_eq!(loaded.broker.listeners.protocol("CONTROLLER"), Some(SecurityProtocol::Plaintext));
    // The default map also lacks the controller listener if clients use SSL.
    let secure = [("KAFKA_LISTENERS", "SSL://:9092"), ("KAFKA_SECURITY_INTER_BROKER_PROTOCOL", "SSL")];
    let protocols = bare(&secure, &[]).unwrap().broker.listeners.listeners;
    let protocols: Vec<_> = protocols.iter().map(|listener| listener.protocol).collect();
    assert_eq!(protocols, [SecurityProtocol::Ssl, SecurityProtocol::Plaintext]);
    // If the operator maps or names the controller's listener, the map stays as it is.
    let mapped = bare(&[(MAP, "PLAINTEXT:PLAINTEXT,controller:SSL")], &[]).unwrap();
    assert_eq!(mapped.broker.listeners.protocol("CONTROLLER"), Some(SecurityProtocol::Ssl));
    let own = [("KAFKA_LISTENERS", "PLAINTEXT://:1,CONTROLLER://:2"), (MAP, "PLAINTEXT:PLAINTEXT")];
    let refused = bare(&own, &[]).map(|loaded| loaded.broker).unwrap_err();
    assert!(refused.contains("No security protocol defined for listener CONTROLLER"), "{refused}");
}

#[test]
fn accepts_environment_of_testcontainers() {
    let environment = [
        ("KAFKA_LISTENERS", "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:32768,BROKER://b:9093"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_BROKER_ID", "1001"),
        ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", "9223372036854775807"),
        ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
        ("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181"),
        ("KAFKA_REST_BOOTSTRAP_SERVERS", "x"),
    ];
    let loaded = bare(&environment, &[]).unwrap();
    assert_eq!(loaded.broker.node_id, 1001);
    assert_eq!(loaded.broker.listeners.inter_broker.as_deref(), Some("BROKER"));
    assert_eq!(loaded.broker.groups.initial_rebalance_delay_ms, 0);
    assert_eq!(
        loaded.warnings,
        [
            "environment variable KAFKA_REST_BOOTSTRAP_SERVERS: unknown key rest.bootstrap.servers has no effect",
            "environment variable KAFKA_ZOOKEEPER_CONNECT: zookeeper.connect has no effect: Kafka 4 has no ZooKeeper",
        ]
    );
}

/// Variables that the compose files of Kafka's examples and of Confluent's quick start have in common.
const COMPOSE: [(&str, &str, &str); 7] = [
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "controller.listener.names", "CONTROLLER"),
    ("KAFKA_INTER_BROKER_LISTENER_NAME", "inter.broker.listener.name", "PLAINTEXT"),
    ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "offsets.topic.replication.factor", "1"),
    ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "group.initial.rebalance.delay.ms", "0"),
    ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "transaction.state.log.min.isr", "1"),
    ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "transaction.state.log.replication.factor", "1"),
    ("KAFKA_LOG_DIRS", "log.dirs", "/tmp/kraft-combined-logs"),
];

/// Kafka's image writes one property for each variable. Ottla may add defaults of its own only for a
/// single-node cluster.
#[test]
fn sets_keys_of_compose_files_as_kafkas_image() {
    const THREE: &str = "1@a:9093,2@b:9093,3@c:9093";
    const SHARE: [&str; 2] =
        ["share.coordinator.state.topic.min.isr", "share.coordinator.state.topic.replication.factor"];
    let none: &[&str] = &[];
    // Node id, roles, voters, listeners, advertised listeners, and the keys for which Ottla adds a default.
    let nodes = [
        (
            ["1", "broker,controller", "1@broker:29093"],
            "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
            Some("PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092"),
            &SHARE[..],
        ),
        (
            ["1", "broker,controller", "1@broker:29093"],
            "PLAINTEXT://broker:29092,CONTROLLER://broker:29093,PLAINTEXT_HOST://0.0.0.0:9092",
            Some("PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092"),
            &SHARE[..],
        ),
        (
            ["2", "broker,controller", THREE],
            "PLAINTEXT://:19092,CONTROLLER://:9093,PLAINTEXT_HOST://:9092",
            Some("PLAINTEXT://b:19092,PLAINTEXT_HOST://localhost:39092"),
            none,
        ),
        (["3", "controller", THREE], "CONTROLLER://:9093", None, none),
        (
            ["4", "broker", THREE],
            "PLAINTEXT://:19092,PLAINTEXT_HOST://:9092",
            Some("PLAINTEXT://d:19092,PLAINTEXT_HOST://localhost:29092"),
            none,
        ),
    ];
    for ([id, roles, voters], listeners, advertised, own) in nodes {
        let mut variables = COMPOSE.to_vec();
        variables.extend([
            ("KAFKA_NODE_ID", "node.id", id),
            ("KAFKA_PROCESS_ROLES", "process.roles", roles),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "controller.quorum.voters", voters),
            ("KAFKA_LISTENERS", "listeners", listeners),
        ]);
        if let Some(advertised) = advertised {
            let map = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
            variables.extend([
                ("KAFKA_ADVERTISED_LISTENERS", "advertised.listeners", advertised),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "listener.security.protocol.map", map),
            ]);
        }
        let mut environment: Vec<_> = variables.iter().map(|(name, _, value)| (*name, *value)).collect();
        environment.extend([("CLUSTER_ID", "x"), ("KAFKA_JMX_PORT", "9101"), ("KAFKA_JMX_HOSTNAME", "a")]);
        let loaded = bare(&environment, &[]).unwrap();
        let (set, others): (Vec<_>, Vec<_>) =
            loaded.settings.iter().partition(|(_, setting)| matches!(setting.origin, Origin::Variable(_)));
        let set: Vec<_> = set.into_iter().map(|(key, setting)| (key, setting.text.as_str())).collect();
        let mut expected: Vec<_> = variables.iter().map(|(_, key, value)| (*key, *value)).collect();
        expected.sort_unstable();
        assert_eq!(set, expected);
        let others: Vec<_> =
            others.into_iter().map(|(key, _)| key).filter(|key| *key != "broker.id").collect();
        assert_eq!(others, own, "node {id}");
    }
}

#[test]
fn derives_listeners_of_broker_from_advertised_ones() {
    let broker = [
        ("KAFKA_PROCESS_ROLES", "broker"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "2@a:9093"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://b:19092"),
    ];
    let loaded = bare(&broker, &[]).unwrap();
    assert_eq!(listeners(&loaded), ["PLAINTEXT://0.0.0.0:19092"]);
    assert_eq!(loaded.broker.offsets.topic_replication_factor, 3);
}

#[test]
fn prefers_arguments_to_environment_to_file() {
    let text = format!("{BASE}num.partitions=2\nlog.dir=/a\nlog.dir=/b\n");
    let inputs = ConfigSources {
        file: Some(FileText { path: "s.properties", text: &text }),
        environment: &[("KAFKA_NUM_PARTITIONS".into(), "3".into()), ("KAFKA_BROKER_RACK".into(), "r".into())],
        overrides: &["num.partitions=4".into()],
        ..ConfigSources::default()
    };
    let loaded = load(&inputs).unwrap();
    assert_eq!(loaded.broker.new_topics.num_partitions, 4);
    assert_eq!(loaded.broker.rack.as_deref(), Some("r"));
    assert_eq!(loaded.broker.dirs.log_dirs, ["/b"]);
    let origin = |name: &str| loaded.settings.get(name).unwrap().origin.to_string();
    assert_eq!(origin("num.partitions"), "argument --override");
    assert_eq!(origin("broker.rack"), "environment variable KAFKA_BROKER_RACK");
    assert_eq!(origin("log.dir"), "s.properties:9");
    assert_eq!(origin("broker.id"), "taken from node.id");
}

#[test]
fn names_key_value_place_and_remedy_when_value_is_invalid() {
    let cases = [
        (
            "log.retention.hours=7d",
            "server.properties:7: log.retention.hours=\"7d\": Not a number of type INT; \
             write it in hours: log.retention.hours=168",
        ),
        (
            "log.segment.bytes=64MiB",
            "server.properties:7: log.segment.bytes=\"64MiB\": Not a number of type INT; \
             write it in bytes: log.segment.bytes=67108864",
        ),
        (
            "fetch.max.bytes=1",
            "server.properties:7: fetch.max.bytes=\"1\": Value must be at least 1024; \
             write a whole number, at least 1024 (default 57671680)",
        ),
        (
            "auto.create.topics.enable=yes",
            "server.properties:7: auto.create.topics.enable=\"yes\": Expected value to be either true or false; \
             write true or false (default true)",
        ),
        (
            "compression.type=lzo",
            "server.properties:7: compression.type=\"lzo\": String must be one of: uncompressed, zstd, lz4, snappy, \
             gzip, producer; write uncompressed, zstd, lz4, snappy, gzip, producer (default producer)",
        ),
        (
            "x=\\u1",
            "server.properties:7: \\u must be followed by four hexadecimal digits; \
                    write \\\\u for a backslash and a u",
        ),
        (
            "listener.name.plaintext.max.connections=many",
            "server.properties:7: listener.name.plaintext.max.connections=\"many\": Not a number of type INT; \
             write a whole number, at least 0 (default 2147483647)",
        ),
    ];
    for (line, message) in cases {
        assert_eq!(error(line), message);
    }
    assert_eq!(
        bare(&[("KAFKA_NUM_PARTITIONS", "none")], &["log.roll.ms=x"])
            .unwrap_err()
            .lines()
            .collect::<Vec<_>>(),
        [
            "argument --override: log.roll.ms=\"x\": Not a number of type LONG; write a whole number",
            "environment variable KAFKA_NUM_PARTITIONS: num.partitions=\"none\": Not a number of type INT; \
             write a whole number, at least 1 (default 1)",
        ]
    );
    assert!(
        bare(&[], &["ssl.key.password:secret"]).unwrap_err().starts_with("--override ssl.key.password...: ")
    );
    assert_eq!(
        bare(&[], &["num.partitions"]).unwrap_err(),
        "--override num.partitions: expected key=value, for example --override log.dirs=/var/lib/ottla"
    );
}

/// Lines added to [`BASE`], and a part of the expected error.
const RULES: &[(&str, &str)] = &[
    (
        "process.roles=",
        "Configuration 'process.roles' must not be empty. Valid values include: [broker, controller];",
    ),
    ("process.roles=broker", "the node id 1 must not be included in the set of voters"),
    (
        "process.roles=broker\ncontroller.quorum.auto.join.enable=true",
        "controller.quorum.auto.join.enable is only supported when process.roles contains the 'controller' role;",
    ),
    ("process.roles=controller", "must only contain KRaft controller listeners"),
    ("node.id=2", "the node id 2 must be included in the set of voters controller.quorum.voters=Set(1)"),
    ("broker.id=2", "`node.id` and `broker.id` must be set to the same value."),
    ("controller.quorum.voters=1@host", "Failed to parse entry 1@host"),
    ("controller.quorum.bootstrap.servers=host", "Failed to parse host name from host"),
    ("controller.listener.names=OTHER", "must contain at least one value appearing in the 'listeners'"),
    ("controller.listener.names=CONTROLLER,SSL", "must only contain values appearing in the 'listeners'"),
    (
        "process.roles=controller\nlisteners=CONTROLLER://:9093\ninter.broker.listener.name=CONTROLLER",
        "inter.broker.listener.name must not be a listener of the controller",
    ),
    ("listeners=PLAINTEXT://:9092,CONTROLLER://:9092", "Each listener must have a different port, listeners"),
    ("listeners=PLAINTEXT://[::1]:1,CONTROLLER://[::2]:1", "If you have two listeners on the same port"),
    ("listeners=PLAINTEXT://localhost:1,CONTROLLER://[::1]:1", "unless exactly one listener has an IPv4"),
    ("listeners=PLAINTEXT://:9092,CONTROLLER://:1,FOO://:2", "No security protocol defined for listener FOO"),
    ("listeners=CONTROLLER://:1,PLAINTEXT://:2,PLAINTEXT://:3", "Each listener must have a different name"),
    ("listeners=PLAINTEXT:localhost:9092", "Unable to parse PLAINTEXT:localhost:9092 to a broker endpoint"),
    ("listeners=", "Configuration 'listeners' must not be empty."),
    ("log.dirs=", "Configuration 'log.dirs' must not be empty."),
    ("log.dir=", "Configuration 'log.dir' must not be empty."),
    ("advertised.listeners=", "Configuration 'advertised.listeners' must not be empty."),
    ("group.coordinator.rebalance.protocols=consumer", "Disabling the 'classic' protocol is not supported"),
    ("group.consumer.heartbeat.interval.ms=4999", "greater than or equal to group.consumer.min.heartbeat"),
    ("group.streams.session.timeout.ms=60001", "less than or equal to group.streams.max.session.timeout.ms"),
    ("group.consumer.min.assignment.interval.ms=15001", "max.assignment.interval.ms must be greater than"),
    (
        "group.streams.min.session.timeout.ms=1\ngroup.streams.session.timeout.ms=5000",
        "group.streams.heartbeat.interval.ms must be less than group.streams.session.timeout.ms",
    ),
    ("group.share.session.timeout.ms=60001", "less than or equal to group.share.max.session.timeout.ms"),
    ("group.share.record.lock.duration.ms=1000", "greater than or equal to group.share.min.record.lock"),
    ("group.share.partition.max.record.locks=4001", "max.partition.max.record.locks must be greater than"),
    ("group.share.max.share.sessions=199", "must be greater than or equal to group.share.max.size"),
    ("group.share.persister.class.name=a.B", "Ottla supports only the default"),
    ("group.share.dlq.manager.class.name=a.B", "Ottla supports only the default"),
    ("group.streams.num.standby.replicas=3", "less than or equal to group.streams.max.standby.replicas"),
    ("group.streams.task.offset.interval.ms=1", "or equal to group.streams.min.task.offset.interval.ms"),
    ("group.streams.num.warmup.replicas=21", "less than or equal to group.streams.max.warmup.replicas"),
    ("group.streams.rack.aware.assignment.tags=a,b,a", "must not contain duplicate tag keys"),
    ("listeners=PLAINTEXT://:1,,CONTROLLER://:2", "Configuration 'listeners' values must not be empty"),
    (
        "controller.listener.names=CONTROLLER,",
        "Configuration 'controller.listener.names' values must not be empty",
    ),
    ("log.dirs=/a,", "Configuration 'log.dirs' values must not be empty"),
    ("log.dir=/a,,/b", "Configuration 'log.dir' values must not be empty"),
    ("cordoned.log.dirs=/x", "All entries in cordoned.log.dirs must be present in log.dirs or log.dir."),
    ("log.dirs=/a,/b\ncordoned.log.dirs=*,/a", "it must not contain other values"),
    ("connections.max.idle.ms=0", "connection.failed.authentication.delay.ms=100 should always be less than"),
    ("advertised.listeners=PLAINTEXT://a:1,PLAINTEXT://b:2", "Each listener must have a different name"),
    (
        "process.roles=controller\nlisteners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://0.0.0.0:9093",
        "cannot use the nonroutable meta-address 0.0.0.0",
    ),
    (
        "controller.quorum.voters=1@localhost:29093;2@localhost:29094",
        "Failed to parse entry 1@localhost:29093;2@",
    ),
    ("controller.quorum.bootstrap.servers=a;b:1", "Failed to parse host name from a;b:1"),
    ("advertised.listeners=PLAINTEXT://0.0.0.0:9092", "cannot use the nonroutable meta-address 0.0.0.0"),
    ("advertised.listeners=SSL://h:1", "must be equal to or a subset of the ones defined in listeners"),
    ("inter.broker.listener.name=CONTROLLER", "must be a listener name defined in advertised.listeners."),
    ("inter.broker.listener.name=FOO", "not found in listener.security.protocol.map"),
    ("inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=PLAINTEXT", "Only one of"),
    ("listener.security.protocol.map=PLAINTEXT:FOO", "Invalid security protocol `FOO`"),
    (
        "log.retention.hours=0",
        "server.properties:7: log.retention.hours=\"0\": log.retention.ms must be unlimited (-1)",
    ),
    ("log.roll.ms=0", "log.roll.ms must be greater than or equal to 1"),
    ("queued.max.request.bytes=5", "must be larger or equal to socket.request.max.bytes"),
    ("max.connections.per.ip=0", "can be set to zero only if"),
    ("max.connections.per.ip.overrides=nonsense", "Error parsing configuration property"),
    ("replica.fetch.wait.max.ms=50000", "replica.socket.timeout.ms should always be at least"),
    ("replica.lag.time.max.ms=100", "should always be less than or equal to replica.lag.time.max.ms"),
];

#[test]
fn refuses_keys_that_contradict_each_other() {
    for (line, message) in RULES {
        let errors = error(line);
        assert!(errors.contains(message), "{line}: {errors}");
        assert!(errors.lines().all(|error| error.contains("; ")), "every error has a remedy: {errors}");
    }
    let errors =
        load(&ConfigSources { file: Some(FileText { path: "f", text: "" }), ..ConfigSources::default() })
            .unwrap_err();
    let errors = errors.to_string();
    for key in ["process.roles", "node.id", "controller.listener.names"] {
        assert!(errors.contains(&format!("Missing required configuration \"{key}\"")), "{errors}");
    }
}

#[test]
fn accepts_configurations_that_kafka_accepts() {
    for line in [
        "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://:9093\nadvertised.listeners=PLAINTEXT://h:9092",
        "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://[::1]:9092",
        "advertised.listeners=PLAINTEXT://h:1,CONTROLLER://h:2",
        "max.connections.per.ip=0\nmax.connections.per.ip.overrides=127.0.0.1:100",
        "log.retention.minutes=-5",
        "log.dirs=/a,/a",
        "socket.send.buffer.bytes=-1",
        "connections.max.idle.ms=-1",
        "log.dirs=/a,/b\ncordoned.log.dirs=/b",
        "cordoned.log.dirs=*",
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    ] {
        with(line).unwrap();
    }
    let loaded = with("log.dirs=/a, /a,/b\nmetadata.log.dir=/m").unwrap();
    assert_eq!(loaded.broker.dirs.log_dirs, ["/a", "/b"]);
    assert_eq!(loaded.broker.dirs.metadata_log_dir, "/m");
    let servers = "controller.quorum.bootstrap.servers=CONTROLLER://localhost:1,b:2";
    let quorum = with(&format!("controller.quorum.voters=1@CONTROLLER://localhost:1\n{servers}")).unwrap();
    let quorum = quorum.broker.quorum;
    assert_eq!((quorum.voters[0].host.as_str(), quorum.voters[0].port), ("localhost", 1));
    assert_eq!(quorum.bootstrap_servers, [("localhost".to_owned(), 1), ("b".to_owned(), 2)]);
    let loaded = with("log.dirs=/a,/b\nmetadata.log.dir=/b/").unwrap();
    assert_eq!(loaded.broker.dirs.metadata_log_dir, "/b", "has the spelling of log.dirs");
}

#[test]
fn uses_defaults_when_classes_cannot_admit_anyone() {
    for key in [
        "client.quota.callback.class",
        "group.consumer.assignors",
        "group.streams.assignors",
        "group.streams.topology.description.plugin.class",
        "replica.selector.class",
        "sasl.login.class",
    ] {
        let LoadedConfig { broker, warnings, .. } = with(&format!("{key}=a.B")).unwrap();
        assert!(warnings.concat().contains(&format!("{key} has no effect")), "{warnings:?}");
        assert_eq!(broker.groups, BrokerConfig::default().groups, "{key}");
    }
    assert_eq!(
        with("group.consumer.assignors=a.B,range").unwrap().broker.groups.consumer.assignors,
        ["range"]
    );
}

#[test]
fn warns_once_per_key() {
    let loaded = with(
        "remote.log.storage.manager.class.path=a\nlog.retention.hour=2\nmy.plugin=1\nnum.partitions=3\n\
         remote.log.storage.manager.class.path=b",
    );
    assert_eq!(
        loaded.unwrap().warnings,
        [
            "server.properties:8: unknown key log.retention.hour, did you mean log.retention.hours?",
            "server.properties:9: unknown key my.plugin has no effect",
            "server.properties:11: remote.log.storage.manager.class.path has no effect: \
             Tiered: class path of the storage manager. Ottla loads no Java classes.",
        ]
    );
}

#[test]
fn reports_no_consequences_of_an_error() {
    for (text, only) in [
        ("listeners=FOO://:29092,CONTROLLER://:29093", "No security protocol defined for listener FOO"),
        ("listeners=PLAINTEXT:29092,CONTROLLER://:29093", "Unable to parse PLAINTEXT:29092"),
        ("advertised.listeners=PLAINTEXT", "Unable to parse PLAINTEXT to a broker endpoint"),
    ] {
        let errors = error(text);
        assert!(errors.contains(only) && errors.lines().count() == 1, "{text}: {errors}");
    }
    let unnumbered = BASE.replace("node.id=1\n", "");
    let file = Some(FileText { path: "server.properties", text: &unnumbered });
    let errors = load(&ConfigSources { file, ..ConfigSources::default() })
        .map(|loaded| loaded.broker)
        .unwrap_err()
        .to_string();
    assert!(errors.contains("\"node.id\" which has no default") && errors.lines().count() == 1, "{errors}");
}

#[test]
fn replaces_placeholders_of_config_providers() {
    let provider = "config.providers=env\nconfig.providers.env.class=org.apache.kafka.common.config.provider";
    let file = |text: &str| format!("{provider}.EnvVarConfigProvider\n{text}");
    let text = file("message.max.bytes=${env:SIZE}00");
    let whole = format!("{BASE}{text}");
    let environment = [("SIZE".to_owned(), "77".to_owned())];
    let inputs = ConfigSources {
        file: Some(FileText { path: "f", text: &whole }),
        environment: &environment,
        ..ConfigSources::default()
    };
    assert_eq!(load(&inputs).unwrap().broker.topic_defaults.max_message_bytes, 7700);
    let refused = error(&file("ssl.key.password=${env:SECRET}"));
    assert!(
        refused.contains("ssl.key.password=\"[hidden]\"") && refused.contains("variable SECRET"),
        "{refused}"
    );
    let refused = error("config.providers=vault\nconfig.providers.vault.class=a.B");
    assert!(
        refused.contains("\"a.B\" is not supported") && refused.contains("FileConfigProvider"),
        "{refused}"
    );
    // As in Kafka, a placeholder without a configured provider is plain text.
    with(&file("log.dirs=/a/${vault:x}")).unwrap();
    with("log.dirs=/a/${env:x}").unwrap();
}

#[test]
fn reads_and_checks_the_authorizer() {
    const STANDARD: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let loaded = with(&format!("{STANDARD}\nsuper.users=User:a; User:CN=b,O=c ;")).unwrap();
    assert_eq!(loaded.warnings, Vec::<String>::new());
    let authorizer = &loaded.broker.authorizer;
    assert!(authorizer.is_enabled && !authorizer.allows_without_acls);
    assert_eq!(authorizer.super_users, ["User:a", "User:CN=b,O=c"]);
    assert!(!with("").unwrap().broker.authorizer.is_enabled);
    let refused = error("authorizer.class.name=a.B\nsuper.users=root");
    assert!(refused.contains("Java class a.B cannot be loaded") && refused.contains("StandardAuthorizer"));
    assert!(refused.contains("principalType:principalName but got root") && refused.contains("User:root"));
}

#[test]
fn ignores_dynamic_values_of_the_authorizer() {
    let fixed = with("super.users=User:a").unwrap().broker;
    let dynamic = [("super.users", "User:b"), ("allow.everyone.if.no.acl.found", "true")];
    let dynamic: Overrides = dynamic.map(|(key, value)| (key.into(), value.into())).into();
    assert_eq!(fixed.with_dynamic_configs(&dynamic, &Overrides::new()).authorizer, fixed.authorizer);
    assert_eq!(fixed.with_dynamic_configs(&Overrides::new(), &dynamic).authorizer, fixed.authorizer);
}

#[test]
fn maps_controller_listener_only_without_ssl_and_sasl() {
    let map = |line: &&str| line.starts_with("listener.security.protocol.map");
    let base: Vec<&str> = BASE.lines().filter(|line| !map(line)).collect();
    let read = |client: &str| {
        let text = format!("{}\nlisteners={client}://:9092,CONTROLLER://:9093", base.join("\n"));
        let file = Some(FileText { path: "server.properties", text: &text });
        load(&ConfigSources { file, ..ConfigSources::default() })
            .map(drop)
            .map_err(|errors| errors.to_string())
    };
    for client in ["SSL", "SASL_PLAINTEXT", "SASL_SSL"] {
        let refused = read(client).expect_err(client);
        assert!(refused.contains("No security protocol defined for listener CONTROLLER"), "{refused}");
    }
    assert_eq!(read("PLAINTEXT"), Ok(()));
}

#[test]
fn hides_secrets_in_warnings() {
    let loaded =
        with("ssl.keystore.password=hunter2\nlistener.name.plaintext.ssl.key.password=hunter2").unwrap();
    assert!(!loaded.warnings.join("\n").contains("hunter2"));
}

#[test]
fn accepts_shipped_file_without_warnings() {
    let text = include_str!("../../../../server.properties");
    let file = Some(FileText { path: "server.properties", text });
    let loaded = load(&ConfigSources { file, ..ConfigSources::default() }).unwrap();
    assert_eq!(loaded.warnings, Vec::<String>::new());
    assert_eq!(advertised(&loaded), ["PLAINTEXT://localhost:9092"]);
}

#[test]
fn keeps_addresses_of_open_listeners() {
    let more = "PLAINTEXT://127.0.0.1:7,CONTROLLER://127.0.0.1:9093,NEW://127.0.0.1:8";
    let map = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NEW:PLAINTEXT";
    let dynamic = Overrides::from([
        ("listeners".into(), more.into()),
        ("listener.security.protocol.map".into(), map.into()),
    ]);
    let fixed = Arc::new(with("").unwrap().broker);
    let ports = |config: &BrokerConfig| {
        config.listeners.advertised.iter().map(|endpoint| endpoint.port).collect::<Vec<_>>()
    };
    let running = fixed.reconfigure(&Overrides::new(), &dynamic);
    assert_eq!((ports(&running), running.violations.len()), (vec![9092, 8], 0));
    assert_eq!(ports(&fixed.with_dynamic_configs(&Overrides::new(), &dynamic)), [7, 8]);
    assert!(Arc::ptr_eq(&running, &running.reconfigure(&Overrides::new(), &dynamic)));
    // The static protocol map has no entry for the new listener.
    let broken =
        Overrides::from([("listeners".into(), more.into()), ("message.max.bytes".into(), "5".into())]);
    let config = fixed.with_dynamic_configs(&Overrides::new(), &broken);
    assert_eq!(config.listeners, fixed.listeners);
    assert!(
        config.violations.iter().any(|rule| rule.problem.contains("listener NEW")),
        "{:?}",
        config.violations
    );
    assert_eq!(config.topic_defaults.max_message_bytes, 5);
}
