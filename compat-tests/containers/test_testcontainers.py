"""Tests that unmodified Testcontainers can start the image, and write and read a record, in each language."""

import os
import subprocess
from pathlib import Path

import pytest

from harness import settings
from harness.nodes.certificates import CA
from harness.nodes.containers import IMAGE, docker

CACHE = settings.CACHE / "containers"
HERE = Path(__file__).parent

COMMANDS = {
    "go": (["go", "run", "."], CACHE / "go"),
    "java": (["java", "-cp", f"{CACHE}/java:{CACHE}/java/jars/*", "Start"], CACHE),
    "node": (["node", "start.js"], CACHE / "node"),
    "python": ([str(settings.CACHE / "venv/bin/python"), str(HERE / "python/start.py")], HERE),
}


@pytest.fixture(scope="module")
def tagged():
    """Name of the image with a version. Testcontainers for Node and Python compares it with Confluent's versions."""
    name = "ottla-testcontainers:7.9.0"
    docker("tag", IMAGE, name)
    yield name
    docker("rmi", name)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory) -> Path:
    """A directory with a CA, and a key store for the broker with the password `secret`."""
    ca = CA(tmp_path_factory.mktemp("certificates"))
    ca.pkcs12(ca.issue("broker"), "secret")
    return ca.directory


@pytest.mark.timeout(600)
@pytest.mark.parametrize("language", sorted(COMMANDS))
def test_module_starts_the_image(language, tagged, certificates):
    command, directory = COMMANDS[language]
    environment = {
        "IMAGE": tagged,
        "CERTIFICATES": str(certificates),
        "PYTHONPATH": str(CACHE / "python"),
        # The engine runs on this machine, also if the tests run in a container.
        "TESTCONTAINERS_HOST_OVERRIDE": os.environ.get("TESTCONTAINERS_HOST_OVERRIDE", "localhost"),
        "TC_HOST": "localhost",
        # Ryuk removes containers of killed tests. Its image would have to be downloaded.
        "TESTCONTAINERS_RYUK_DISABLED": "true",
    }
    done = subprocess.run(command, cwd=directory, env=os.environ | environment, capture_output=True, text=True)
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:]
