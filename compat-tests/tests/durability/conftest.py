"""Fixtures for disk failures."""

from contextlib import ExitStack

import pytest

from harness.disks.machines import Machines
from harness.disks.skips import if_applicable
from harness.disks.watched import WatchedMachines


@pytest.fixture
def new_machines(tmp_path):
    """Starts the test's cluster: `new_machines("3", "ext4")`. Without a file system, it needs no root."""
    with ExitStack() as stack:

        def make(layout: str, file_system: str | None = None, **options) -> Machines:
            with if_applicable():
                machines = stack.enter_context(Machines(tmp_path, layout, file_system, **options))
            machines.boot()
            machines.until_voting(*machines.controllers)
            return machines

        yield make


@pytest.fixture
def new_watched(tmp_path):
    """Starts the test's cluster with the arguments of `WatchedMachines`."""
    with ExitStack() as stack:

        def make(layout: str, **options) -> WatchedMachines:
            with if_applicable():
                machines = stack.enter_context(WatchedMachines(tmp_path, layout, **options))
            machines.boot()
            machines.until_voting(*machines.controllers)
            return machines

        yield make
