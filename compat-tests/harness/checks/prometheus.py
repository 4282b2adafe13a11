"""A real Prometheus with the files of deploy/monitoring. Each minute in an alert rule takes one second.

with Prometheus(directory, brokers) as prometheus:
    prometheus.until_silent("BrokerDown")
    brokers[0].kill()
    prometheus.until_firing("BrokerDown")
"""

import json
import re
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterable
from pathlib import Path

from harness import settings
from harness.checks.metrics import get
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.stores.server import installed
from harness.waiting import until

FILES = settings.CHECKOUT / "deploy/monitoring"
#: Times in the rules are divided by this number.
SPEED = 60
#: The shortest range in seconds. A range needs two scrapes, and a busy machine misses some.
MIN_RANGE = 5
_SECONDS = {"s": 1, "m": 60, "h": 3600}
#: Debian's package is unpacked and not installed, because it would start a service.
_UNPACK = 'mkdir "$0" && cd "$0" && apt-get download -qq prometheus && dpkg-deb -x ./*.deb . && rm ./*.deb'


def shortened(rules: str) -> str:
    """Divides each `for`, each range, and each number that a metric in seconds must exceed. All else stays."""

    def short(number: str, unit: str = "s", least: int = 1) -> int:
        return max(least, int(number) * _SECONDS[unit] // SPEED)

    rules = re.sub(r"\bfor: (\d+)([smh])$", lambda found: f"for: {short(*found.groups())}s", rules, flags=re.M)
    rules = re.sub(r"\[(\d+)([smh])\]", lambda found: f"[{short(*found.groups(), MIN_RANGE)}s]", rules)
    # The limit is the last number of a comparison, which ends at `and`, at `or`, or with the line.
    limit = r"(_seconds\b(?:(?! and | or ).)* > )([1-9]\d*)(?= and | or |$)"
    return re.sub(limit, lambda found: f"{found[1]}{short(found[2])}", rules, flags=re.M)


class Prometheus:
    """Scrapes the `ottla.http.address` of each broker every second, during a `with` block."""

    def __init__(self, directory: Path, brokers: Iterable[Broker]):
        self._directory, self._port = directory, free_port()
        self._targets = [broker.properties["ottla.http.address"] for broker in brokers]
        self._were_silent: set[str] = set()

    def __enter__(self) -> Prometheus:
        program = installed("prometheus", lambda place: ["sh", "-c", _UNPACK, place]) / "usr/bin/prometheus"
        self._write_files()
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        options.append(f"--web.listen-address=127.0.0.1:{self._port}")
        log = self._directory / "log"
        with log.open("w") as out:
            self._process = subprocess.Popen([program, *options], cwd=self._directory, stdout=out, stderr=out)
        try:
            until("Prometheus", lambda: self._process.poll() is not None or "ready to receive" in log.read_text())
            assert self._process.poll() is None, log.read_text()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_) -> None:
        self._process.kill()
        self._process.wait()

    def _write_files(self) -> None:
        text = (FILES / "prometheus.yml").read_text()
        quick = "scrape_interval: 1s\n  evaluation_interval: 500ms"
        for shipped, own in {'["ottla:9404"]': json.dumps(self._targets), "scrape_interval: 5s": quick}.items():
            assert shipped in text, f"prometheus.yml has no {shipped}"
            text = text.replace(shipped, own)
        (self._directory / "prometheus.yml").write_text(text)
        (self._directory / "alerts.yml").write_text(shortened((FILES / "alerts.yml").read_text()))

    def _ask(self, path: str, **parameters: str) -> dict:
        status, body = get(self._port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, body
        return json.loads(body)["data"]

    def query(self, expression: str) -> list[dict]:
        """Returns the present series of an expression."""
        return self._ask("query", query=expression)["result"]

    def _rule(self, alert: str) -> dict:
        found = [rule for group in self._ask("rules")["groups"] for rule in group["rules"] if rule["name"] == alert]
        assert len(found) == 1, f"alerts.yml has {len(found)} rules with the name {alert}"
        assert found[0]["health"] != "err", found[0]
        return found[0]

    def branches(self, alert: str) -> list[bool]:
        """Evaluates each side of each `or` in an alert's expression. True if the side has series."""
        return [bool(self.query(branch)) for branch in self._rule(alert)["query"].split(" or ")]

    def until_silent(self, *alerts: str) -> None:
        """Waits for a new scrape of all brokers. Then waits until the alerts are neither pending nor firing."""
        scraped = f"timestamp(up) > {time.time()} and up == 1"
        _poll("a scrape of all brokers", lambda: len(self.query(scraped)) == len(self._targets))
        for alert in alerts:
            # The state may be older than the scrape, so the expression is evaluated, too.
            is_silent = lambda rule: rule["state"] == "inactive" and not self.query(rule["query"])
            _poll(f"{alert} to be silent", lambda: is_silent(self._rule(alert)))
        self._were_silent.update(alerts)

    def until_firing(self, *alerts: str, meanwhile: Callable[[], object] = lambda: None) -> list[str]:
        """Waits until all these alerts fire, and calls `meanwhile` often. Returns the summaries of all their series.

        Each alert must have passed `until_silent` since it last fired."""
        assert self._were_silent >= set(alerts), "call until_silent before the fault"
        self._were_silent -= set(alerts)

        def summaries(alert: str) -> list[str]:
            meanwhile()
            return [one["annotations"]["summary"] for one in self._rule(alert)["alerts"] if one["state"] == "firing"]

        found = [text for alert in alerts for text in _poll(f"{alert} to fire", lambda: summaries(alert))]
        # A label that the series lacks leaves a gap in the text.
        assert not [text for text in found if re.search(r"^ | $| [ .,]|<no value>|<error", text)], found
        return found


def _poll(what: str, probe: Callable):
    """Waits like `until`, with longer pauses. Prometheus has new results only twice a second."""
    return until(what, lambda: probe() or time.sleep(0.1))
