"""Tests the compose file for tiered storage: Docker Compose starts it, and a topic's segments are uploaded."""

import json
import os
import re
import shutil
import subprocess
import urllib.request

import pytest

from harness import settings
from harness.nodes.containers import IMAGE, docker
from harness.ports import free_port
from harness.recipes import recipe
from harness.stores import s3
from harness.stores.server import NoStore, from_conda_forge
from harness.waiting import until

FILE = settings.CHECKOUT / "deploy/tiered-storage/compose.yaml"
COMPOSE_VERSION = "5.5.1"
#: SeaweedFS's own image also has Busybox. Its entry point adds the same directory to the command `server`.
STAND_IN = """
FROM {base}
USER root
COPY weed /usr/bin/
HEALTHCHECK NONE
WORKDIR /data
ENTRYPOINT ["sh", "-c", "exec weed $0 -dir=/data -volume.max=0 -master.volumeSizeLimitMB=1024 $@"]
"""


def seaweedfs_image(directory) -> str:
    """Returns the image of the compose file. Without Docker Hub, it returns one with the same version of the server."""
    [name] = re.findall(r"image: (\S+/seaweedfs:\S+)", FILE.read_text())
    if subprocess.run(["docker", "pull", "--quiet", name], capture_output=True).returncode == 0:
        return name
    assert name.endswith(f":{s3.VERSION}")
    shutil.copy(s3.program(), directory)
    (directory / "Dockerfile").write_text(STAND_IN.format(base=IMAGE))
    docker("build", "--quiet", "--tag", "ottla-seaweedfs", str(directory))
    return "ottla-seaweedfs"


@pytest.fixture
def started(tmp_path):
    """Starts the services. Returns a function that runs a shell command beside Ottla, and the port of the file list."""
    try:
        program = from_conda_forge("docker-compose", COMPOSE_VERSION) / "bin/docker-compose"
        store = seaweedfs_image(tmp_path)
    except NoStore as reason:
        pytest.skip(f"not applicable: {reason}")
    # The ports of the example may be in use on this machine.
    port, changes = free_port(), tmp_path / "changes.yaml"
    changes.write_text(
        f"services:\n  ottla: {{image: '{IMAGE}', ports: !reset []}}\n"
        f"  s3: {{image: '{store}', ports: !override ['127.0.0.1:{port}:8888']}}\n"
    )

    def compose(*arguments: str) -> str:
        line = [program, "--project-name", f"ottla-{os.getpid()}", "--file", FILE, "--file", changes, *arguments]
        done = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == 0, f"{arguments}\n{done.stdout}{done.stderr}"
        return done.stdout

    try:
        compose("up", "--no-build", "--wait")
        yield (lambda command: compose("exec", "-T", "ottla", "bash", "-o", "pipefail", "-c", command)), port
    finally:
        # pytest shows this after a failure.
        print(compose("logs", "--tail", "30"))
        compose("down", "--volumes", "--timeout", "1")


def objects(port: int, directory: str) -> list[str]:
    """Returns the paths of all files below a directory of SeaweedFS's file list."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{directory}/", headers={"Accept": "application/json"})
    with urllib.request.urlopen(request) as response:
        entries = json.load(response)["Entries"] or []
    is_directory = lambda entry: entry["Mode"] >> 31
    return [
        path
        for entry in entries
        for path in (objects(port, entry["FullPath"]) if is_directory(entry) else [entry["FullPath"]])
    ]


@pytest.mark.timeout(600)
def test_fills_the_bucket_when_compose_file_runs(started):
    run, port = started
    create, fill, first_local, read = (line for line in recipe("Try it", "tiered-storage.md") if "ottla kafka-" in line)
    run(create)
    run(fill)
    until("records that are only in the bucket", lambda: int(run(first_local).rpartition(":")[2]) > 0)
    first_segment = r"/buckets/records/ottla/events-.*/0/0{20}-.*\.log"
    assert any(re.fullmatch(first_segment, path) for path in objects(port, "/buckets/records"))
    assert run(read).split() == ["1", "2", "3"]
