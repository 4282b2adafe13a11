"""A restore neither leaves the cluster open to everyone nor skips input, even if the backup was late or the nodes
differ."""

import shutil
import subprocess

import pytest
from confluent_kafka import TopicPartition

from harness import balancing, settings, tiering
from harness.clients import rdkafka
from harness.nodes import acls, sasl, view
from harness.nodes.broker import Broker
from harness.nodes.mixed import KAFKA_OLD, RELEASE, version
from harness.ports import free_port
from harness.restores import BACKUPS, lose, metric, refusal, restore, until_backed_up, with_metrics
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.share import ShareGroup, delivered

pytestmark = pytest.mark.only("ottla", reason="Kafka has no restore")

HOURLY = {"ottla.remote.backup.interval.ms": "3600000"}
REQUEST_TIMED_OUT, RESOURCE_NOT_FOUND = 7, 91
ANY_ACL = dict.fromkeys(("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"), 1)
ANY_ACL |= dict.fromkeys(("ResourceNameFilter", "PrincipalFilter", "HostFilter"))
GRANT = ("CreateAcls", 3, {"Creations": [acls.acl("read", "topic", "secrets")]})
REVOKE = ("DeleteAcls", 3, {"Filters": [ANY_ACL]})
DELETE_USER = ("AlterUserScramCredentials", 0, {"Deletions": [{"Name": "eve", "Mechanism": 1}]})


def change(node: Broker, request: tuple, port: int | None = None) -> dict:
    """Returns the only result of a change of ACLs or users."""
    with Connection(node, port=port) as connection:
        answer = connection.ask(*request)
    [result] = answer.get("Results") or answer["FilterResults"]
    return result


def wipe(*nodes: Broker) -> None:
    """Wipes the disks without a final backup."""
    for node in nodes:
        node.kill()
    for node in nodes:
        shutil.rmtree(node.data)


def further_broker(new_broker, first: Broker, properties: dict[str, str]) -> Broker:
    """Returns node 2 of the same cluster, not started."""
    voters = {"controller.quorum.voters": first.properties["controller.quorum.voters"]}
    node = new_broker(properties | voters | {"node.id": "2", "process.roles": "broker"})
    node.properties["listeners"] = node.properties["advertised.listeners"]
    node.cluster_id = first.cluster_id
    node.write_config()
    return node


def position(node: Broker, group: str) -> int:
    client = rdkafka.consumer(node.bootstrap, group)
    [found] = rdkafka.once_coordinated(lambda: client.committed([TopicPartition("input", 0)], settings.PATIENCE))
    client.close()
    return found.offset


def tool(node: Broker, line: str) -> subprocess.CompletedProcess:
    command = [*node.binary, *line.split(), "--bootstrap-server", node.bootstrap]
    return subprocess.run(command, capture_output=True, text=True, timeout=2 * settings.PATIENCE)


@pytest.fixture
def restored(new_broker, store) -> Broker:
    """A restored node that starts unknown groups at the log start of `input`."""
    node = new_broker(tiering.properties(store) | BACKUPS | with_metrics()).start()
    tiering.offloaded(node, "input")
    lose(node)
    restore(node, choice=("--unknown-groups", "earliest"))
    return node.start()


def writes_backup(request) -> bool:
    return request.method == "PUT" and "/ottla-backup/" in request.name


