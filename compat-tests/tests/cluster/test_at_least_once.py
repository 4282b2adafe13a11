"""The rounds of `compat-tests/at-least-once`."""

import pytest

from harness import settings
from harness.checks.at_least_once import OVERRIDES, AtLeastOnce


@pytest.mark.explore
@pytest.mark.heavy
@pytest.mark.timeout(1800)
def test_finishes_each_record_during_kills(new_cluster):
    cluster = new_cluster("3", overrides=OVERRIDES).start()
    with AtLeastOnce(cluster, seed=settings.SEED) as work:
        # Kafka needs many seconds for each start.
        work.run(100 if settings.TARGET == "ottla" else 4)
        figures = work.check()
    assert 0 < figures["dead_letters"] < figures["records"] / 2 < figures["confirmed"], figures
