"""No id is ever assigned to a second schema, even after `_schemas` has lost records."""

import itertools
import re
import shutil

import pytest

from harness import balancing, recipes, restores, settings, tiering
from harness.clients import rdkafka
from harness.clients.registry import TOPIC, Answer, Api, address, enable, record, stored, switch_off, switch_on
from harness.disks import consent
from harness.disks.calls import slow_log
from harness.disks.machines import QUICK
from harness.nodes import view
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka has no registry")

UNCLEAN, INVALID_TOPIC = 1, 17
COMPACT = {"cleanup.policy": "compact"}
CONTEXTS = ("", ":.team:")
LOSS = f"{TOPIC} has lost schemas"
#: The fewest ids that a restore skips, and an id that is far beyond the most.
SKIPPED, FAR = 10_000_000, 500_000_000
INTERVAL = "ottla.remote.backup.interval.ms"


class Ids:
    """Registers different schemas, and fails if one gets the id of another."""

    def __init__(self):
        self.given: set[tuple[str, int]] = set()

    def add(self, node, *contexts: str) -> list[int]:
        """Registers a new schema in each context, and returns the ids."""
        api, ids = Api(node), []
        for context in contexts:
            name = f"R{len(self.given)}"
            ids.append(api.register(context + name, record(name)))
            assert (context, ids[-1]) not in self.given, "an id was given twice"
            self.given.add((context, ids[-1]))
        return ids


def import_error(node, schema_id: int) -> tuple[int, int]:
    """Tries to import a new schema with this id."""
    api, body = Api(node), record("Imported") | {"id": schema_id}
    api.ok("PUT", "/mode/imported", {"mode": "IMPORT"})
    return api.answered("POST", "/subjects/imported/versions", body).error


def send_import(node, context: str, schema_id: int) -> Answer:
    """Imports a new schema with this id, in one attempt."""
    api, subject = Api(node), f"{context}I{schema_id}"
    api.ok("PUT", f"/mode/{subject}", {"mode": "IMPORT"})
    return api.call("POST", f"/subjects/{subject}/versions", record(f"I{schema_id}") | {"id": schema_id})


def start_with_one_backup(new_broker, store: dict[str, str]):
    """Returns a broker with a registry, whose next regular backup is an hour away."""
    hourly = restores.BACKUPS | {INTERVAL: "3600000"}
    broker = new_broker(store | hourly | restores.with_metrics() | address()).start()
    tiering.offloaded(broker, "input")
    until("the first backup", lambda: restores.metric(broker, "ottla_backup_timestamp_seconds"))
    return broker


def restart(broker, properties: dict[str, str]):
    broker.kill()
    broker.properties |= properties
    broker.write_config()
    return broker.start()


def import_far(node, context: str, schema_id: int) -> None:
    until("the import", lambda: send_import(node, context, schema_id).status == 200)


def lose_and_restore(broker, *options: str) -> str:
    """Wipes the disk without a final backup, starts the restored broker, and returns the restore's summary."""
    broker.kill()
    shutil.rmtree(broker.data)
    summary = restores.restore(broker, "--offsets", "newest", *options)
    broker.start()
    return summary


def delete_permanently(api: Api, subject: str) -> None:
    for query in ("", "?permanent=true"):
        api.ok("DELETE", f"/subjects/{subject}{query}")


def create_topic(node, replicas: list[int], config: dict[str, str]) -> None:
    with Connection(node) as client:
        created = client.ask(*requests.create_topic(5, TOPIC, [replicas], COMPACT | config))
    assert created["Topics"][0]["ErrorCode"] == 0


def test_continues_the_ids_when_the_topic_is_deleted(new_broker):
    broker, ids = new_broker(address()).start(), Ids()
    assert ids.add(broker, *CONTEXTS, *CONTEXTS) == [1, 1, 2, 2]
    broker.kill()
    assert ids.add(broker.start(), *CONTEXTS) == [3, 3] and LOSS not in broker.log

    admin = rdkafka.admin(broker.bootstrap)
    admin.delete_topics([TOPIC])[TOPIC].result(settings.PATIENCE)
    until("the error line", lambda: f"ERROR {TOPIC} was deleted" in broker.log)
    assert Api(broker).get("/subjects") == []
    ids.add(broker, *CONTEXTS)
    assert LOSS in broker.log
    assert Api(broker).call("GET", "/schemas/ids/1").error == (404, 40403)
    assert import_error(broker, 1) == (422, 42205)

    # The manual's repair, after a producer has given the lost version's number to another id.
    api, path, lost = Api(broker), "/subjects/R0/versions?force=true", record("R0") | {"id": 1}
    newer = api.register("R0", record("R0"))
    api.ok("PUT", "/mode/R0?force=true", {"mode": "IMPORT"})
    assert "Leave out 'version'" in api.answered("POST", path, lost | {"version": 1}).body["message"]
    api.ok("POST", path, lost)
    assert newer != 1 and [api.name_of(1), api.name_of(newer)] == ["R0", "R0"]

    # These are the manual's steps for starting with an empty registry.
    switch_off(broker)
    admin.delete_topics([TOPIC])[TOPIC].result(settings.PATIENCE)
    assert balancing.run(broker, "forget", "schema-ids", "--yes").status == 0
    switch_on(broker)
    assert Ids().add(broker, *CONTEXTS) == [1, 1]


