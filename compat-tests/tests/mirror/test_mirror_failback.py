"""Existing topics follow a source: `--start` keeps a log that agrees, and `--recover` sets aside one that differs."""

import pytest

from harness import mirroring, settings, tiering
from harness.checks import metrics
from harness.clients import rdkafka, registry
from harness.mirroring import (
    ERROR,
    NEEDS_ATTENTION,
    POLICY_VIOLATION,
    Mirror,
    bounds,
    commit,
    filled,
    log_of,
    producer_id,
    until_committed,
    until_copied,
    write,
)
from harness.nodes import view
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.raw import Batch, batches

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
START = ("--start", "--topics", ".*")
COMPACTED = {"cleanup.policy": "compact"}
OFFLOADING = {key: tiering.TIERED[key] for key in ("internal.segment.bytes", "local.retention.bytes")}
#: Settings of a mirror whose new topics are tiered unless they are compacted.
TIERING = {"remote.storage.enable": "true", "topic.properties.exclude": "internal.segment.bytes"}


def strays(broker, topic: str) -> list[Batch]:
    files = sorted(broker.data.glob(f"{topic}-0.*-stray/*.log"))
    return [batch for file in files for batch in batches(file.read_bytes())]


def copied_bytes(broker, mirror: str) -> float:
    return metrics.of(broker)[metrics.sample("ottla_mirror_copied_bytes_total", mirror=mirror)]


def write_keys(leader, topic: str, value: bytes) -> None:
    for key in (b"a", b"b"):
        assert write(leader, topic, value, key=key)[0] == 0


def test_copies_nothing_again_when_a_planned_cutover_is_reversed(pair, tmp_path):
    main, standby = pair(tiering.properties(tmp_path / "main"), tiering.properties(tmp_path / "standby"))
    # The standby has had a producer, as after a smoke test.
    producer_id(standby)
    tiering.offloaded(main, "events")
    write_keys(main, filled(main, "state", 0, COMPACTED), b"main")
    forth = Mirror(main, standby, "forth").create(TIERING)
    until_copied(main, standby, "events")
    tiering.configure(standby, "events", OFFLOADING)
    forth.run("--stop", "--drain")
    tiering.until_remote(standby, "events", tiering.fill(standby, "events", 20) - 10)
    write_keys(standby, "state", b"standby")
    new = log_of(standby, "events")[-4:] + log_of(standby, "state")[-2:]

    back = Mirror(standby, main, "back")
    assert "already has 2 topics: events, state" in back.configure("--create", TIERING)
    assert back.run(*START).count("the logs agree") == 2
    back.run("--stop", "--drain")
    assert copied_bytes(main, "back") == sum(len(batch.data) for batch in new)
    before = copied_bytes(standby, "forth")
    assert forth.run(*START).count("the logs agree") == 2
    for topic in ("events", "state"):
        until_copied(main, standby, topic)
        assert not strays(main, topic) and not strays(standby, topic)
    assert copied_bytes(standby, "forth") == before


def test_copies_on_when_a_rehearsed_cutover_is_undone(pair):
    main, standby = pair()
    producer_id(standby)
    write_keys(main, filled(main, "state", 0, COMPACTED), b"before")
    mirror = Mirror(main, standby).create()
    mirror.run("--stop", "--drain")
    write_keys(main, "state", b"after")
    assert "state: the logs agree" in mirror.run(*START)
    assert len(until_copied(main, standby, "state")) == 4


