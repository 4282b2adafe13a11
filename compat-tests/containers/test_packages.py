"""Tests that the packages install and start, on Debian and in an image without an operating system."""

import hashlib
import json
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from harness import settings
from harness.clients.rdkafka import create_topic, produce, read_all
from harness.nodes.containers import IMAGE, docker
from harness.ports import free_port
from harness.waiting import until

#: The directory of `scripts/package/all`, in the release run.
PACKAGES = os.environ.get("PACKAGES")
SERVE = "timeout 5 {ottla} --auto-format {config} | tee /tmp/log; grep -q 'Kafka Server started' /tmp/log"


def built(script: str, *options: str) -> Path:
    """Builds a package from the sources, and returns its path."""
    # The runner always names a binary. The script would pack that one, which need not be a release build.
    environment = {name: value for name, value in os.environ.items() if name != "OTTLA_BIN"}
    command = [settings.CHECKOUT / "scripts/package" / script, *options]
    done = subprocess.run(command, capture_output=True, text=True, env=environment)
    assert done.returncode == 0, done.stderr[-2000:]
    return Path(done.stdout.strip())


def ready_or_built(script: str, pattern: str) -> Path:
    """Returns the path of a package from the directory PACKAGES. Builds the package if that variable is not set."""
    return next(Path(PACKAGES).glob(pattern)) if PACKAGES else built(script)


def run(package: Path, image: str, commands: str) -> str:
    """Runs a script in a container that has the package in /package."""
    return docker("run", "--rm", "-v", f"{package.parent}:/package:ro", "-w", "/tmp", image, "bash", "-ec", commands)


@pytest.mark.timeout(1800)
def test_debian_package_installs_and_serves():
    package = ready_or_built("deb", "*.deb")
    serve = SERVE.format(ottla="/usr/bin/ottla", config="/etc/ottla/server.properties")
    log = run(
        package,
        "debian:bookworm-slim",
        f"""
        apt-get -qq update
        apt-get -qq install -y --no-install-recommends /package/{package.name} > /dev/null
        test -x /usr/bin/kafka-topics.sh && test -x /usr/bin/kafka-topics
        test "$(stat -c '%U:%G %a' /etc/ottla/server.properties)" = 'root:ottla 640'
        install -d -o ottla /var/lib/ottla
        cd /var/lib/ottla
        setpriv --reuid ottla --regid ottla --clear-groups {serve}
        test -e /var/lib/ottla/data/meta.properties
        apt-get -qq remove -y ottla > /dev/null
        test ! -e /usr/bin/ottla && test -e /etc/ottla/server.properties
    """,
    )
    assert "Kafka Server started" in log


@pytest.fixture
def machine():
    """Starts a Debian container with systemd. Returns a function that runs a script in it.
    The packages are in /package."""
    image = docker(
        "build",
        "--quiet",
        "-",
        text="""
        FROM debian:bookworm-slim
        RUN apt-get -qq update && apt-get -qq install -y --no-install-recommends systemd
        CMD ["/lib/systemd/systemd"]
    """,
    )
    made: list[str] = []

    def run(package: Path, script: str) -> str:
        if not made:
            options = ["--cap-add", "SYS_ADMIN", "--security-opt", "seccomp=unconfined", "--cgroupns", "host"]
            options += ["--tmpfs", "/run", "--tmpfs", "/run/lock"]
            options += ["-v", "/sys/fs/cgroup:/sys/fs/cgroup", "-v", f"{package.parent}:/package:ro"]
            made.append(docker("run", "--detach", *options, image))
            until(
                "systemd",
                lambda: (
                    docker("exec", made[0], "sh", "-c", "systemctl is-system-running || true")
                    in ("running", "degraded")
                ),
            )
        return docker("exec", made[0], "bash", "-ec", script)

    yield run
    for one in made:
        docker("rm", "--force", "--volumes", one)
    docker("rmi", image)


