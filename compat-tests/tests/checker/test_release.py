"""Tests the refusals and the files of `scripts/release`, and the notices of third parties."""

import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from harness import settings

pytestmark = pytest.mark.only("ottla", reason="the scripts of Ottla's release")

CHART = "deploy/helm/ottla/Chart.yaml"
#: The files of a checkout that is ready for the release of 1.2.3.
READY = {
    "Cargo.toml": '[workspace.package]\nversion = "1.2.3"\n',
    CHART: 'version: 1.2.3\nappVersion: "1.2.3"\n',
    "CHANGELOG.md": "# Changelog\n\n## Unreleased\n\n## [1.2.3] - 2026-01-01\n- New.\n\n## 1.2.2\n- Old.\n",
    "docs/last-passed.txt": "",
}
COMMIT = "git add . && git -c user.name=a -c user.email=a@b commit -m change"
#: Records a pass of each part at the present commit.
PASS = 'printf "%s $(git rev-parse --short=12 HEAD) 2026-01-01\\n" $(scripts/test parts) > docs/last-passed.txt'


def shell(directory: Path, command: str, **variables: str) -> subprocess.CompletedProcess:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("OTTLA_", "ROCKSDB_"))}
    environment = inherited | variables
    return subprocess.run(["bash", "-ec", command], cwd=directory, env=environment, capture_output=True, text=True)


def write(root: Path, files: dict[str, str]) -> Path:
    """Makes a checkout with the real scripts and these files."""
    shutil.copytree(settings.CHECKOUT / "scripts", root / "scripts")
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def release(tmp_path: Path, before: str, after: str, options: str = "") -> subprocess.CompletedProcess:
    """Runs a command before the long run passes, one after it, and then the script. Its first step fails."""
    root = write(tmp_path / "checkout", READY)
    for tool, status in (("docker", "${ENGINE:-0}"), ("helm", "1")):
        (tmp_path / tool).write_text(f"#!/bin/sh\nexit {status}\n")
        (tmp_path / tool).chmod(0o755)
    command = f"git init; {before}; {COMMIT}; {PASS}; {COMMIT}; {after}; scripts/release {options}"
    return shell(root, command, PATH=f"{tmp_path}:{os.environ['PATH']}", CARGO_TARGET_DIR=str(tmp_path / "target"))


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (":", "touch new", "not clean"),
        (f"sed -i '/^version/s/3/4/' {CHART}", ":", "chart's version is 1.2.4"),
        (f"sed -i '/^appVersion/d' {CHART}", ":", "appVersion is missing"),
        ("sed -i '/Unreleased/a - Newer.' CHANGELOG.md", ":", "first section is Unreleased"),
        (":", "git tag v1.2.4", "tag's version is 1.2.4"),
        (":", f"sed -i '/^seeds/d' docs/last-passed.txt; {COMMIT}", "seeds +NOT RUN"),
        (":", "export OTTLA_BIN=ottla", "OTTLA_BIN is set"),
        (":", "export ENGINE=1", "No container engine"),
    ],
    ids=["changes", "chart", "app", "changelog", "tag", "part", "binary", "engine"],
)
def test_refuses_release_with_its_reason(tmp_path, before, after, reason):
    done = release(tmp_path, before, after)
    assert done.returncode == 3 and re.search(reason, done.stderr), done.stderr
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize(("after", "options"), [("git tag v1.2.3", ""), ("touch new", "--trial")])
def test_begins_when_ready_or_a_trial_and_leaves_no_half(tmp_path, after, options):
    done = release(tmp_path, ":", after, options)
    assert done.returncode == 1 and 'The step "chart" has failed' in done.stderr, done.stderr
    assert ("not clean" in done.stderr) == bool(options)
    assert list((tmp_path / "target/dist").iterdir()) == []


def test_rust_version_is_that_of_the_build():
    version = re.search(r"(?m)^RUST_VERSION=(.*)", (settings.CHECKOUT / "scripts/build-env").read_text())[1]
    assert f'\nrust-version = "{version}"\n' in (settings.CHECKOUT / "Cargo.toml").read_text()
    assert f" rust:{version}-" in (settings.CHECKOUT / "Dockerfile").read_text()


