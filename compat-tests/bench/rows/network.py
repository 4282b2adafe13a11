"""Benchmarks of the write downtime during each failure of `scripts/chaos --failures network`.

These benchmarks mostly wait, so several clusters run in parallel, each in a process with its own network.
"""

import multiprocessing
import os
import random
import subprocess
import time
import traceback
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

from bench.run import Run, say
from bench.tickers import Acks, Tickers
from harness.campaign import health
from harness.campaign.failure import Failure, Scene
from harness.campaign.failures import FAMILIES
from harness.clients import writes
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.waiting import until

KINDS = {failure.name: failure for failure in FAMILIES["network"]}
# This row shows the gaps that the machine causes by itself.
KINDS["none"] = replace(KINDS["isolate"], name="none", inject=lambda scene: None)
#: Each node leads one partition.
_REPLICAS = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
#: The minimum time in seconds for which a failure is observed. Some failures have an effect only after a broker's
#: session has expired.
_SHORTEST = 15
#: The maximum time in seconds for which a failure is observed. A producer that is still blocked then gets this value.
_LONGEST = 45
#: The seconds after which a failure ends if it may leave no connected majority.
_WITHOUT_MAJORITY = 10
#: Writes count as recovered if, within this many seconds, no gap has lasted for half of that time.
_CALM = 3

#: Seconds without writes, by client.
Outages = dict[str, float]


class _Middle(random.Random):
    """Chooses the medium severity of each failure, so that all rounds and targets get the same one."""

    def choice(self, seq):
        return seq[(len(seq) - 1) // 2]

    def random(self) -> float:
        return 0


def outages(run: Run) -> None:
    """Measures the longest time for which a producer gets no acknowledgement from some partition."""
    assert os.geteuid() == 0, "each node gets its own network namespace. Run these rows as root"
    kinds = run.faults or list(KINDS)
    jobs = min(run.jobs, len(kinds))
    # The pool ends its processes with SIGTERM, and each must then kill its nodes. Ctrl-C would interrupt that.
    with multiprocessing.get_context("fork").Pool(jobs, os.setpgrp) as pool:
        shares = pool.starmap(_measure_share, [(run, kinds[job::jobs]) for job in range(jobs)], chunksize=1)
        pool.close()
        pool.join()
    measured = {kind: found for share in shares for kind, found in share.items()}
    for kind in kinds:
        for client, seconds in measured.get(kind, {}).items():
            run.record(f"{kind}: {client} without writes, s", seconds)
    missing = [kind for kind in kinds if kind not in measured]
    assert not missing, f"no values for {', '.join(missing)}"


def _measure_share(run: Run, kinds: list[str]) -> dict[str, Outages]:
    """Replaces a cluster that does not recover from a failure. Gives up if a new cluster yields no value."""
    measured: dict[str, Outages] = {}
    while left := kinds[len(measured) :]:
        try:
            for kind, found in _on_one_cluster(run, left):
                measured[kind] = found
                say(f"  {kind}: " + ", ".join(f"{client} {seconds:.1f} s" for client, seconds in found.items()))
        except AssertionError, OSError, subprocess.SubprocessError:
            say(f"A cluster of {run.target.name} has failed after {list(measured)}:\n{traceback.format_exc()}")
            if left[0] not in measured:
                break
    return measured


def _on_one_cluster(run: Run, kinds: list[str]) -> Iterator[tuple[str, Outages]]:
    # Kafka gets the tests' flags for a quick start. The optimizing compilers of so many JVMs would delay its failovers.
    with run.three(hosts="ipv4", jvm={}) as (_, cluster), closing(Tickers(cluster)) as tickers:
        for kind in kinds:
            writes.create(cluster, kind, _REPLICAS)
            with tickers.writing(kind) as acks:
                until("steady writes", lambda: _flows(acks))
                found = _watch(cluster, KINDS[kind], acks, run.scaled(_LONGEST))
            yield kind, found
            if kind != kinds[-1]:
                _recover(cluster, kind)


def _flows(acks: dict[str, Acks]) -> bool:
    now = time.monotonic()
    return all(one.longest_gap(now - _CALM, now) < _CALM / 2 for one in acks.values())


def _watch(cluster: Cluster, fault: Failure, acks: dict[str, Acks], limit: int) -> Outages:
    """Injects the failure at the active controller, and waits until writes recover or `limit` seconds have passed."""
    victim = until("an active controller", lambda: view.active_controller(cluster))
    began = time.monotonic()
    fault.inject(Scene(cluster, _Middle(), cluster.nodes[victim], cluster.nodes[victim % len(cluster.nodes) + 1]))
    # Injecting a failure can take a while, as with a clean shutdown.
    earliest = time.monotonic() + _SHORTEST
    if not fault.single:
        time.sleep(_WITHOUT_MAJORITY)
        cluster.network.heal()
    while (now := time.monotonic()) < began + limit and (now < earliest or not _flows(acks)):
        time.sleep(0.2)
    return {
        client: min(one.longest_gap(began, now), limit) if one.has_all_since(now - _CALM) else limit
        for client, one in acks.items()
    }


def _recover(cluster: Cluster, topic: str) -> None:
    """Prepares the cluster for the next failure. New connections save the wait for TCP's retransmissions."""
    cluster.network.heal()
    for node in cluster.brokers:
        node.resume()
        if node.alive():
            cluster.network.reset(node.machine)
    cluster.start()
    view.until_whole(cluster, topic, len(_REPLICAS), patience=60)
    until("all voters to catch up", lambda: not list(health.of_quorum(cluster)), 60)
