"""Reads the metrics of a broker under their names in Prometheus: Ottla's metrics endpoint, or Kafka's MBeans.

`named` does for Kafka's MBeans what the usual rules of jmx_exporter do."""

import re
import urllib.request

from harness.nodes.broker import Broker
from harness.ports import free_port

#: A sample: the name of the metric, and its labels.
Sample = tuple[str, frozenset[tuple[str, str]]]

_LINE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def sample(name: str, **labels: object) -> Sample:
    """Returns the key of a sample."""
    return name, frozenset((label, str(value)) for label, value in labels.items())


class Monitored:
    """A broker with a port for its metrics. `java` is the fixture with the Java client."""

    def __init__(self, broker: Broker, java):
        self.broker, self.java, self.port = broker, java, free_port()
        broker.properties["ottla.http.address"] = f"127.0.0.1:{self.port}"
        broker.write_config()
        jmx = "-Dcom.sun.management.jmxremote"
        broker.jvm = {
            "KAFKA_JVM_OPTS": f"{jmx}.port={self.port} {jmx}.rmi.port={self.port} "
            f"{jmx}.authenticate=false {jmx}.ssl=false "
            "-Djava.rmi.server.hostname=127.0.0.1 -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
        }
        broker.receive_telemetry()
        broker.start()

    def get(self, path: str) -> tuple[int, str]:
        """Returns the status and the body of one of Ottla's HTTP endpoints."""
        return get(self.port, path)

    def pushed(self) -> set[tuple[str, str]]:
        """Returns the metrics that clients have pushed: client id, and name in Prometheus."""
        if self.broker.target == "ottla":
            found = parse(self.get("/metrics/clients")[1])
            return {(dict(labels)["client_id"], name) for name, labels in found}
        lines = [line.split("\t") for line in self.broker.log.splitlines() if line.startswith("pushed\t")]
        return {(client, _prometheus_name(name, kind == "counter")) for _, client, kind, name in lines}

    def samples(self) -> dict[Sample, float]:
        """Returns all samples."""
        if self.broker.target == "ottla":
            return parse(self.get("/metrics")[1])
        found = {}
        for line in self.java.run("Mbeans", str(self.port)).ok().out.splitlines():
            found |= named(*line.split("\t"))
        return found


def _prometheus_name(name: str, is_counter: bool) -> str:
    name = re.sub(r"\W", "_", name)
    return name if not is_counter or name.endswith("_total") else f"{name}_total"


def get(port: int, path: str) -> tuple[int, str]:
    """Returns the status and the body of a page."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def of(broker: Broker) -> dict[Sample, float]:
    """Returns all samples of an Ottla broker that has `ottla.http.address`."""
    return parse(get(int(broker.properties["ottla.http.address"].rpartition(":")[2]), "/metrics")[1])


def parse(page: str) -> dict[Sample, float]:
    """Parses Prometheus's text format."""
    found = {}
    for line in page.splitlines():
        if not line.startswith("#"):
            name, labels, value = _LINE.fullmatch(line).groups()
            key = name, frozenset(_LABEL.findall(labels or ""))
            assert key not in found, f"{line!r} is there twice"
            found[key] = float(value)
    return found


def named(bean: str, attribute: str, value: str) -> dict[Sample, float]:
    """Returns the sample for an attribute of an MBean. Empty if the usual rules have no name for it."""
    domain, _, properties = bean.partition(":")
    labels = dict(one.split("=", 1) for one in properties.split(","))
    kind, name = labels.pop("type"), labels.pop("name", None)
    percentile = re.fullmatch(r"(\d+)thPercentile", attribute)
    if kind in ("Produce", "Fetch", "Request") and labels.keys() & {"user", "client-id"}:
        # The rules for quotas in jmx_exporter's examples.
        labels = {"resource": kind} | {
            {"client-id": "clientId"}.get(label, label): value for label, value in labels.items()
        }
        kind, name = "quota", attribute
    elif name is None:
        if attribute == "current-state":
            labels["current_state"], value = value, "1"
        # Strimzi's rules write these types without a hyphen.
        kind = (
            kind.replace("-", "")
            if kind in ("raft-metrics", "raft-channel-metrics", "broker-metadata-metrics")
            else kind
        )
        name = "connections_software" if "clientSoftwareName" in labels else attribute
    elif name.endswith("PerSec") and attribute == "Count":
        name = name.removesuffix("PerSec") + "_total"
    elif name.endswith("Percent") and attribute in ("MeanRate", "Value"):
        name = name.removesuffix("Percent") + "_percent"
    elif attribute == "Count":
        name += "_count"
    elif percentile:
        labels["quantile"] = f"0.{percentile[1]}"
    elif attribute != "Value":
        return {}
    try:
        return {sample(re.sub(r"\W", "_", f"{domain}_{kind}_{name}").lower(), **labels): float(value)}
    except ValueError:
        return {}  # a text
