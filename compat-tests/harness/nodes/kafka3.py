"""Clusters of Kafka 3, whose jars the first test downloads, and Ottla's check of their directories."""

import fcntl
import subprocess
import zlib
from contextlib import contextmanager
from pathlib import Path

from harness import settings
from harness.nodes.cluster import Node
from harness.ports import free_port
from harness.wire.connection import Connection

OLDEST, NEWEST = "3.7.2", "3.9.1"
#: A JVM on a busy machine answers late.
PATIENT = {
    "broker.session.timeout.ms": "18000",
    "controller.quorum.fetch.timeout.ms": "10000",
    "controller.quorum.request.timeout.ms": "10000",
    "controller.quorum.election.timeout.ms": "4000",
}


def installed(version: str) -> str:
    """Downloads the jars of a version, unless the cache has them. Returns the version."""
    with (settings.CACHE / f"kafka-{version}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([settings.ROOT / "kafka/setup", "broker", version], check=True)
    return version


@contextmanager
def zookeeper(directory: Path, prefix: tuple[str, ...] = ()):
    """Runs the ZooKeeper among Kafka's jars, and yields its address. `prefix` can enter a network namespace."""
    port = free_port()
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    file = directory / "zookeeper.properties"
    file.write_text(f"dataDir={directory}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
    with subprocess.Popen([*prefix, settings.ROOT / "kafka/run-class", installed(NEWEST), main, file]) as process:
        try:
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()


def ottla(*arguments: str) -> subprocess.CompletedProcess:
    """Runs a command of Ottla's binary to its end."""
    return subprocess.run([settings.OTTLA_BIN, *arguments], capture_output=True, text=True, timeout=settings.PATIENCE)


def features(node: Node) -> dict[str, int]:
    """Returns the finalized levels of the cluster's features."""
    with Connection(node) as connection:
        answer = connection.ask("ApiVersions", 3, {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"})
    return {one["Name"]: one["MaxVersionLevel"] for one in answer["FinalizedFeatures"]}


def files(directory: Path) -> dict[Path, tuple[int, int, int]]:
    """Returns the inode, the time of the last change and the checksum of everything below a directory."""
    return {
        path: (path.stat().st_ino, path.stat().st_ctime_ns, zlib.crc32(path.read_bytes()) if path.is_file() else 0)
        for path in [directory, *directory.rglob("*")]
    }


def check_data(node: Node, *arguments: str) -> tuple[list[str], list[str]]:
    """Returns the errors and the warnings of `--check-data`, which must change no file. A running node is paused
    meanwhile, and keeps its locks."""
    if node.alive():
        node.pause()
    try:
        before = files(node.directory)
        done = ottla("--check-data", str(node.config), *arguments)
        assert files(node.directory) == before
    finally:
        if node.alive():
            node.resume()
    lines = done.stdout.splitlines()
    errors, warnings = ([line for line in lines if line.startswith(word)] for word in ("ERROR ", "WARN "))
    assert (done.returncode, done.stderr) == (1 if errors else 0, ""), done.stdout + done.stderr
    assert f"Warnings: {len(warnings)}. Errors: {len(errors)}." in lines[-1]
    return errors, warnings
