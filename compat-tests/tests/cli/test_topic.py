"""`ottla topic`: the subcommands that manage topics."""

import time

from harness import settings
from harness.cli import Ottla
from harness.clients import rdkafka
from harness.waiting import until

HOUR_MS = 3_600_000
LIST_OFFSETS = b"\0\2"


def fill(broker, name: str, partition: int = 0) -> None:
    """Writes three records that are two hours old, and two new ones."""
    now = int(time.time() * 1000)
    times = [now - 2 * HOUR_MS] * 3 + [now] * 2
    rdkafka.produce(broker.bootstrap, name, [{"value": "x", "partition": partition, "timestamp": at} for at in times])


def described(ottla, name: str) -> dict:
    """Returns the description of a topic, or an empty one. Kafka's brokers learn of a change after its response."""
    found = ottla.json("topic", "describe", name, code=None)
    return {"partitions": [], "configs": {}} | found


def starts(ottla, name: str) -> list[int]:
    return [partition["start_offset"] for partition in described(ottla, name)["partitions"]]


def test_creates_lists_and_describes_a_topic(ottla, broker, unique):
    name = unique("orders")
    ottla.run("topic", "create", name, "-p", 2, "-r", 1, "-c", "retention.ms=7d", "-c", "retention.bytes=10GiB")
    until("the partitions", lambda: starts(ottla, name) == [0, 0])
    fill(broker, name, 1)
    assert {"topic": name, "partition_count": 2, "replication_factor": 1} in ottla.json("topics", "ls")
    assert [name, "2", "1"] in [line.split() for line in ottla.run("topic", "list").stdout.splitlines()]
    topic = described(ottla, name)
    assert topic["configs"] == {"retention.ms": "604800000", "retention.bytes": str(10 << 30)}
    second = {"partition": 1, "leader": 1, "replicas": [1], "isr": [1], "start_offset": 0, "end_offset": 5}
    assert topic["partitions"][1] == second
    text = ottla.run("topic", "describe", name).stdout
    assert "2 partitions and 5 records" in text and "10 GiB" in text and "cleanup.policy" not in text
    assert ottla.json("topic", "describe", name, "--all-configs")["configs"]["cleanup.policy"] == "delete"
    assert "--if-not-exists" in ottla.error("topic", "create", name)
    assert ottla.json("topic", "create", name, "--if-not-exists") == [{"topic": name, "created": False}]


def test_names_the_remedy_when_a_name_or_a_setting_is_wrong(ottla, topic, unique):
    name = topic(name=unique("misspelled") + "-topic")
    assert f"Did you mean {name}?" in ottla.error("topic", "describe", name[:-1])
    assert "ottla topic list" in ottla.error("topic", "delete", "nothing-like-any-other-name", "--yes")
    assert name[:-1] not in ottla.run("topic", "list").stdout.split()
    assert "Did you mean retention.ms?" in ottla.error("topic", "alter", name, "-c", "retension.ms=1d", code=2)
    assert "7d, 12h" in ottla.error("topic", "alter", name, "-c", "retention.ms=7GB", code=2)
    assert "Lower --replication-factor" in ottla.error("topic", "create", unique("wide"), "-r", 99)
    assert "--all-configs" in ottla.error("topic", "create", unique("unknown"), "-c", "retention=7d")
    assert "KEY=VALUE" in ottla.error("topic", "create", "a", "-c", "retention.ms", code=2)
    assert "--partitions" in ottla.error("topic", "alter", name, code=2)
    assert "cleanup.policy" in ottla.error("topic", "alter", name, "-c", "cleanup.policy=shred")
    assert "\x1b" not in ottla.error("topic", "create", "\x1b[2J")
    assert "from 0 to 0" in ottla.error("topic", "trim", name, "--all", "-p", 1)


