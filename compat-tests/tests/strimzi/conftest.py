"""Clusters under the stand-in for Strimzi's operator."""

import shutil

import pytest

from harness.strimzi.config import Spec
from harness.strimzi.operator import Operator


@pytest.fixture
def strimzi_cluster(tmp_path):
    """Creates the test's cluster without starting it. The options are those of `Spec`."""
    made: list[Operator] = []

    def make(*roles: str, family: str = "ipv4", **options) -> Operator:
        made.append(Operator(tmp_path, Spec(list(roles), **options), family))
        return made[-1]

    yield make
    for operator in made:
        operator.close()
    for volume in tmp_path.glob("*/data-*"):
        shutil.rmtree(volume)
