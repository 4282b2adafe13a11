"""A browser, and a broker with a console. The tests of one file share both."""

import pytest
from confluent_kafka.admin import AdminClient

from harness.clients import browser as browsers
from harness.nodes.broker import Broker


@pytest.fixture(scope="module")
def browser():
    with browsers.chromium() as started:
        yield started


@pytest.fixture
def new_tab(browser):
    """Opens the console of a node. No page may run foreign code, or load anything from another host."""
    tabs: list[browsers.Tab] = []

    def make(node, **options) -> browsers.Tab:
        tabs.append(browsers.Tab(browser, node, **options))
        return tabs[-1]

    yield make
    for tab in tabs:
        tab.context.close()
    assert [error for tab in tabs for error in tab.errors] == []


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """Overrides the shared broker, so that the fixture `topic` uses this one."""
    properties = browsers.address() | {
        "offsets.topic.num.partitions": "2",
        "share.coordinator.state.topic.num.partitions": "2",
    }
    made = Broker(tmp_path_factory.mktemp("console"), properties | {"transaction.state.log.num.partitions": "2"})
    yield made.start()
    made.kill()
    assert "panicked at" not in made.log


@pytest.fixture
def tab(new_tab, broker):
    return new_tab(broker)


@pytest.fixture
def admin(broker):
    return AdminClient({"bootstrap.servers": broker.bootstrap})