@pytest.mark.long
@pytest.mark.root("strace attaches to the broker")
def test_serves_no_lost_schema_once_it_has_logged_the_loss(new_broker):
    broker = new_broker(address()).start()
    admin = rdkafka.admin(broker.bootstrap)
    Ids().add(broker, "")
    with slow_log(broker):
        deletion = admin.delete_topics([TOPIC])[TOPIC]
        until("the error line", lambda: f"ERROR {TOPIC} was deleted" in broker.log, pause=0.001)
        assert Api(broker).get("/subjects") == []
    deletion.result(settings.PATIENCE)


@pytest.mark.long
def test_reserves_the_ids_of_a_takeover_without_a_change(new_broker):
    broker = new_broker().start()
    create_topic(broker, [1], {})
    rdkafka.produce(broker.bootstrap, TOPIC, [stored("old", 1, 70, "Old")])
    switch_on(broker)
    until("the reservation", lambda: "Schema registry maintenance" in broker.log)
    switch_off(broker)
    admin = rdkafka.admin(broker.bootstrap)
    admin.delete_topics([TOPIC])[TOPIC].result(settings.PATIENCE)
    assert switch_on(broker).register("new", record("New")) == 71 and LOSS in broker.log


def test_imports_a_deleted_id_of_its_own_only_by_force(registry, broker):
    (gone,) = Ids().add(broker, "")
    delete_permanently(registry, "R0")
    assert import_error(broker, gone) == (422, 42205)
    path, body = "/subjects/imported/versions", record("R0") | {"id": gone}
    assert "?force=true" in registry.answered("POST", path, body).body["message"]
    assert registry.ok("POST", f"{path}?force=true", body)["id"] == gone
    until("the audit line", lambda: f"with id {gone} by force" in broker.log)


def test_repeats_an_import_after_its_rehearsal_was_deleted(registry):
    mode, subject = "/mode/:.rehearsed:", ":.rehearsed:orders-value"
    for _ in range(2):
        registry.ok("PUT", mode, {"mode": "IMPORT"})
        assert registry.register(subject, record("Order") | {"id": 7, "version": 1}) == 7
        registry.ok("PUT", mode, {"mode": "READWRITE"})
        delete_permanently(registry, subject)
    assert registry.register(subject, record("Other")) == 8


