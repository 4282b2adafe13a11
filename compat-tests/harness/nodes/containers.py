"""Containers of the image, through the command line client of the engine."""

import json
import os
import subprocess

from harness.ports import free_port
from harness.waiting import until

#: Name of the image under test.
IMAGE = os.environ.get("IMAGE", "ottla")
STARTED = "Kafka Server started"


def docker(*arguments: str, text: str | None = None) -> str:
    """Runs a command of the engine's client, with `text` as its input. Returns its output."""
    done = subprocess.run(["docker", *arguments], input=text, capture_output=True, text=True)
    assert done.returncode == 0, f"docker {' '.join(arguments)}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


class Container:
    """A container whose clients are on this machine. With `environment`, the broker's port for them must be 9092, and
    advertised as the published port."""

    host = "127.0.0.1"

    def __init__(self, *options: str, port: int | None = None, environment: str = "", image: str = IMAGE):
        self.port = port or free_port()
        inside = 9092 if environment else self.port
        environment = environment or f"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{self.port}"
        variables = [option for line in environment.splitlines() for option in ("-e", line)]
        self.id = docker("create", "-p", f"127.0.0.1:{self.port}:{inside}", *variables, *options, image)

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> Container:
        docker("start", self.id)
        return self

    def serving(self) -> Container:
        """Starts the container and waits until the broker serves clients."""
        self.start()
        until(f"{STARTED!r} in the log", lambda: STARTED in self.log)
        return self

    def inspect(self, field: str):
        return json.loads(docker("inspect", "--format", "{{json ." + field + "}}", self.id))

    @property
    def log(self) -> str:
        done = subprocess.run(["docker", "logs", self.id], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        return done.stdout

    def run(self, *command: str) -> str:
        """Runs a command in the container. Returns its output."""
        return docker("exec", self.id, *command)
