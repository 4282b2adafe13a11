"""Each change made in the console takes effect, and so does the equivalent command that the console shows."""

import re

import pytest
from confluent_kafka import Producer

from harness import tiering
from harness.checks.console import commit, committed, create, offsets, record_at, setting, write
from harness.clients import browser
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-changes")]


@pytest.fixture(params=["button", pytest.param("command", marks=pytest.mark.long)])
def make(request, tab, broker):
    """Submits the open form, which must also write a line to the audit log."""

    def by_button(**fields):
        before = broker.log.count("Changed in the console")
        assert "ottla " in tab.change(**fields)
        assert broker.log.count("Changed in the console") == before + 1

    return by_button if request.param == "button" else tab.by_command


def test_manages_a_topic_when_its_forms_are_used(tab, make, broker, admin, unique):
    name, partitions = unique("a.b"), lambda: len(admin.list_topics().topics[name].partitions)
    similar = create(broker, name.replace(".", "x"))
    tab.open("/topics")
    tab.click("Create a topic")
    make(topic=name, partitions="2", settings="retention.ms=7000s\ncleanup.policy=delete")
    assert partitions() == 2 and setting(admin, "topic", name, "retention.ms") == "7000000"
    tab.open("/topics/grow", topic=name)
    make(partitions="3")
    assert partitions() == 3
    tab.open("/topics/write", topic=name)
    make(key="abc", value="it's $HOME\tnow", headers="a: 1\nb: 2")
    # Java's hash of this key chooses partition 0.
    assert record_at(broker, name, 0) == (b"abc", b"it's $HOME\tnow", [("a", b"1"), ("b", b"2")])
    tab.open("/topics/write", topic=name)
    make(key="abc", tombstone=True)
    assert record_at(broker, name, 1) == (b"abc", None, None)
    tab.open("/topics/purge", topic=name)
    make(confirm=name)
    assert offsets(broker, name) == (2, 2)
    tab.open("/topics/delete", topic=name)
    make(confirm=name)
    assert {name, similar} & admin.list_topics().topics.keys() == {similar}


@pytest.mark.parametrize(
    ("kind", "key", "value"),
    [("topic", "cleanup.policy", "compact,delete"), ("broker", "log.cleaner.backoff.ms", "7000")],
    ids=["topic", "broker"],
)
def test_sets_and_removes_a_value_when_its_form_is_used(tab, make, broker, admin, unique, kind, key, value):
    name = create(broker, unique("topic")) if kind == "topic" else "1"
    before = setting(admin, kind, name, key)
    # Compaction destroys records.
    consent = {"confirm": name} if kind == "topic" else {}
    for fields, expected in (({"value": value} | consent, value), ({"remove": True}, before)):
        tab.open(f"/{kind}s/configs", **{kind: name, "q": key})
        tab.click(f"Change {key}")
        assert "Type: " in tab.text
        make(**fields)
        until("the value", lambda: setting(admin, kind, name, key) == expected)


def test_resets_and_deletes_a_group_when_its_forms_are_used(tab, make, broker, admin, unique):
    name, group = create(broker, unique("topic"), 2, **{"retention.ms": "-1"}), unique("my group")
    write(broker, name, [{"value": "x", "partition": n % 2, "timestamp": 1000 * (n + 1)} for n in range(10)])
    commit(broker, group, name, {0: 1, 1: 2})
    for fields, effect, expected in [
        ({"to": "offset", "at": "4", "partition": "1"}, "skips 2 records", [1, 4]),
        ({"to": "time", "at": "1970-01-01 00:00:06"}, "repeats 2 records", [3, 2]),
        ({"to": "latest"}, "skips 3 records", [5, 5]),
    ]:
        before = committed(broker, group, name, 2)
        tab.open("/groups/reset", group=group)
        tab.fill(**fields)
        tab.until_shown(effect)
        assert committed(broker, group, name, 2) == before
        make(confirm=group)
        assert committed(broker, group, name, 2) == expected
    tab.open("/groups/delete", group=group)
    make(confirm=group)
    assert group not in [one.group_id for one in admin.list_consumer_groups().result().valid]


