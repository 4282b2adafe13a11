"""Containers without an engine, and directories for their volumes."""

import itertools
import os
from pathlib import Path

import pytest

from harness.nodes.image_root import Container


@pytest.fixture
def container(tmp_path):
    """Creates containers. One that names the ZooKeeper `zookeeper:2181` counts as having run the image's stand-in."""
    made, numbers = [], itertools.count()

    def make(variables: dict[str, str], volumes: dict[str, Path] | None = None, user: int = 1000, **options):
        made.append(Container(tmp_path / f"container{next(numbers)}", variables, volumes or {}, user, **options))
        if "zookeeper:2181" in variables.values():
            made[-1].run('. /etc/kafka/docker/places && : > "$ZOOKEEPER_STAND_IN"')
        return made[-1]

    yield make
    for one in made:
        one.remove()


@pytest.fixture
def volume(tmp_path):
    def make(name: str = "volume", owner: int = 1000) -> Path:
        (tmp_path / name).mkdir(parents=True)
        os.chown(tmp_path / name, owner, 0)
        return tmp_path / name

    return make