def test_gives_no_id_twice_when_compaction_has_removed_the_highest(new_broker):
    broker, ids = new_broker({"log.cleaner.backoff.ms": "50"}).start(), Ids()
    create_topic(broker, [1], {"segment.ms": "1", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"})
    rdkafka.produce(broker.bootstrap, TOPIC, [stored(":.taken:old", 1, 70, "Old")])
    api, levels = switch_on(broker), itertools.cycle(["FULL", "NONE"])
    assert ids.add(broker, *CONTEXTS) == [1, 1]
    for subject in (":.taken:old", "R0", ":.team:R1"):
        delete_permanently(api, subject)

    def is_compacted() -> bool:
        api.ok("PUT", "/config", {"compatibility": next(levels)})
        return not any(b'"SCHEMA"' in one.key() and one.value() for one in rdkafka.read_all(broker.bootstrap, TOPIC))

    until("the removal of the schemas", is_compacted)
    broker.kill()
    assert ids.add(broker.start(), *CONTEXTS, ":.taken:") == [2, 2, 71]
    assert LOSS not in broker.log


@pytest.mark.long
def test_gives_no_id_twice_when_old_disks_skip_ids_as_the_manual_says(new_broker, tmp_path):
    broker, ids = new_broker(address()).start(), Ids()
    ids.add(broker, *CONTEXTS)
    assert broker.terminate() == 0
    snapshot = shutil.copytree(broker.data, tmp_path / "snapshot")
    ids.add(broker.start(), *CONTEXTS, ":.late:")
    (skip,) = recipes.recipe("Old copies of all disks", "recovery.md")
    for _ in range(2):
        broker.kill()
        shutil.rmtree(broker.data)
        shutil.copytree(snapshot, broker.data)
        assert Api(broker.start()).get("/subjects") == [":.team:R1", "R0"]
        recipes.run(broker, f"{skip} --yes")
        assert min(ids.add(broker, *CONTEXTS, ":.late:")) > SKIPPED


@pytest.mark.long
def test_gives_no_id_twice_when_the_leader_has_lost_segments(new_broker):
    broker, ids = new_broker().start(), Ids()
    create_topic(broker, [1], {"segment.ms": "1", "min.compaction.lag.ms": "3600000"})
    switch_on(broker)
    ids.add(broker, "", "", *CONTEXTS, *CONTEXTS, "", "")
    assert broker.terminate() == 0
    segments = broker.segments(TOPIC)
    lost = [path for path in segments if b":.team:R" in path.read_bytes() or b'"R1"' in path.read_bytes()]
    assert lost and segments[0] not in lost and segments[-1] not in lost, "the gap is in the middle"
    for path in lost:
        path.unlink()

    consent.elect_uncleanly(broker.start(), TOPIC)
    assert "R1" not in Api(broker).get("/subjects")
    ids.add(broker, *CONTEXTS)
    assert import_error(broker, 2) == (422, 42205)


@pytest.mark.long
@pytest.mark.parametrize("lost", [1, 3])
def test_gives_no_id_twice_when_an_election_was_unclean(new_cluster, lost):
    cluster, ids = new_cluster("1+2", overrides=QUICK).start(), Ids()
    ahead, behind = cluster.brokers
    create_topic(ahead, [ahead.number, behind.number], {"min.insync.replicas": "1"})
    for node in (ahead, behind):
        assert node.terminate() == 0
        enable(node)
        node.start()
    ids.add(ahead, "")
    view.until_whole(cluster, TOPIC, 1)
    assert behind.terminate() == 0
    ids.add(ahead, *[""] * lost)
    assert ahead.terminate() == 0
    behind.start()

    def is_elected() -> bool:
        election = {"ElectionType": UNCLEAN, "TopicPartitions": [{"Topic": TOPIC, "Partitions": [0]}]}
        with Connection(behind) as client:
            client.ask("ElectLeaders", 1, election)
        return view.partitions_by(behind, TOPIC)[0].leader == behind.number

    until("the unclean election", is_elected)
    assert Api(behind).get("/subjects") == ["R0"]
    ids.add(behind, "", "")
    # The loss of only the newest record looks like a failed write.
    assert (LOSS in behind.log) == (lost > 1)


@pytest.mark.long
def test_gives_no_id_twice_when_one_backup_is_restored_twice(new_broker, tmp_path):
    store = tiering.properties(tmp_path / "store")
    broker, ids = new_broker(store | restores.BACKUPS | restores.with_metrics() | address()).start(), Ids()
    ids.add(broker, *CONTEXTS)
    # The ids of an imported registry may be far higher than the number of ids that a restore skips.
    api = Api(broker)
    api.ok("PUT", "/mode/:.team:high", {"mode": "IMPORT"})
    api.register(":.team:high", record("High") | {"id": FAR})
    restores.until_compacted_backed_up(broker)
    restores.until_backed_up(broker)
    ids.add(restart(broker, {INTERVAL: "-1"}), *CONTEXTS, ":.late:")

    for _ in range(2):
        skipped = int(re.search(r"new schemas skip (\d+) ids", lose_and_restore(broker))[1])
        assert Api(broker).get("/subjects") == [":.team:R1", ":.team:high", "R0"]
        first, second = (ids.add(broker, *CONTEXTS, ":.late:") for _ in range(2))
        assert skipped >= SKIPPED and first == [2 + skipped, FAR + 1 + skipped, 1 + skipped]
        assert second == [number + 1 for number in first]
        assert import_error(broker, 2) == (422, 42205)
    broker.kill()
    assert ids.add(broker.start(), "") == [second[0] + 1], "the ids move only once"


@pytest.mark.long
def test_gives_no_id_twice_when_the_backup_is_older_than_the_registry(new_broker, tmp_path):
    broker, ids = new_broker(tiering.properties(tmp_path / "store") | restores.BACKUPS | restores.with_metrics()), Ids()
    tiering.offloaded(broker.start(), "input")
    restores.until_backed_up(broker)
    assert ids.add(restart(broker, {INTERVAL: "-1"} | address()), *CONTEXTS) == [1, 1]
    import_far(broker, ":.team:", SKIPPED // 2)
    for _ in range(2):
        lose_and_restore(broker)
        assert min(ids.add(broker, *CONTEXTS)) > SKIPPED


@pytest.mark.long
def test_imports_low_ids_when_the_restored_cluster_had_no_registry(new_broker, tmp_path):
    broker = new_broker(tiering.properties(tmp_path / "store") | restores.BACKUPS | restores.with_metrics())
    tiering.offloaded(broker.start(), "input")
    restores.until_backed_up(broker)
    assert "schemas" not in lose_and_restore(broker)
    switch_on(broker)
    import_far(broker, "", 1)
    assert Ids().add(broker, "") == [2]


@pytest.mark.long
def test_gives_no_id_twice_when_only_the_topic_has_an_intact_backup(new_broker, tmp_path):
    store, ids = tmp_path / "store", Ids()
    broker = new_broker(tiering.properties(store) | restores.BACKUPS | restores.with_metrics() | address()).start()
    import_far(broker, "", FAR)
    restores.until_compacted_backed_up(broker)
    restores.until_backed_up(broker)
    assert ids.add(restart(broker, {INTERVAL: "-1"}), "") == [FAR + 1]
    broker.kill()
    for path in store.glob("ottla-backup/*/metadata*"):
        path.write_bytes(b"garbage")
    lose_and_restore(broker, "--accept-corruption")
    assert ids.add(broker, "")[0] > FAR + SKIPPED


@pytest.mark.long
def test_has_no_id_left_when_a_restore_skips_the_last_ones(new_broker, tmp_path):
    broker = new_broker(tiering.properties(tmp_path / "store") | restores.BACKUPS | restores.with_metrics() | address())
    import_far(broker.start(), ":.team:", 2**31 - 1000)
    restores.until_compacted_backed_up(broker)
    restores.until_backed_up(broker)
    lose_and_restore(broker)
    refused = Api(broker).answered("POST", "/subjects/:.team:new/versions", record("New"))
    assert refused.error == (422, 42205) and "has no id left" in refused.body["message"]
    assert Ids().add(broker, "")[0] < FAR


@pytest.mark.long
def test_forgets_old_ids_when_the_manual_begins_anew(new_broker, tmp_path):
    store = tmp_path / "store"
    broker = new_broker(tiering.properties(store) | restores.BACKUPS | restores.with_metrics() | address()).start()
    tiering.offloaded(broker, "input")
    import_far(broker, "", FAR)
    restores.until_compacted_backed_up(broker)

    switch_off(broker)
    admin = rdkafka.admin(broker.bootstrap)
    admin.delete_topics([TOPIC])[TOPIC].result(settings.PATIENCE)
    assert balancing.run(broker, "forget", "schema-ids", "--yes").status == 0
    switch_on(broker)
    ids = Ids()
    assert ids.add(broker, "") == [1]

    restores.until_backed_up(broker)
    lose_and_restore(broker)
    assert ids.add(broker, "")[0] < FAR
    assert f"I{FAR}" not in Api(broker).get("/subjects")


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_assigns_ids_when_the_store_is_down(new_broker, proxy, unique):
    broker = start_with_one_backup(new_broker, tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")))
    ids = Ids()
    Api(broker).get("/subjects")
    with proxy.faulty(Fault.REFUSE):
        assert ids.add(broker, *CONTEXTS) == [1, 1]
    lose_and_restore(broker)
    assert min(ids.add(broker, *CONTEXTS)) > SKIPPED


@pytest.mark.long
def test_refuses_producers_while_any_broker_has_a_registry(new_cluster):
    cluster = new_cluster("1+2", overrides=QUICK).start()
    leader, other = cluster.brokers
    create_topic(leader, [leader.number], {"min.insync.replicas": "1"})

    def error() -> int:
        with Connection(leader) as client:
            answer = client.ask(*requests.produce(8, TOPIC, build_batch([None], key=b'{"keytype":"NOOP","magic":0}')))
        return answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

    until("a write", lambda: error() == 0)
    assert other.terminate() == 0
    enable(other)
    other.start()
    until("the refusal", lambda: error() == INVALID_TOPIC)
    assert Ids().add(other, "") == [1]
    assert other.terminate() == 0
    until("the end of the claim", lambda: error() == 0)
