"""The overview names each problem, and the console of a controller reaches the brokers."""

import pytest
from confluent_kafka import Producer

from harness import balancing, tiering
from harness.checks import balance
from harness.checks.console import commit, create, write
from harness.checks.diagnosis import until_findings
from harness.clients import browser
from harness.clients.browser import request
from harness.disks import bit_rot
from harness.disks.numbers import FIVE_PER_SEGMENT, TOPIC, Numbers
from harness.nodes import log_dirs
from harness.nodes.placement import make_topic_at
from harness.nodes.restarts import start_again
from harness.nodes.secure_cluster import NODE
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has no console"),
    pytest.mark.long,
    pytest.mark.xdist_group("console-problems"),
]


def test_shows_the_disk_when_it_is_corrupt_or_gone(new_tab, tmp_path):
    machines = bit_rot.CorruptibleMachines(
        tmp_path, "1", bit_rot.COLD | bit_rot.FAST_SCRUB | {"replica.high.watermark.checkpoint.interval.ms": "500"}
    )
    node, second = machines.nodes[1], log_dirs.second_dir(machines.nodes[1])
    node.overrides["log.dirs"] = f"{node.data},{second}"
    with browser.with_consoles(machines):
        numbers, tab = Numbers(machines, [1], FIVE_PER_SEGMENT), new_tab(node)
        log_dirs.move(node, TOPIC, [0], node.data)
        numbers.write(28)
        tab.open("/")
        tab.until_shown("The cluster is healthy")
        bit_rot.spots(node.segments(TOPIC)[0])[2].flip("value")
        tab.until_shown(f"{node.data} of broker 1: corrupt")
        make_topic_at(machines, "other", {0: [1]})
        log_dirs.move(node, "other", [0], second)
        log_dirs.take_away(second)
        numbers.client.ask(node, *requests.produce(8, "other", build_batch([b"x"])))
        tab.until_shown(f"{second} of broker 1: failed")
        until_findings(node, ("critical", "failed", str(second)), ("warning", "corrupt", str(node.data)))
        tab.inspect("corrupt-overview")
        tab.open("/brokers")
        assert [(row[1], row[4]) for row in tab.rows("Disks")][0] == ("corrupt", "1 range found, 0 repaired")
        tab.inspect("corrupt-brokers")


def test_marks_the_list_when_a_coordinator_is_slow(new_cluster):
    # The paused follower stays in the ISR, so a commit waits for it.
    patient = {"broker.session.timeout.ms": "600000", "replica.lag.time.max.ms": "600000"}
    cluster = browser.with_consoles(new_cluster("1+2", overrides=patient)).start()
    node, follower = cluster.brokers
    make_topic_at(cluster, "__consumer_offsets", {0: [2, 3]})
    make_topic_at(cluster, "read", {0: [2]})
    commit(node, "readers", "read", {0: 0})
    assert "readers" in request(node, "/groups")[2] and "may be missing" not in request(node, "/groups")[2]
    follower.pause()
    with Connection(node) as connection:
        connection.send(requests.offset_commit(8, "readers", "read", 0))
        until("the mark", lambda: "groups may be missing" in request(node, "/groups")[2])
        assert "Some groups of broker 2 do not answer" in request(node, "/")[2]


def test_finds_no_hang_when_acls_hide_the_transaction(new_tab, new_cluster):
    """The user `app` may alter the cluster, so it may abort. It may describe no transactional id."""
    cluster = browser.with_consoles(new_cluster("1", secure=True)).start()
    node, tab = cluster.nodes[1], new_tab(cluster.nodes[1])
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "hidden"} | cluster.auth_of("node"))
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(create(node, "old"), "x", timestamp=tiering.minutes_ago(20))
    producer.flush()
    tab.log_in("app", cluster.login["sasl.password"])
    assert tab.open("/transactions") == 200 and "hidden" not in tab.text and "hangs" not in tab.text
    tab.open("/transactions/abort", topic="old", partition=0, offset=0)
    tab.submit(confirm="old-0")
    assert "No transaction hangs" in tab.text
    producer.commit_transaction()


def test_shows_all_on_a_controller_when_brokers_need_authentication(new_tab, new_cluster):
    cluster = browser.with_consoles(new_cluster("1+1", secure=True)).start()
    controller, node = cluster.nodes[1], cluster.nodes[2]
    write(node, create(node, "protected"), [{"value": "through TLS"}])
    tab = new_tab(controller)
    tab.log_in(*NODE)
    assert tab.open("/topics/records", topic="protected") == 200 and "through TLS" in tab.text
    # Kafka's controllers need none of these settings, so a controller must start without them.
    for overrides in (
        {"inter.broker.listener.name": "UNKNOWN"},
        {"listener.security.protocol.map": "CONTROLLER:SASL_SSL,PLAINTEXT:SASL_PLAINTEXT"},
        {"sasl.mechanism.inter.broker.protocol": "GSSAPI"},
        {"listener.name.plaintext.ssl.truststore.location": "/missing"},
    ):
        controller.terminate()
        controller.overrides = overrides | {browser.ADDRESS: controller.properties[browser.ADDRESS]}
        controller.configure()
        controller.start()
        tab.log_in(*NODE)
        assert tab.open("/topics") == 503 and "Its config needs their inter.broker.listener.name" in tab.text, tab.text
    assert "The console of this controller cannot reach brokers" in controller.log


def test_finishes_a_job_when_it_is_started_again(new_tab, new_cluster):
    cluster = balancing.lopsided(browser.with_consoles(new_cluster("1+3", overrides=balancing.PROPERTIES)).start())
    controller, tab = cluster.nodes[1], new_tab(cluster.nodes[1])
    tab.open("/brokers/balance")
    tab.change(limit="100", throttle="2kB")
    running = until("a running move", lambda: balance.moves(cluster))
    controller.kill()
    start_again(controller)
    assert set(running) <= set(balance.moves(cluster))
    tab = new_tab(cluster.nodes[2])
    tab.open("/brokers/balance")
    tab.change(limit="100")
    tab.until_shown("Finished")
    balance.until_even(cluster, {2, 3, 4})
    assert not balance.throttles(cluster)
    balancing.check_records(cluster)
