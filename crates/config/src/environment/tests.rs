//! Tests of the environment variables of the Apache, Confluent, Bitnami and wurstmeister images.

use std::path::Path;

use super::{kerberos_config, key_of, login_file, variable_of};
use crate::{
    ClientAuth, ConfigSources, FileText, LoadedConfig, ReadFile, SaslCredentials, SecurityProtocol, load,
};

#[test]
fn finds_key_of_its_own_variable() {
    for key in ["log.dirs", "a_b", "a-b.c", "listener.name.secure.scram-sha-256.sasl.jaas.config"] {
        assert_eq!(key_of(&variable_of(key)).as_deref(), Some(key));
    }
    assert_eq!(variable_of("log.dirs"), "KAFKA_LOG_DIRS");
}

#[test]
fn finds_files_in_kafka_opts() {
    let opts = |text: &str| [("KAFKA_OPTS".to_owned(), text.to_owned())];
    let files = "-Xmx1g  -Djava.security.auth.login.config=/etc/kafka/jaas.conf -Djava.security.krb5.conf=/k";
    assert_eq!(login_file(&opts(files)), Some("/etc/kafka/jaas.conf"));
    assert_eq!(kerberos_config(&opts(files)), Some("/k"));
    assert_eq!(login_file(&opts("-Xmx1g")), None);
}

#[test]
fn maps_variables_as_kafkas_image() {
    let cases = [
        ("KAFKA_LOG_DIRS", Some("log.dirs")),
        ("KAFKA_NODE_ID", Some("node.id")),
        ("KAFKA_A__B", Some("a_b")),
        ("KAFKA_A___B", Some("a-b")),
        ("KAFKA_A____B", Some("a-.b")),
        (
            "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-256_SASL_JAAS_CONFIG",
            Some("listener.name.secure.scram-sha-256.sasl.jaas.config"),
        ),
        ("KAFKA_LISTENER_NAME_TCP_SSL_CLIENT_AUTH", Some("listener.name.tcp.ssl.client.auth")),
        ("KAFKA_LISTENER_NAME_TCP_SSL_PROTOCOL", Some("listener.name.tcp.ssl.protocol")),
        ("KAFKA_TLS_TCP_CLIENT_AUTH", Some("listener.name.tcp.ssl.client.auth")),
        ("KAFKA_PORT_9092_TCP_ADDR", None),
        ("KAFKA_HEAP_OPTS", None),
        ("KAFKA_LOG4J_LOGGERS", None),
        ("KAFKA_", None),
        ("CLUSTER_ID", None),
        ("kafka_log_dirs", None),
    ];
    for (variable, key) in cases {
        assert_eq!(key_of(variable).as_deref(), key, "{variable}");
    }
}

fn read(path: &Path) -> Result<String, String> {
    match path.to_str().unwrap_or_default() {
        "/run/passwords" => Ok("from-file\n".into()),
        path if path.starts_with("/opt/bitnami/kafka/config/certs/") => Ok(format!("content of {path}")),
        path => Err(format!("cannot read {path}")),
    }
}

/// Loads a configuration from whitespace-separated `NAME=VALUE` variables.
fn start(variables: &str) -> Result<LoadedConfig, String> {
    let pairs = variables.split_whitespace().filter_map(|variable| variable.split_once('='));
    let environment: Vec<_> = pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
    load(&ConfigSources { environment: &environment, files: ReadFile(read), ..ConfigSources::default() })
        .map_err(|errors| errors.to_string())
}

fn refusal(variables: &str) -> String {
    start(variables).map(drop).expect_err(variables)
}

fn value(variables: &str, key: &str) -> String {
    start(variables).unwrap().settings.text(key).unwrap_or("unset").to_owned()
}

/// Returns `NAME:PASSWORD` for each SASL/PLAIN user of a listener.
fn users(loaded: &LoadedConfig, listener: &str) -> Vec<String> {
    let users = &loaded.broker.sasl.listeners[listener].mechanism("PLAIN").unwrap().users;
    users.iter().map(|(name, password)| format!("{name}:{}", password.0)).collect()
}

/// Returns Bitnami's variables for a node whose listeners IN, OUT and CONTROLLER have this protocol.
fn bitnami(protocol: &str, more: &str) -> String {
    format!(
        "KAFKA_CFG_NODE_ID=0 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@k:3 \
         KAFKA_CFG_LISTENERS=IN://k:1,OUT://k:2,CONTROLLER://k:3 KAFKA_CFG_INTER_BROKER_LISTENER_NAME=IN \
         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=IN:{protocol},OUT:{protocol},CONTROLLER:{protocol} {more}"
    )
}

