"""One pod of a node. It runs the real scripts of Ottla's image, or Kafka as Strimzi's image starts it."""

import os
import re
import shutil
import signal
import socket
from contextlib import suppress
from copy import deepcopy
from pathlib import Path

from harness import settings
from harness.nodes.broker import STARTED
from harness.nodes.host import Host
from harness.nodes.image_root import Container
from harness.strimzi import config
from harness.strimzi.config import Spec
from harness.strimzi.secrets import Secrets
from harness.waiting import until

#: The user of Strimzi's image. Its group is 0.
USER = 1001
CLUSTER_ID = "-StrimziClusterIdAAAAA"

#: Like Strimzi's script, this formats new volumes, and deletes the file `quorum-state` before each start.
_RUN_KAFKA = f"""
set -e
config=/opt/kafka/custom-config/server.config
dir=$(sed -n 's/^metadata.log.dir=//p' $config)
export JAVA_HOME=/opt/jdk
export OTTLA_COMPAT_CACHE=/opt/cache KAFKA_HEAP_OPTS=-Xmx512m KAFKA_LOG4J=/opt/tools/server-log4j2.properties
[ -e $dir/meta.properties ] || /opt/tools/run-class {settings.KAFKA_TOOLS_VERSION} kafka.tools.StorageTool format \\
    -t={CLUSTER_ID} -r={config.METADATA_VERSION} -c=$config -g
rm -f $dir/__cluster_metadata-0/quorum-state
exec /opt/tools/run-class {settings.KAFKA_TOOLS_VERSION} kafka.Kafka $config
"""


def _write(directory: Path, files: dict[str, str]) -> Path:
    directory.mkdir(parents=True)
    for name, text in files.items():
        (directory / name).write_text(text)
    return directory


def _properties(keys: dict[str, str], separator: str = "=") -> str:
    # The operator's file does not end with a line break.
    return "\n".join(f"{key}{separator}{value}" for key, value in keys.items())


def _without_provider(keys: dict[str, str], secrets: Secrets) -> dict[str, str]:
    """Replaces the placeholders for Secrets, because Kafka's jars lack Strimzi's provider."""
    fill = lambda match: secrets.data[match[1]][match[2]].replace("\n", "\\n")
    kept = {key: value for key, value in keys.items() if key != "config.providers.strimzisecrets.class"}
    return {key: re.sub(r"\$\{strimzisecrets:\w+/(.*?):(.*?)}", fill, value) for key, value in kept.items()}


class Pod:
    """A running pod. `home` keeps the node's volumes for its next pod. `hosts` is the text of /etc/hosts."""

    def __init__(self, home: Path, spec: Spec, node: int, host: Host, hosts: str, secrets: Secrets, user: int = USER):
        self.spec, self.node, self.host = deepcopy(spec), node, host.name
        self.is_broker, self.is_controller = (role in spec.roles[node] for role in ("broker", "controller"))
        self.properties = config.server_config(spec, node)
        directory = home / f"pod{len(list(home.glob('pod*')))}"
        volumes = self._files(directory, secrets)
        for volume in range(spec.volumes):
            volumes[f"/var/lib/kafka/data-{volume}"] = data = home / f"data-{volume}"
            data.mkdir(exist_ok=True)
            shutil.chown(data, USER, 0)
        variables = secrets.variables | {
            "KAFKA_CLUSTER_NAME": "s",
            "KAFKA_JMX_EXPORTER_ENABLED": str(spec.metrics == "jmxPrometheusExporter").lower(),
            "KAFKA_HEAP_OPTS": "-Xms128M",
            "STRIMZI_KAFKA_GC_LOG_ENABLED": "false",
        }
        self.container = Container(directory, variables, volumes, user, group=0, network=host.namespace.path)
        (self.container.root / "etc/hosts").write_text(hosts)
        self.process = self.container.spawn(_RUN_KAFKA if spec.image == "kafka" else "exec /opt/kafka/kafka_run.sh")

    def _files(self, directory: Path, secrets: Secrets) -> dict[str, Path]:
        """Writes the ConfigMap and the files of the init container. Returns the read-only mounts."""
        is_kafka = self.spec.image == "kafka"
        files = {
            "server.config": _properties(_without_provider(self.properties, secrets) if is_kafka else self.properties),
            "log4j2.properties": _properties(config.log4j2(self.spec), " = "),
            "cluster.id": CLUSTER_ID,
            "metadata.version": config.METADATA_VERSION,
        }
        init = {"rack.id": f"zone-{self.node}", "external.address": f"nodeport.default.address={self.host}\n"}
        mounts = {
            "/opt/kafka/custom-config:ro": _write(directory / "config", files),
            "/opt/kafka/init:ro": _write(directory / "init", init),
            "/run/secrets/kubernetes.io/serviceaccount:ro": secrets.account,
        }
        kafka = {"/opt/cache/kafka:ro": settings.CACHE / "kafka", "/opt/tools:ro": settings.ROOT / "kafka"}
        # The JDK may be anywhere, but the pod sees only the root file system and has its own PATH.
        kafka["/opt/jdk:ro"] = Path(shutil.which("java")).resolve().parents[1]
        return mounts | (kafka if is_kafka else {})

    @property
    def log(self) -> str:
        return self.container.log

    def probe(self, kind: str) -> bool:
        """Runs the probe `readiness` or `liveness` of Ottla's image."""
        return self.container.attempt(f"/opt/kafka/kafka_{kind}.sh").returncode == 0

    def is_ready(self) -> bool:
        """In Strimzi's image, a broker is ready when it has started, and a controller when its port is open."""
        assert self.process.poll() is None, self.log[-3000:]
        if self.spec.image == "ottla":
            # The look at the log only saves the processes of most probes.
            return STARTED in self.log and self.probe("readiness")
        if self.is_broker:
            return STARTED in self.log
        with suppress(OSError), socket.create_connection((self.host, config.CONTROLLERS)):
            return True
        return False

    def terminate(self) -> None:
        """Sends SIGTERM, as Kubernetes does when the pod is deleted."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        os.kill(int(children.read_text()), signal.SIGTERM)

    def remove(self) -> None:
        """Kills Kafka if it is still running. Ottla must stop cleanly, so the test waits for it."""
        if self.spec.image == "ottla":
            until("the shutdown", lambda: self.process.poll() is not None)
            assert self.process.returncode == 0, self.log[-3000:]
        self.container.remove()
