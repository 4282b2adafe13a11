"""The scrub respects its rate limit, continues after a restart, and reports its progress."""

import time

import pytest

from harness.disks import bit_rot
from harness.disks.originals import PLAIN, Originals

pytestmark = pytest.mark.only("ottla", reason="Kafka has no scrub")

SCRUBBED, PASSES = "ottla_log_dir_scrubbed_bytes_total", "ottla_log_dir_scrub_passes_total"
PROGRESS = "ottla_log_dir_scrub_progress_ratio"
#: With this rate in bytes per second, the scrub verifies one segment and then pauses for hours.
ONE_SEGMENT = 1


@pytest.fixture
def machines(tmp_path):
    """A stopped node with one log of ten segments. The scrub verifies such a small segment in one step."""
    with bit_rot.CorruptibleMachines(
        tmp_path, "1", bit_rot.NO_SCRUB | {"log.initial.task.delay.ms": "100"}
    ) as machines:
        originals = Originals(machines, size=4000)
        originals.write(originals.create(PLAIN, [[1]], segment_bytes=20_000), 20)
        machines.terminate(machines.nodes[1])
        yield machines


@pytest.fixture
def sizes(machines) -> list[int]:
    """The sizes of the segments in bytes."""
    return [file.stat().st_size for file in machines.nodes[1].segments(PLAIN)]


def start(machines: bit_rot.CorruptibleMachines, rate: int):
    """Starts the node with this rate in bytes per second. Returns a function that reads one of its metrics."""
    machines.overrides["ottla.log.scrub.bytes.per.second"] = str(rate)
    machines.nodes[1].configure()
    machines.boot()
    return lambda name: machines.metric(machines.nodes[1], name)


@pytest.mark.long
def test_scrub_is_no_faster_than_its_rate(machines, sizes):
    """A slow machine only slows the scrub down, so it cannot fail this test."""
    segment, began = max(sizes), time.monotonic()
    metric = start(machines, rate := 3 * segment)

    def is_over() -> bool:
        nonlocal began
        asked, scrubbed = time.monotonic(), metric(SCRUBBED)
        began = began if scrubbed else asked
        # The scrub pauses after each step. The second segment allows for a step that was in progress at `began`.
        assert scrubbed <= rate * (time.monotonic() - began) + 2 * segment
        return scrubbed == sum(sizes)

    machines.until("the whole log", is_over)
    machines.until("the end of the pass", lambda: metric(PASSES))
    assert (metric(SCRUBBED), metric(PROGRESS)) == (sum(sizes), 1)


def test_reports_verified_share_when_a_pass_is_under_way(machines, sizes):
    metric = start(machines, ONE_SEGMENT)
    assert machines.until("a step", lambda: metric(PROGRESS)) == pytest.approx(sizes[0] / sum(sizes))
    assert (metric(SCRUBBED), metric(PASSES)) == (sizes[0], 0)


@pytest.mark.long
def test_scrub_continues_when_killed_after_a_minute(machines, sizes):
    """The scrub stores its position once a minute. With this rate, the second step does so."""
    metric = start(machines, sizes[0] // 61)
    machines.until("the first step", lambda: metric(SCRUBBED))
    machines.until("the second step", lambda: metric(SCRUBBED) > sizes[0])
    machines.kill(machines.nodes[1])
    metric = start(machines, 1 << 30)
    machines.until("the end of the pass", lambda: metric(PASSES))
    assert metric(SCRUBBED) == sum(sizes[2:])


def test_scrub_continues_when_broker_has_stopped_cleanly(machines, sizes):
    metric = start(machines, ONE_SEGMENT)
    machines.until("a step", lambda: metric(SCRUBBED))
    machines.terminate(machines.nodes[1])
    metric = start(machines, 1 << 30)
    machines.until("the end of the pass", lambda: metric(PASSES))
    assert metric(SCRUBBED) == sum(sizes[1:])


def test_keeps_verified_share_when_broker_restarts(machines, sizes):
    metric = start(machines, ONE_SEGMENT)
    machines.until("a step", lambda: metric(SCRUBBED))
    machines.terminate(machines.nodes[1])
    metric = start(machines, ONE_SEGMENT)
    machines.until("a step", lambda: metric(SCRUBBED))
    machines.until("the share", lambda: metric(PROGRESS) == pytest.approx(sum(sizes[:2]) / sum(sizes)))
