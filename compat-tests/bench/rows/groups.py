"""Benchmarks of consumer groups with `group.protocol=consumer` (KIP-848)."""

import asyncio
import multiprocessing
import random
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from bench.crowd import crowd
from bench.run import Run, Single
from harness.clients.member import Member, until_balanced
from harness.waiting import until
from harness.wire.connection import Connection, Place

#: These group ids have the same Java hash code, so they map to the same partition of `__consumer_offsets`.
_LARGE, _NEIGHBOUR = "group-Aa", "group-BB"
#: Kafka's heartbeat interval in seconds. A random pause up to this length gives each change a random phase.
_INTERVAL = 5


def rebalances(run: Run) -> None:
    """Measures the time from a leave and from a join to an even assignment. Both clients run at the same time."""
    clients = {"Java": "java", "librdkafka": "librdkafka"}
    with run.single() as node, ThreadPoolExecutor() as threads:
        node.load("partitions", topic="twelve", partitions=12)
        measured = threads.map(lambda client: _toggle(node, client, run.scaled(3)), clients.values())
        for name, times in zip(clients, measured):
            for change, seconds in times.items():
                for each in seconds:
                    run.record(f"{name}: from a {change} to a stable group, ms", each * 1000)


def _toggle(node: Single, client: str, repeats: int) -> dict[str, list[float]]:
    """Lets the last of four members leave and join again, and returns the seconds of each change."""
    times = {"leave": [], "join": []}
    with ExitStack() as stack:
        members = []
        for _ in range(4):
            members.append(Member(node.broker.bootstrap, client, "twelve", client, group_protocol="consumer"))
            stack.callback(members[-1].kill)
        until_balanced(members, 12)
        for change in [*times] * repeats:
            time.sleep(random.uniform(0, _INTERVAL))
            began = time.monotonic()
            members[-1].toggle()
            until_balanced(members if change == "join" else members[:-1], 12)
            times[change].append(time.monotonic() - began)
    return times


def large_group(run: Run) -> None:
    """Measures 1000 members on 10,000 partitions: rebalances, idle heartbeats, and another group's latency."""
    with run.single() as node:
        asyncio.run(_large_group(run, node))


async def _large_group(run: Run, node: Single) -> None:
    count, place = run.scaled(1000), Place(node.broker.host, node.broker.port)
    topics = {f"many-{number}": count for number in range(10)}
    name = f"{count} members on {sum(topics.values())} partitions"
    node.load("partitions", topic="one", partitions=1)
    await _prepare(run, node, topics)
    async with crowd(place, _LARGE, topics) as group:
        for change, joining in (("all join", count), ("one more joins", 1)):
            members = await group.connect(joining)
            with _neighbour(place) as latencies:
                before, began = node.cpu(), time.monotonic()
                await group.join(members)
                run.record(f"{name}, {change}: CPU until stable, s", node.cpu() - before)
                run.record(f"{name}, {change}: time until stable, s", time.monotonic() - began)
            run.record(f"{name}, {change}: heartbeat of another group p50, ms", statistics.median(latencies))
            run.record(f"{name}, {change}: heartbeat of another group max, ms", max(latencies))
        # The members send their heartbeats in waves, so the window is a multiple of the interval.
        before, seconds = node.cpu(), run.scaled(3) * _INTERVAL
        await group.stay(seconds)
        run.record(f"{name}: idle CPU, s per minute", (node.cpu() - before) / seconds * 60)
        await group.leave()
    run.record(f"{name}: idle CPU after they left, s per minute", node.idle_percent(run.scaled(5)) * 0.6)


async def _prepare(run: Run, node: Single, topics: dict[str, int]) -> None:
    """Creates the topics and the coordinator. Meanwhile, another large group warms up Kafka's JVM."""
    (first, count), *others = topics.items()
    node.load("partitions", topic=first, partitions=count)
    with Connection(node.broker) as connection:
        until("the coordinator", lambda: connection.ask("FindCoordinator", 1, {"Key": _LARGE})["ErrorCode"] == 0)
    create = lambda: [node.load("partitions", topic=topic, partitions=each) for topic, each in others]
    created = asyncio.create_task(asyncio.to_thread(create))
    if run.is_kafka:
        async with crowd(Place(node.broker.host, node.broker.port), "warm-up", {first: count}) as group:
            await group.join(await group.connect(count))
            await group.leave()
    await created


@contextmanager
def _neighbour(place: Place) -> Iterator[list[float]]:
    """Runs a member of another group in its own process. The yielded list gets its latencies in ms at the end."""
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=_probe, args=(place, theirs), daemon=True)
    process.start()
    theirs.close()
    latencies: list[float] = []
    try:
        ours.recv()
        yield latencies
        ours.send("stop")
        latencies += ours.recv()
    except EOFError:
        raise AssertionError("the member of the other group failed") from None
    finally:
        process.kill()
        process.join()


def _probe(place: Place, parent) -> None:
    """Joins a group, and then sends a heartbeat every 50 ms until the parent asks for the latencies."""

    async def measure() -> None:
        async with crowd(place, _NEIGHBOUR, {"one": 1}) as group:
            [member], latencies = await group.connect(1), []
            while member.epoch == 0:
                await member.heartbeat()
            parent.send("joined")
            while not parent.poll(0.05) or not latencies:
                began = time.monotonic()
                await member.heartbeat()
                latencies.append((time.monotonic() - began) * 1000)
            await member.leave()
            parent.send(latencies)

    asyncio.run(measure())
