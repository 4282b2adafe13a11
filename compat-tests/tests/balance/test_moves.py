"""`ottla cluster balance` and `drain` move replicas, also when signals, operators and dead brokers interfere."""

import signal

import pytest

from harness import balancing
from harness.balancing import AGREED, CRAWL, TOPIC, Command, partition_names, run
from harness.checks import balance
from harness.nodes import view
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import start_again
from harness.topics import reassign
from harness.waiting import until

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="`ottla cluster` is Ottla's own")]

#: The controller is node 1.
BROKERS = {2, 3, 4}


@pytest.fixture
def cluster(new_cluster):
    """The brokers 2 and 3 have all replicas, and broker 4 has none."""
    return balancing.lopsided(new_cluster("1+3", overrides=balancing.PROPERTIES).start())


def crawling(cluster, command: Command) -> dict:
    """Waits for a move that copies records, and returns all running moves."""
    running = command.until("a running move", lambda: balance.moves(cluster))
    until("the throttle", lambda: ("4", "follower.replication.throttled.rate") in balance.throttles(cluster))
    return running


def finish(cluster) -> None:
    """Runs `balance` to completion, and checks the result."""
    done = run(cluster, "balance", "--json", *AGREED)
    assert (done.status, done.json["applied"]) == (0, True)
    assert not balance.moves(cluster)
    balance.until_even(cluster, BROKERS)
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
def test_drain_warns_when_the_cluster_has_no_cordons(new_cluster):
    cluster = balancing.lopsided(new_cluster("1+3", overrides=balancing.PROPERTIES, release="4.2").start())
    done = run(cluster, "drain", "2", *AGREED)
    assert done.status == 0 and "Cordons need metadata.version 4.3" in done.text
    balance.until_even(cluster, {3, 4})


def test_balance_goes_on_when_repeated_after_ctrl_c(cluster):
    before = balance.places(cluster)
    with Command(cluster, "balance", "--json", *AGREED, *CRAWL) as command:
        crawling(cluster, command)
        command.process.send_signal(signal.SIGINT)
        assert (command.status, command.json["interrupted"]) == (130, True)
    assert not balance.moves(cluster)
    balance.until_no_throttle(cluster)
    until("the old replicas", lambda: balance.places(cluster) == before)
    with balance.Watch(cluster) as watch:
        finish(cluster)
    assert len(watch.copies) == 4
    assert run(cluster, "balance", "--dry-run", "--json", *AGREED).json["plan"]["moves"] == []


@pytest.mark.long
def test_balance_adopts_moves_when_repeated_after_kill(cluster):
    with balance.Watch(cluster) as watch:
        with Command(cluster, "balance", *AGREED, *CRAWL) as command:
            crawling(cluster, command)
            command.process.kill()
        assert balance.moves(cluster) and balance.throttles(cluster)
        finish(cluster)
    assert len(watch.copies) == 4


@pytest.mark.long
def test_balance_ends_when_kafkas_api_cancels_its_moves(cluster):
    before = balance.places(cluster)
    with Command(cluster, "balance", *AGREED, *CRAWL, "--moves-per-broker", "2") as command:
        command.until("two moves", lambda: len(balance.moves(cluster)) >= 2)
        balance.stays_still(cluster)
        running = crawling(cluster, command)
        assert [move["AddingReplicas"] for move in running.values()] == [[4], [4]]
        shown = run(cluster, "status", "--json").json["moves"]
        assert {(move["topic"], move["partition"]) for move in shown} == set(running)
        assert all(move["bytes_left"] > 0 and 4 in move["to"] and 4 not in move["from"] for move in shown)
        reassign(cluster, TOPIC, {index: None for _, index in running})
        assert command.status == 1 and "cancel" in command.text
    assert not balance.moves(cluster)
    balance.until_no_throttle(cluster)
    until("the old replicas", lambda: balance.places(cluster) == before)


