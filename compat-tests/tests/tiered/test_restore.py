"""`ottla storage restore`: all disks are lost, and only remote storage is left."""

import json
import shutil
import subprocess
import time

import pytest
from confluent_kafka import TopicPartition

from harness import owners, settings, tiering
from harness.clients import rdkafka
from harness.nodes import acls, sasl, view, voters
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.restores import BACKUPS, lose, metric, refusal, restore, with_metrics
from harness.stores import s3
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.markers import UNVERIFIED

pytestmark = pytest.mark.only("ottla", reason="Kafka has no restore")


@pytest.fixture
def node(new_broker, store) -> Broker:
    """A broker with backups, not started."""
    return new_broker(tiering.properties(store) | BACKUPS | UNVERIFIED | with_metrics())


def contents(directory) -> dict:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def committed(bootstrap: str, group: str, topic: str) -> int:
    client = rdkafka.consumer(bootstrap, group)
    [found] = rdkafka.once_coordinated(lambda: client.committed([TopicPartition(topic, 0)], settings.PATIENCE))
    client.close()
    return found.offset


def records(*ranges: range) -> list[tuple[int, bytes]]:
    return [(at, tiering.value(at)) for offsets in ranges for at in offsets]


def test_restores_records_and_offsets_twice(node, store):
    node.start()
    history = tiering.History(node, tiering.create(node, "orders"))
    history.fill(20)
    history.write(7)
    history.fill(10)
    # The marker is in the active segment, which is not uploaded.
    history.end(7, commit=False)
    tiering.until_remote(node, "orders", 30)
    tiering.delete_records(node, "orders", 15)
    tiering.until_segments(store, "orders", [10, 20])
    tiering.fill(node, rdkafka.create_topic(node.bootstrap, "plain"), 5)
    rdkafka.commit(node.bootstrap, "slow", TopicPartition("orders", 0, 17), TopicPartition("plain", 0, 3))
    rdkafka.commit(node.bootstrap, "fast", TopicPartition("orders", 0, 35))
    lose(node)

    before = contents(store)
    assert "orders-0: offsets 15 to 29" in restore(node, "--dry-run", "--offsets", "newest")
    assert contents(store) == before and not node.data.exists()
    summary = restore(node, "--offsets", "newest")
    assert "2 groups, 3 offsets" in summary and "which start empty: plain" in summary, summary
    after = contents(store)
    own = store / "ottla-backup" / json.loads(after.pop(store / "ottla-owner" / "claim-2"))["incarnation"]
    assert {path: data for path, data in after.items() if path.parent != own} == before
    assert f"cluster.id={node.cluster_id}" in (node.data / "meta.properties").read_text()
    node.start()
    assert tiering.consume(node, "orders") == records(range(15, 20), range(25, 30))
    assert tiering.consume(node, "orders", isolation="read_uncommitted") == records(range(15, 30))
    assert [committed(node.bootstrap, group, "orders") for group in ("slow", "fast")] == [17, 30]
    assert committed(node.bootstrap, "slow", "plain") == 0 and tiering.fill(node, "plain", 5) == 5
    assert "has lost records" not in node.log

    # Offset 30 has the marker that the restore has written.
    assert tiering.fill(node, "orders", 35) == 66
    tiering.until_remote(node, "orders", 45)
    lose(node)
    restore(node, "--offsets", "newest")
    tiering.until_served(node.start(), "orders")
    end = tiering.offset(node, "orders", tiering.LATEST)
    assert end >= 45 and tiering.consume(node, "orders") == records(range(15, 20), range(25, 30), range(31, end))
    assert committed(node.bootstrap, "slow", "orders") == 17