@pytest.mark.parametrize(
    "asked", ["writer", *(pytest.param(name, marks=pytest.mark.long) for name in ("controller", "other"))]
)
def test_keeps_revocation_when_lost_right_after_it(new_broker, store, asked):
    common = tiering.properties(store) | BACKUPS | HOURLY | acls.PROPERTIES
    node = new_broker(common | with_metrics()).start()
    tiering.offloaded(node, "input")
    until("the first round", lambda: metric(node, "ottla_backup_timestamp_seconds"))
    nodes = [node, further_broker(new_broker, node, common).start()] if asked == "other" else [node]
    before = set(tiering.matching(store, "ottla-backup/*/metadata.*"))
    assert change(node, GRANT)["ErrorCode"] == 0
    until("the grant in the backup", lambda: set(tiering.matching(store, "ottla-backup/*/metadata.*")) - before)
    assert change(nodes[-1], REVOKE, node.controller_port if asked == "controller" else None)["ErrorCode"] == 0
    wipe(*nodes)
    assert " 0 ACLs" in restore(node, "--dry-run")


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_reports_revocation_when_its_backup_fails(new_broker, proxy, unique):
    closed = acls.PROPERTIES | {"allow.everyone.if.no.acl.found": "false", "super.users": "User:ANONYMOUS"}
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | BACKUPS | closed)
    tiering.offloaded(node.start(), "input")
    sasl.add_scram(rdkafka.admin(node.bootstrap), "eve", "hush", ("SCRAM-SHA-256",))
    with proxy.faulty(Fault.REFUSE, writes_backup):
        assert change(node, GRANT)["ErrorCode"] == 0
        for _ in range(2):
            result = change(node, DELETE_USER)
            assert result["ErrorCode"] == REQUEST_TIMED_OUT and "in force, but not backed up" in result["ErrorMessage"]
            with Connection(node) as connection:
                assert not connection.ask("DescribeUserScramCredentials", 0, {"Users": None})["Results"]
    until("the backup", lambda: change(node, DELETE_USER)["ErrorCode"] == RESOURCE_NOT_FOUND)
    wipe(node)
    assert "1 ACLs, 0 users" in restore(node, "--dry-run")


@pytest.mark.long
def test_refuses_when_another_broker_guarded_more(new_broker, store):
    common = tiering.properties(store) | BACKUPS
    node = new_broker(common | with_metrics()).start()
    tiering.offloaded(node, "input")
    strict = further_broker(new_broker, node, common | acls.PROPERTIES | with_metrics()).start()
    tiering.offloaded(strict, "secrets", replicas=[[2]])
    lose(node, strict)
    assert "authorizer.class.name is not set" in refusal(node, "--dry-run")


@pytest.mark.long
def test_stops_further_node_when_it_is_more_open(new_broker, store):
    node = new_broker(tiering.properties(store) | BACKUPS | acls.PROPERTIES | with_metrics()).start()
    tiering.offloaded(node, "input")
    unreachable = tiering.QUICK | s3.properties(f"http://127.0.0.1:{free_port()}", "cluster")
    further = further_broker(new_broker, node, unreachable)
    # This cluster was not restored, so it accepts any node.
    wipe(further.start())
    until_backed_up(node)
    lose(node)
    restore(node, "--security-reviewed")
    node.start()

    with pytest.raises(AssertionError, match="authorizer.class.name is not set"):
        further.start()
    options = ("--ignore-formatted", "--accept-settings")
    assert further.storage("format", "-c", str(further.config), "-t", node.cluster_id, *options).returncode == 0
    further.start().terminate()
    further_broker(new_broker, node, unreachable | acls.PROPERTIES).start().terminate()

    # Once the settings are forgotten, a new node without an authorizer needs no `--accept-settings`.
    assert balancing.run(node, "forget", "restored-settings", "--yes").status == 0
    further_broker(new_broker, node, unreachable).start()


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_skips_nothing_when_group_began_during_an_outage(new_broker, proxy, unique):
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | BACKUPS | with_metrics())
    tiering.offloaded(node.start(), "input")
    # After two backup rounds, nothing in the bucket hints at a later change.
    until_backed_up(node)
    until_backed_up(node)
    with proxy.faulty(Fault.REFUSE, lambda _: True):
        rdkafka.commit(node.bootstrap, "app", TopicPartition("input", 0, 5))
        wipe(node)

    summary = restore(node, choice=())
    assert position(node.start(), "app") == 0 and "begin at the log starts" in summary
    client = Client(node)
    client.topic_names[client.ask(*requests.metadata(12, "input"))["Topics"][0]["TopicId"]] = "input"
    workers = ShareGroup(client, "workers", {"share.auto.offset.reset": "latest"})
    with client.connection, workers.consumer("input") as session:
        assert session.take(30) == delivered(0, 29)
    assert balancing.run(node, "forget", "unknown-groups", "--yes").status == 0
    until("the end of the choice", lambda: position(node, "new") < 0)


