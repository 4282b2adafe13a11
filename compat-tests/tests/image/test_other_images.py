"""Variables, volumes and commands of compose files for the images of Apache, Confluent, Bitnami and wurstmeister."""

import shutil
from pathlib import Path

import pytest

from harness.nodes.certificates import CA
from harness.nodes.image_root import TMPFS
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="the start scripts are those of Ottla's image"),
    pytest.mark.root(reason="a container needs mounts and namespaces"),
]

KRAFT = {
    "NODE_ID": "1",
    "PROCESS_ROLES": "broker,controller",
    "CONTROLLER_QUORUM_VOTERS": "1@kafka:9093",
    "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
}
APACHE = {f"KAFKA_{name}": value for name, value in KRAFT.items()}
BITNAMI = {f"KAFKA_CFG_{name}": value for name, value in KRAFT.items()}
ZOOKEEPER = {"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}
CONFLUENT = ZOOKEEPER | {"KAFKA_BROKER_ID": "1", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}

SERVER = "--bootstrap-server localhost:9092"
WRITE = "echo record | kcat -b localhost:9092 -P -t kept"
READ = "kcat -b localhost:9092 -C -t kept -c 1 -q"
LIST = "kcat -b localhost:9092 -L -m 60"
SCRAM = """security.protocol=SASL_PLAINTEXT
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=other password=second;
sasl.mechanism="""

#: The engine's name for a volume that only the image's VOLUME asks for.
UNNAMED = f"volumes/{'0' * 64}/_data"


def bitnami_with(protocol: str) -> dict[str, str]:
    return BITNAMI | {"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": f"PLAINTEXT:{protocol},CONTROLLER:PLAINTEXT"}


def test_obeys_bitnamis_address_id_users_and_volume(container, volume):
    users = {"KAFKA_CLIENT_USERS": "app,other", "KAFKA_CLIENT_PASSWORDS": "example,second"}
    variables = bitnami_with("SASL_PLAINTEXT") | users | {"KAFKA_KRAFT_CLUSTER_ID": "chosen"}
    data = volume(owner=1001)
    node = container(variables, {"/bitnami/kafka": data}, user=1001).start("/opt/bitnami/scripts/kafka/run.sh")
    auth = LIST + " -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username={} -X sasl.password={}"
    assert "broker 1 at kafka:9092" in node.run(auth.format("app", "example"))
    # Kafka 4 refuses the SCRAM of this old kcat.
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        node.run(
            f"echo '{SCRAM}{mechanism}' > /tmp/client && kafka-topics {SERVER} --command-config /tmp/client --list"
        )
    refused = node.attempt(f"{auth.format('user', 'bitnami')} -m 3 & {LIST} -m 3; wait").stdout
    assert "Authentication failed" in refused and "broker 1 at" not in refused
    assert "cluster.id=chosen" in (data / "data/meta.properties").read_text()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["JKS", "PEM"])
def test_finds_bitnamis_certificates(container, volume, tmp_path, kind):
    certs, ca = volume(), CA(volume("ca"))
    own = ca.issue("kafka", "DNS:localhost,DNS:kafka")
    files = {"keystore.pem": own.certificate, "keystore.key": own.key, "truststore.pem": ca.certificate}
    variables = bitnami_with("SSL") | {"KAFKA_TLS_TYPE": kind}
    if kind == "JKS":
        files["keystore.jks"] = ca.pkcs12(own, "secret")
        trust = {"KAFKA_CFG_SSL_TRUSTSTORE_TYPE": "PEM"}
        trust["KAFKA_CFG_SSL_TRUSTSTORE_LOCATION"] = "/opt/bitnami/kafka/config/certs/kafka.truststore.pem"
        variables |= trust | {"KAFKA_CERTIFICATE_PASSWORD": "secret"}
    for name, source in files.items():
        shutil.copyfile(source, certs / f"kafka.{name}")
    node = container(variables, {"/opt/bitnami/kafka/config/certs": certs}).start()
    tls = f"cd /opt/bitnami/kafka/config/certs; {LIST} -X security.protocol=SSL -X ssl.ca.location=kafka.truststore.pem"
    keys = "-X ssl.certificate.location=kafka.keystore.pem -X ssl.key.location=kafka.keystore.key"
    assert "broker 1 at kafka:9092" in node.run(f"{tls} {keys}")
    assert node.attempt(f"{tls} -m 3").returncode != 0


