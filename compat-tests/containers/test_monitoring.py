"""Tests the Grafana dashboard: Prometheus has the series of each panel, and the JSON matches Grafana's types."""

import json
import subprocess

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks.metrics import Monitored
from harness.checks.prometheus import FILES, Prometheus
from harness.clients.rdkafka import commit, create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import build_batch, fetch_v4, produce_v8
from harness.wire.share import ShareGroup

NODE = settings.CACHE / "containers/node"


@pytest.fixture(scope="module")
def monitored(tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("monitored"))
    # The dashboard also asks for the metrics of tiered storage. Kafka ignores the key.
    broker.properties["ottla.remote.storage.url"] = tmp_path_factory.mktemp("bucket").as_uri()
    broker.properties["ottla.balance.enable"] = "true"
    yield Monitored(broker, java=None)
    broker.kill()


@pytest.fixture(scope="module")
def prometheus(monitored, tmp_path_factory):
    with Prometheus(tmp_path_factory.mktemp("prometheus"), [monitored.broker]) as started:
        yield started


@pytest.fixture(scope="module")
def load(monitored):
    """Returns a function that writes a record, reads it, commits it with a group, and fails once."""
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "watched")
    sharing = ShareGroup(Client(broker), "sharing")
    jobs = sharing.client.create("jobs", 1)
    sharing.write(jobs)
    with sharing.consumer(jobs) as session:
        session.take()

    def use():
        with Connection(broker) as connection:
            error, offset = produce_v8(connection, topic, build_batch([b"x" * 1000]))
            assert error == 0 and fetch_v4(connection, topic, 0, offset)[0] == offset + 1
            assert produce_v8(connection, "no such topic", build_batch([b"x"]))[0] != 0
        commit(broker.bootstrap, "watchers", TopicPartition(topic, 0, offset))

    return use


def found(prometheus, load, query: str) -> None:
    """Waits until a query has series, under load."""

    def series() -> list:
        load()
        return prometheus.query(query)

    until(f"series of {query}", series)


def test_dashboard_has_the_types_of_grafana():
    """Lets the TypeScript compiler check the dashboard with the types that Grafana publishes."""
    text = (
        (FILES / "grafana-dashboard.json").read_text().replace('"mode": "absolute"', '"mode": ThresholdsMode.Absolute')
    )
    source = NODE / "dashboard.ts"
    source.write_text(
        f'import {{ type Dashboard, ThresholdsMode }} from "@grafana/schema";\n'
        f"export const dashboard: Dashboard = {text};\n"
    )
    options = [
        "--noEmit",
        "--strict",
        "--skipLibCheck",
        "--module",
        "esnext",
        "--moduleResolution",
        "bundler",
        "--target",
        "es2022",
    ]
    done = subprocess.run(["node_modules/.bin/tsc", *options, source.name], cwd=NODE, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def test_each_panel_shows_series(prometheus, load):
    for panel in json.loads((FILES / "grafana-dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            found(prometheus, load, target["expr"].replace("$job", "ottla").replace("$__rate_interval", "5s"))
