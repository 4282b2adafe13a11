"""Fixtures for the tests of consumer groups, Streams groups and share groups."""

import pytest

from harness.nodes import acls
from harness.nodes.broker import Broker
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import Client, Group
from harness.wire.members import KINDS
from harness.wire.share import ShareGroup, Sharer

STRICT = {
    "group.consumer.migration.policy": "disabled",
    "group.consumer.heartbeat.interval.ms": "5000",
    "group.streams.heartbeat.interval.ms": "6000",
    "group.share.max.share.sessions": "2",
    "group.streams.topology.description.plugin.class": (
        "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
    ),
} | {
    f"group.{kind.TYPE}.{key}": value
    for kind in [*KINDS, Sharer]
    for key, value in {"max.size": "2", "min.session.timeout.ms": "200", "min.heartbeat.interval.ms": "100"}.items()
}


@pytest.fixture(params=KINDS, ids=lambda kind: kind.TYPE)
def kind(request):
    """The class of members. The test runs for consumer groups and for Streams groups."""
    return request.param


@pytest.fixture
def group(broker, unique):
    """A new group id on the shared broker, without delays."""
    client = Client(broker)
    yield Group(client, unique("group"))
    client.connection.close()


@pytest.fixture
def source(group, unique):
    """A topic with two partitions on the shared broker."""
    return group.client.create(unique("source"))


@pytest.fixture(scope="session")
def strict(tmp_path_factory):
    """A broker with ACLs, groups of two members, short sessions, topology descriptions, and no migration."""
    made = Broker(tmp_path_factory.mktemp("strict"), acls.PROPERTIES | ONE_PARTITION | STRICT).start()
    acls.protect(made).close()
    yield made
    made.kill()
    assert "panicked at" not in made.log, made.complaints()


@pytest.fixture
def strict_group(strict, unique):
    """A new group id on the strict broker, without delays."""
    client = Client(strict)
    yield Group(client, unique("group"))
    client.connection.close()


@pytest.fixture
def session(shares, jobs):
    """A session of the member `a` for `jobs`. Its first fetch opens it."""
    with shares.session(jobs, "a") as made:
        yield made


@pytest.fixture
def other(shares, jobs):
    """A session of the member `b` for `jobs`."""
    with shares.session(jobs, "b") as made:
        yield made


@pytest.fixture
def strict_shares(strict, unique):
    """A new share group id on the strict broker."""
    client = Client(strict)
    yield ShareGroup(client, unique("shares"))
    client.connection.close()
