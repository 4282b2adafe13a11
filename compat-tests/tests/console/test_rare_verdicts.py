"""Provokes the findings that need a broker with special settings, or a specific failure (docs/diagnosis.md)."""

import itertools
from contextlib import closing

import pytest

from harness import balancing, tiering
from harness.checks.console import commit, create, write
from harness.checks.diagnosis import alerts, check_verdict, eventually, page, until_verdict
from harness.clients import browser
from harness.nodes.acls import acl
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import start_again
from harness.nodes.secure_cluster import USERS
from harness.waiting import until
from harness.wire import idle_members, requests
from harness.wire.connection import Connection
from harness.wire.dead_letters import SUITABLE, TOPIC, idle_group
from harness.wire.groups import Client
from harness.wire.relay import OTTLA_REPORT, Relay
from harness.wire.share import RELEASE, STATE_TOPIC, ShareGroup, ack

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no diagnosis"), pytest.mark.long]

SMALL = idle_members.SHARE_CONFIG | {"offsets.topic.num.partitions": "1"}


def test_knows_no_partitions_when_all_reports_get_lost(new_cluster):
    """The console of a controller reaches the broker at its advertised address."""
    with closing(Relay()) as relay:
        cluster = new_cluster("1+1")
        node, broker = cluster.nodes.values()
        broker.overrides["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{relay.port}"
        browser.with_consoles(cluster).start()
        relay.to(broker)
        until("a healthy cluster", lambda: "is healthy" in browser.request(node, "/")[2])
        relay.lost = OTTLA_REPORT
        for path in ("/", "/brokers"):
            boxes = [(tone, text.split(".")[0]) for tone, text in alerts(node, path)]
            assert boxes == [
                ("bad", "Broker 2 does not answer, but is not fenced"),
                ("warn", "No broker describes the partitions"),
            ]
        assert "<dt>Groups</dt><dd>≥ 0<" in page(node, "/") and "No group is known" in page(node, "/groups")
        # The command also reads the partitions with Kafka's requests.
        status = balancing.run(broker, "status", "--json")
        assert (status.status, [one["kind"] for one in status.json["findings"]]) == (3, ["no answer"])


def test_knows_no_queue_when_its_leader_has_not_seen_it(new_broker):
    broker = new_broker(browser.address() | SMALL).start()
    client, names = Client(broker), (f"workers{number}" for number in itertools.count())
    write(broker, create(broker, "jobs"), [{"value": "x"}] * 3)

    def unseen() -> dict:
        """The leader checks for new share groups periodically, so each attempt uses a new group."""
        idle_group(client.connection, group := next(names), "jobs", {})
        return check_verdict(broker, group, "unknown", "not loaded", "jobs-0")

    queue = eventually(unseen)
    # Creating a partition makes the leader check for share groups.
    create(broker, "other")
    assert until_verdict(broker, queue["group"], "note", "no members")["lag"] == queue["lag"] == 3


def test_names_the_error_when_a_queue_cannot_load(new_cluster):
    cluster = browser.with_consoles(new_cluster("1+2", overrides=balancing.PROPERTIES | SMALL)).start()
    node, keeper = cluster.brokers
    for topic, place in (("__consumer_offsets", node), ("jobs", node), (STATE_TOPIC, keeper)):
        make_topic_at(cluster, topic, {0: [place.number]}, min_insync_replicas="1")
    write(node, "jobs", [{"value": "x"}] * 3)
    client = Client(node)
    client.topic_names[client.ask(*requests.metadata(12, "jobs"))["Topics"][0]["TopicId"]] = "jobs"
    with ShareGroup(client, "workers").consumer("jobs") as worker:
        keeper.terminate()
        until_led(cluster, STATE_TOPIC, 0, -1)
        worker.fetch()
        assert (
            until_verdict(node, "workers", "critical", "state fails", "cannot load its state for jobs-0")["lag"] is None
        )
        start_again(keeper)
        worker.take(3)
        assert worker.acknowledge(ack(0, 2)) == 0
        until_verdict(node, "workers", "good", "finished")


@pytest.mark.parametrize(("budget", "words"), [(2 << 30, "too many wait"), (64 << 20, "the broker's memory")])
def test_names_the_limit_when_too_many_records_wait(new_broker, budget, words):
    broker = new_broker(browser.address() | SMALL | {"ottla.memory.bytes": str(budget)}).start()
    config = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
    group = ShareGroup(Client(broker), "workers", config | {"ottla.share.key.order.enable": "true"})
    # Two keys alternate, so each waiting record needs its own entry.
    write(broker, group.client.create("jobs", 1), [{"key": str(n % 2), "value": "x"} for n in range(80_000)])
    with group.consumer("jobs") as worker:

        def full() -> dict:
            for _ in range(20):
                for offset in worker.poll():
                    worker.acknowledge(ack(offset, offset, RELEASE))
            return check_verdict(broker, "workers", "warning", "queue full", words)

        assert eventually(full)["lag"] == 80_000


@pytest.mark.parametrize(
    ("minutes", "verdict"), [(10, ("warning", "behind", "or ≥ 1")), (0, ("unknown", "age unknown", "35 records"))]
)
def test_knows_a_least_age_when_the_record_is_tiered(new_broker, tmp_path, minutes, verdict):
    """The first local record is `minutes` old. The first unconsumed record is in remote storage, and is much older."""
    broker = new_broker(browser.address() | SMALL | tiering.properties(tmp_path / "bucket")).start()
    tiering.fill(broker, tiering.create(broker, "orders"), 30, timestamp=tiering.minutes_ago(50))
    tiering.fill(broker, "orders", 5, timestamp=tiering.minutes_ago(minutes))
    tiering.until_remote(broker, "orders", 30)
    commit(broker, "readers", "orders", {0: 0})
    member = idle_members.consumer(broker, "readers", "m" * 22, ["orders"])
    idle_members.settle([member], 1)
    found = until_verdict(broker, "readers", *verdict)
    assert (found["lag"], found["lag_ms"]) == (35, None)
    identity, offsets = {"MemberId": "m" * 22, "GenerationIdOrMemberEpoch": member.epoch}, itertools.cycle(range(29))

    def advances() -> dict:
        member.connection.ask(*requests.offset_commit(9, "readers", "orders", next(offsets), **identity))
        return check_verdict(broker, "readers", "note", "backlog")

    eventually(advances)


def test_names_the_permission_when_dead_letters_are_hidden(new_cluster):
    cluster = browser.with_consoles(new_cluster("1", secure=True, overrides=SMALL)).start()
    node, cluster.login = cluster.nodes[1], cluster.auth_of("node")
    with Connection(node) as connection:
        idle_group(connection, "workers", create(node, "jobs"), {TOPIC: "dlq.jobs"})
        write(node, create(node, "dlq.jobs", **SUITABLE), [{"value": "x"}])
        cookie, path = browser.session(node, "eve", USERS["eve"]), "/groups/show?group=workers"
        for kind, name, shown_at, words in (
            ("topic", "jobs", "/", "You may not see the disks and the quorum"),
            ("group", "workers", path, "s dead letters, so their state is unknown"),
            ("cluster", "kafka-cluster", "/", "You may not see some topics"),
            ("topic", "dlq.jobs", path, "With ACLs, you also need Describe on the group ottla-resend.workers"),
            ("group", "ottla-resend.workers", path, "The queue has 1 dead letter"),
        ):
            rule = acl("describe", kind, name, "*") | {"Principal": "User:eve"}
            connection.ask("CreateAcls", 3, {"Creations": [rule]})
            until(words, lambda: words in browser.request(node, shown_at, Cookie=cookie)[2])
