"""Runs the examples of docs/testing.md for JUnit, Go and Rust."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import dev, recipes, settings

pytestmark = [pytest.mark.only("ottla", reason="the manual is Ottla's"), pytest.mark.long, pytest.mark.timeout(600)]


@pytest.fixture(autouse=True)
def path(sandbox):
    """Gives the sandbox the compilers, and the binary as `ottla`."""
    programs = sandbox.directory / "bin"
    programs.mkdir()
    (programs / "ottla").symlink_to(settings.OTTLA_BIN)
    sandbox.environment = os.environ | sandbox.environment | {"PATH": f"{programs}:{os.environ['PATH']}"}


def save(sandbox, title: str, language: str) -> Path:
    """Saves the example of a section under the name that the page gives it."""
    file = sandbox.directory / re.search(r"ave this as `(.+?)`", recipes.section(title, dev.PAGE))[1]
    file.parent.mkdir(exist_ok=True)
    file.write_text(dev.snippet(title, language))
    return file


def run(sandbox, *command: object) -> str:
    output = sandbox.run(*command, patience=3 * settings.PATIENCE)
    assert sandbox.leftovers() == []
    return output


def test_junit_example_passes(sandbox):
    artifact = "org.junit.platform:junit-platform-console-standalone:6.1.3"
    fetch = ["mvn", "-q", "-B", "dependency:copy", "-DoutputDirectory=lib", f"-Dartifact={artifact}"]
    subprocess.run(fetch, cwd=sandbox.directory, check=True)
    classes = f".:lib/*:{settings.CACHE}/kafka/{settings.KAFKA_BROKER_VERSION}/*"
    run(sandbox, "javac", "-proc:none", "-cp", classes, save(sandbox, "JUnit", "java"))
    launcher = "org.junit.platform.console.ConsoleLauncher"
    assert " 1 tests successful" in run(sandbox, "java", "-cp", classes, launcher, "execute", "-c", "OrdersTest")


def test_go_example_passes(sandbox):
    compiler = subprocess.check_output([settings.ROOT / "setup", "go-compiler"], text=True).splitlines()[-1]
    for name in ("go.mod", "go.sum"):
        shutil.copy(settings.ROOT / "go" / name, sandbox.directory)
    save(sandbox, "Go", "go")
    sandbox.environment |= {"GOTOOLCHAIN": "auto", "CGO_ENABLED": "0"}
    assert "--- PASS: TestStoresAnOrder" in run(sandbox, compiler, "test", "-v", "-vet=off")


def test_rust_example_passes(sandbox):
    manifest = '[package]\nname = "orders"\nedition = "2024"\n[dev-dependencies]\nserde_json = "1"\n[workspace]\n'
    (sandbox.directory / "Cargo.toml").write_text(manifest)
    # The test gets the versions that a build of Ottla has downloaded.
    shutil.copy(settings.CHECKOUT / "Cargo.lock", sandbox.directory)
    save(sandbox, "Rust", "rust")
    sandbox.environment["PATH"] += f":{os.environ.get('CARGO_HOME', Path.home() / '.cargo')}/bin"
    assert "ok. 1 passed" in run(sandbox, "cargo", "test", "--target-dir", "target")
