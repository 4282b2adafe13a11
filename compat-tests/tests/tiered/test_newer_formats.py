"""Objects in a newer format are not treated as corrupt: Ottla rejects them and leaves them unchanged
(docs/formats.md)."""

import json
import shutil
from pathlib import Path

import crc32c
import pytest

from harness import owners, restores, tiering
from harness.clients import rdkafka
from harness.disks import bit_rot
from harness.disks.client import error_in
from harness.nodes import compaction
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="the formats are Ottla's own")


@pytest.fixture
def node(new_broker, store) -> Broker:
    """A running broker whose bucket has each kind of object."""
    node = new_broker(tiering.properties(store) | restores.BACKUPS | compaction.BUSY | restores.with_metrics()).start()
    tiering.offloaded(node, "orders")
    rdkafka.create_topic(node.bootstrap, "table", 1, {"cleanup.policy": "compact"})
    tiering.fill(node, "table", 5, key=b"key")
    rdkafka.commit(node.bootstrap, "group", rdkafka.TopicPartition("orders", 0, 10))
    restores.until_compacted_backed_up(node)
    restores.until_backed_up(node)
    return node


def sealed(name: object, body: bytes) -> bytes:
    return body + crc32c.crc32c(str(name).encode() + body).to_bytes(4, "big")


def make_newer(store: Path, path: Path) -> str:
    """Changes an object's format version to 2. Returns the expected error message."""
    name, before = path.relative_to(store), path.read_bytes()
    newer = b'{"format":2,"formatCopy":2}'
    match name.parts[0]:
        case "ottla-backup":
            after = sealed(path.name, b"\2" + before[1:-4])
        case "ottla-logs":
            after = sealed(name, before[:-5] + b"\2")
        case "ottla-topics":
            after = b'{"crc32c":%d,"topic":%s}' % (crc32c.crc32c(newer), newer)
        case "ottla-owner":
            after = newer
        case _:
            after = json.dumps(json.loads(before) | {"version": "2"}).encode()
    path.write_bytes(after)
    return f"{name} has format 2, but this version of Ottla reads formats up to 1"


def contents(store: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}


def test_restore_refuses_when_any_object_is_newer(node, store):
    restores.lose(node)
    backups = [f"ottla-backup/*/{part}.*" for part in ("metadata", "offsets-0", "starts-1")]
    others = ["ottla-logs/*/0/*.whole", "ottla-topics/*.json", "ottla-owner/claim-1", "orders-*/0/*.rsm-manifest"]
    # A restore test does not wait for the heartbeats.
    for pattern, *options in [(one, "--test") for one in backups + others] + [("ottla-owner/heartbeat-1-1",)]:
        path = max(tiering.matching(store, pattern))
        intact, refusal = path.read_bytes(), make_newer(store, path)
        before = contents(store)
        assert refusal in restores.refusal(node, "--accept-corruption", *options)
        assert contents(store) == before and not (node.data / "meta.properties").exists()
        path.write_bytes(intact)


@pytest.mark.long
def test_broker_changes_nothing_when_a_claim_is_newer(node, store):
    assert node.terminate() == 0
    refusal = make_newer(store, store / "ottla-owner/claim-1")
    before = contents(store)
    tiering.fill(node.start(), "orders", 20)
    tiering.delete_records(node, "orders", 20)
    until("the refusal", lambda: refusal in node.log)
    claimed = owners.claim(node)
    assert claimed.returncode == 1 and refusal in claimed.stderr
    tiering.check(node, "orders", 20, 55)
    assert contents(store) == before