@pytest.mark.long
def test_balance_yields_when_an_operator_reassigns(cluster):
    make_topic_at(cluster, "own", {0: [2]})
    balancing.fill(cluster, "own")
    node, rate = cluster.nodes[3], "follower.replication.throttled.rate"
    theirs = {
        ("3", rate): "1000",
        ("own", "follower.replication.throttled.replicas"): "0:3",
        (TOPIC, "leader.replication.throttled.replicas"): "0:2,1:3",
    }
    for (name, key), value in theirs.items():
        view.configure(node, view.BROKER_CONFIGS if name == "3" else view.TOPIC_CONFIGS, name, {key: value})
    until("the operator's throttle", lambda: balance.throttles(cluster) == theirs)
    reassign(cluster, "own", {0: [3]})
    until("the operator's move", lambda: balance.places(cluster)["own", 0] == {2, 3})
    with Command(cluster, "balance", *AGREED) as command:
        command.until_said("Paused")
        balance.stays_still(cluster)
        assert balance.moves(cluster).keys() == {("own", 0)} and balance.throttles(cluster) == theirs
        theirs["3", rate] = "90000000"
        view.configure(node, view.BROKER_CONFIGS, "3", {rate: theirs["3", rate]})
        assert command.status == 0
    balance.until_even(cluster, BROKERS)
    until("only the operator's throttle", lambda: balance.throttles(cluster) == theirs)


@pytest.mark.long
def test_balance_pauses_when_a_broker_goes_down(cluster):
    options = ("--throttle", "50KB", "--moves-per-broker", "1")
    with balance.Watch(cluster) as watch, Command(cluster, "balance", *AGREED, *options) as command:
        crawling(cluster, command)
        cluster.nodes[3].kill()
        command.until_said("Paused")
        running = balance.moves(cluster)
        # The running move may continue or wait for the dead broker. Either way, it no longer blocks the next move.
        copied = lambda name: 4 in balance.layout(cluster)[name].isr
        command.until("the running copy", lambda: all(map(copied, running)))
        # A move that removes the dead broker completes a moment later, after a sync.
        ending = [name for name, move in running.items() if 3 in move["RemovingReplicas"]]
        command.until("the end of that move", lambda: all(3 not in balance.places(cluster)[name] for name in ending))
        balance.stays_still(cluster)
        assert balance.moves(cluster).keys() <= running.keys() and len(watch.copies) < 4
        start_again(cluster.nodes[3])
        assert command.status == 0
    balance.until_even(cluster, BROKERS)
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
def test_only_drain_moves_replicas_when_broker_is_dead(new_cluster):
    cluster = new_cluster("3", overrides=balancing.PROPERTIES).start()
    balancing.spread(cluster, cluster.brokers)
    # Killing the active controller would only add the duration of an election to the test.
    dead = cluster.nodes[max({1, 2, 3} - {view.active_controller(cluster)})]
    others = {1, 2, 3} - {dead.number}
    hit = {f"{TOPIC}-{index}" for (_, index), brokers in balance.places(cluster).items() if dead.number in brokers}
    dead.kill()
    until("smaller ISRs", lambda: all(dead.number not in p.isr for p in balance.layout(cluster).values()))

    status = run(cluster, "status", "--json")
    assert (status.status, status.json["healthy"]) == (3, False) and status.json["problems"]
    assert [broker["id"] for broker in status.json["brokers"] if broker["state"] == "down"] == [dead.number]
    assert set(partition_names(status.json["under_replicated_partitions"])) == hit
    refused = run(cluster, "balance", "--json", *AGREED)
    assert refused.status == 1 and str(dead.number) in refused.json["error"] and not balance.moves(cluster)

    drained = run(cluster, "drain", str(dead.number), "--json", *AGREED)
    plan = drained.json["plan"]
    sizes = [load["bytes"] for load in plan["before"] + plan["after"] if load["id"] == dead.number]
    assert drained.status == 0 and sizes == [plan["bytes"], 0] and plan["bytes"] > 0
    balance.until_even(cluster, others)
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)
    # Each partition could lose a replica now, but the quorum cannot lose a second voter.
    verdict = until("a refusal", lambda: (done := run(cluster, "can-stop", str(min(others)))).status == 3 and done)
    assert "quorum" in verdict.text and TOPIC not in verdict.text


@pytest.mark.long
def test_status_names_partitions_when_they_are_unusable(cluster):
    make_topic_at(cluster, "single", {0: [4]})
    make_topic_at(cluster, "strict", {0: [4, 2]}, min_insync_replicas="2")
    cluster.nodes[4].kill()
    until_led(cluster, "single", 0, -1)
    until_led(cluster, "strict", 0, 2, {2})
    status = run(cluster, "status", "--json")
    assert status.status == 3 and status.json["offline_partitions"] == [{"topic": "single", "partition": 0}]
    assert "strict-0" in partition_names(status.json["below_minimum_partitions"])
    refused = run(cluster, "drain", "4", "--json", *AGREED)
    assert refused.status == 1 and "single" in refused.json["error"] and not balance.moves(cluster)


