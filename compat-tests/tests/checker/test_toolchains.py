"""Tests how `compat-tests/toolchains` compares versions. A small script replaces the tool."""

import shutil
import subprocess

import pytest

from harness import settings


@pytest.mark.parametrize("version, accepted", [("", False), ("3.9.16", False), ("3.10.0", True), ("4.0.0", True)])
def test_accepts_only_a_tool_that_is_new_enough(tmp_path, version, accepted):
    for name in ("bash", "dirname", "grep", "sed", "sort"):
        (tmp_path / name).symlink_to(shutil.which(name))
    if version:
        (tmp_path / "mvn").write_text(f"#!/bin/sh\necho Apache Maven {version}\necho Java version: 25.0.3\n")
        (tmp_path / "mvn").chmod(0o755)
    environment = {"PATH": str(tmp_path), "OTTLA_COMPAT_CACHE": str(tmp_path)}
    done = subprocess.run([settings.ROOT / "toolchains", "maven"], env=environment, capture_output=True, text=True)
    assert (done.returncode == 0) == accepted, done.stderr
    assert accepted or f"maven 3.10 or later, but 'mvn -B --version' finds {version or 'none'}." in done.stderr
