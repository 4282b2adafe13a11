"""Fixtures for tests with a container engine, and measurements that are printed at the end."""

import os

import pytest

from harness.nodes.containers import IMAGE, Container, docker

_figures: list[str] = []


@pytest.fixture
def container():
    """Creates containers: `container("-e", "KAFKA_NUM_PARTITIONS=3").serving()`. Removes them after the test."""
    made: list[Container] = []

    def make(*options: str, **more) -> Container:
        made.append(Container(*options, **more))
        return made[-1]

    yield make
    for one in made:
        docker("rm", "--force", "--volumes", one.id)


@pytest.fixture
def network():
    """A network whose containers find each other by name."""
    name = docker("network", "create", f"ottla-{os.getpid()}")
    yield name
    docker("network", "rm", name)


@pytest.fixture
def figure():
    """Adds a line to the measurements that are printed at the end. Tests never assert on times."""
    return _figures.append


def pytest_terminal_summary(terminalreporter):
    if _figures:
        terminalreporter.section(f"image {IMAGE}")
        for line in _figures:
            terminalreporter.line(line)