@pytest.mark.long
@pytest.mark.parametrize("unregister", [False, True], ids=["registered", "unregistered"])
def test_drain_keeps_cordon_only_when_broker_stays_known(new_cluster, unregister):
    cluster = new_cluster("1+3", overrides=balancing.PROPERTIES).start()
    balancing.spread(cluster, cluster.brokers)
    leaving, options = cluster.nodes[2], ["--unregister"] * unregister
    with balance.Watch(cluster) as watch, Command(cluster, "drain", "2", *AGREED, *options) as command:
        command.until_said("Broker 2 has no replicas. It may be stopped now.")
        balance.until_even(cluster, {3, 4})
        assert balancing.is_cordoned(leaving) and balance.registered(cluster) == BROKERS
        assert run(cluster, "status", "--json").json["brokers"][0]["state"] == "cordoned"
        if not unregister:
            assert command.status == 0
        leaving.terminate()
        assert command.status == 0
    assert len(watch.copies) == 4 and watch.fewest_in_sync == 2
    until("the registrations", lambda: balance.registered(cluster) == ({3, 4} if unregister else BROKERS))
    start_again(leaving)
    assert balancing.is_cordoned(leaving) != unregister
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
def test_status_describes_brokers_when_quorum_is_lost(new_cluster):
    cluster = new_cluster("3", overrides=balancing.PROPERTIES).start()
    balancing.spread(cluster, cluster.brokers)
    alive = view.active_controller(cluster)
    for number in {1, 2, 3} - {alive}:
        cluster.nodes[number].kill()
    status = run(cluster, "status", "--json")
    assert (status.status, status.json["quorum"]) == (3, None) and "controller" in status.json["problems"][0]
    assert [broker["id"] for broker in status.json["brokers"] if broker["state"] == "running"] == [alive]
    assert len(status.json["offline_partitions"]) == 4
    assert run(cluster, "can-stop", str(alive)).status == 3
    refused = run(cluster, "balance", *AGREED)
    assert refused.status == 1 and "No active controller" in refused.text


@pytest.mark.long
def test_can_stop_says_no_when_another_voter_just_died(new_cluster):
    cluster = new_cluster("3+1", overrides=balancing.PROPERTIES).start()
    dead, asked = sorted({1, 2, 3} - {view.active_controller(cluster)})
    assert run(cluster, "can-stop", str(asked)).status == 0
    cluster.nodes[dead].kill()
    verdict = run(cluster, "can-stop", str(asked))
    assert verdict.status == 3 and "majority" in verdict.text


@pytest.mark.long
def test_drain_goes_on_when_repeated_after_ctrl_c(cluster):
    with Command(cluster, "drain", "2", *AGREED, *CRAWL) as command:
        crawling(cluster, command)
        command.until_said(" left, about ")
        command.process.send_signal(signal.SIGINT)
        assert command.status == 130 and "stays cordoned" in command.text
    assert not balance.moves(cluster) and balancing.is_cordoned(cluster.nodes[2])
    balance.until_no_throttle(cluster)
    assert run(cluster, "drain", "2", *AGREED).status == 0
    balance.until_even(cluster, {3, 4})
    balancing.check_records(cluster)


@pytest.mark.long
def test_balance_ends_evenly_when_two_commands_run(cluster):
    options = (*AGREED, "--throttle", "500KB")
    with Command(cluster, "balance", *options) as first, Command(cluster, "balance", *options) as second:
        assert (first.status, second.status) == (0, 0)
    balance.until_even(cluster, BROKERS)
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
def test_balance_plans_anew_when_a_broker_is_cordoned(cluster):
    with Command(cluster, "balance", *AGREED, "--throttle", "300KB", "--moves-per-broker", "1") as command:
        crawling(cluster, command)
        balancing.cordon(cluster.nodes[3])
        assert command.status == 0
    balance.until_even(cluster, {2, 4})
    balancing.check_records(cluster)


def test_move_allows_writes_when_topic_has_too_few_replicas(new_cluster):
    cluster = new_cluster("1+3", overrides=balancing.PROPERTIES).start()
    make_topic_at(cluster, "single", {0: [2]}, min_insync_replicas="2")
    balancing.fill(cluster, "single")
    with Command(cluster, "drain", "2", *AGREED, *CRAWL) as command:
        running = command.until("a running move", lambda: balance.moves(cluster))
        until("the new replica", lambda: len(view.partitions(cluster, "single")[0].replicas) == 2)
        balancing.fill(cluster, "single", 3)
        assert balance.moves(cluster).keys() == running.keys()
