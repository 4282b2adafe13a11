"""A container of Ottla's image without an engine: an overlay of this machine's files, in namespaces of its own.

It has the image's scripts, links and directories, but this machine's shell and tools. Its host name is `kafka`.
"""

import subprocess
from pathlib import Path

from harness import settings
from harness.waiting import until

#: Stands for a new file system in memory, instead of a directory of this machine.
TMPFS = Path("tmpfs")

#: Takes a directory, the scripts, the binary, and pairs of a source and its mount point.
_SETUP = """
root=$1/root
mount -t tmpfs tmpfs "$1"
mkdir "$root" "$1/upper" "$1/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mkdir -p "$root/etc/kafka" "$root/etc/confluent"
cp -a "$2" "$root/etc/kafka/docker"
cp -a "$2" "$root/etc/confluent/docker"
touch "$root/usr/local/bin/ottla"
mount --bind "$3" "$root/usr/local/bin/ottla"
PATH=/usr/local/bin:$PATH chroot "$root" /etc/kafka/docker/install
hostname kafka
echo '127.0.0.1 localhost kafka' > "$root/etc/hosts"
ip link set lo up
shift 3
while [ $# -gt 0 ]; do
    point=$root${2%:ro}
    mkdir -p "$point"
    if [ "$1" = tmpfs ]; then mount -t tmpfs tmpfs "$point"; else mount --bind "$1" "$point"; fi
    [[ $2 != *:ro ]] || mount -o remount,bind,ro "$point"
    shift 2
done
exec chroot "$root" sh -c 'echo ready && exec sleep infinity'
"""


class Container:
    """`volumes` has the directory of this machine for each mount point. A point with `:ro` is read-only.
    `network` is the path of a network namespace to use instead of a new one. `group` defaults to the user's number.
    """

    def __init__(
        self,
        directory: Path,
        variables: dict[str, str],
        volumes: dict[str, Path],
        user: int,
        group: int | None = None,
        network: str | None = None,
    ):
        self.variables, self.user, self.group = variables, user, user if group is None else group
        self._log = directory / "log"
        self._started: list[subprocess.Popen] = []
        (directory / "mounts").mkdir(parents=True)
        arguments = [directory / "mounts", settings.CHECKOUT / "scripts/image", settings.OTTLA_BIN]
        arguments += [path for point, source in volumes.items() for path in (source, point)]
        unshare = ["nsenter", f"--net={network}", "unshare"] if network else ["unshare", "--net"]
        unshare += ["--mount", "--uts", "--pid", "--kill-child"]
        self._holder = subprocess.Popen([*unshare, "bash", "-ec", _SETUP, "-", *arguments], stdout=subprocess.PIPE)
        assert self._holder.stdout.readline() == b"ready\n"
        self._first = Path(f"/proc/{self._holder.pid}/task/{self._holder.pid}/children").read_text().strip()
        self.root = Path(f"/proc/{self._first}/root")

    def _command(self, script: str) -> list[str]:
        enter = ["nsenter", f"--target={self._first}", "--mount", "--net", "--uts", "--pid", "--root", "--wd"]
        user = [f"--setuid={self.user}", f"--setgid={self.group}"]
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        env = ["/usr/bin/env", "-i", "-C", "/home/appuser", "PATH=/usr/local/bin:/usr/bin:/bin", *variables]
        return [*enter, *user, *env, "bash", "-c", script]

    @property
    def log(self) -> str:
        return self._log.read_text()

    def spawn(self, script: str) -> subprocess.Popen:
        """Starts a script whose output is the log. The script is the only child of the returned process."""
        with self._log.open("w") as log:
            process = subprocess.Popen(self._command(script), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._started.append(process)
        return process

    def _launch(self, script: str) -> int | None:
        """Returns the exit code of a script, or None as soon as its broker serves."""
        process = self.spawn(script)
        until("the broker", lambda: "Kafka Server started" in self.log or process.poll() is not None)
        return process.poll()

    def start(self, script: str = "/etc/kafka/docker/run") -> Container:
        """Runs the container's command until the broker serves."""
        assert self._launch(script) is None, self.log
        return self

    def attempt(self, script: str) -> subprocess.CompletedProcess:
        """Runs a script, as `docker exec` does. Its errors are part of `stdout`."""
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(self._command(script), text=True, timeout=settings.PATIENCE, **pipes)

    def run(self, script: str) -> str:
        """Returns the output of a script that must succeed."""
        done = self.attempt(script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def refusal(self) -> str:
        """Returns the output of a start that must fail."""
        assert self._launch("/etc/kafka/docker/run") == 1, self.log
        return self.log

    def remove(self) -> None:
        """Kills all processes."""
        self._holder.kill()
        self._holder.wait()
        self._holder.stdout.close()
        for process in self._started:
            process.wait()
