"""The dashboard and the alerts: Prometheus finds the series of each panel and each alert, and Grafana's types fit."""

import json
import re
import shutil
import subprocess
import urllib.parse

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks.metrics import Monitored, get
from harness.clients.rdkafka import commit, create_topic
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import build_batch, fetch_v4, produce_v8
from harness.wire.share import ShareGroup

FILES = settings.CHECKOUT / "docs/monitoring"
NODE = settings.CACHE / "containers/node"
PROGRAM = settings.CACHE / "containers/prometheus/usr/bin/prometheus"


@pytest.fixture(scope="module")
def monitored(tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("monitored"))
    # The dashboard and the alerts also ask for the metrics of tiered storage. Kafka ignores the key.
    broker.properties["ottla.remote.storage.url"] = tmp_path_factory.mktemp("bucket").as_uri()
    yield Monitored(broker, java=None)
    broker.kill()


@pytest.fixture(scope="module")
def prometheus(monitored, tmp_path_factory):
    """Starts Prometheus with the files in docs/monitoring. Returns a function that reads its HTTP API."""
    directory, port = tmp_path_factory.mktemp("prometheus"), free_port()
    shutil.copy(FILES / "alerts.yml", directory)
    text = (FILES / "prometheus.yml").read_text()
    assert "ottla:9404" in text and "scrape_interval: 5s" in text
    text = text.replace("ottla:9404", f"127.0.0.1:{monitored.port}").replace(
        "scrape_interval: 5s", "scrape_interval: 1s"
    )
    (directory / "prometheus.yml").write_text(text)
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]
    with (directory / "log").open("w") as log:
        process = subprocess.Popen([PROGRAM, *options], cwd=directory, stdout=log, stderr=log)

    def ask(path: str, **parameters: str):
        status, body = get(port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, body
        return json.loads(body)["data"]

    try:
        until("Prometheus", lambda: process.poll() or "ready to receive" in (directory / "log").read_text())
        assert process.poll() is None, (directory / "log").read_text()
        yield ask
    finally:
        process.terminate()
        process.wait()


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
        return prometheus("query", query=query)["result"]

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


def test_each_alert_finds_its_series(prometheus, load):
    until("all alerts", lambda: all(rule["health"] == "ok" for rule in rules(prometheus)))
    assert len(rules(prometheus)) > 5
    for rule in rules(prometheus):
        for condition in re.split(r" (?:or|and|and on ?\(.*?\)) (?!on\b)", rule["query"]):
            # Without the comparison, the query has series also while there is nothing to report.
            value, compared = re.subn(r" (==|!=|<|>) [\d.]+$", "", condition)
            assert compared == 1, rule["query"]
            found(prometheus, load, value)
    assert [rule["name"] for rule in rules(prometheus) if rule["state"] == "firing"] == []


def rules(prometheus) -> list[dict]:
    return [rule for group in prometheus("rules")["groups"] for rule in group["rules"]]