@pytest.mark.timeout(1800)
def test_debian_package_runs_as_a_service(machine):
    package = ready_or_built("deb", "*.deb")
    install = "apt-get -qq install -y --no-install-recommends"
    tool = "kafka-topics --bootstrap-server localhost:9092"
    state = "systemctl show ottla -P Result; systemctl show ottla -P ActiveState"
    machine(package, f"apt-get -qq update; {install} /package/{package.name}")
    assert machine(package, state).split() == ["success", "inactive"], "the operator configures the broker first"
    machine(
        package,
        f"systemctl enable --now ottla; timeout 60 sh -c 'until {tool} --create --topic kept; do sleep 0.2; done'",
    )
    before = machine(package, "systemctl show ottla -P MainPID")
    # A newer version of the package restarts the broker, which keeps its data.
    machine(
        package,
        f"""
        dpkg-deb --raw-extract /package/{package.name} /tmp/newer
        sed -i 's/^Version: .*/&.1/' /tmp/newer/DEBIAN/control
        dpkg-deb --build /tmp/newer /tmp/newer.deb
        {install} /tmp/newer.deb
        timeout 60 sh -c 'until [ "$({tool} --list)" = kept ]; do sleep 0.2; done'
    """,
    )
    assert machine(package, "systemctl show ottla -P MainPID") not in (before, "0")
    machine(package, "systemctl stop ottla")
    assert machine(package, state).split() == ["success", "inactive"]
    machine(package, "systemctl start ottla; apt-get -qq remove -y ottla")
    left = (
        "systemctl list-unit-files ottla.service --no-legend || true; "
        "cat /proc/[0-9]*/comm | grep -x ottla || ls /etc/ottla"
    )
    assert machine(package, left) == "server.properties"
    machine(package, "apt-get -qq purge -y ottla; test ! -e /etc/ottla; test -e /var/lib/ottla/data/meta.properties")


@pytest.mark.timeout(1800)
def test_archive_serves_on_a_bare_debian():
    package = ready_or_built("tarball", "*-linux-*.tar.gz")
    serve = SERVE.format(ottla="bin/ottla", config="config/server.properties")
    log = run(package, "debian:bookworm-slim", f"tar -xzf /package/{package.name}; cd ottla-*; {serve}")
    assert "Kafka Server started" in log


def test_binary_asks_for_no_newer_glibc_than_promised():
    versions = subprocess.check_output(["readelf", "--version-info", settings.OTTLA_BIN], text=True)
    assert max(int(minor) for minor in re.findall(r"GLIBC_2\.(\d+)", versions)) <= 34


@pytest.mark.skipif(not PACKAGES, reason="not applicable: only the release run packs all files from one binary")
def test_all_files_have_the_tested_binary_and_notices():
    def output(command: str) -> bytes:
        return subprocess.check_output(["bash", "-eo", "pipefail", "-c", command], cwd=PACKAGES)

    archive = "tar -xzOf *-linux-*.tar.gz --wildcards"
    package = "dpkg-deb --fsys-tarfile *.deb | tar -xO"
    image = f"docker run --rm $(docker load --quiet --input *-image-*.tar.gz | grep -o '{IMAGE}$') cat"
    tested = hashlib.sha256(settings.OTTLA_BIN.read_bytes()).hexdigest()
    for command in (f"{archive} '*/bin/ottla'", f"{package} ./usr/bin/ottla", f"{image} /usr/local/bin/ottla"):
        assert hashlib.sha256(output(command)).hexdigest() == tested, command
    notices = "usr/share/doc/ottla/THIRD-PARTY-NOTICES.txt"
    for command in (f"{archive} '*/THIRD-PARTY-NOTICES.txt'", f"{package} ./{notices}", f"{image} /{notices}"):
        assert output(command) == output("cat *-notices-*.txt"), command
    for file in "share/man/man1/ottla-topic-list.1.gz", "share/bash-completion/completions/ottla":
        assert output(f"{archive} '*/{file}'") == output(f"{package} ./usr/{file}") != b"", file
    assert output("sha256sum --check SHA256SUMS-*").count(b": OK") == len(os.listdir(PACKAGES)) - 1 == 9
    helm = f". {settings.CHECKOUT}/scripts/build-env; ready_tool helm; helm"
    assert b"kind: StatefulSet" in output(f"{helm} template $(ls *.tgz | grep -v npm)")
    # The wheel and the npm package share the static binary.
    [wheel] = Path(PACKAGES).glob("*manylinux*musllinux*.whl")
    with zipfile.ZipFile(wheel) as files:
        [static] = (files.read(name) for name in files.namelist() if name.endswith("/scripts/ottla"))
    assert output("tar -xzOf *-npm-linux-*.tgz package/bin/ottla") == static


