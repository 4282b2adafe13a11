"""Objects with a newer format are no damage: Ottla refuses them, and leaves them as they are (docs/formats.md)."""

import json
from pathlib import Path

import crc32c
import pytest

from harness import owners, restores, tiering
from harness.clients import rdkafka
from harness.nodes import compaction
from harness.nodes.broker import Broker
from harness.waiting import until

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
    """Gives an object the format 2. Returns the refusal."""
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
    # A drill does not wait for the heartbeats.
    for pattern, *options in [(one, "--drill") for one in backups + others] + [("ottla-owner/heartbeat-1-1",)]:
        path = max(store.glob(pattern))
        intact, refusal = path.read_bytes(), make_newer(store, path)
        before = contents(store)
        assert refusal in restores.refusal(node, "--accept-damage", *options)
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
    refusals = [make_newer(store, path) for path in store.glob(pattern)]
    before = {path: path.read_bytes() for path in store.glob(pattern)}
    tiering.fill(node.start(), "orders", 20)
    tiering.fill(node, "table", 5, key=b"key")
    until("the refusal", lambda: any(refusal in node.log for refusal in refusals))
    tiering.check(node, "orders", 0, 55)
    assert {path: path.read_bytes() for path in store.glob(pattern)} == before
    assert "is damaged" not in node.log


@pytest.mark.long
def test_old_generation_stays_only_when_it_is_newer(node, store):
    assert node.terminate() == 0
    present = max(store.glob("ottla-backup/*/valid-1.*"))
    damaged, newer = (present.with_name(f"valid-1.0.{at}") for at in (1, 2))
    for path in (damaged, newer):
        path.write_bytes(present.read_bytes())
    refusal = make_newer(store, newer)
    node.start()
    until("the deletion of old generations", lambda: not present.exists() and not damaged.exists())
    until("the refusal", lambda: refusal in node.log)
    assert newer.exists()
