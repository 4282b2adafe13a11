"""Tests the chart's tiered storage against a real S3 server, which runs on the machine."""

import pytest

from harness.kubernetes.release import MACHINE, slowly
from harness.stores import s3

pytestmark = pytest.mark.timeout(3600)

PARTITION = "/var/lib/kafka/data/logs/events-0"
FIRST_SEGMENT = f"{0:020}.log"


@pytest.mark.explore
def test_reads_records_when_only_the_bucket_has_them(release, clients, tmp_path):
    values = [f"{number:01000}" for number in range(5000)]
    topic = {"remote.storage.enable": True, "segment.bytes": 1048576, "local.retention.bytes": 1}
    timers = ("log.initial.task.delay.ms", "log.retention.check.interval.ms", "remote.log.manager.task.interval.ms")
    with s3.S3(tmp_path, address="0.0.0.0") as store:
        variables = {"AWS_ACCESS_KEY_ID": s3.KEY_ID, "AWS_SECRET_ACCESS_KEY": s3.SECRET, "AWS_REGION": s3.REGION}
        release.secret("bucket", variables | {"AWS_ENDPOINT_URL": f"http://{MACHINE}:{store.port}"})
        release.deploy(
            tiering={"url": f"s3://{s3.BUCKET}/cluster", "secretName": "bucket"},
            config=dict.fromkeys(timers, 1000),
            topics=[{"name": "events", "config": topic}],
        )
        produce = ["exec", "--stdin", "ottla-0", "--", "/chart/admin", "topic", "produce", "events"]
        release.kubectl(*produce, stdin="\n".join(values) + "\n")
        is_local = lambda pod: FIRST_SEGMENT in release.kubectl("exec", pod, "--", "ls", PARTITION).split()
        slowly("the removal of the first segment from all disks", lambda: not any(map(is_local, release.pods())))
        assert store.names("cluster/")

        # New pods have nothing of these records in memory either.
        release.deploy(podAnnotations={"restart": "once"})
        assert clients.ask("read", {"bootstrap.servers": release.bootstrap}, "events") == values
    assert release.crashes() == {}
