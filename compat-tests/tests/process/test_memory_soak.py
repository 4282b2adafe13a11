"""A node on a cloud disk stays within the limit of a small container, under all loads that cause memory pressure."""

from contextlib import suppress
from subprocess import TimeoutExpired

import pytest

from harness import settings
from harness.disks.slow import CLOUD
from harness.soak.client_loads import Mix, Table
from harness.soak.pace import SLOWED, Soak
from harness.soak.wire_loads import Crowd, Flood

pytestmark = [
    pytest.mark.explore,
    pytest.mark.only("ottla", reason="Kafka's heap alone is larger than the limits"),
    pytest.mark.root("mounts a file system and creates a cgroup"),
    pytest.mark.timeout(settings.SOAK_SECONDS + 4 * SLOWED),
]


@pytest.mark.parametrize("megabytes", [128, 512])
def test_serves_all_healthy_clients_within_the_limit(new_broker, slow_disk, memory_limit, megabytes):
    broker = new_broker({"log.segment.bytes": str(32 << 20)})
    slow_disk(broker, megabytes=4096).limit(**CLOUD)
    limit = memory_limit(broker, megabytes)
    soak = Soak(broker.start(), settings.SOAK_SECONDS)
    flood = Flood(soak)
    loads = [Mix(soak), Crowd(soak), flood, Table(soak)]
    try:
        soak.run(*loads)
        print(f"{limit.anonymous >> 20} MiB without the page cache. Producer ids by error code: {dict(flood.errors)}")
        broker.kill()
        broker.start()
        for load in loads:
            load.verify()
    finally:
        # Clients notice a kill before the process has ended.
        with suppress(TimeoutExpired):
            broker.process.wait(1)
        assert limit.kills == 0, f"the kernel has killed the broker for exceeding {megabytes} MiB"
    assert broker.alive()