#[test]
fn prefers_bitnamis_names_in_any_order() {
    for variables in ["KAFKA_CFG_LOG_DIRS=/a KAFKA_LOG_DIRS=/b", "KAFKA_LOG_DIRS=/b KAFKA_CFG_LOG_DIRS=/a"] {
        assert_eq!(value(variables, "log.dirs"), "/a");
    }
    let key = key_of("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH");
    assert_eq!(key.as_deref(), Some("listener.name.sasl_ssl.ssl.client.auth"));
    assert_eq!(key_of("KAFKA_TLS_SASL_SSL_CLIENT_AUTH"), key);
}

#[test]
fn gives_each_of_bitnamis_users_only_its_listeners() {
    let more = r#"KAFKA_CLIENT_USERS=a,b@c KAFKA_CLIENT_PASSWORDS=1;"\2 KAFKA_INTER_BROKER_PASSWORD=3
                  KAFKA_CONTROLLER_PASSWORD_FILE=/run/passwords"#;
    let loaded = start(&bitnami("SASL_PLAINTEXT", more)).unwrap();
    assert_eq!(users(&loaded, "OUT"), ["a:1", r#"b@c:"\2"#]);
    assert_eq!(users(&loaded, "IN"), ["a:1", r#"b@c:"\2"#, "user:3"]);
    assert_eq!(users(&loaded, "CONTROLLER"), ["controller_user:from-file"]);
    let first = loaded.settings.initial_scram_users().iter();
    let first: Vec<_> = first.map(|user| format!("{} {}", user.mechanism.name(), user.username)).collect();
    assert_eq!(first, ["SCRAM-SHA-256 a", "SCRAM-SHA-256 b@c", "SCRAM-SHA-512 a", "SCRAM-SHA-512 b@c"]);
    assert_eq!(loaded.warnings, Vec::<String>::new());
}

#[test]
fn keeps_users_of_a_login_file_when_a_password_is_set() {
    let text = "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required
                username=\"admin\" password=\"1\" user_admin=\"1\"; };";
    let variables = [
        ("KAFKA_LISTENERS", "SASL_PLAINTEXT://k:1"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "SASL_PLAINTEXT"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN"),
        ("KAFKA_CLIENT_PASSWORDS", "stray"),
    ];
    let environment = variables.map(|(name, text)| (name.to_owned(), text.to_owned()));
    let jaas_file = Some(FileText { path: "jaas.conf", text });
    let loaded =
        load(&ConfigSources { environment: &environment, jaas_file, ..ConfigSources::default() }).unwrap();
    assert_eq!(users(&loaded, "SASL_PLAINTEXT"), ["admin:1"]);
    assert!(loaded.settings.initial_scram_users().is_empty());
    let warning = "KAFKA_CLIENT_PASSWORDS has no effect: the JAAS file has the users".to_owned();
    assert!(loaded.warnings.contains(&warning), "{:?}", loaded.warnings);
}

#[test]
fn has_no_default_password() {
    let all = ["KAFKA_CLIENT_PASSWORDS", "KAFKA_CONTROLLER_PASSWORD", "KAFKA_INTER_BROKER_PASSWORD"];
    for missing in all {
        let mut more =
            all.map(|name| if name == missing { String::new() } else { format!("{name}=x") }).join(" ");
        more += " KAFKA_CFG_AUTHORIZER_CLASS_NAME=kafka.security.auth.SimpleAclAuthorizer";
        let refused = refusal(&bitnami("SASL_PLAINTEXT", &more));
        assert!(refused.ends_with(&format!("no default password; set {missing}")), "{refused}");
    }
    let loaded =
        start(&bitnami("SASL_PLAINTEXT", "KAFKA_CLIENT_PASSWORDS=1 KAFKA_CONTROLLER_PASSWORD=2")).unwrap();
    assert_eq!(users(&loaded, "IN"), ["user:1"]);
    let credentials = loaded.broker.sasl.to_brokers.as_deref();
    assert!(
        matches!(credentials, Some(SaslCredentials::Password(credentials)) if credentials.password.0 == "1")
    );
}

#[test]
fn reports_passwords_that_protect_nothing() {
    for variables in ["KAFKA_CLIENT_PASSWORDS=1", "KAFKA_BROKER_PASSWORD=1 KAFKA_ZOOKEEPER_CONNECT=z"] {
        assert!(refusal(variables).contains("no listener requires authentication"));
    }
    let warnings = start(&bitnami("PLAINTEXT", "KAFKA_CLIENT_PASSWORDS=1")).unwrap().warnings;
    assert!(warnings[0].contains("protects nothing"), "{warnings:?}");
    assert!(refusal(&bitnami("PLAINTEXT", "KAFKA_CLIENT_PASSWORDS=1,2")).contains("2 passwords for 1 users"));
    assert!(refusal("KAFKA_CLIENT_PASSWORDS_FILE=/lost").contains("cannot read /lost"));
}

#[test]
fn finds_bitnamis_stores_and_demands_certificates() {
    let tls = |more: &str| {
        start(&bitnami("SSL", more)).unwrap().broker.layers.tls_config("OUT", SecurityProtocol::Ssl)
    };
    let jks = tls("KAFKA_CERTIFICATE_PASSWORD=p");
    assert_eq!(jks.key_store.location.as_deref(), Some("/opt/bitnami/kafka/config/certs/kafka.keystore.jks"));
    assert_eq!((jks.trust_store.password.as_deref(), jks.client_auth), (Some("p"), ClientAuth::Required));
    let pem = tls("KAFKA_TLS_TYPE=pem KAFKA_TLS_CLIENT_AUTH=none KAFKA_CERTIFICATE_PASSWORD=p");
    assert_eq!(pem.key.as_deref(), Some("content of /opt/bitnami/kafka/config/certs/kafka.keystore.key"));
    assert_eq!((pem.key_store.password, pem.client_auth), (None, ClientAuth::None));
    assert_eq!(tls("KAFKA_CFG_SSL_KEYSTORE_LOCATION=/own").key_store.location.as_deref(), Some("/own"));
    assert!(refusal(&bitnami("SSL", "KAFKA_TLS_TRUSTSTORE_FILE=/lost")).contains("/lost cannot be read"));
}

#[test]
fn fits_internal_topics_to_bitnamis_voters() {
    let replicas = |voters: &str| {
        let variables = bitnami("PLAINTEXT", &format!("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS={voters}"));
        start(&variables).unwrap().broker.offsets.topic_replication_factor
    };
    assert_eq!([replicas("0@k:3,1@l:3"), replicas("0@k:3,1@l:3,2@m:3")], [1, 3]);
}

#[test]
fn refuses_variable_when_a_listener_could_lose_its_authentication() {
    let refused = refusal("KAFKA_MOUNTED_CONF_DIR=/hunter2");
    assert!(refused.starts_with("environment variable KAFKA_MOUNTED_CONF_DIR: "), "{refused}");
    assert!(refused.contains("/bitnami/kafka/config") && !refused.contains("hunter2"), "{refused}");
    assert!(refusal("KAFKA_SSL_ENABLED_PROTOCOLS=TLSv1.3,").contains("must not be empty"));
}

#[test]
fn only_warns_when_variable_is_unknown_or_for_a_client() {
    let of_application = "KAFKA_SASL_USERNAME=hunter2 KAFKA_SECURITY_PROTOCOL=SSL KAFKA_COMPRESSION_TYPE=none \
                          KAFKA_SASL_CLIENT_CALLBACK_HANDLER_CLASS=a.B KAFKA_CLIENT_PASSWORD=hunter2";
    let warnings = start(of_application).unwrap().warnings;
    assert!(warnings.len() == 4 && !warnings.concat().contains("hunter2"), "{warnings:?}");
    let hint = |variables: &str| start(variables).unwrap().warnings.concat().contains("did you mean");
    assert!(hint("KAFKA_NUM_PARTITION=2") && !hint("KAFKA_NUM_PARTITION=2 KAFKA_NUM_PARTITIONS=2"));
    let of_kubernetes =
        "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_SERVICE_PORT_TLS=1 KAFKA_TLS_PORT_1_TCP_PROTO=tcp";
    assert_eq!(start(of_kubernetes).unwrap().warnings, Vec::<String>::new());
    let text = "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.voters=2@a:1\n\
                ssl.unknown=1";
    let loaded =
        load(&ConfigSources { file: Some(FileText { path: "f", text }), ..ConfigSources::default() })
            .unwrap();
    assert_eq!(loaded.warnings, ["f:5: unknown key ssl.unknown has no effect"]);
}

#[test]
fn makes_listeners_of_old_host_name_and_port() {
    let old =
        "KAFKA_ZOOKEEPER_CONNECT=z KAFKA_BROKER_ID=-1 KAFKA_ADVERTISED_HOST_NAME=k KAFKA_ADVERTISED_PORT=1";
    assert_eq!(value(old, "advertised.listeners"), "PLAINTEXT://k:1");
    assert_eq!(value(old, "listeners"), "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:0");
    assert_eq!(start(old).unwrap().warnings.len(), 1, "only for ZooKeeper");
    let new = format!("{old} KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://new:2,");
    assert_eq!(value(&new, "advertised.listeners"), "PLAINTEXT://new:2");
    assert_eq!(value("KAFKA_ZOOKEEPER_CONNECT=z", "advertised.listeners"), "unset", "the machine's name");
}
