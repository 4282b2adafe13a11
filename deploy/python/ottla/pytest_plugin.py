"""The fixture `ottla_broker`. pytest loads this plugin by itself once the wheel is installed."""

import sys
from collections.abc import Iterator
from typing import Any

import pytest

import ottla


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(topics, nodes, config, timeout): options of the fixture ottla_broker")


@pytest.fixture
def ottla_broker(request: pytest.FixtureRequest) -> Iterator[ottla.Broker]:
    """A fresh broker for one test. The marker `ottla` takes the arguments of `ottla.start`."""
    options: dict[str, Any] = {}
    # The options of a test replace those of its class and its module.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.args:
            raise TypeError('The marker ottla takes only keyword arguments, such as topics=["orders"].')
        options.update(marker.kwargs)
    with ottla.start(**options) as broker:
        yield broker
        # pytest shows this output if the test has failed.
        sys.stderr.write(broker.log)
