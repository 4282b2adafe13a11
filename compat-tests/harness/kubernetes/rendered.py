"""Renders the chart without a Kubernetes."""

import json
import sys

from harness.kubernetes.release import CHART, run
from harness.stores.server import from_conda_forge, installed


class Renderer:
    """Installs helm and a parser for YAML, if they are missing. Raises `NoStore` without micromamba."""

    def __init__(self):
        self.helm = str(from_conda_forge("kubernetes-helm", "4.2") / "bin/helm")
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "pyyaml==6.0.5", "--target"]
        sys.path.append(str(installed("pyyaml-6.0.5", lambda place: [*pip, place])))

    def __call__(self, namespace: str = "shop", options: tuple[str, ...] = (), **values) -> dict[str, dict]:
        """Returns the objects of the release `ottla`, by names such as `Service/ottla`."""
        import yaml

        line = [self.helm, "template", "ottla", str(CHART), "--namespace", namespace, "--values", "-", *options]
        found = filter(None, yaml.safe_load_all(run(*line, stdin=json.dumps(values))))
        return {f"{one['kind']}/{one['metadata']['name']}": one for one in found}