def test_returns_the_same_offsets_without_a_leader(new_broker, store):
    """The restore fixes all offsets, so they depend neither on the form of the request nor on the partition."""
    common = tiering.properties(store) | BACKUPS
    node = new_broker(common | with_metrics()).start()
    tiering.offloaded(node, "input")
    rdkafka.commit(node.bootstrap, "app", TopicPartition("input", 0, 3))
    tiering.delete_records(node, "input", 10)
    lose(node)
    restore(node, "--offsets", "newest", choice=())
    assert [position(node.start(), "app"), position(node, "unknown")] == [10, 10]

    further = further_broker(new_broker, node, common).start()
    tiering.create(further, "offline", {"remote.storage.enable": None}, [[2]])
    further.terminate()
    until("no leader", lambda: view.partitions_by(node, "offline")[0].leader < 0)
    tiering.delete_records(node, "input", 20)
    with Connection(node) as connection:

        def offsets(topics: list[dict] | None) -> list[int]:
            answer = connection.ask("OffsetFetch", 5, {"GroupId": "app", "Topics": topics})
            assert answer["ErrorCode"] == 0, answer
            return [one["CommittedOffset"] for topic in answer["Topics"] for one in topic["Partitions"]]

        assert offsets([{"Name": name, "PartitionIndexes": [0]} for name in ("input", "offline")]) == [10, 0]
        assert offsets(None) == [10]


@pytest.mark.long
def test_console_consumer_skips_nothing_when_unknown(restored):
    options = "--group app --max-messages 1 --timeout-ms 30000 --formatter-property print.offset=true"
    assert tool(restored, f"kafka-console-consumer --topic input {options}").stdout.startswith("Offset:0")


@pytest.mark.long
def test_forgets_earlier_choice_when_restored_again(restored):
    lose(restored)
    restore(restored, choice=("--unknown-groups", "reset"))
    assert position(restored.start(), "new") < 0


@pytest.mark.long
def test_keeps_notes_when_a_tool_writes_all_defaults_back(restored):
    defaults = {"ResourceType": view.BROKER_CONFIGS, "ResourceName": ""}
    with Connection(restored) as connection:
        answer = connection.ask("DescribeConfigs", 4, {"Resources": [defaults | {"ConfigurationKeys": None}]})
        entries = answer["Results"][0]["Configs"]
        assert not any(entry["IsSensitive"] or entry["Name"].startswith("ottla.state.") for entry in entries)
        configs = [{"Name": entry["Name"], "Value": entry["Value"]} for entry in entries]
        answer = connection.ask("AlterConfigs", 2, {"Resources": [defaults | {"Configs": configs}]})
    assert answer["Responses"][0]["ErrorCode"] == 0, answer
    assert position(restored, "app") == 0


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_tool_fails_again_when_denial_is_not_backed_up(new_broker, proxy, unique):
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | BACKUPS | acls.PROPERTIES)
    tiering.offloaded(node.start(), "input")
    deny = "kafka-acls --add --deny-principal User:eve --topic secrets"
    with proxy.faulty(Fault.REFUSE, writes_backup):
        for _ in range(2):
            done = tool(node, deny)
            assert done.returncode == 1 and "not backed up" in done.stdout + done.stderr
    until("the backup", lambda: tool(node, deny).returncode == 0)


@pytest.mark.long
@pytest.mark.heavy
def test_kafka_takes_over_when_the_cluster_was_restored(new_cluster, store):
    overrides = tiering.aiven_properties(store) | BACKUPS | with_metrics()
    node = new_cluster("1", release=RELEASE, overrides=overrides).start().nodes[1]
    tiering.offloaded(node, "input")
    rdkafka.commit(node.bootstrap, "app", TopicPartition("input", 0, 3))
    lose(node)
    restore(node, "--offsets", "newest", choice=())
    node.start().terminate()
    node.become("kafka", version(KAFKA_OLD)).start()
    view.configure(node, view.BROKER_CONFIGS, "", {"log.cleaner.threads": "2"})
    assert position(node, "app") == 3