@pytest.fixture
def archive():
    """Makes an image that has only the static archive. Returns its id, and the archive's directory in it."""
    package = built("tarball", "--static")
    root = "/" + package.name.removesuffix(".tar.gz")
    start = json.dumps([f"{root}/bin/ottla", "--auto-format", f"{root}/config/server.properties"])
    image = docker("import", "--change", f"CMD {start}", str(package))
    yield image, root
    docker("rmi", image)


@pytest.mark.explore
@pytest.mark.timeout(1800)
def test_static_archive_serves_without_an_operating_system(archive, network, container, tmp_path):
    image, root = archive
    # These services for host names are libraries, which the image does not have.
    names = tmp_path / "nsswitch.conf"
    names.write_text("hosts: mymachines myhostname\n")
    port = free_port()
    environment = f"""KAFKA_LISTENERS=PLAINTEXT://:9092,INSIDE://:29092,CONTROLLER://localhost:9093
KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port},INSIDE://alone:29092
KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT"""
    options = ["--network", network, "--network-alias", "alone", "-v", f"{names}:/etc/nsswitch.conf:ro"]
    made = container(*options, port=port, environment=environment, image=image).serving()
    create_topic(made.bootstrap, "kept")
    produce(made.bootstrap, "kept", [{"value": "a record"}])
    assert [message.value() for message in read_all(made.bootstrap, "kept")] == [b"a record"]
    # The engine's DNS server knows this name.
    assert "kept" in made.run(f"{root}/bin/kafka-topics.sh", "--bootstrap-server", "alone:29092", "--list").split()


@pytest.mark.timeout(1800)
@pytest.mark.root(reason="the test changes the root directory")
def test_wheel_installs_for_old_systems_and_serves_without_libraries(tmp_path):
    wheel = ready_or_built("wheel", "*.whl")
    for platform in ("manylinux2014", "musllinux_1_1"):
        root = tmp_path / platform
        system = [f"--platform={platform}_{os.uname().machine}", "--python-version=3.14", "--only-binary=:all:"]
        subprocess.run([sys.executable, "-m", "pip", "install", "--no-index", "-t", root, *system, wheel], check=True)
    for name in ("dev", "proc", "tmp"):
        (root / name).mkdir()
    # A static binary gets its random numbers from the devices, because it cannot look up glibc's getrandom.
    for device in ("dev/null", "dev/random", "dev/urandom"):
        found = os.stat(f"/{device}")
        os.mknod(root / device, found.st_mode, found.st_rdev)
    alone = ["env", "TMPDIR=/tmp", "unshare", "--mount-proc", "--pid", "--fork", f"--root={root}", "/bin/ottla"]
    command = [*alone, "dev", "--free-ports", "--json", "--exit-with-stdin", "--topic=kept"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        bootstrap = json.loads(process.stdout.readline())["bootstrap_servers"]
        produce(bootstrap, "kept", [{"value": "a record"}])
        assert [message.value() for message in read_all(bootstrap, "kept")] == [b"a record"]
    assert process.returncode == 0 and os.listdir(root / "tmp") == []
