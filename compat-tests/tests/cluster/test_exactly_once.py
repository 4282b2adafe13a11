"""A few rounds of `compat-tests/exactly-once`."""

import pytest

from harness.checks.exactly_once import OVERRIDES, ExactlyOnce


@pytest.mark.heavy
@pytest.mark.parametrize(
    "protocol, rounds",
    [("classic", 2), *(pytest.param(protocol, 4, marks=pytest.mark.long) for protocol in ("classic", "consumer"))],
)
def test_copies_each_record_once_during_kills(new_cluster, protocol, rounds):
    cluster = new_cluster("3", overrides=OVERRIDES).start()
    with ExactlyOnce(cluster, seed=1, protocol=protocol) as copies:
        copies.run(rounds)
        copies.check()
