"""Helpers for tests of bucket ownership, which a cluster establishes with claims and heartbeats."""

import shutil
import subprocess
from pathlib import Path

from harness import settings, tiering
from harness.waiting import until


def claim(broker) -> subprocess.CompletedProcess:
    """Runs `ottla remote claim` for the broker's cluster."""
    command = [*broker.binary, "remote", "claim", "-c", str(broker.config), "--bootstrap-server", broker.bootstrap]
    return subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE)


def configs_version(store: Path) -> int:
    """Returns the version of the configs that the first owner has stored, or 0."""
    names = tiering.matching(store, "ottla-owner/configs-1-*")
    return max((int(path.name.rpartition("-")[2]) for path in names), default=0)


def until_configs_version(store: Path, above: int = 0) -> int:
    """Waits until the stored version of the configs is higher than `above`, and returns it.

    The version follows a config change with a short delay. A copy of the metadata from that time counts as rolled
    back later, which suspends deletions and metadata backups."""
    until("a new version of the configs", lambda: configs_version(store) > above)
    return configs_version(store)


def raise_retention(broker, store: Path, topic: str) -> None:
    """Offloads the offsets 0 to 29 of a topic without retention, on a broker that was never started. Keeps a copy
    of older metadata, in which the topic retains only one segment."""
    metadata, copy = broker.directory / "metadata", broker.directory / "old metadata"
    broker.properties["metadata.log.dir"] = str(metadata)
    broker.write_config()
    tiering.create(broker.start(), topic, {"retention.bytes": str(tiering.SEGMENT_BYTES)})
    tiering.let_tasks_run(broker, topic)
    broker.terminate()
    shutil.copytree(metadata, copy)

    before = configs_version(store)
    tiering.configure(broker.start(), topic, {"retention.bytes": "-1"})
    tiering.fill(broker, topic, 35)
    tiering.until_remote(broker, topic, 30)
    until_configs_version(store, before)


def start_with_old_metadata(broker) -> None:
    """Restarts the broker with the metadata that `raise_retention` has kept."""
    broker.terminate()
    shutil.rmtree(broker.directory / "metadata")
    (broker.directory / "old metadata").rename(broker.directory / "metadata")
    broker.start()
