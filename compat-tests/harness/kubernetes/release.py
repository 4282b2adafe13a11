"""A release of the chart in a namespace of its own."""

import json
import re
import subprocess
import time

from harness import settings
from harness.waiting import until

CHART = settings.CHECKOUT / "deploy/helm/ottla"
IMAGE = {"repository": "ottla", "tag": "kubernetes", "pullPolicy": "Never"}

#: The address of the only machine, from kubernetes/cluster.
MACHINE = "10.77.0.1"

#: Seconds for a step in which several pods start, one after the other.
PATIENCE = 6 * settings.PATIENCE

#: The test's Kubernetes has one small machine.
SMALL = {"requests": {"cpu": "10m", "memory": "64Mi"}}
ONE_MACHINE = {
    "image": IMAGE,
    "resources": SMALL,
    "controllers": {"resources": SMALL},
    "placement": {"separateMachines": False},
    # All volumes are on this machine's disk, which may be well filled.
    "config": {"ottla.balance.disk.limit.percent": 99},
}
ONE_NODE = {"replicas": 1, "replicationFactor": 1, "controllers": {"count": 1}}


class Failed(AssertionError):
    """A command has failed. The text has its output."""


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE)
    if done.returncode != 0:
        raise Failed(f"{' '.join(command)}: {done.stdout}{done.stderr}")
    return done.stdout


def merged(old: dict, new: dict) -> dict:
    return old | {key: merged(old.get(key, {}), it) if isinstance(it, dict) else it for key, it in new.items()}


class Namespace:
    """A new namespace. `policy` is its level of the Pod Security Standards."""

    def __init__(self, name: str, policy: str):
        self.name = name
        run("kubectl", "create", "namespace", name)
        run("kubectl", "label", "namespace", name, f"pod-security.kubernetes.io/enforce={policy}")
        until("the default account", lambda: self.get("serviceaccounts"))

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def get(self, kind: str, *options: str) -> dict[str, dict]:
        """Returns the objects of a kind by their names."""
        found = json.loads(self.kubectl("get", kind, "--output", "json", *options))["items"]
        return {item["metadata"]["name"]: item for item in found}

    def apply(self, kind: str, name: str, **fields) -> None:
        whole = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}
        self.kubectl("apply", "--filename", "-", stdin=json.dumps(whole))

    def secret(self, name: str, data: dict[str, str]) -> None:
        """Creates a Secret, or replaces all its keys."""
        whole = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        verb = "replace" if name in self.get("secrets") else "create"
        self.kubectl(verb, "--filename", "-", stdin=json.dumps(whole))

    def close(self) -> None:
        self.kubectl("delete", "statefulsets,jobs,pods", "--all", "--grace-period", "1", "--wait=false")
        run("kubectl", "delete", "namespace", self.name, "--wait=false")


class Release(Namespace):
    """The release `ottla`. Kubernetes refuses its pods unless they obey the level `restricted`."""

    def __init__(self, namespace: str):
        super().__init__(namespace, "restricted")
        self.values = ONE_MACHINE
        self._restarts: dict[str, int] = {}
        self.bootstrap = f"ottla.{namespace}.svc:9092"

    def helm(self, *arguments: str, stdin: str = "") -> str:
        return run("helm", "--namespace", self.name, *arguments, "--timeout", f"{PATIENCE}s", stdin=stdin)

    def install(self, *options: str, **changes) -> None:
        """Installs or upgrades the release, with Helm's options and with changes for this call only."""
        self.crashes()
        values = json.dumps(merged(self.values, changes))
        self.helm("upgrade", "--install", "ottla", str(CHART), "--values", "-", *options, stdin=values)

    def deploy(self, **changes) -> None:
        """Like `install`, but keeps the changes after a success, and waits for the pods."""
        self.install(**changes)
        self.values = merged(self.values, changes)
        self.settle()

    def uninstall(self) -> None:
        self.helm("uninstall", "ottla")
        slowly("the end of the pods", lambda: not self.pods())

    def settle(self) -> None:
        """Waits until all pods have the newest template and are ready."""

        def is_settled(one: dict) -> bool:
            counts = {one["status"].get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            is_seen = one["status"].get("observedGeneration") == one["metadata"]["generation"]
            return is_seen and counts == {one["spec"]["replicas"]}

        slowly("all pods to be ready", lambda: all(map(is_settled, self.get("statefulsets").values())))
        self.crashes()

    def pods(self) -> dict[str, str]:
        """Returns the unique id of each node's pod."""
        return {name: pod["metadata"]["uid"] for name, pod in self.get("pods", "--selector", "ottla-node").items()}

    def replaced(self, name: str, old: str) -> None:
        """Waits until the pod with the unique id `old` has a successor that is ready."""
        slowly(f"a new pod {name}", lambda: self.pods().get(name, old) != old)
        self.kubectl("wait", f"pod/{name}", "--for", "condition=Ready", "--timeout", f"{PATIENCE}s")
        self.settle()

    def evict(self, name: str) -> None:
        """Asks for an eviction, as `kubectl drain` does."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        path = f"/api/v1/namespaces/{self.name}/pods/{name}/eviction"
        self.kubectl("create", "--raw", path, "--filename", "-", stdin=json.dumps(eviction))

    def admin(self, *arguments: str) -> str:
        return self.kubectl("exec", "ottla-0", "--", "/chart/admin", *arguments)

    def registered(self) -> list[int]:
        """Returns the ids of all brokers, also of those that are down."""
        rows = self.admin("kafka-cluster", "list-endpoints", "--include-fenced-brokers").splitlines()[1:]
        return sorted(int(row.split()[0]) for row in rows)

    def crashes(self) -> dict[str, int]:
        """Returns the restarts of each pod that has had any. Each call remembers them, because pods get replaced."""
        states = {name: pod["status"].get("containerStatuses", []) for name, pod in self.get("pods").items()}
        counts = {name: it["restartCount"] for name, found in states.items() for it in found}
        self._restarts |= {name: count for name, count in counts.items() if count}
        return self._restarts

    def unused_settings(self) -> list[str]:
        """Returns the nodes' warnings about settings that have no effect."""
        logs = self.kubectl("logs", "--selector", "ottla-node", "--prefix", "--tail", "-1")
        return [line for line in logs.splitlines() if "has no effect" in line]

    def report(self) -> str:
        """Returns the pods, and the ends of their logs."""
        logs = ["logs", "--selector", "app.kubernetes.io/name=ottla", "--prefix", "--tail", "30", "--ignore-errors"]
        return self.kubectl("get", "pods") + self.kubectl(*logs)


def values_for_one_machine() -> str:
    """Returns the argument of `--set` in the manual's first command, apart from the image."""
    manual = (settings.CHECKOUT / "docs/kubernetes.md").read_text()
    return re.search(r"helm install .*?--set (?!image)(\S+)", manual, re.DOTALL)[1]


def slowly(what: str, probe):
    """Like `until`, with pauses, because each call of kubectl costs processor time."""
    return until(what, lambda: probe() or time.sleep(1), PATIENCE)