def texts_by_library(notices: str) -> dict[str, str]:
    """Returns the joined texts for each line in the list of libraries."""
    head, *rest = re.split(r"\n======== Text (\[\d+\]) ========\n", notices)
    texts = dict(zip(rest[::2], rest[1::2]))
    lines = re.findall(r"(?m)^(.*):((?: \[\d+\])+)$", head)
    return {title: "".join(texts[number] for number in numbers.split()) for title, numbers in lines}


def test_notices_have_the_texts_of_linked_libraries():
    done = shell(settings.CHECKOUT, "scripts/package/notices --static")
    assert done.returncode == 0, done.stderr
    found = texts_by_library(done.stdout)
    for name, words in {
        "tokio ": "Tokio Contributors",
        "object_store ": "This product includes software developed at",
        "ring ": "fiat-crypto",
        "raft-proto ": "TERMS AND CONDITIONS FOR USE",
        "Rust's standard library": "The Rust Project Developers",
        "RocksDB": "Facebook",
        "Snappy": "Google",
        "LZ4": "Yann Collet",
        "bzip2": "Seward",
        "Zstandard": "Redistributions in binary form",
        "zlib (": "Mark Adler",
        "libstdc++": "GCC RUNTIME LIBRARY EXCEPTION",
        "The GNU C Library": "GNU LESSER GENERAL PUBLIC LICENSE",
    }.items():
        assert any(title.startswith(name) and words in text for title, text in found.items()), name
    assert not [title for title in found if title.startswith(("ottla-", "proptest ", "bindgen "))]
    assert "trademarks of the Apache Software Foundation" in done.stdout


def test_notices_fail_when_a_library_has_no_text(tmp_path):
    licenses = {"bare": "MIT", "both": "MIT AND Apache-2.0", "choice": "MIT OR Apache-2.0", "whole": "MIT"}
    package = '[package]\nname = "{}"\nversion = "1.0.0"\nlicense = "{}"\n[lib]\npath = "lib.rs"\n'
    dependencies = "".join(f'{name}.path = "../../{name}"\n' for name in licenses)
    files = {f"{name}/Cargo.toml": package.format(name, license) for name, license in licenses.items()}
    files["Cargo.toml"] = '[workspace]\nmembers = ["crates/server"]\n'
    files["crates/server/Cargo.toml"] = package.format("ottla-server", "MIT") + "[dependencies]\n" + dependencies
    files |= {"whole/LICENSE": "A text.", "bare/license.rs": "// Code.", "bare/vendor/LICENSE": "Another's text."}
    done = shell(write(tmp_path, files), "cargo generate-lockfile --offline --quiet; scripts/package/notices")
    assert (done.returncode, done.stdout) == (1, "")
    assert re.findall(r"(?m)^    (\w+) 1.0.0", done.stderr) == ["bare", "both"], done.stderr


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.skipif(
    not (shutil.which("helm") or shutil.which("micromamba")), reason="not applicable: needs helm or micromamba"
)
def test_trial_makes_packages_with_notices_and_checksums(tmp_path):
    variables = {"OTTLA_BIN": str(settings.OTTLA_BIN), "CARGO_TARGET_DIR": str(tmp_path)}
    # Compression would take a minute.
    variables["DPKG_DEB_COMPRESSOR_TYPE"] = "none"
    done = shell(settings.CHECKOUT, "scripts/release --trial", DOCKER_HOST=f"unix://{tmp_path}/none", **variables)
    assert done.returncode == 0, done.stderr
    out = Path(done.stdout.strip())
    assert out.name.endswith("-trial")
    assert shell(out, "sha256sum --check SHA256SUMS-*").stdout.count(": OK") == len(list(out.iterdir())) - 1 == 4
    notices = next(out.glob("*-notices-*")).read_bytes()
    with tarfile.open(next(out.glob("*-linux-*"))) as archive:
        assert archive.extractfile(f"{archive.getnames()[0]}/THIRD-PARTY-NOTICES.txt").read() == notices
    package = shell(out, "dpkg-deb --fsys-tarfile *.deb | tar -xO ./usr/share/doc/ottla/THIRD-PARTY-NOTICES.txt")
    missing = texts_by_library(notices.decode()).keys() - texts_by_library(package.stdout).keys()
    assert [title.split(" (")[0] for title in missing] == ["The GNU C Library"]
    chart = shell(out, f". {settings.CHECKOUT}/scripts/build-env; ready_tool helm; helm template *.tgz")
    assert "kind: StatefulSet" in chart.stdout, chart.stderr
