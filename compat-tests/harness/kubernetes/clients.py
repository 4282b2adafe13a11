"""Runs librdkafka in a pod of another namespace, or outside of Kubernetes."""

import json
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from harness import settings
from harness.kubernetes.release import IMAGE, PATIENCE, Namespace, run

PROGRAM = [sys.executable, "-B", str(Path(__file__).with_name("program.py"))]


class Clients:
    """Runs the commands of program.py. `prefix` is the command that leads to their place."""

    def __init__(self, *prefix: str):
        self._command = [*prefix, *PROGRAM]

    def ask(self, command: str, config: dict[str, str], topic: str):
        return json.loads(run(*self._command, command, json.dumps(config), topic))

    @contextmanager
    def load(self, config: dict[str, str], topic: str):
        """Writes and reads during the block. Then checks that no send has failed, and that no record is lost."""
        line = [*self._command, "load", json.dumps(config), topic]
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout.readline() == "running\n"
            yield
            result = json.loads(process.communicate(timeout=PATIENCE)[0])
        print(f"load on {topic}: {result}")
        assert result["errors"] == [], result
        assert result["acknowledged"] == result["sent"] > 0, result
        assert result["wrong_while_running"] == result["wrong_at_the_end"] == [], result


def in_pod(namespace: Namespace) -> Clients:
    """Starts a pod that has this machine's Python, but the network and the DNS settings of a pod."""
    paths = sorted({"/usr", sys.prefix, sys.base_prefix, str(settings.CHECKOUT)})
    container = {
        "name": "client",
        "image": "{repository}:{tag}".format(**IMAGE),
        "command": ["sleep", "infinity"],
        "securityContext": {"runAsUser": 0},
        "volumeMounts": [{"name": f"path-{n}", "mountPath": path, "readOnly": True} for n, path in enumerate(paths)],
    }
    volumes = [{"name": f"path-{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)]
    namespace.apply("Pod", "client", spec={"containers": [container], "volumes": volumes})
    namespace.kubectl("wait", "pod/client", "--for", "condition=Ready", "--timeout", f"{PATIENCE}s")
    return Clients("kubectl", "--namespace", namespace.name, "exec", "--stdin", "client", "--")