def test_sets_and_removes_a_quota_when_its_form_is_used(tab, make, broker):
    def quotas() -> list:
        with Connection(broker) as connection:
            entries = connection.ask("DescribeClientQuotas", 1, {})["Entries"]
        return [({(it["EntityType"], it["EntityName"]) for it in one["Entity"]}, one["Values"]) for one in entries]

    tab.open("/access/quotas")
    tab.click("Add a quota")
    make(**{"user": "ann", "client-id": "<default>", "key": "consumer_byte_rate", "value": "5 kB/s"})
    assert quotas() == [({("user", "ann"), ("client-id", None)}, [{"Key": "consumer_byte_rate", "Value": 5000.0}])]
    tab.open("/access/quotas")
    tab.click("Change")
    make(remove=True)
    assert quotas() == []


def test_aborts_a_transaction_when_it_is_open(tab, make, broker, unique):
    name = create(broker, unique("topic"))
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": name})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(name, "x")
    producer.flush()
    tab.open("/transactions")
    assert [(row[0], row[1], row[4]) for row in tab.rows("Open transactions")] == [(name, "Ongoing", f"{name}-0")]
    assert "hangs" not in tab.text and offsets(broker, name) == (0, 0)
    tab.click(f"Abort {name}")
    make(confirm=name)
    until("the end of the transaction", lambda: offsets(broker, name) == (0, 2))


@pytest.mark.parametrize("way", ["change", pytest.param("by_command", marks=pytest.mark.long)])
def test_aborts_a_transaction_when_it_hangs(new_tab, new_broker, way):
    broker = new_broker(browser.address() | {"transaction.partition.verification.enable": "false"}).start()
    header = {"producer_id": 7, "epoch": 0, "sequence": 0, "attributes": 0x10, "timestamp": tiering.minutes_ago(20)}
    name, tab = create(broker, "stuck"), new_tab(broker)
    with Connection(broker) as connection:
        data = [{"Name": name, "PartitionData": [{"Index": 0, "Records": build_batch([b"x"], **header)}]}]
        connection.ask("Produce", 9, {"TransactionalId": "gone", "Acks": -1, "TimeoutMs": 30_000, "TopicData": data})
    tab.open("/transactions")
    assert "A transaction hangs in stuck-0" in tab.text and offsets(broker, name) == (0, 0)
    tab.inspect("transactions")
    tab.click("Abort it")
    getattr(tab, way)(confirm="stuck-0")
    until("the end of the transaction", lambda: offsets(broker, name) == (0, 2))


@pytest.mark.long
def test_changes_nothing_when_the_name_is_not_typed(tab, broker, admin, unique):
    name = create(broker, unique("topic"))
    write(broker, name, [{"value": "x"}])
    commit(broker, name, name, {0: 1})
    for path in ("/topics/purge", "/topics/delete", "/groups/reset", "/groups/delete"):
        tab.open(path, topic=name, group=name)
        tab.submit(confirm=name[:-1])
        assert "nothing was changed" in tab.text
        tab.inspect(path[1:].replace("/", "-"))
    assert offsets(broker, name) == (0, 1) and committed(broker, name, name) == [1]


@pytest.mark.long
def test_keeps_the_form_when_the_cluster_refuses(tab, broker):
    tab.open("/topics/create")
    tab.submit(topic="wide", replicas="3")
    assert re.search("only 1 broker", tab.text) and tab.main.locator("[name=topic]").input_value() == "wide"
    tab.inspect("topics-create")
    tab.change(replicas="1")
    assert re.search(r'Created topic wide.* at 127\.0\.0\.1 with client id "ottla-console"', broker.log)
    tab.inspect("topics-created")


def test_obeys_the_form_when_its_link_has_other_values(tab, broker, unique):
    name = create(broker, unique("topic"))
    tab.open("/topics/write", topic=name, tombstone="on", value="from the link")
    tab.change(tombstone=False, value="typed")
    assert record_at(broker, name, 0) == (None, b"typed", None)


@pytest.mark.long
def test_has_no_serious_violation_when_other_forms_are_open(tab, broker, unique):
    name = create(broker, unique("topic"))
    commit(broker, name, name, {0: 0})
    pages = "/topics/configs /groups/configs /brokers/configs /topics/grow /topics/write /access/set-user"
    for path in (pages + " /access/delete-user /access/set-quota /access/add-acl /transactions/abort").split():
        assert tab.open(path, topic=name, group=name, broker=1, user="ann", id="orders") == 200, path
        tab.inspect(path[1:].replace("/", "-"))
    tab.open("/topics/configs", topic=name)
    tab.click("Change retention.ms")
    tab.inspect("topics-config")