@pytest.mark.long
@pytest.mark.parametrize(
    "pattern", ["ottla-backup/*/metadata.*", "ottla-logs/*/0/*.whole", "ottla-topics/*.json", "ottla-owner/heartbeat-*"]
)
def test_broker_neither_replaces_nor_hides_newer_objects(node, store, pattern):
    assert node.terminate() == 0
    refusals = [make_newer(store, path) for path in tiering.matching(store, pattern)]
    before = {path: path.read_bytes() for path in tiering.matching(store, pattern)}
    tiering.fill(node.start(), "orders", 20)
    tiering.fill(node, "table", 5, key=b"key")
    until("the refusal", lambda: any(refusal in node.log for refusal in refusals))
    tiering.check(node, "orders", 0, 55)
    assert {path: path.read_bytes() for path in tiering.matching(store, pattern)} == before
    assert "is corrupt" not in node.log


@pytest.mark.long
def test_old_generation_stays_only_when_it_is_newer(node, store):
    assert node.terminate() == 0
    present = max(tiering.matching(store, "ottla-backup/*/valid-1.*"))
    corrupted, newer = (present.with_name(f"valid-1.0.{at}") for at in (1, 2))
    for path in (corrupted, newer):
        path.write_bytes(present.read_bytes())
    refusal = make_newer(store, newer)
    node.start()
    until("the deletion of old generations", lambda: not present.exists() and not corrupted.exists())
    until("the refusal", lambda: refusal in node.log)
    assert newer.exists()


@pytest.mark.long
def test_purges_topic_only_when_no_description_is_newer(node, store):
    [description] = (path for path in store.glob("ottla-topics/*.json") if b'"orders"' in path.read_bytes())
    intact, refusal = description.read_bytes(), make_newer(store, description)
    before = {path: path.read_bytes() for path in [description, *tiering.objects(store, "orders")]}
    with Connection(node) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": ["orders"], "TimeoutMs": 30_000})) == 0
    until("the refusal", lambda: bit_rot.lines(node, "stay in the bucket", refusal))
    tiering.let_tasks_run(node, "other")
    assert {path: path.read_bytes() for path in before} == before
    description.write_bytes(intact)
    until("the purge", lambda: not any(path.exists() for path in before))


@pytest.mark.long
def test_repairs_lost_log_only_when_no_object_is_newer(node, store):
    topic, end = "orders", 30
    assert node.terminate() == 0
    for log in [node.data / f"{topic}-0", *node.data.glob(f"{tiering.METADATA_TOPIC}-*")]:
        shutil.rmtree(log)
    path = max(tiering.matching(store, "orders-*/0/*.rsm-manifest"))
    intact = Path(shutil.copy(path, store.with_name("intact")))
    refusal = make_newer(store, path)
    before = contents(path.parent)
    node.start()
    until("the refusal", lambda: bit_rot.lines(node, f"{topic}-0 serves no client", refusal))
    assert tiering.offset(node, topic, tiering.LATEST) is None
    assert contents(path.parent) == before
    # The repair would mistake a half-written object for corruption.
    intact.replace(path)
    tiering.until_offset(node, topic, tiering.LATEST, end)
    tiering.check(node, topic, 0, end)


@pytest.mark.long
def test_replaced_series_stays_only_when_it_is_newer(node, store):
    assert node.terminate() == 0
    chunks = tiering.matching(store, "ottla-logs/*/0/1.0.*")
    # The series 2 and 3 replace the series 0 and 1.
    for number in (1, 2, 3):
        for path in chunks:
            copy = path.with_name(path.name.replace("1.0.", f"1.{number}.", 1))
            copy.write_bytes(sealed(copy.relative_to(store), path.read_bytes()[:-4]))
    refusals = [make_newer(store, path) for path in chunks]
    before = {path: path.read_bytes() for path in chunks}
    tiering.fill(node.start(), "table", 5, key=b"key")
    until("the deletion of series 1", lambda: not list(store.glob("ottla-logs/*/0/1.1.*")))
    restores.until_compacted_backed_up(node)
    assert any(bit_rot.lines(node, "Cannot delete old chunks", refusal) for refusal in refusals)
    assert {path: path.read_bytes() for path in chunks} == before
