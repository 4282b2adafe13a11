"""`ottla storage check` finds corruption in the log directory of a stopped broker, and `salvage` removes it."""

import os
import subprocess

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.disks import bit_rot, journal, logs
from harness.disks.client import GROUP, error_in
from harness.disks.originals import PLAIN, Originals, offsets
from harness.wire import requests

pytestmark = pytest.mark.only("ottla", reason="Kafka's storage tool has no such command")


@pytest.fixture
def originals(tmp_path):
    """A running node with two partitions of two segments each."""
    with bit_rot.CorruptibleMachines(
        tmp_path, "1", bit_rot.NO_SCRUB | {"offsets.topic.num.partitions": "1"}
    ) as machines:
        originals = Originals(machines)
        originals.write(originals.create(PLAIN, [[1], [1]]), 40)
        yield originals


def tool(node, *arguments: str, answers: str = "") -> tuple[int, str]:
    """Returns the exit status and all output."""
    command = [*node.binary, "storage", *arguments, str(node.data)]
    done = subprocess.run(command, input=answers, capture_output=True, text=True, timeout=settings.PATIENCE)
    return done.returncode, done.stdout + done.stderr


def stopped(originals: Originals):
    originals.machines.terminate(node := originals.machines.nodes[1])
    return node


def segments(node) -> dict:
    return {file: file.read_bytes() for file in node.data.glob(f"{PLAIN}-*/*.log")}


def corrupt(node, index: int, segment: int, field: str) -> bit_rot.Spot:
    (spot := bit_rot.spots(node.segments(PLAIN, index)[segment])[8]).flip(field)
    return spot


def reported(output: str, spot: bit_rot.Spot) -> range:
    """Returns the offsets in the line about a corrupt batch, which also names the partition."""
    [line] = [line for line in output.splitlines() if str(spot.file) in line]
    assert spot.file.parent.name in line.replace(str(spot.file), "")
    assert set(offsets(spot.batch)) <= set(bit_rot.offsets_in(line))
    return bit_rot.offsets_in(line)


def assert_consumer_gets_all_but(originals: Originals, index: int, cut: range) -> None:
    written = [record for batch in originals[PLAIN, index].batches for record in logs.records(batch)]
    read = rdkafka.read_all(originals.machines.bootstrap, PLAIN, check_crcs=True)
    kept = [(record.offset, record.value) for record in written if record.offset not in cut]
    assert [(message.offset(), message.value()) for message in read if message.partition() == index] == kept


def assert_reports_only_the_loss(node) -> None:
    """A salvaged log counts as incomplete until its replica has been the leader."""
    assert bit_rot.lines(node, " ERROR ") == bit_rot.lines(node, " ERROR ", "has lost records")


def test_keeps_clean_stop_when_log_dir_is_whole(originals):
    node = stopped(originals)
    before, marker = segments(node), (node.data / ".kafka_cleanshutdown").read_bytes()
    for options in (["check"], ["salvage", "--yes"]):
        status, output = tool(node, *options)
        assert status == 0, output
        assert segments(node) == before
        assert (node.data / ".kafka_cleanshutdown").read_bytes() == marker
    originals.machines.boot()
    originals.until_healed(list(originals))
    assert not bit_rot.lines(node, " ERROR ") + bit_rot.lines(node, "unclean")


def test_refuses_log_dir_when_its_broker_runs(originals):
    node = originals.machines.nodes[1]
    corrupt(node, 0, 0, "value")
    before = segments(node)
    status, output = tool(node, "salvage", "--yes")
    assert status != 0 and str(node.data) in output and "lock" in output, output
    assert segments(node) == before
    originals.write([(PLAIN, 1)])


def test_removes_records_only_when_the_answer_is_yes(originals):
    node = stopped(originals)
    spots = [corrupt(node, 0, 0, "value"), corrupt(node, 1, -1, "leader epoch")]
    before = segments(node)
    status, output = tool(node, "check")
    cuts = [reported(output, spot) for spot in spots]
    assert (status, cuts[0]) == (1, offsets(spots[0].batch))
    for answers in ("n\nn\n", "\n\n", ""):
        assert tool(node, "salvage", answers=answers)[0] == 1
        assert segments(node) == before
    assert tool(node, "salvage", answers="y\nn\n")[0] == 1
    assert sum(str(spot.file) in tool(node, "check")[1] for spot in spots) == 1
    assert tool(node, "salvage", answers="y\n")[0] == 0
    assert "is corrupt" not in tool(node, "check")[1]
    originals.machines.boot()
    originals.write(list(originals))
    for index, cut in enumerate(cuts):
        assert_consumer_gets_all_but(originals, index, cut)
    assert_reports_only_the_loss(node)
    assert tool(stopped(originals), "check")[0] == 0


@pytest.mark.parametrize("number, said", [(8, "is corrupt: offsets"), (-1, "corrupt log tails")])
def test_reports_corruption_when_the_broker_was_killed(originals, number, said):
    """Corruption in the last batch looks like a torn write."""
    originals.machines.kill(node := originals.machines.nodes[1])
    journal.prevent_replay(node.data)
    bit_rot.spots(node.segments(PLAIN)[-1])[number].flip("value")
    before = segments(node)
    status, output = tool(node, "check")
    assert status == 1 and said in output, output
    assert (segments(node) == before) == (number >= 0)


@pytest.mark.root("changes the owner of a file")
def test_refuses_root_when_the_broker_is_another_user(originals):
    os.chown((node := stopped(originals)).data / ".lock", 1234, 1234)
    status, output = tool(node, "check")
    assert status == 1 and "sudo -u '#1234'" in output, output


@pytest.mark.long
@pytest.mark.parametrize("field", ["length", "base offset"])
def test_serves_other_batches_when_a_header_was_removed(originals, field):
    node = stopped(originals)
    spot = corrupt(node, 0, 0, field)
    cut = reported(tool(node, "check")[1], spot)
    assert len(cut) <= 14, "a block has seven batches of two records"
    assert tool(node, "salvage", "--yes")[0] == 0
    originals.machines.boot()
    originals.write(list(originals))
    assert_consumer_gets_all_but(originals, 0, cut)
    assert_reports_only_the_loss(node)


def test_coordinator_loads_when_its_corrupt_commit_was_removed(originals):
    """Until the corrupt batch is removed, the coordinator must not return an older offset, because consumers would
    silently rewind."""
    machines, client, partition = originals.machines, originals.client, (PLAIN, 0)
    for group, offset in [("corrupt", 1), ("corrupt", 2), ("other", 3)]:
        client.insist((GROUP, group), *requests.offset_commit(7, group, PLAIN, offset))
    node = stopped(originals)
    bit_rot.spots(*node.segments("__consumer_offsets"))[-2].flip("value")
    machines.boot()
    machines.until_logged(node, "__consumer_offsets-0 has no healthy copy")
    originals.write([partition])
    assert error_in(client.ask(node, *requests.offset_fetch(7, "corrupt", PLAIN)))
    assert tool(stopped(originals), "salvage", "--yes")[0] == 0
    machines.boot()
    assert [client.committed_offset(group, partition) for group in ("corrupt", "other")] == [1, 3]