def test_asks_before_a_setting_deletes_records(ottla, broker, topic):
    name = topic(config={"retention.ms": str(24 * HOUR_MS)})
    fill(broker, name)

    def has(configs: dict[str, str]) -> None:
        until(f"the settings {configs}", lambda: described(ottla, name)["configs"] == configs)

    ottla.run("topic", "alter", name, "-c", "retention.ms=30d")
    has({"retention.ms": str(720 * HOUR_MS)})
    shorter = ("topic", "alter", name, "-c", "retention.ms=1h")
    refused = ottla.run(*shorter, code=1)
    assert "30 d -> 1 h" in refused.stdout and "3 of 5 records" in refused.stdout and "--yes" in refused.stderr
    assert ottla.json(*shorter, "--dry-run", "--yes")["applied"] is False
    assert ottla.on_terminal(*shorter, answers=[("[y/N]", "")])[0] == 1
    # The inherited retention is shorter, too.
    assert "30 d -> 7 d" in ottla.run("topic", "alter", name, "--delete-config", "retention.ms", code=1).stdout
    has({"retention.ms": str(720 * HOUR_MS)})
    assert ottla.on_terminal(*shorter, answers=[("[y/N]", "y")])[0] == 0
    has({"retention.ms": str(HOUR_MS)})
    ottla.run("topic", "alter", name, "--delete-config", "retention.ms")
    has({})


def test_asks_before_more_partitions_reorder_keys(ottla, broker, topic):
    name = topic()
    ottla.run("topic", "alter", name, "--partitions", 2)
    until("two partitions", lambda: starts(ottla, name) == [0, 0])
    fill(broker, name)
    assert "50 % of the keys" in ottla.run("topic", "alter", name, "-p", 4, code=1).stdout
    assert "none can be removed" in ottla.error("topic", "alter", name, "-p", 1)
    ottla.run("topic", "alter", name, "-p", 4, "--yes")
    until("four partitions", lambda: len(starts(ottla, name)) == 4)


def test_trims_by_time_by_offset_and_completely(ottla, broker, topic):
    name = topic(partitions=2)
    fill(broker, name, 0)
    fill(broker, name, 1)
    preview = ottla.json("topic", "trim", name, "--before", "1h", "--dry-run")
    assert [partition["record_count"] for partition in preview["partitions"]] == [3, 3]
    assert "--yes" in ottla.error("topic", "trim", name, "--all")
    assert starts(ottla, name) == [0, 0]
    ottla.run("topic", "trim", name, "--before-offset", 1, "--partition", 1, "--yes")
    assert starts(ottla, name) == [0, 1]
    assert "Deleted 5 records" in ottla.run("topic", "trim", name, "--before", "1h", "--yes").stdout
    assert starts(ottla, name) == [3, 3]
    ottla.run("topic", "trim", name, "--all", "--yes")
    assert starts(ottla, name) == [5, 5]
    compacted = topic(config={"cleanup.policy": "compact"})
    assert "cleanup.policy" in ottla.error("topic", "trim", compacted, "--all", "--yes")


def test_keeps_new_records_when_they_arrive_during_a_trim(relayed):
    broker, relay = relayed
    ottla, name, lookups = Ottla(broker.bootstrap), rdkafka.create_topic(broker.bootstrap, "trimmed"), []
    ottla.run("topic", "produce", name, "--format", "%T %v", input=f"{int(time.time() * 1000) - 2 * HOUR_MS} old")

    def write_between_lookups(request: bytes) -> None:
        if request.startswith(LIST_OFFSETS):
            if lookups:
                ottla.run("topic", "produce", name, "new")
            lookups.append(request)

    relay.inspect = write_between_lookups
    ottla.run("topic", "trim", name, "--before", "1h", "--yes")
    relay.inspect = lambda request: None
    assert len(lookups) > 1 and ottla.run("topic", "consume", name).stdout == "new\n" * (len(lookups) - 1)


def test_previews_the_loss_before_it_deletes_topics(ottla, broker, topic, unique):
    first, second, group = topic(), topic(), unique("group")
    hostile = f"{group}\x1b[2J"
    fill(broker, first)
    rdkafka.commit(broker.bootstrap, hostile, rdkafka.TopicPartition(first, 0, 1))
    preview = lambda: ottla.run("topic", "delete", first, second, "--dry-run").stdout
    assert f"{first} with 5 records" in preview()
    if settings.TARGET == "ottla":
        until("the group in the preview", lambda: rf"{group}\x1b[2J (4)" in preview())
    ottla.error("topic", "delete", first, "a-topic-that-does-not-exist", "--yes")
    assert starts(ottla, first) == [0]
    assert ottla.on_terminal("topic", "rm", first, second, answers=[("Delete 2 topics?", "yes")])[0] == 0
    until("the deletion", lambda: not {first, second} & {it["topic"] for it in ottla.json("topic", "list")})
