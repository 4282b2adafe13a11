"""When no available replica is known to have all records, the controller either waits or elects a leader.

Node 1 is the controller. Node 2 is the first leader.
"""

import shutil

import pytest

from harness import balancing
from harness.disks import checks
from harness.disks.calls import failing_calls
from harness.disks.client import error_in, produce_body
from harness.disks.logs import CORRUPTIONS
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
from harness.nodes import view
from harness.wire import requests
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka's controllers do not compare logs")

TIMEOUT = "ottla.unclean.recovery.timeout.ms"
STORE = "__cluster_metadata-2147483647"


def start(new_machines, replicas: int, min_isr: int = 1, timeout_ms: int = 1):
    """Starts a controller, and a broker for each replica. All replicas get 20 records."""
    machines = new_machines(f"1+{replicas}", overrides={TIMEOUT: str(timeout_ms)})
    config = FIVE_PER_SEGMENT | {"min.insync.replicas": str(min_isr)}
    numbers = Numbers(machines, [node.number for node in machines.brokers], config)
    numbers.write(20)
    return machines, numbers


# ---- the wait outlasts the timeout


@pytest.mark.long
@pytest.mark.parametrize("replicas", [2, 3])
def test_waits_when_absent_replica_acknowledged_alone(new_machines, replicas):
    machines, numbers = start(new_machines, replicas)
    leader, *followers = machines.brokers
    machines.kill(*followers)
    numbers.write(8)
    machines.kill(leader)
    machines.boot(*followers)
    machines.until("the end of its session", lambda: numbers.leader(followers[0]) != leader.number)
    numbers.assert_no_election(followers[0])
    machines.boot()
    numbers.assert_everywhere(28)


@pytest.mark.parametrize(
    "corruption", ["removed active segment", pytest.param("removed directory", marks=pytest.mark.long)]
)
def test_waits_when_best_log_lacks_synced_records(new_machines, corruption):
    """The corrupt replica is the only ISR member, so nothing proves that the absent replica is complete."""
    machines, numbers = start(new_machines, 3)
    corrupted, lagging, absent = machines.brokers
    machines.terminate(lagging)
    numbers.write(8)
    machines.terminate(absent, corrupted)
    CORRUPTIONS[corruption](corrupted.segments(TOPIC))
    machines.boot(corrupted, lagging)
    numbers.assert_no_election(lagging)
    machines.boot()
    numbers.assert_no_election(lagging)
    numbers.elect_uncleanly()
    numbers.assert_everywhere(28)


def test_elects_a_follower_when_the_leader_lacks_its_start(new_machines):
    """The leader stopped last, so it is the only ISR member."""
    machines, numbers = start(new_machines, 2, timeout_ms=3_600_000)
    leader, follower = machines.brokers
    machines.terminate(follower)
    machines.terminate(leader)
    CORRUPTIONS["removed first segment"](leader.segments(TOPIC))
    machines.boot()
    numbers.assert_everywhere(20)


# ---- the operator decides about lost files


@pytest.mark.long
def test_elects_the_log_that_keeps_most_when_none_is_whole(new_machines):
    """Node 2 lacks the records 15 to 19, and node 3 lacks 20 to 27."""
    machines, numbers = start(new_machines, 2)
    corrupted, lagging = machines.brokers
    machines.terminate(lagging)
    numbers.write(8)
    machines.terminate(corrupted)
    CORRUPTIONS["removed middle segment"](corrupted.segments(TOPIC))
    machines.boot()
    numbers.assert_no_election(lagging)
    numbers.elect_uncleanly()
    numbers.until_in_sync()
    assert checks.until_agreed(machines, PARTITION) == 28
    assert numbers.read(28) == [*range(15), *range(20, 28)]


@pytest.mark.long
@pytest.mark.root("strace attaches to the broker")
def test_stores_end_of_loss_when_the_disk_has_room_again(new_machines):
    """If the old loss were still recorded, the next startup would treat the leader's log as incomplete."""
    machines, numbers = start(new_machines, 2, timeout_ms=3_600_000)
    corrupted, absent = machines.brokers
    machines.terminate(absent, corrupted)
    CORRUPTIONS["removed first segment"](corrupted.segments(TOPIC))
    machines.boot(corrupted)
    store = corrupted.data / STORE
    with failing_calls(corrupted, [*store.glob("*.log"), store / "LOCK"], "write,openat", "ENOSPC"):
        numbers.elect_uncleanly()
        machines.until("the election", lambda: "leads without any records that it" in corrupted.log)
        machines.until("the warning", lambda: "whose election this broker cannot store" in corrupted.log)
    numbers.write(1)
    machines.kill(corrupted)
    machines.boot()
    assert "has lost records" not in corrupted.log
    assert numbers.read(21) == list(range(5, 21))


