"""Settings are shown with units.
For a change that destroys records or their order, the console shows the impact and asks for confirmation."""

import pytest

from harness import tiering
from harness.checks.console import commit, committed, create, setting, write
from harness.clients import browser
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-harm")]


def filled(broker, name: str, **config: str) -> str:
    """Creates a topic with 30 records that are three hours old, and 10 new ones. Each has 1 kB."""
    create(broker, name, **config)
    times = [tiering.minutes_ago(180)] * 30 + [tiering.minutes_ago(0)] * 10
    write(broker, name, [{"key": str(n), "value": "x" * 1000, "timestamp": time} for n, time in enumerate(times)])
    return name


def refused(broker, path: str, /, **form: str) -> str:
    """Submits a form without the confirmation and without JavaScript. Returns the page that asks for confirmation."""
    form["token"] = browser.token(browser.request(broker, "/topics/create")[2])
    status, _, page = browser.request(broker, path, form, Origin=f"http://{broker.properties[browser.ADDRESS]}")
    assert status == 400 and "This needs a confirmation" in page, page
    return page


def test_asks_only_when_retention_gets_shorter(tab, broker, admin, unique):
    name = filled(broker, unique("orders"))
    tab.open("/topics/configs", topic=name, key="retention.ms")
    assert "Current value: 7 d" in tab.text and "to confirm" not in tab.text
    assert "retention.ms=1209600000" in tab.change(value="14d")
    assert tab.rows("Settings")[0][1].split("\n") == ["14 d", "1209600000"]
    tab.click("Change retention.ms")
    tab.submit(value="7")
    assert "nothing was changed" in tab.text and "Older than 7 ms now: 40 of 40 records" in tab.text
    tab.submit(value="7 GB")
    assert "a value such as 7d" in tab.text and setting(admin, "topic", name, "retention.ms") == "1209600000"
    tab.fill(value="2h")
    tab.until_shown("Older than 2 h now: 30 of 40 records")
    tab.inspect("harm-retention")
    tab.change(confirm=name)
    until("the value", lambda: setting(admin, "topic", name, "retention.ms") == "7200000")


@pytest.mark.parametrize(
    ("before", "key", "form", "harm"),
    [
        ({}, "retention.bytes", {"value": "10 kB"}, "and then deleted: about 30."),
        ({"retention.ms": "-1"}, "retention.ms", {"remove": "on"}, "Older than 7 d now: 0 of 40"),
        ({}, "retention.ms", {"value": "\x017"}, "Records older than 7 ms"),
        ({}, "cleanup.policy", {"value": "compact"}, "This affects 40 records"),
        ({"cleanup.policy": "compact", "retention.ms": "3600000"}, "cleanup.policy", {"remove": "on"}, "30 of 40"),
        ({}, "unclean.leader.election.enable", {"value": "TRUE"}, "The records that it lacks are then lost"),
        ({"min.insync.replicas": "2"}, "min.insync.replicas", {"value": "1"}, "fewer failures can lose it"),
    ],
    ids=["size", "default", "control-character", "compaction", "deletion", "unclean", "in-sync"],
)
def test_asks_when_a_topics_setting_does_harm(broker, admin, unique, before, key, form, harm):
    name = filled(broker, unique("topic"), **before)
    old = setting(admin, "topic", name, key)
    assert harm in refused(broker, "/topics/configs", topic=name, key=key, **form)
    assert setting(admin, "topic", name, key) == old


@pytest.mark.long
def test_asks_with_the_buckets_size_when_tiering_ends(new_broker, new_tab, tmp_path):
    broker = new_broker(browser.address() | tiering.properties(tmp_path / "bucket")).start()
    name = tiering.offloaded(broker, "orders", {"remote.log.delete.on.disable": "true"})
    key = "remote.storage.enable"
    for form in ({"value": "false"}, {"remove": "on"}):
        page = refused(broker, "/topics/configs", topic=name, key=key, **form)
        assert "only in the bucket are deleted" in page and "The bucket has 3.6 kB." in page
    tiering.check(broker, name, 0, 35)
    tab = new_tab(broker)
    tab.open("/topics/configs", topic=name, key=key)
    tab.fill(value="false")
    tab.until_shown("The bucket has")
    tab.inspect("harm-tiering")
    tab.change(confirm=name)
    tiering.until_offset(broker, name, tiering.EARLIEST, 30)


def test_counts_inheriting_topics_when_a_default_drops(new_broker, new_tab):
    broker = new_broker(browser.address()).start()
    filled(broker, "inherits")
    filled(broker, "own", **{"retention.ms": "-1"})
    for everywhere in ("", "on"):
        page = refused(broker, "/brokers/configs", broker="1", key="log.retention.ms", value="1h", all=everywhere)
        assert "1 such topic: inherits. Older than 1 h now: 30 of 40 records" in page
    tab = new_tab(broker)
    tab.open("/brokers/configs", broker="1", key="log.retention.ms")
    assert "log.retention.ms=2592000000" in tab.change(value="30d", all=True)


def test_asks_when_keys_would_lose_their_order(tab, broker, admin, unique):
    name = filled(broker, unique("topic"))
    assert "About 75 % of the keys" in refused(broker, "/topics/grow", topic=name, partitions="4")
    assert len(admin.list_topics().topics[name].partitions) == 1
    key = "ottla.share.key.order.enable"
    tab.open("/groups/configs", group=name, key=key)
    tab.change(value="true")
    assert "in any order" in refused(broker, "/groups/configs", group=name, key=key, remove="on")


def test_counts_the_loss_when_a_deletion_is_offered(broker, unique):
    name = filled(broker, unique("topic"))
    commit(broker, "slow", name, {0: 15})
    commit(broker, "quick", name, {0: 40})
    for path in ("/topics/purge", "/topics/delete"):
        page = refused(broker, path, topic=name)
        assert "This deletes 40 records" in page and "some of them: slow (25)." in page
    page = refused(broker, "/groups/delete", group="slow")
    assert "repeats 15 records" in page and "skips 25 records" in page


@pytest.mark.parametrize("way", ["change", pytest.param("by_command", marks=pytest.mark.long)])
def test_keeps_other_offsets_when_one_topics_are_deleted(tab, broker, unique, way):
    name, other, group = filled(broker, unique("topic")), filled(broker, unique("other")), unique("group")
    for topic in (name, other):
        commit(broker, group, topic, {0: 15})
    tab.open("/topics/show", topic=name)
    assert tab.tile("Records, by offsets") == "40" and "Age: 7 d. Size of a partition: no limit." in tab.text
    tab.open("/topics/groups", topic=name)
    assert tab.rows("Groups") == [[group, "25", "Delete offsets"]]
    tab.click("Delete offsets")
    getattr(tab, way)(confirm=group)
    assert committed(broker, group, name)[0] < 0 and committed(broker, group, other) == [15]


@pytest.mark.long
def test_has_no_serious_violation_when_a_harm_is_shown(tab, broker, unique):
    name = filled(broker, unique("orders"))
    commit(broker, "billing", name, {0: 15})
    for path in ("show", "groups", "configs", "grow", "purge"):
        assert tab.open(f"/topics/{path}", topic=name, q="retention") == 200
        tab.inspect(f"harm-{path}")
    assert tab.open("/groups/delete-offsets", topic=name, group="billing") == 200
    tab.inspect("harm-offsets")
