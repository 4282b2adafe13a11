"""A broker with a schema registry. The tests of one file share it."""

import pytest

from harness.clients import registry as registries
from harness.nodes.broker import Broker
from harness.ports import free_port


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """Overrides the shared broker, so that the fixture `topic` uses this one."""
    properties = {"offsets.topic.num.partitions": "2", "ottla.http.address": f"127.0.0.1:{free_port()}"}
    made = Broker(tmp_path_factory.mktemp("schemas"), registries.address() | properties)
    yield made.start()
    alive = made.alive()
    made.kill()
    assert alive and "panicked at" not in made.log, made.tail()


@pytest.fixture(scope="module")
def registry(broker) -> registries.Api:
    """The registry of `broker`, after it has loaded its topic."""
    api = registries.Api(broker)
    api.get("/subjects")
    return api
