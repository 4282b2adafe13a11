"""Installs and runs the program of an object store."""

import fcntl
import http.client
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from harness import settings
from harness.waiting import until


class NoStore(Exception):
    """This machine cannot install the store. The text has the remedy."""


def installed(name: str, command: Callable[[Path], list]) -> Path:
    """Returns a directory of the cache. The first call fills it with `command`, which gets the directory."""
    place = settings.CACHE / name
    with (settings.CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (place / "stamp").exists():
            line = command(place)
            if not shutil.which(line[0]):
                raise NoStore(f"{name} is installed with {line[0]}: add that program to the PATH")
            shutil.rmtree(place, ignore_errors=True)
            done = subprocess.run(line, capture_output=True, text=True)
            assert done.returncode == 0, f"installing {name} failed: {done.stdout}{done.stderr}"
            (place / "stamp").touch()
    return place


def from_conda_forge(package: str, version: str) -> Path:
    """Returns the directory of a package from conda-forge. The first call installs it."""
    create = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge", f"{package}={version}"]
    return installed(f"{package}-{version}", lambda place: [*create, "--prefix", place])


class Server:
    """A store's process, with its files in `directory`. Use it in a `with` statement."""

    def __init__(self, directory: Path, port: int, command: list):
        self.directory, self.port, self._command = directory, port, command

    def create_bucket(self) -> bool:
        """Creates the bucket of the tests. False while the store does not accept objects."""
        raise NotImplementedError

    def __enter__(self):
        (self.directory / "data").mkdir(parents=True)
        with (self.directory / "server.out").open("w") as out:
            self.process = subprocess.Popen(self._command, stdout=out, stderr=out, cwd=self.directory)
        try:
            until(f"the store in {self.directory}", self._is_ready)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory / "data")

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, f"the store has ended, see {self.directory}/server.out"
        try:
            return self.create_bucket()
        except ConnectionError:
            return False


def exchange(port: int, method: str, target: str, headers: dict, body: bytes) -> tuple[int, list, bytes]:
    """Sends one HTTP request to a port on loopback. Returns the status, the headers and the body."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=settings.PATIENCE)
    try:
        connection.request(method, target, body or None, headers)
        response = connection.getresponse()
        return response.status, response.getheaders(), response.read()
    finally:
        connection.close()
