"""Helpers for tests that lose all disks and recover with `ottla storage restore`."""

import shutil
import time

from harness.checks import metrics
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.waiting import until

BACKUPS = {"ottla.remote.backup.interval.ms": "100", "offsets.topic.num.partitions": "2"}
#: By default, a lost committed offset looks like a restored one at the log start. Tests must tell them apart.
UNKNOWN_GROUPS = ("--unknown-groups", "reset")


def with_metrics() -> dict[str, str]:
    """Returns the setting for a metrics endpoint on a free port."""
    return {"ottla.http.address": f"127.0.0.1:{free_port()}"}


def metric(broker: Broker, name: str) -> float:
    """Returns the value of a metric without labels."""
    return metrics.of(broker)[metrics.sample(name)]


def until_backed_up(*brokers: Broker) -> None:
    """Waits for a backup of the present state."""
    now = time.time()
    until("a new backup", lambda: all(metric(one, "ottla_backup_timestamp_seconds") > now for one in brokers))


def until_compacted_backed_up(*brokers: Broker) -> None:
    """Waits for a backup of the present records in compacted topics."""
    now, name = time.time(), "ottla_backup_compacted_timestamp_seconds"
    until("a new backup of compacted topics", lambda: all(metric(one, name) > now for one in brokers))


def lose(*brokers: Broker) -> None:
    """Waits for a backup of the present state. Then kills the brokers and deletes their disks."""
    until_backed_up(*brokers)
    for broker in brokers:
        broker.kill()
        shutil.rmtree(broker.data)
        broker.log_file.rename(broker.log_file.with_suffix(f".{broker.starts}"))


def restore(broker: Broker, *options: str, choice: tuple[str, ...] = UNKNOWN_GROUPS) -> str:
    """Runs `ottla storage restore`, and returns its summary."""
    done = broker.storage("restore", "-c", str(broker.config), *choice, *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(broker: Broker, *options: str) -> str:
    """Returns the error of a restore that must fail."""
    done = broker.storage("restore", "-c", str(broker.config), *options)
    assert (done.returncode, done.stdout) == (1, "") and done.stderr.startswith("error: "), done
    return done.stderr
