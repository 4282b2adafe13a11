"""A few rounds of `compat-tests/exactly-once`."""

import pytest

from harness.checks.exactly_once import OVERRIDES, ExactlyOnce


@pytest.mark.heavy
def test_copies_each_record_once_during_kills(new_cluster):
    cluster = new_cluster("3", overrides=OVERRIDES).start()
    with ExactlyOnce(cluster, seed=1) as copies:
        copies.run(4)
        copies.check()