def test_refuses_to_start_when_a_transaction_is_open(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    mirror.run("--stop")
    client, reports = rdkafka.producer(destination.bootstrap, transactional_id="late"), rdkafka.Deliveries()
    rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
    client.begin_transaction()
    client.produce("orders", b"late", on_delivery=reports)
    reports.wait(client)
    assert "a transaction is open in orders-0. Stop the producers" in mirror.run(*START, code=ERROR)

    rdkafka.repeated(lambda: client.commit_transaction(settings.PATIENCE))
    rdkafka.until_stable(destination.bootstrap, "orders", 1)
    assert "orders: the logs differ" in mirror.run(*START, code=NEEDS_ATTENTION)
    assert write(destination, "orders")[0] == POLICY_VIOLATION
    assert "the source's records may differ" in mirror.run("--stop")
    assert tiering.consume(destination, "orders")[10:] == [(10, b"late")]
    assert write(destination, "orders") == (0, 12)


@pytest.mark.long
def test_sets_topics_aside_on_all_replicas_when_one_is_offline(new_broker, new_cluster, tmp_path):
    store = tmp_path / "store"
    overrides = tiering.properties(store) | mirroring.SMALL | {"ottla.remote.delete.grace.ms": "3600000"}
    main = new_cluster("3", overrides=overrides | {"ottla.balance.enable": "false"}).start()
    standby = new_broker(mirroring.properties()).start()
    leader, follower, offline = main.brokers
    replicas = [[node.number for node in main.brokers]]
    local = {"min.insync.replicas": "2"}
    tiering.offloaded(leader, "events", local, replicas=replicas)
    assert tiering.try_create(leader, "state", COMPACTED | local, replicas)["ErrorCode"] == 0
    tiering.until_served(leader, "state")
    write_keys(leader, "state", b"shared")
    forth = Mirror(main, standby).create({"replication.factor": "1"})
    for topic in ("events", "state"):
        until_copied(leader, standby, topic)
    forth.run("--stop")

    # Both clusters write, and some of the main cluster's own records are only in its bucket.
    tiering.until_remote(leader, "events", tiering.fill(leader, "events", 25, size=101) - 10)
    write_keys(leader, "state", b"lost")
    lost = {topic: log_of(leader, topic)[-1] for topic in ("events", "state")}
    tiering.fill(standby, "events", 10)
    write_keys(standby, "state", b"kept")
    commit(standby, "readers", "events", 40)
    objects = tiering.matching(store, "**/events-*/**/*.log")
    assert objects and offline.terminate() == 0

    back = Mirror(standby, leader, "back").create(TIERING)
    assert back.run(*START, code=NEEDS_ATTENTION).count("the logs differ") == 2
    assert "Set aside 2 topics" in back.run("--recover")
    assert "Nothing was changed" in back.run("--recover")
    follower.kill()
    follower.start()
    back.until_partition("events", state="MIRRORING", offset=45)
    back.run("--stop", "--drain")
    back.run("--delete")
    offline.start()

    for topic, batch in lost.items():
        for node in main.brokers:
            until(f"the stray log of {topic} on {node}", lambda: batch in strays(node, topic))
            until(f"the new replica of {topic} on {node}", lambda: node.segments(topic))
        [serving] = until("the leader", lambda: [node for node in main.brokers if bounds(node, topic)])
        until_copied(standby, serving, topic)
        assert view.config_by(leader, view.TOPIC_CONFIGS, topic, "min.insync.replicas") == "2"
    assert view.config_by(leader, view.TOPIC_CONFIGS, "events", "remote.storage.enable") == "true"
    assert all(file.exists() for file in objects)
    until("the offset", lambda: (40, "") in [mirroring.committed(node, "readers", "events") for node in main.brokers])


def forked(pair, config: dict[str, str] | None = None, topics: tuple[str, ...] = ("orders",)) -> tuple:
    """Returns two clusters that share ten records per topic, after a cutover, and the mirror for the failback."""
    main, standby = pair()
    for topic in topics:
        filled(main, topic)
    forth = Mirror(main, standby).create()
    for topic in topics:
        until_copied(main, standby, topic)
    forth.run("--stop")
    return main, standby, Mirror(standby, main, "back").create(config)


@pytest.mark.parametrize("remedy", ["reset", pytest.param("accept", marks=pytest.mark.long)])
def test_refuses_the_cutover_when_a_group_may_have_lost_its_output(pair, remedy):
    main, standby, back = forked(pair, topics=("orders", "invoices"))
    # The standby never sees this group, nor its output.
    tiering.fill(main, "invoices", 5, size=50)
    commit(main, "billing", "orders", 10)
    output = back.run(*START, code=NEEDS_ATTENTION)
    assert "orders: the logs agree" in output and "invoices: the logs differ" in output
    back.run("--recover")
    until_copied(standby, main, "invoices")
    assert '"billing" has offsets from before the failback' in back.run("--stop", "--drain", code=ERROR)
    assert write(main, "orders")[0] == POLICY_VIOLATION

    if remedy == "reset":
        commit(main, "billing", "orders", 5)
        back.run("--stop", "--drain")
    else:
        back.run("--stop", "--drain", "--accept", "groups")
    until_committed(main, "billing", "orders", 5 if remedy == "reset" else 10)


@pytest.mark.long
def test_keeps_a_group_that_the_source_lacks_when_all_logs_agree(pair):
    main, _, back = forked(pair)
    commit(main, "readers", "orders", 10)
    back.run(*START)
    back.run("--stop", "--drain")
    until_committed(main, "readers", "orders", 10)


@pytest.mark.long
def test_sets_own_records_aside_when_the_source_has_deleted_their_offsets(pair):
    main, standby, back = forked(pair, {"topic.properties.exclude": "retention.ms"})
    commit(main, "readers", "orders", tiering.fill(main, "orders", 5, size=50))
    own = log_of(main, "orders")
    tiering.fill(standby, "orders", 20)
    tiering.delete_records(standby, "orders", 20)
    commit(standby, "readers", "orders", 25)
    assert "orders: the logs differ" in back.run(*START, code=NEEDS_ATTENTION)
    back.run("--recover")
    until_copied(standby, main, "orders")
    until_committed(main, "readers", "orders", 25)
    assert strays(main, "orders") == own


@pytest.mark.long
def test_copies_anew_when_this_cluster_has_deleted_the_fork(pair):
    main, standby, back = forked(pair)
    tiering.fill(main, "orders", 15, size=50)
    tiering.delete_records(main, "orders", 20)
    tiering.fill(standby, "orders", 20)
    assert "orders: the logs differ" in back.run(*START, code=NEEDS_ATTENTION)
    back.run("--recover")
    until_copied(standby, main, "orders")


@pytest.mark.long
def test_needs_no_consent_when_this_cluster_has_no_records(pair):
    main, standby, back = forked(pair)
    tiering.delete_records(main, "orders", 10)
    tiering.delete_records(standby, "orders", tiering.fill(standby, "orders", 10))
    assert "orders: the logs agree" in back.run(*START)
    tiering.fill(standby, "orders", 5)
    until_copied(standby, main, "orders")


@pytest.mark.long
def test_starts_the_others_when_a_partition_is_offline(new_broker, new_cluster):
    source = new_broker(mirroring.properties()).start()
    cluster = new_cluster("1+2", overrides={"offsets.topic.num.partitions": "1"}).start()
    filled(source, "orders", partitions=2)
    Mirror(source, cluster).create({"replication.factor": "1"}).run("--stop", "--drain")
    [online] = [node for node in cluster.brokers if bounds(node, "orders")]
    [offline] = [node for node in cluster.brokers if node is not online]
    assert offline.terminate() == 0
    tiering.fill(source, "orders", 5)
    output = Mirror(source, online).run(*START, "--timeout", "1", code=NEEDS_ATTENTION)
    assert "orders: the logs are not compared yet" in output and "orders-1: it has no leader" in output
    until_copied(source, online, "orders")


@pytest.mark.long
def test_serves_the_sources_schemas_when_its_own_are_set_aside(pair):
    source, destination = pair(registry.address(), registry.address())
    old, new = registry.Api(source), registry.Api(destination)
    first = old.register("first", registry.record("First"))
    new.register("own", registry.record("Own"))
    mirror = Mirror(source, destination).create()
    mirror.run(*START, code=NEEDS_ATTENTION)
    mirror.run("--recover")
    until("the copied subjects", lambda: new.answered("GET", "/subjects").body == ["first"])
    assert new.name_of(first) == "First" and strays(destination, registry.TOPIC)
    assert "schemas are lost" not in destination.log


def test_takes_over_an_empty_topic_when_it_fits_the_source(pair):
    source, destination = pair()
    for topic, (count, partitions) in {"empty": (0, 1), "wider": (0, 2), "used": (1, 1)}.items():
        filled(source, topic)
        filled(destination, topic, count, partitions=partitions)
    output = Mirror(source, destination).configure("--create")
    assert "are now mirror topics: empty." in output and "already has 2 topics: used, wider." in output
    assert "error" not in output
    until_copied(source, destination, "empty")
    assert [write(destination, topic)[0] for topic in ("empty", "wider", "used")] == [POLICY_VIOLATION, 0, 0]


def test_pauses_a_topic_when_it_is_excluded_later(pair):
    source, destination = pair()
    for topic in ("orders", "heartbeats"):
        filled(source, topic)
    mirror = Mirror(source, destination).create()
    excluding = {"topics.exclude": "__.*,heartbeats"}
    mirror.configure("--alter", excluding)
    mirror.until_partition("heartbeats", state="PAUSED")
    mirror.configure("--alter")
    tiering.fill(source, "heartbeats", 5)
    copy = until_copied(source, destination, "heartbeats")

    mirror.configure("--alter", excluding)
    assert "Resumed 1 topic." in mirror.run("--resume")
    mirror.until_partition("heartbeats", state="PAUSED")
    tiering.fill(source, "heartbeats", 5)
    assert write(destination, "heartbeats")[0] == POLICY_VIOLATION
    assert "heartbeats" in mirror.run("--stop", "--drain")
    assert log_of(destination, "heartbeats") == copy
    mirror.run("--delete")
    Client(destination).catch_up()
    assert write(destination, "heartbeats") == (0, 15)