@pytest.mark.long
@pytest.mark.parametrize(
    "variables, place, log_dir",
    [
        (APACHE, "/tmp/kafka-logs", "."),
        (APACHE | {"KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs"}, "/var/lib/kafka/data", "."),
        (APACHE | {"KAFKA_LOG_DIRS": "/own/logs"}, "/own", "logs"),
        (BITNAMI | {"KAFKA_CFG_LOG_DIRS": "/tmp/logs"}, "/bitnami", "kafka/data"),
        (CONFLUENT, "/var/lib/kafka", "kafka-logs"),
        (ZOOKEEPER, "/kafka", "kafka-logs"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_keeps_records_in_the_mounted_volume(container, volume, variables, place, log_dir):
    data = volume()
    first = container(variables, {place: data} | unnamed(volume, place, "first")).start()
    first.run(WRITE)
    first.remove()
    assert (data / log_dir / "kept-0").is_dir()
    assert container(variables, {place: data} | unnamed(volume, place, "second")).start().run(READ) == "record\n"


def unnamed(volume, place: str, name: str) -> dict[str, Path]:
    """Returns the anonymous volume that the engine adds to a container that has a volume at `place`."""
    return {} if place == "/var/lib/kafka/data" else {"/var/lib/kafka/data": volume(f"{name}/{UNNAMED}")}


@pytest.mark.long
def test_refuses_when_data_is_beside_the_volume(container, volume):
    old = {"/var/lib/kafka/data": volume(UNNAMED)}
    container(BITNAMI, old).start().remove()
    refused = container(BITNAMI, old | {"/bitnami/kafka": volume()}).refusal()
    assert "the data is in /var/lib/kafka/data" in refused and "KAFKA_LOG_DIRS=/bitnami/kafka/data" in refused


@pytest.mark.long
def test_finds_data_in_a_relative_log_directory(container, volume):
    mounts = {"/var/lib/kafka": volume()} | unnamed(volume, "/var/lib/kafka", "first")
    first = container(APACHE | {"KAFKA_LOG_DIRS": "/var/lib/kafka/logs"}, mounts).start()
    first.run(WRITE)
    first.remove()
    second = container(APACHE | {"KAFKA_LOG_DIRS": "logs"}, mounts).start()
    assert 'topic "kept"' in second.run(LIST) and second.run(READ) == "record\n"


@pytest.mark.long
@pytest.mark.parametrize("metadata", [{}, {"KAFKA_METADATA_LOG_DIR": "/own"}], ids=["together", "apart"])
def test_refuses_when_an_edited_file_would_hide_data(container, volume, metadata):
    old = {"/var/lib/kafka/data": volume(UNNAMED), "/own": volume()}
    first = container(APACHE | metadata, old).start()
    first.run(WRITE)
    first.remove()
    second = container(APACHE | metadata, old)
    second.run("echo num.partitions=2 >> /opt/kafka/config/server.properties")
    assert "KAFKA_LOG_DIRS=/var/lib/kafka/data" in second.refusal()
    assert second.start("KAFKA_LOG_DIRS=/var/lib/kafka/data /etc/kafka/docker/run").run(READ) == "record\n"


@pytest.mark.long
def test_refuses_when_only_metadata_is_in_the_volume(container, volume):
    dirs = {"KAFKA_METADATA_LOG_DIR": "/var/lib/kafka/data/metadata", "KAFKA_LOG_DIRS": "/tmp/kafka-logs"}
    node = container(APACHE | dirs, {"/var/lib/kafka/data": volume()})
    assert "the data is in /tmp/kafka-logs" in node.refusal()
    node.start("KAFKA_LOG_DIRS=/var/lib/kafka/data /etc/kafka/docker/run").run(WRITE)


@pytest.mark.long
@pytest.mark.parametrize("memory", ["/tmp", "/tmp/kafka-logs"])
def test_prefers_a_volume_to_a_tmpfs(container, volume, memory):
    data = volume()
    container(APACHE | {"KAFKA_LOG_DIRS": "/tmp/kafka-logs"}, {memory: TMPFS, "/kafka": data}).start().run(WRITE)
    assert (data / "kafka-logs/kept-0").is_dir()


@pytest.mark.long
@pytest.mark.parametrize("place", ["/tmp", "/var/lib/kafka/data"])
def test_prefers_a_volume_to_an_empty_dir(container, volume, place):
    variables = APACHE | {"KAFKA_LOG_DIRS": f"{place}/logs"}
    pod = lambda name: {place: volume(f"pods/{name}/volumes/kubernetes.io~empty-dir/scratch")}
    durable = {"/bitnami/kafka": volume("pods/first/volumes/kubernetes.io~csi/data/mount")}
    first = container(variables, pod("first") | durable).start()
    first.run(WRITE)
    first.remove()
    second = container(variables, pod("second") | durable).start()
    assert 'topic "kept"' in second.run(LIST) and second.run(READ) == "record\n"
    alone = pod("third")
    container(variables, alone).start()
    assert (alone[place] / "logs/meta.properties").exists()


@pytest.mark.long
def test_names_the_cluster_id_of_older_data(container, volume):
    old = {"/var/lib/kafka/data": volume()}
    first = container(APACHE, old).start()
    first.run(WRITE)
    first.remove()
    second = container(APACHE | {"KAFKA_CLUSTER_ID": "chosen"}, old).start()
    assert second.run(READ) == "record\n"
    assert "set CLUSTER_ID=5L6g3nShT-eMCtK--X86sw" in second.log


@pytest.mark.long
def test_skips_a_read_only_mount_without_data(container, volume):
    mounts = {"/kafka:ro": volume(owner=0), "/var/lib/kafka/data": volume(UNNAMED)}
    container(APACHE, mounts).start()
    assert (mounts["/var/lib/kafka/data"] / "meta.properties").exists()


@pytest.mark.long
def test_refuses_a_read_only_mount_with_data(container, volume):
    data = volume()
    container(APACHE, {"/kafka": data}).start().remove()
    assert "without :ro" in container(APACHE, {"/kafka:ro": data}).refusal()


@pytest.mark.long
def test_names_the_remedy_when_a_mount_is_not_for_records(container, volume):
    refused = container(APACHE, {"/kafka": volume(owner=0)}).refusal()
    assert "(:ro)" in refused and "KAFKA_LOG_DIRS" in refused


@pytest.mark.long
def test_names_the_owner_when_it_may_not_write(container, volume):
    assert 'user: "1001"' in container(BITNAMI, {"/bitnami/kafka": volume(owner=1001)}).refusal()


@pytest.mark.long
def test_has_the_commands_of_health_checks_and_init_jobs(container):
    node = container(CONFLUENT)
    assert "not ready" in node.attempt("cub kafka-ready -b kafka:9092 1 0").stdout
    assert node.attempt("pgrep -f kafka.Kafka").returncode == 1
    node.start()
    node.run(f"cub kafka-ready -b kafka:9092 1 30 && kafka-topics {SERVER} --create --topic made")
    assert node.attempt("cub kafka-ready -b kafka:9092 2 0").returncode == 1
    for tool in ("/usr/bin/kafka-topics", "./opt/kafka/bin/kafka-topics.sh", "/opt/bitnami/kafka/bin/kafka-topics.sh"):
        assert node.run(f"{tool} {SERVER} --list") == "made\n"
    assert node.run("pgrep -f kafka.Kafka") == node.run("pgrep -x ottla")
    node.run("echo clientPort=2181 > zookeeper.properties && cub zk-ready localhost:9092/path 5")


@pytest.mark.long
@pytest.mark.parametrize("file, quorum", [("server.properties", "--standalone"), ("kraft/server.properties", "")])
def test_starts_with_kafkas_own_script_and_file(container, file, quorum):
    file = f"/opt/kafka/config/{file}"
    prepare = f"/opt/kafka/bin/kafka-storage.sh format {quorum} -t AAAAAAAAAAAAAAAAAAAAbA -c {file}"
    node = container({}).start(
        f"{prepare} && exec /opt/kafka/bin/kafka-server-start.sh {file} --override num.partitions=2"
    )
    node.run(WRITE)
    assert 'topic "kept" with 2 partitions' in node.run(LIST)


@pytest.mark.long
@pytest.mark.parametrize(
    "address",
    [
        {"KAFKA_ADVERTISED_HOST_NAME": "kafka"},
        {"HOSTNAME_COMMAND": "hostname", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://_{HOSTNAME_COMMAND}:9092"},
    ],
    ids=["name", "command"],
)
def test_obeys_wurstmeisters_host_name_and_topics(container, address):
    # wurstmeister's image ignores a fifth field.
    topics = "orders:3:1, events:1:1:delete:500, state:1:1:compact"
    node = container(ZOOKEEPER | address | {"KAFKA_CREATE_TOPICS": topics}).start("start-kafka.sh")
    until("the last topic", lambda: "Created topic state" in node.log)
    listed = node.run(LIST)
    assert "broker 1 at kafka:9092" in listed and 'topic "orders" with 3 partitions' in listed
    assert 'topic "events"' in listed
    assert "cleanup.policy=compact" in node.run(f"kafka-topics {SERVER} --describe --topic state")


@pytest.mark.long
def test_enforces_acls_with_zookeepers_authorizer(container):
    acls = {
        "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.auth.SimpleAclAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
    }
    node = container(CONFLUENT | acls).start()
    node.run(WRITE)
    node.run(f"kafka-acls {SERVER} --add --allow-principal User:ann --operation Write --topic kept")
    until("a denial", lambda: "authorization failed" in node.attempt(WRITE).stdout)


@pytest.mark.long
def test_starts_with_zookeepers_authorizer_and_authentication(container):
    acls = {
        "KAFKA_CFG_ZOOKEEPER_CONNECT": "zookeeper:2181",
        "KAFKA_CFG_LISTENERS": "SASL_PLAINTEXT://:9092",
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "SASL_PLAINTEXT",
        "KAFKA_CFG_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer",
        "KAFKA_CFG_SUPER_USERS": "User:user;User:other",
        "KAFKA_INTER_BROKER_PASSWORD": "first",
        "KAFKA_CLIENT_USERS": "other",
        "KAFKA_CLIENT_PASSWORDS": "second",
    }
    node = container(acls).start()
    node.run(f"echo '{SCRAM}SCRAM-SHA-256' > /tmp/client")
    node.run(f"kafka-topics {SERVER} --command-config /tmp/client --create --topic made")
