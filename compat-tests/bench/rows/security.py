"""Benchmarks of TLS, ACLs and hostile connections."""

import statistics
import time

from bench.rows.node import idle_connections, warm_up
from bench.run import Run, Single, say
from harness.nodes import acls
from harness.wire import hostile
from harness.wire.connection import Connection

_LITERAL, _PREFIXED = 3, 4


def tls(run: Run) -> None:
    """Measures clients with TLS, and a bare thread that encrypts and decrypts with Ottla's library."""
    records = dict(topic="tls", size=1024, count=run.scaled(1_000_000))
    with run.single(tls=True, limited=True) as node:
        warm_up(run, node)
        run.record_throughput("TLS, produce 1 KiB acks=1", node.load("produce", acks=1, **records))
        run.record_throughput("TLS, consume 1 KiB", node.load("consume", **records))
        run.record_throughput("TLS, consume 1 KiB again", node.load("consume", **records))
        bare = node.load("tls", certificate=node.certificate.store)
        say(f"the bare thread uses {bare['suite']}")
        run.record("TLS, a bare thread that decrypts: CPU-s/GB", bare["decrypt"])
        run.record("TLS, a bare thread that encrypts: CPU-s/GB", bare["encrypt"])


def idle_tls(run: Run) -> None:
    """Measures idle connections with TLS."""
    with run.single(tls=True) as node:
        # The memory of a new process still changes.
        time.sleep(run.scaled(20))
        idle_connections(run, node, "idle TLS connections")


def many_acls(run: Run) -> None:
    """Measures clients of a broker with 10,000 ACLs, in turn with one that has no authorizer."""
    records = dict(topic="load", size=1024, count=run.scaled(100_000))
    loads = {
        "produce 1 KiB acks=1": ("produce", dict(records, acks=1)),
        "consume 1 KiB cached": ("consume", records),
        "small Produce requests": ("requests", dict(topic="load-small", count=run.scaled(30_000))),
    }
    with run.single() as free, run.single(acls.PROPERTIES) as guarded:
        _create_acls(guarded, 10_000)
        for node in (free, guarded):
            node.load("probe", topic="load-small", partition=0)
        # The speed of a machine changes within seconds, so the pairs are short and many. Four pairs warm up both.
        orders = [(free, guarded), (guarded, free)] * (2 + run.scaled(15))
        for name, (command, arguments) in loads.items():
            pairs = [{node: node.load(command, **arguments)["cpu"] for node in order} for order in orders][4:]
            ratios = [pair[guarded] / pair[free] for pair in pairs]
            quartiles = ", ".join(f"{ratio:.3f}" for ratio in statistics.quantiles(ratios))
            say(f"{name}: quartiles of {len(ratios)} pairs: {quartiles}")
            run.record(f"{name}: CPU with 10,000 ACLs, times that without", statistics.median(ratios))


def _create_acls(node: Single, count: int) -> None:
    """Creates ACLs. The first two allow the client everything that it does."""
    own = acls.acl("all", "topic", "load", "*") | {"ResourcePatternType": _PREFIXED}
    wanted = [acls.acl("all", "cluster", "kafka-cluster", "*"), own]
    # Each of 100 users may read one topic and write to topics with one prefix, 50 times.
    for number in range(count - len(wanted)):
        turn, user = divmod(number, 100)
        operation, pattern = ("write", _PREFIXED) if turn % 2 else ("read", _LITERAL)
        acl = acls.acl(operation, "topic", f"orders.{turn}.{user}", "*")
        wanted.append(acl | {"Principal": f"User:user{user}", "ResourcePatternType": pattern})
    administrator = Connection(node.broker)
    for first in range(0, count, 1000):
        created = administrator.ask("CreateAcls", 3, {"Creations": wanted[first : first + 1000]})
        assert not any(result["ErrorCode"] for result in created["Results"]), "the ACLs were refused"


def hostile_connections(run: Run) -> None:
    """Measures a client beside 2000 connections that never authenticate. They send slowly, or announce 100 MB."""
    with run.single(tls=True) as node:
        # The measured client does not use TLS.
        node.access = {"brokers": node.broker.bootstrap}
        p99 = lambda topic: node.load("latency", topic=topic, **run.paced(1000, 15, acks="1"))["ack_p99"]
        p99("warm")
        alone, memory = p99("alone"), node.rss()
        # Kafka reserves the announced memory of plaintext clients, and then has none left.
        announcing = [] if run.is_kafka else hostile.slow_requests(node.broker.port)
        with hostile.Attack(hostile.slow_handshakes(node.tls_port) + announcing):
            beside, name = p99("beside"), "1000/s x 1 KiB acks=1 p99 beside 2000 hostile connections"
            run.record(f"{name}, times the p99 without", beside / alone)
            run.record(f"{name}, ms", beside)
            run.record("2000 hostile connections: RSS, MB", (node.rss() - memory) / 1e6)
