"""Runs MirrorMaker 2 as `connect-mirror-maker.sh` does. Its jars are downloaded at the first use."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from bench.run import JVM, say
from harness import mirroring, settings
from harness.nodes.broker import Broker

_MAIN = "org.apache.kafka.connect.mirror.MirrorMaker"
_HEAP = {"KAFKA_HEAP_OPTS": "-Xms256M -Xmx2G"}
_INTERNAL_TOPICS = (
    "checkpoints.topic",
    "heartbeats.topic",
    "offset-syncs.topic",
    "config.storage",
    "offset.storage",
    "status.storage",
)
_PROPERTIES = {
    "clusters": "old,new",
    "old->new.enabled": "true",
    # These heartbeats would start a second worker, whose CPU time has nothing to do with mirroring.
    "new->old.emit.heartbeats.enabled": "false",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "replication.factor": "1",
    **{f"{topic}.replication.factor": "1" for topic in _INTERNAL_TOPICS},
}


@contextmanager
def running(source: Broker, destination: Broker) -> Iterator[int]:
    """Copies all topics under their own names. Yields the id of the process, and kills it at the end."""
    subprocess.run([settings.ROOT / "kafka/setup", "mirror-maker"], check=True, stdout=sys.stderr)
    addresses = {"old.bootstrap.servers": source.bootstrap, "new.bootstrap.servers": destination.bootstrap}
    config = mirroring.write_properties(destination.directory / "mirror-maker.properties", _PROPERTIES | addresses)
    command = [settings.ROOT / "kafka/run-class", "mirror-maker", _MAIN, config]
    log = destination.directory / "mirror-maker.out"
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out, env=os.environ | JVM | _HEAP) as maker:
        try:
            yield maker.pid
        except Exception:
            say("\n".join(log.read_text().splitlines()[-20:]))
            raise
        finally:
            maker.kill()
