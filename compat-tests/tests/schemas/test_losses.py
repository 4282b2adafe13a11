"""No id is ever assigned to a second schema, even after `_schemas` has lost records."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import balancing, owners, restores, settings, tiering
from harness.clients import rdkafka
from harness.clients.registry import ADDRESS, TOPIC, Answer, Api, address, enable, record, stored, switch_off, switch_on
from harness.disks import consent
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
LOSS = "the topic has lost ids"
FAR = 5_000_000
INTERVAL, STORE = "ottla.remote.backup.interval.ms", "ottla.remote.storage.url"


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
    """Tries to import a new schema with this id, by force."""
    api, body = Api(node), record("Imported") | {"id": schema_id}
    api.ok("PUT", "/mode/imported", {"mode": "IMPORT"})
    return api.answered("POST", "/subjects/imported/versions?force=true", body).error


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


def lose_and_restore(broker, *options: str) -> None:
    """Wipes the disk without a final backup, and starts the restored broker."""
    broker.kill()
    shutil.rmtree(broker.data)
    restores.restore(broker, "--offsets", "newest", *options)
    broker.start()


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

    # These are the manual's steps for starting with an empty registry.
    switch_off(broker)
    admin.delete_topics([TOPIC])[TOPIC].result(settings.PATIENCE)
    assert balancing.run(broker, "forget", "schema-ids", "--yes").status == 0
    switch_on(broker)
    assert Ids().add(broker, *CONTEXTS) == [1, 1]


def test_refuses_an_import_when_its_id_was_deleted(registry, broker):
    (gone,) = Ids().add(broker, "")
    registry.ok("DELETE", "/subjects/R0")
    registry.ok("DELETE", "/subjects/R0?permanent=true")
    assert import_error(broker, gone) == (422, 42205)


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
    assert import_error(broker, 2) == (422, 42205) and LOSS in broker.log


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
    assert LOSS in behind.log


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
        lose_and_restore(broker)
        assert Api(broker).get("/subjects") == [":.team:R1", ":.team:high", "R0"]
        first, second = (ids.add(broker, *CONTEXTS, ":.late:") for _ in range(2))
        assert second == [number + 1 for number in first]
        assert import_error(broker, 2) == (422, 42205)
    assert "the cluster was restored" in broker.log
    broker.kill()
    assert ids.add(broker.start(), "") == [second[0] + 1], "the ids move only once"


@pytest.mark.long
def test_continues_above_an_import_when_lost_right_after_it(new_broker, tmp_path):
    broker, ids = start_with_one_backup(new_broker, tiering.properties(tmp_path / "store")), Ids()
    ids.add(broker, "")
    highest = 0
    for _ in range(2):
        highest += FAR
        import_far(broker, "", highest)
        lose_and_restore(broker)
        assert ids.add(broker, "")[0] > highest


@pytest.mark.long
def test_skips_ids_when_only_a_ceiling_shows_the_registry(new_broker, tmp_path):
    broker, ids = new_broker(tiering.properties(tmp_path / "store") | restores.BACKUPS | restores.with_metrics()), Ids()
    tiering.offloaded(broker.start(), "input")
    restores.until_backed_up(broker)
    assert ids.add(restart(broker, {INTERVAL: "-1"} | address()), "") == [1]
    restart(broker, {ADDRESS: ""}).kill()
    shutil.rmtree(broker.data)
    restores.restore(broker)
    ceilings = tiering.matching(tmp_path / "store", "ottla-schema-ids/*")
    assert {path.name for path in ceilings} == {"all-500000", "all-1500000"}
    switch_on(broker.start())
    assert ids.add(broker, "")[0] > 1_000_000


@pytest.mark.long
def test_continues_above_an_import_of_a_later_cluster(new_broker, tmp_path):
    store, ids = tmp_path / "store", Ids()
    broker = start_with_one_backup(new_broker, tiering.properties(store))
    (first,) = (path.name for path in (store / "ottla-backup").iterdir())
    lose_and_restore(broker)
    contexts = (*CONTEXTS, f":.{'x' * 254}:")
    for context in contexts:
        import_far(broker, context, FAR)
    lose_and_restore(broker, f"--from={first}")
    assert min(ids.add(broker, *contexts)) > FAR
    assert ids.add(broker, ":.other:")[0] < FAR, "an import moves only its own context"


@pytest.mark.long
def test_continues_above_an_import_when_metadata_is_corrupt(new_broker, tmp_path):
    store = tmp_path / "store"
    broker = start_with_one_backup(new_broker, tiering.properties(store))
    import_far(broker, "", FAR)
    broker.kill()
    for path in [*store.glob("ottla-backup/*/metadata*"), *store.glob("ottla-schema-ids/*")]:
        path.write_bytes(b"garbage")
    lose_and_restore(broker, "--accept-corruption")
    assert Ids().add(broker, "")[0] > FAR


@pytest.mark.long
def test_gives_no_id_twice_when_the_bucket_is_newer_than_the_ids(new_broker, tmp_path):
    broker, ids = start_with_one_backup(new_broker, tiering.properties(tmp_path / "old")), Ids()
    for _ in range(2):
        lose_and_restore(broker)
        ids.add(broker, "")
    import_far(broker, ":.team:", FAR)
    admin = rdkafka.admin(broker.bootstrap)
    admin.delete_topics(["input"])["input"].result(settings.PATIENCE)

    # Without backups, a restore from the new bucket has no id reservations.
    new = tmp_path / "new"
    assert owners.claim(restart(broker, tiering.properties(new) | {INTERVAL: "-1"})).returncode == 0
    tiering.offloaded(broker, "moved")
    until("the ceilings", lambda: len(tiering.matching(new, "ottla-schema-ids/*")) == 2)
    for _ in range(2):
        lose_and_restore(broker)
        assert ids.add(broker, *CONTEXTS)[1] > FAR


@pytest.mark.long
def test_stores_ceilings_again_when_the_bucket_loses_them(new_broker, tmp_path):
    broker = start_with_one_backup(new_broker, tiering.properties(tmp_path / "store"))
    import_far(broker, "", FAR)
    ceiling = tmp_path / "store/ottla-schema-ids/in.-5500000"
    ceiling.unlink()
    until("the ceiling", ceiling.exists)
    lose_and_restore(broker)
    assert Ids().add(broker, "")[0] > FAR


@pytest.mark.long
def test_has_no_id_left_when_a_restore_skips_the_last_ones(new_broker, tmp_path):
    broker = start_with_one_backup(new_broker, tiering.properties(tmp_path / "store"))
    import_far(broker, ":.team:", 2**31 - 1000)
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
    restores.until_backed_up(broker)
    # A broker uploads its id ceilings again after each startup. Only its shutdown proves that no such write is still in
    # progress.
    assert broker.terminate() == 0
    shutil.rmtree(store / "ottla-schema-ids")
    switch_on(broker.start())
    ids = Ids()
    assert ids.add(broker, "") == [1]

    lose_and_restore(broker)
    assert ids.add(broker, "")[0] < FAR
    assert f"I{FAR}" not in Api(broker).get("/subjects")


@pytest.mark.long
def test_refuses_far_ids_when_only_other_brokers_have_the_bucket(new_cluster, tmp_path):
    cluster, ids = new_cluster("1+2", overrides=QUICK), Ids()
    with_store, without = cluster.brokers
    with_store.overrides |= tiering.properties(tmp_path / "store")
    enable(*cluster.brokers)
    cluster.start()
    assert ids.add(with_store, "") + ids.add(without, "") == [1, 2]
    refused = send_import(without, "", FAR)
    assert refused.error == (503, 50003) and STORE in refused.body["message"] and INTERVAL in refused.body["message"]
    import_far(with_store, "", FAR)
    assert ids.add(without, "") == [FAR + 1]

    assert without.terminate() == 0
    without.overrides |= {INTERVAL: "-1"}
    without.configure()
    import_far(without.start(), "", 2 * FAR)


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_refuses_only_first_and_far_ids_when_the_store_is_down(new_broker, proxy, unique):
    broker = start_with_one_backup(new_broker, tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")))
    ids, team = Ids(), ":.team:"

    def is_refused(context: str, schema_id: int) -> bool:
        answer = send_import(broker, context, schema_id)
        assert f"{context}I{schema_id}" not in Api(broker).get("/subjects")
        return answer.error == (503, 50003) and "is not backed up" in answer.body["message"]

    with proxy.faulty(Fault.REFUSE):
        assert is_refused("", 7)
    assert ids.add(broker, "") == [1]
    with proxy.faulty(Fault.REFUSE):
        assert ids.add(broker, *CONTEXTS) == [2, 1]
        assert send_import(broker, team, 100_000).status == 200
        assert is_refused(team, FAR) and is_refused(team, FAR)
        assert ids.add(broker, *CONTEXTS) == [3, 100_001]
    with proxy.faulty(Fault.HANG), ThreadPoolExecutor() as pool:
        waiting, changes = pool.submit(is_refused, team, FAR), 0
        while not waiting.done():
            Api(broker).register("near", record("Near"))
            Api(broker).ok("DELETE", "/subjects/near")
            changes += 1
        assert waiting.result() and changes > 5, "other changes go on"
    import_far(broker, team, FAR)
    with proxy.faulty(Fault.REFUSE):
        assert [send_import(broker, team, FAR + step).status for step in (1, 2, 100_000)] == [200] * 3

    lose_and_restore(broker)
    # After startup, the topic is served only once the objects in remote storage have been listed (OT-32).
    Api(broker).get("/subjects")
    with proxy.faulty(Fault.REFUSE):
        assert min(ids.add(broker, "", ":.late:")) > 1_000_000
        assert ids.add(broker, team)[0] > FAR + 100_000


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_needs_no_store_when_a_deletion_reaches_a_ceiling(new_broker, proxy, unique):
    broker = start_with_one_backup(new_broker, tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")))
    import_far(broker, ":.team:", 499_999)
    with proxy.faulty(Fault.REFUSE):
        Api(broker).ok("PUT", "/mode/:.team:I499999", {"mode": "READWRITE"})
        for query in ("", "?permanent=true"):
            Api(broker).ok("DELETE", f"/subjects/:.team:I499999{query}")
        Api(broker).ok("PUT", "/config", {"compatibility": "FULL"})
        assert Ids().add(broker, "") == [1]
        assert send_import(broker, ":.team:", 500_001).error == (503, 50003)

    lose_and_restore(broker)
    assert Ids().add(broker, ":.team:")[0] > 500_000


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_refuses_changes_until_a_takeover_has_its_ceilings(new_broker, proxy, unique):
    store = tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster"))
    broker = new_broker(store | restores.BACKUPS | restores.with_metrics()).start()
    tiering.offloaded(broker, "input")
    restores.until_backed_up(broker)
    restart(broker, {INTERVAL: "-1"})
    rdkafka.create_topic(broker.bootstrap, TOPIC, config=COMPACT)
    rdkafka.produce(broker.bootstrap, TOPIC, [stored("taken", 1, FAR, "Taken")])

    with proxy.faulty(Fault.REFUSE):
        api = switch_on(broker)
        assert api.name_of(FAR) == "Taken"
        refused = api.call("PUT", "/config", {"compatibility": "FULL"})
        assert refused.error == (503, 50003) and "is not backed up" in refused.body["message"]
    api.ok("PUT", "/config", {"compatibility": "FULL"})

    lose_and_restore(broker)
    assert api.get("/subjects") == [], "the backup is older than the takeover"
    assert Ids().add(broker, "")[0] > FAR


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
