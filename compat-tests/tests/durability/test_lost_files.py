"""A broker starts without some of its segments. It replicates them again, or waits for the operator (docs/adr/0081).

Each topic is one case, so that the cases share their nodes.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import balancing, settings
from harness.disks import bit_rot, checks, consent, logs
from harness.disks.client import Client
from harness.disks.numbers import FIVE_PER_SEGMENT
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka does not notice lost files")

ALL = list(range(18))
#: The records without the first segment, and without the second one.
LATER, REST = ALL[5:], ALL[:5] + ALL[10:]
ELECTION = "ottla kafka-leader-election --bootstrap-server HOST:PORT --election-type unclean --all-topic-partitions"
_PREFERRED = 0
_EARLIEST = -2


def fill(client: Client, topic: str, replicas: list[int], config: dict[str, str] | None = None) -> None:
    client.create(topic, [replicas], FIVE_PER_SEGMENT | (config or {}))
    for number in ALL:
        assert client.produce((topic, 0), build_batch([str(number).encode().ljust(200)])) == number


def read(client: Client, topic: str) -> list[int]:
    return [int(record.value) for record in checks.read_to(client.cluster, client, (topic, 0), len(ALL)).records]


def stored(node, topic: str) -> list[int]:
    return [int(record.value) for record in logs.read(node.segments(topic)).records]


def leader(client: Client, asked, topic: str) -> int:
    return client.cluster.until("the metadata", lambda: client.partitions(asked, topic))[topic, 0]["LeaderId"]


def files(node, topic: str) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in node.data.glob(f"{topic}-0*/*")}


def remove(node, topic: str, index: int) -> tuple[Path, bytes]:
    """Removes a segment. Returns its path and its bytes."""
    backup = (file := node.segments(topic)[index]).read_bytes()
    file.unlink()
    return file, backup


def run(node, command: str) -> None:
    """Runs a command that a log line suggests."""
    arguments = command.replace("HOST:PORT", node.bootstrap).split()[1:]
    done = subprocess.run([*node.binary, *arguments], capture_output=True, text=True, timeout=settings.PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr


def test_waits_when_the_only_replica_has_lost_a_file(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", {}) as machines:
        node, client, waiting = machines.nodes[1], Client(machines), ("restored", "elected")
        for topic in ("oldest", *waiting):
            fill(client, topic, [1])
        fill(client, "unclean", [1], {"unclean.leader.election.enable": "true"})
        machines.terminate(node)
        backups = [remove(node, "oldest", 0), remove(node, "restored", 1)]
        for topic in ("elected", "unclean"):
            remove(node, topic, 1)
        before = {topic: files(node, topic) for topic in waiting}

        machines.boot()
        assert (read(client, "oldest"), read(client, "unclean")) == (LATER, REST)
        for topic in waiting:
            assert leader(client, node, topic) == -1
            problem = f"{topic}-0 has lost records: the offsets 5 to 9 are missing"
            machines.until_logged(node, " ERROR ", problem, "unclean election", "ottla storage salvage")
        machines.terminate(node)
        assert {topic: files(node, topic) for topic in waiting} == before

        for file, backup in backups:
            file.write_bytes(backup)
        machines.boot()
        assert (read(client, "oldest"), read(client, "restored"), read(client, "unclean")) == (ALL, ALL, REST)
        assert (leader(client, node, "elected"), files(node, "elected")) == (-1, before["elected"])
        status = balancing.run(node, "status", "--json").json
        price = "elected-0, the log of broker 1 has end offset 18 and is closed (the offsets 5 to 9 are missing)."
        assert any(price in problem and ELECTION in problem for problem in status["problems"]), status
        segments = [file for topic in ("oldest", "unclean", *waiting) for file in node.segments(topic)]
        assert status["brokers"][0]["bytes"] == sum(file.stat().st_size for file in segments)
        run(node, ELECTION)
        assert read(client, "elected") == REST
        assert [path.name.partition(".")[0] for path in node.data.glob("*-stray")] == ["oldest-0"]


@pytest.mark.parametrize("also_lost", ["store", "topic id"])
def test_starts_later_when_the_oldest_segment_is_lost_without_a_checkpoint(tmp_path, also_lost):
    """The leader epochs then begin before the first file, as those of a tiered log do."""
    with bit_rot.CorruptibleMachines(tmp_path, "1", {}) as machines:
        node, client = machines.nodes[1], Client(machines)
        fill(client, "t", [1])
        machines.terminate(node)
        machines.boot()
        machines.terminate(node)
        if also_lost == "store":
            shutil.rmtree(node.data / "__cluster_metadata-2147483647")
        else:
            (node.data / "t-0" / "partition.metadata").unlink()
        file, backup = remove(node, "t", 0)
        for _ in range(2):
            machines.boot()
            assert client.list_offset(("t", 0), _EARLIEST) == LATER[0]
            assert read(client, "t") == LATER
            machines.terminate(node)

        if also_lost == "store":
            file.write_bytes(backup)
            machines.boot()
            assert read(client, "t") == ALL


@pytest.mark.long
def test_needs_the_operator_only_when_no_replica_is_whole(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+3", bit_rot.NO_SCRUB) as machines:
        (first, _, last), client = machines.brokers, Client(machines)
        replicated = ("oldest", "middle", "salvaged", "everywhere")
        for topic in replicated:
            fill(client, topic, [2, 3, 4])
        fill(client, "alone", [last.number])

        def until_whole(everywhere: list[int]) -> None:
            checks.until_in_sync(machines, client, {*replicated, "alone"})
            for topic in replicated:
                checks.until_agreed(machines, (topic, 0))
                expected = everywhere if topic == "everywhere" else ALL
                assert [stored(node, topic) for node in machines.brokers] == [expected] * 3, topic
            strays = lambda: [path for node in machines.brokers for path in node.data.glob("*-stray")]
            machines.until("the deletion of the old logs", lambda: not strays())

        # One replica loses records. Even a salvage must not hide the healthy copies.
        until_whole(ALL)
        machines.terminate(first)
        bit_rot.spots(*first.segments("salvaged"))[7].flip("value")
        consent.salvage(first, "salvaged-0")
        assert 7 not in stored(first, "salvaged")
        remove(first, "oldest", 0)
        remove(first, "middle", 1)
        machines.boot()
        until_whole(ALL)
        assert bit_rot.lines(first, "middle-0 keeps its old log in")

        def leads_all() -> bool:
            client.ask(first, "ElectLeaders", 1, {"ElectionType": _PREFERRED, "TopicPartitions": None})
            return all(leader(client, node, topic) == first.number for node in machines.brokers for topic in replicated)

        machines.until("the resynced replica to lead", leads_all)
        assert [read(client, topic) for topic in replicated] == [ALL] * len(replicated)

        # All replicas lose the same records.
        machines.terminate(*machines.brokers)
        for node in machines.brokers:
            remove(node, "everywhere", 0)
        remove(last, "alone", 1)
        machines.boot()
        assert read(client, "everywhere") == LATER
        extent = f"has end offset {len(ALL)} and is closed (the offsets 5 to 9 are missing)"
        warning = machines.until_logged(last, "Partitions without a leader", "alone-0", extent)
        assert leader(client, last, "alone") == -1
        run(last, re.search("`(.+)`", warning)[1])
        assert read(client, "alone") == REST
        until_whole(LATER)

        # The only replica gets an empty disk.
        machines.kill(last)
        shutil.rmtree(last.data)
        machines.boot()
        assert client.produce(("alone", 0), build_batch([b"0"])) == 0
        machines.until_logged(last, " ERROR ", "alone-0 has lost records")
        until_whole(LATER)
