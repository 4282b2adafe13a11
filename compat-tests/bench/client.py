"""Builds and runs the client, `crates/dev/bench`."""

import json
import os
import subprocess
import sys
from pathlib import Path

from harness import settings

_TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or settings.CHECKOUT / "target")
_DIRECTORY = Path(os.environ.get("BENCH_TARGET_DIR") or _TARGET / "bench")
PROGRAM = _DIRECTORY / "release" / "ottla-bench"


def build() -> None:
    """Builds the client, and installs the packages that it needs."""
    packages = ". scripts/build-env && if has apt-get; then install_packages libssl-dev openssl; fi"
    subprocess.run(["bash", "-c", packages], check=True, stdout=sys.stderr, cwd=settings.CHECKOUT)
    places = ["--manifest-path", settings.CHECKOUT / "crates/dev/bench/Cargo.toml", "--target-dir", _DIRECTORY]
    subprocess.run(["cargo", "build", "-q", "--release", "--locked", *places], check=True)


def command(name: str, arguments: dict) -> list[str]:
    """Returns the command line for one of the client's commands."""
    return [str(PROGRAM), name, *(f"{key}={value}" for key, value in arguments.items())]


def result(line: list[str], env: dict[str, str] | None = None) -> dict:
    """Runs a command line of the client, and returns its measurements."""
    return json.loads(subprocess.run(line, stdout=subprocess.PIPE, check=True, env=env).stdout.splitlines()[-1])
