"""Fixtures for the tests of alerts. `harness/checks/prometheus.py` has the helper functions."""

from contextlib import ExitStack

import pytest

from harness.checks.prometheus import Prometheus


@pytest.fixture
def watch(tmp_path_factory):
    """Starts a Prometheus for a test's own brokers: `watch(broker)`."""
    with ExitStack() as stack:
        yield lambda *brokers: stack.enter_context(Prometheus(tmp_path_factory.mktemp("prometheus"), brokers))
