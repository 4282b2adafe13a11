"""`ottla group`, with each type of group."""

import time

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.waiting import until
from harness.wire.groups import Client, Group
from harness.wire.members import Classic, Consumer, Streams

IS_OTTLA = settings.TARGET == "ottla"


@pytest.fixture
def group(broker, unique):
    client = Client(broker)
    yield Group(client, unique("billing") + "-group")
    client.connection.close()


@pytest.fixture
def orders(broker, topic) -> str:
    """A topic with two partitions, each with six records that are two hours old and four new ones."""
    name, now = topic(partitions=2), int(time.time() * 1000)
    times = [now - 7_200_000] * 6 + [now] * 4
    records = [{"value": "x", "partition": index, "timestamp": at} for index in (0, 1) for at in times]
    rdkafka.produce(broker.bootstrap, name, records)
    return name


def describe(ottla, name: str) -> dict:
    return ottla.json("group", "describe", name, code=None)


@pytest.mark.parametrize("kind", ["classic", "consumer", "streams"])
def test_shows_members_lag_and_diagnosis(ottla, group, orders, kind):
    assert [group.commit((orders, index), offset) for index, offset in ((0, 3), (1, 10))] == [0, 0]
    group.client.topic_names[ottla.json("topic", "describe", orders)["topic_id"]] = orders
    if kind == "classic":
        member = Classic(group, orders).join()
    else:
        member = {"consumer": Consumer, "streams": Streams}[kind](group, "a", [orders]).join()
    until("the assignment", lambda: (member.beat(), len(member.owned) == 2)[1])
    member.beat()
    found = describe(ottla, group.name)
    assert (found["type"], found["state"], found["member_count"], found["lag"]) == (kind, "Stable", 1, 7)
    assert [(it["offset"], it["end_offset"], it["lag"]) for it in found["partitions"]] == [(3, 10, 7), (10, 10, 0)]
    [assignment] = found["members"]
    assert sorted((it["topic"], it["partition"]) for it in assignment["partitions"]) == [(orders, 0), (orders, 1)]
    assert found["partitions"][0]["client_id"] == assignment["client_id"]
    [listed] = [it for it in ottla.json("groups", "ls") if it["group"] == group.name]
    assert (listed["type"], listed["lag"]) == (kind, 7) and bool(listed["verdict"]) == IS_OTTLA
    for change in (("reset-offsets", group.name, "--to-start"), ("delete", group.name)):
        assert "Stop the group's members" in ottla.error("group", *change, "--yes")
    assert "Stop the group's members" in ottla.error("group", "delete-offsets", group.name, "-t", orders, "--yes")
    member.leave()
    ottla.run("group", "reset-offsets", group.name, "--to-end", "--yes")
    assert describe(ottla, group.name)["lag"] == 0


@pytest.mark.only("ottla", reason="the diagnosis needs Ottla's reports")
def test_exits_with_3_when_the_diagnosis_finds_a_problem(ottla, group, orders):
    group.commit((orders, 0), 3)
    Consumer(group, "a", ["a-topic-that-does-not-exist"]).join().beat()
    text = ottla.run("group", "describe", group.name, code=3).stdout
    assert "warning: no partitions. The group has members, but none has a partition." in text


def test_resets_offsets_to_each_target(ottla, group, orders):
    def reset(*args) -> list[int]:
        ottla.run("group", "reset-offsets", group.name, *args, "--yes")
        return [offset for _, offset in sorted(group.offsets().items())]

    assert "ottla group list" in ottla.error("group", "reset-offsets", "nothing-like-any-other-name", "--to-end")
    assert reset("--topic", orders, "--partition", 0, "--to-offset", 2) == [2]
    assert "no offset" in ottla.error("group", "reset-offsets", group.name, "-t", orders, "--shift-by", 1)
    assert reset("--topic", orders, "--topic", orders, "--to-end") == [10, 10]
    assert reset("--shift-by", -3) == [7, 7]
    assert reset("--to-time", "1h") == [6, 6]
    assert reset("--to-time", "2100-01-01T00:00:00Z") == [10, 10]
    assert reset("--to-start") == [0, 0]
    assert reset("-t", orders, "-p", 1, "--to-offset", 99) == [0, 10]
    assert "1h" in ottla.error("group", "reset-offsets", group.name, "--to-time", "noon", code=2)
    assert f"Did you mean {group.name}?" in ottla.error("group", "describe", group.name[:-1])


def test_previews_a_reset_and_asks(ottla, group, orders):
    group.commit((orders, 0), 8)
    group.commit((orders, 1), 1)
    before, reset = group.offsets(), ("group", "reset-offsets", group.name, "--to-offset", 5)
    preview = ottla.json(*reset, "--dry-run")["partitions"]
    assert [(it["old_offset"], it["new_offset"], it["effect"]) for it in preview] == [
        (8, 5, "repeats 3 records"),
        (1, 5, "skips 4 records"),
    ]
    assert "--yes" in ottla.error(*reset)
    code, shown = ottla.on_terminal(*reset, answers=[("[y/N]", "n")])
    assert code == 1 and shown.index("skips 4 records") < shown.index("[y/N]")
    assert group.offsets() == before
    assert ottla.on_terminal(*reset, answers=[("[y/N]", "y")])[0] == 0
    assert set(group.offsets().values()) == {5}


def test_deletes_offsets_and_then_the_group(ottla, group, orders, topic):
    other = topic()
    group.commit((orders, 0), 8)
    group.commit((other, 0), 0)
    refused = ottla.run("group", "delete-offsets", group.name, "--topic", orders, code=1)
    assert "repeats 8 records" in refused.stdout and "skips 2 records" in refused.stdout
    ottla.run("group", "delete-offsets", group.name, "--topic", orders, "--yes")
    assert group.offsets() == {(other, 0): 0}
    assert f"Its topics are: {other}" in ottla.error("group", "delete-offsets", group.name, "-t", orders, "--yes")
    ottla.run("group", "delete", group.name, "--dry-run")
    assert group.type() is not None
    ottla.run("group", "delete", group.name, "--yes")
    assert group.type() is None


def test_handles_a_share_group(ottla, shares, jobs):
    shares.write(jobs, 5)
    ottla.run("group", "reset-offsets", shares.name, "--topic", jobs, "--to-offset", 2, "--yes")
    assert shares.progress(jobs)[0] == 2
    member = shares.join(jobs)
    found = describe(ottla, shares.name)
    assert (found["type"], found["lag"], found["partitions"][0]["offset"]) == ("share", 3, 2)
    assert found["members"][0]["partitions"] == [{"topic": jobs, "partition": 0}]
    member.leave()
    ottla.run("group", "reset-offsets", shares.name, "--shift-by", 1, "--yes")
    assert shares.progress(jobs)[0] == 3
    assert [it["lag"] for it in ottla.json("group", "list") if it["group"] == shares.name] == [2]
    ottla.run("group", "delete-offsets", shares.name, "--topic", jobs, "--yes")
    assert describe(ottla, shares.name)["partitions"] == []
    ottla.run("group", "delete", shares.name, "--yes")
    assert shares.type() is None
