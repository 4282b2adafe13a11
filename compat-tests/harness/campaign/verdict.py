"""Checks the workload's history after each round, and replaces the workload when its history is long or a failure may
invalidate it."""

import random

from harness import settings, tiering
from harness.campaign import health, observations
from harness.campaign.failure import Loss
from harness.campaign.report import Outcome
from harness.campaign.site import Site
from harness.campaign.workload import Workload
from harness.checks.history import Anomaly, History, anomalies, outages
from harness.disks import checks
from harness.disks.client import Refused

#: The maximum number of rounds of one workload. librdkafka's clients get more, because they take seconds to start and
#: to end.
ROUNDS_PER_WORKLOAD, ROUNDS_WITH_LIBRDKAFKA = 6, 14


class Verdict:
    """Adds the anomalies of a site's history to the outcome."""

    def __init__(self, site: Site, outcome: Outcome):
        self.site = site
        self.outcome = outcome
        is_enabled = site.cluster.overrides.get("ottla.balance.enable") == "true"
        self.has_balancer = is_enabled and site.cluster.controllers[0].target == "ottla"
        #: The number of rounds before the present workload, and the number of workloads so far.
        self._first_round = self._workloads = 0

    def prepare(self, loss: Loss, patience: float = settings.PATIENCE) -> bool:
        """Provides a workload that can be checked after a failure with this permitted loss. True if it is a new one.

        librdkafka's clients are checked only when they end, and cannot continue after a loss, so they end before a
        failure that permits one. If a failure may lose all that is not in the bucket, the other clients also end before
        it."""
        site = self.site
        workload = site.workload
        age = len(self.outcome.rounds) - self._first_round
        is_old = age >= (ROUNDS_WITH_LIBRDKAFKA if workload.librdkafka else ROUNDS_PER_WORKLOAD)
        wants_librdkafka = site.plan.needs.timed and loss is Loss.NONE
        is_unfit = loss is Loss.UNCOPIED or wants_librdkafka != bool(workload.librdkafka)
        if workload.name and (is_old or is_unfit or site.kept is not None):
            self.retire(patience)
        site.permitted = loss
        if site.workload.name or loss is Loss.UNCOPIED or site.plan.has_standby:
            return False
        self._first_round = len(self.outcome.rounds)
        self._workloads += 1
        site.workload.start(
            str(self._workloads), random.Random(f"{site.plan.seed}:{self._workloads}"), wants_librdkafka
        )
        return True

    def judge(self, patience: float) -> None:
        """Observes the cluster and the bucket, and checks the history. The workload's threads must have finished."""
        site = self.site
        cluster = site.cluster
        history = site.history
        is_lossy = site.kept is not None
        if is_lossy:
            history.promise_only(site.kept)
        if site.permitted is Loss.UNCOPIED:
            self._delete_revived_topics()
        errors = self.errors_of_clients()
        if site.bucket:
            site.bucket.observe(history)
        partitions = checks.until_in_sync(cluster, cluster.client, site.topics | site.workload.topics)
        quiet = [
            partition for partition in partitions if partition[0] not in site.workload.restless | site.self_checked
        ]
        ends = observations.until_agreed(cluster, cluster.client, history, quiet)
        # After a loss, or if a thread has failed, a transaction may stay open.
        observations.consume(cluster, cluster.client, history, ends, committed=not (is_lossy or errors))
        found = errors + anomalies(history)
        self._count(is_lossy)
        if site.workload.queue and not (found or is_lossy or site.plan.is_control):
            found += site.workload.drain_queue(patience)
        self.outcome.found += found

    def errors_of_clients(self) -> list[Anomaly]:
        """Returns the new errors that have ended threads. After a permitted loss, brokers may refuse requests."""
        is_excused = lambda error: self.site.kept is not None and isinstance(error, Refused)
        errors = dict(self.site.workload.errors)
        found = [Anomaly("failed", None, f"{name}: {one!r}") for name, one in errors.items() if not is_excused(one)]
        return [anomaly for anomaly in found if anomaly not in self.outcome.found]

    def retire(self, patience: float, is_last: bool = False) -> None:
        """Ends and checks librdkafka's clients. Unless the workload is the last one, removes its topics and history."""
        site = self.site
        workload = site.workload
        workload.finish()
        # With more brokers than replicas, the moves must have ended before the replicas' files are collected.
        if self.has_balancer and (is_last or len(site.cluster.brokers) > site.cluster.copies):
            self._until_balanced(patience)
        if workload.librdkafka:
            theirs = workload.finish_librdkafka()
            site.figures["records of librdkafka"] += len(theirs.acked)
            for one in self.outcome.rounds[self._first_round :]:
                one.times["librdkafka"] = max(outages(theirs.acked, one.began, one.ended).values(), default=0)
            self.judge(patience)
        else:
            self.outcome.found += self.errors_of_clients()
        if is_last:
            return
        assert self.outcome.kinds <= {"late"}, f"the workload {workload.name} has anomalies"
        workload.close()
        site.figures.update(workload.counts)
        for topic in sorted(workload.topics):
            site.cluster.client.delete(topic)
        site.history = _without(site.history, workload.topics)
        site.workload = Workload(site.cluster, site.history, site.plan)
        site.kept = None

    def _until_balanced(self, patience: float) -> None:
        cluster = self.site.cluster
        health.until_well(cluster, "at the end", lambda: health.of_balance(cluster.client), patience)
        if load := self.site.workload.librdkafka:
            # A client notices a connection to the wrong broker only when the intended broker leads again.
            position = load.log.stat().st_size
            health.until_well(cluster, "after the balancer's moves", lambda: load.idle_since(position), patience)

    def _delete_revived_topics(self) -> None:
        """Old disks and backups can bring back the topics of a former workload."""
        cluster = self.site.cluster
        known = cluster.until("metadata", lambda: cluster.client.partitions(cluster.brokers[0]))
        for topic in {topic for topic, _ in known} - self.site.topics - checks.INTERNAL - {tiering.METADATA_TOPIC}:
            cluster.client.delete(topic)

    def _count(self, is_lossy: bool) -> None:
        site = self.site
        for partition in site.history.sent:
            records = [record for batch in site.history.served[partition].batches for record in batch.records]
            if site.cluster.is_tiered:
                local_start = site.cluster.client.list_offset(partition, tiering.EARLIEST_LOCAL)
                site.figures["remote records"] += sum(offset < local_start for offset, *_ in records)
            if is_lossy and partition not in site.history.compacted | site.history.released.keys():
                acked = {one.id for one in site.history.acked if one.partition == partition}
                site.figures["records gone that no disk had"] += len(acked - {record[1:] for record in records})


def _without(history: History, topics: set[str]) -> History:
    """Returns the part of a history that outlives a workload with these topics."""
    archived = {partition: batches for partition, batches in history.archived.items() if partition[0] not in topics}
    return History(archived=archived, released={key: at for key, at in history.released.items() if key in archived})