@pytest.mark.long
def test_elects_when_only_replaced_records_precede_a_gap(new_machines):
    """The old leader has its own records from offset 20 on, and a gap at 25. The last leader's log ends at 22."""
    machines, numbers = start(new_machines, 2, min_isr=2, timeout_ms=3_600_000)
    old, last = machines.brokers
    machines.terminate(last)
    for _ in range(12):
        numbers.client.insist(PARTITION, *requests.produce(8, TOPIC, build_batch([b"-1".ljust(200)]), Acks=1))
    machines.kill(old)
    # A power failure before the first checkpoint can leave such a log.
    old.segments(TOPIC)[5].unlink()
    shutil.rmtree(old.data / STORE)
    machines.boot(last)
    machines.until("the new leader", lambda: numbers.leader(last) == last.number)
    view.configure(last, view.TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "1"})
    numbers.write(2)
    machines.kill(last)
    machines.boot()
    assert "has lost records: the offsets 25 to" in old.log
    numbers.assert_everywhere(22)


# ---- a crash of all replicas


def crash_and_leave_leader_away(machines, numbers) -> None:
    """Stops all brokers at the same moment, and starts the followers again.

    The leader's connections stay open, as after a power failure, so it is fenced last and no other broker becomes the
    leader first.
    """
    leader, *followers = machines.brokers
    leader.pause()
    machines.kill(*followers)
    machines.boot(*followers)
    machines.until("the leader to be fenced", lambda: numbers.leader(followers[0]) != leader.number)
    machines.kill(leader)


@pytest.mark.parametrize("min_isr", [pytest.param(1, marks=pytest.mark.long), 2])
def test_waits_for_the_operator_when_the_leader_stays_away(new_machines, min_isr):
    """The timeout has passed, but the follower may have lost records in its crash. Only the leader could tell."""
    machines, numbers = start(new_machines, 2, min_isr)
    crash_and_leave_leader_away(machines, numbers)
    follower = machines.nodes[3]
    numbers.assert_no_election(follower)
    price = f"In {TOPIC}-0, broker 2 is absent; the log of broker 3 has end offset 20"
    price += ", but is not known to have received all committed records." if min_isr == 1 else "."
    machines.until("the price in the status", lambda: price in str(balancing.run(follower, "status", "--json").json))
    numbers.elect_uncleanly()
    machines.until("a new leader", lambda: numbers.leader(follower) == follower.number)
    machines.boot()
    numbers.assert_everywhere(20)


def test_elects_after_timeout_when_a_lagging_replica_stays_away(new_machines):
    """Only the metadata tells the next controller which replicas were in sync."""
    machines, numbers = start(new_machines, 3, min_isr=2, timeout_ms=1000)
    *in_sync, lagging = machines.brokers
    machines.terminate(lagging)
    numbers.write(8)
    machines.kill(*in_sync)
    machines.boot(in_sync[0])
    machines.kill(*machines.controllers)
    machines.boot(*machines.controllers, in_sync[1])
    assert numbers.read(28) == list(range(28))


def test_keeps_committed_record_when_its_leader_loses_its_disk(new_machines):
    """This is figure 8 of the Raft paper. A replaced leader has a record of a newer epoch at the same offset."""
    machines = new_machines("1+3", overrides={"broker.session.timeout.ms": "6000"})
    (first, replaced, third), numbers = machines.brokers, Numbers(machines, [2, 3, 4], {"min.insync.replicas": "2"})

    def append(node, batch: bytes) -> None:
        body = produce_body({PARTITION: batch}, acks=1)
        machines.until(f"{node} to lead", lambda: not error_in(numbers.client.ask(node, "Produce", 8, body)))

    numbers.write(5)
    replaced.pause()
    machines.watch(seconds=1)  # Its last fetch must end without the next record.
    append(first, numbers.next_batch())
    machines.until("the copy of the record", lambda: 5 in numbers.stored(third))
    third.pause()
    machines.kill(first)
    replaced.resume()
    append(replaced, build_batch([b"99"]))
    machines.kill(replaced)
    assert numbers.stored(replaced) == [*range(5), 99]

    third.resume()
    machines.until("the third leader", lambda: numbers.leader(third) == third.number)
    machines.boot(first)
    assert numbers.read(6) == list(range(6))
    machines.kill(first, third)
    CORRUPTIONS["removed directory"](third.segments(TOPIC))
    machines.boot()
    numbers.assert_everywhere(6)