def test_restores_configs_acls_and_users(node):
    secure = f"{node.host}:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += f",SASL://{secure}"
    node.properties["listener.security.protocol.map"] += ",SASL:SASL_PLAINTEXT"
    node.properties |= acls.PROPERTIES | sasl.listener("SASL", ("", ""), {}, sasl.SCRAM)
    node.write_config()
    node.start()
    tiering.offloaded(node, "orders", {"max.message.bytes": "4321"})
    view.configure(node, view.BROKER_CONFIGS, "", {"min.insync.replicas": "2"})
    sasl.add_scram(rdkafka.admin(node.bootstrap), "ann", "secret")
    acls.protect(node)
    lose(node)

    assert f"{len(acls.KINDS)} ACLs, 1 users" in restore(node, "--security-reviewed")
    node.start()
    assert view.config_by(node, view.TOPIC_CONFIGS, "orders", "max.message.bytes") == "4321"
    assert view.config_by(node, view.TOPIC_CONFIGS, "orders", "min.insync.replicas") == "2"
    with acls.stranger(node) as stranger:
        assert acls.denials(stranger.ask("DescribeLogDirs", 4, {}))
    ann = rdkafka.admin(secure, sasl.librdkafka("SCRAM-SHA-512", "ann", "secret"))
    assert ann.list_topics(timeout=settings.PATIENCE).cluster_id == node.cluster_id


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_restores_settings_from_s3_with_variables(new_broker, proxy, unique):
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | BACKUPS | with_metrics())
    tiering.offloaded(node.start(), "orders")
    # The resource types of groups and of client metrics.
    configs = [(32, "group", "consumer.session.timeout.ms", "50000"), (16, "all", "interval.ms", "4321")]
    for kind, name, key, value in configs:
        view.configure(node, kind, name, {key: value})
    ann, rate = [{"EntityType": "user", "EntityName": "ann"}], {"Key": "producer_byte_rate", "Value": 1234.0}

    def ask(api: str, version: int, body: dict) -> dict:
        with Connection(node) as connection:
            return connection.ask(api, version, body)

    def level() -> int:
        features = ask("ApiVersions", 3, {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"})
        return {one["Name"]: one["MaxVersionLevel"] for one in features["FinalizedFeatures"]}["transaction.version"]

    def producer_id() -> int:
        init = lambda: ask("InitProducerId", 1, {"TransactionalId": None})
        return until("a producer id", lambda: (found := init())["ErrorCode"] == 0 and found)["ProducerId"]

    ask("AlterClientQuotas", 1, {"Entries": [{"Entity": ann, "Ops": [rate]}]})
    assert level() == 2
    downgrade = {"Feature": "transaction.version", "MaxVersionLevel": 1, "UpgradeType": 2}
    ask("UpdateFeatures", 1, {"FeatureUpdates": [downgrade]})
    until("the lower level", lambda: level() == 1)
    old_id = producer_id()
    lose(node)

    variables = {f"KAFKA_{key.upper().replace('.', '_')}": value for key, value in node.properties.items()}
    command = [*node.binary, "storage", "restore"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=settings.PATIENCE)
    assert done.returncode == 0, done.stderr
    tiering.check(node.start(), "orders", 0, 30)
    assert [view.config_by(node, *config[:3]) for config in configs] == [config[3] for config in configs]
    [quota] = ask("DescribeClientQuotas", 1, {"Components": []})["Entries"]
    assert (quota["Entity"], quota["Values"]) == (ann, [rate])
    assert level() == 1 and producer_id() > old_id + 100_000


@pytest.mark.long
def test_prints_summary_when_the_cluster_still_runs(node):
    tiering.offloaded(node.start(), "orders")
    dry_run = lambda: node.storage("restore", "-c", str(node.config), "--dry-run")
    until("a summary", lambda: (done := dry_run()).returncode == 0 and "orders-0: offsets 0 to 29" in done.stdout)
    tiering.check(node, "orders", 0, tiering.fill(node, "orders", 5))


def test_restores_quiet_partition_when_delay_is_bounded(node):
    node.properties["ottla.remote.copy.max.delay.ms"] = "200"
    node.write_config()
    node.start()
    tiering.fill(node, tiering.create(node, "quiet"), 5)
    tiering.until_offset(node, "quiet", tiering.LAST_TIERED, 4)
    lose(node)
    restore(node)
    tiering.check(node.start(), "quiet", 0, 5)


def test_starts_over_when_the_restore_was_killed(node):
    tiering.offloaded(node.start(), "orders")
    lose(node)
    marker, stage = node.data / "restore-in-progress", node.data / ".restore"

    def killed_halfway() -> bool:
        shutil.rmtree(node.data, ignore_errors=True)
        command = [*node.binary, "storage", "restore", "-c", str(node.config)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            while process.poll() is None and not (stage / "orders-0").exists():
                time.sleep(0.0005)
            process.kill()
        return marker.exists()

    until("a kill during the restore", killed_halfway)
    command = [*node.command(), "--auto-format"]
    started = subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE)
    assert started.returncode == 1 and "unfinished restore" in started.stdout + started.stderr
    restore(node)
    tiering.check(node.start(), "orders", 0, 30)


def test_names_corruption_and_needs_consent(node, store):
    tiering.offloaded(node.start(), "orders")
    tiering.offloaded(node, "short")
    lose(node)
    manifest = [file for file in tiering.objects(store, "orders") if file.suffix == ".rsm-manifest"][1]
    manifest.write_text("{")
    log = [file for file in tiering.objects(store, "short") if file.suffix == ".log"][-1]
    log.write_bytes(log.read_bytes()[:-1])

    problem = refusal(node)
    assert manifest.name in problem and "orders-0 has no segment for offsets 10 to 19" in problem, problem
    assert f"{log.name} has {tiering.SEGMENT_BYTES - 1} bytes" in problem and not node.data.exists()
    assert restore(node, "--accept-corruption").count("CORRUPT OR MISSING") == 3
    tiering.check(node.start(), "short", 0, 20)
    tiering.delete_records(node, "orders", 20)
    tiering.check(node, "orders", 20, 30)
    tiering.until_remote(node, "short", tiering.fill(node, "short", 25) - 5)
    tiering.let_tasks_run(node, "short")
    assert log.exists(), "the operator may still want to save its records"


def test_refuses_when_a_restore_could_do_harm(node, store):
    assert "has no backup" in refusal(node)
    tiering.offloaded(node.start(), "orders")
    assert "in use" in refusal(node)
    lose(node)
    [backup] = (store / "ottla-backup").iterdir()
    assert "does not name this node" in refusal(node, "--brokers", "2,3")

    # An empty cluster with the same id claims the bucket by mistake. It must not replace the backup, and a restore must
    # not choose it.
    tiering.fill(node, tiering.create(node.start(), "mistake"), 35)
    until("the refusal of the bucket", lambda: metric(node, "ottla_remote_not_owner"))
    assert owners.claim(node).returncode == 0
    tiering.until_remote(node, "mistake", 30)
    lose(node)
    assert f"--from {backup.name}" in refusal(node)
    assert "does not list as tiered: mistake-" in restore(node, "--from", backup.name)
    assert "already formatted" in refusal(node, "--from", backup.name)
    tiering.check(node.start(), "orders", 0, 30)

    node.properties["controller.quorum.voters"] += ",2@127.0.0.1:1"
    node.write_config()
    assert "only voter" in refusal(node)
    node.terminate()
    assert "orders-0: offsets 0 to 29" in restore(node, "--dry-run", "--from", backup.name)


@pytest.mark.long
def test_restores_three_nodes_with_all_replicas(new_cluster, store):
    cluster = new_cluster("3", quorum="dynamic", overrides=tiering.properties(store, 3) | BACKUPS)
    first, *others = cluster.brokers
    for one in cluster.brokers:
        one.overrides |= with_metrics()
        one.configure()
    cluster.start()
    tiering.offloaded(first, "orders", replicas=[[1, 2, 3]])
    rdkafka.commit(cluster.bootstrap, "group", TopicPartition("orders", 0, 17))
    lose(*cluster.brokers)

    restore(first, "--brokers", "1,2,3", "--offsets", "newest")
    tiering.check(first.start(), "orders", 0, 30)
    cluster.initial = []
    cluster.start()
    for one in others:
        identity = (one.data / "meta.properties").read_text()
        one.directory_id = identity.partition("directory.id=")[2].split()[0]
        voters.add(cluster, one)
    for topic, count in [("orders", 1), ("__consumer_offsets", 2), (tiering.METADATA_TOPIC, 3)]:
        view.until_whole(cluster, topic, count)

    first.kill()

    def new_leader():
        return next((one for one in others if tiering.offset(one, "orders", tiering.LATEST) is not None), None)

    leader = until("another leader", new_leader)
    tiering.check(leader, "orders", 0, tiering.fill(leader, "orders", 5))
    assert committed(leader.bootstrap, "group", "orders") == 17
