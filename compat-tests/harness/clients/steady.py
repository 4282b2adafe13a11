"""Runs java/client/Steady.java as a separate process: a steady load of the Java client until `finish`."""

import subprocess
from pathlib import Path

from harness import settings
from harness.clients.jvm import launch
from harness.waiting import until

#: The program's two groups. One commits automatically, which is the default. The other commits after every poll.
GROUPS = ("auto", "hand")


class Steady:
    """The running load. Use: `with Steady(...) as load: ...; load.finish()`."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, directory: Path):
        self.errors = directory / "steady.stderr"
        self.longest: dict[str, list[int]] = {}
        self.process = launch(
            settings.KAFKA_BROKER_VERSION,
            "Steady",
            bootstrap,
            topic,
            str(partitions),
            errors=self.errors,
            stdout=subprocess.PIPE,
            text=True,
        )

    def __enter__(self) -> Steady:
        return self

    def __exit__(self, *_) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def look(self) -> dict[str, list[int]]:
        """Returns the program's statistics so far. The longest waits since the last call of `waits` are kept."""
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return self._answer()

    def _answer(self) -> dict[str, list[int]]:
        line = self.process.stdout.readline()
        assert line, f"the load ended:\n{self.errors.read_text()[-3000:]}"
        figures = {
            name: [int(n) for n in numbers.split(",")] for name, numbers in (field.split("=") for field in line.split())
        }
        for name in ("gaps", *(f"{group}.pauses" for group in GROUPS)):
            self.longest[name] = [max(pair) for pair in zip(figures[name], self.longest.get(name, figures[name]))]
        return figures

    def until_flowing(self, auto: bool = False) -> None:
        """Waits until records of every partition were written, read and committed after this call. With `auto`, both
        groups must have committed. The automatic one commits every five seconds."""
        names = [
            "acknowledged",
            *(f"{group}.read" for group in GROUPS),
            *(f"{group}.committed" for group in GROUPS if auto or group != "auto"),
        ]
        before = self.look()

        def flows() -> bool:
            now = self.look()
            return all(more > less for name in names for more, less in zip(now[name], before[name]))

        try:
            until("every partition to be written, read and committed", flows)
        except AssertionError as stuck:
            raise AssertionError(f"{stuck}\n{self.errors.read_text()[-3000:]}") from None

    def waits(self) -> str:
        """Returns the longest waits since the last call in ms. A wait that still lasts counts in both calls."""
        self.look()
        gaps, pauses = self.longest.pop("gaps"), [max(waits) for waits in self.longest.values()]
        self.longest = {}
        return (
            f"longest gap between acknowledgements {max(gaps)} ms (by partition {' '.join(map(str, gaps))}), "
            f"in reading {max(pauses)} ms"
        )

    def finish(self) -> dict[str, list[int]]:
        """Ends the load, after all records were flushed, read and committed. Fails if the program found an error.
        Returns its statistics."""
        self.process.stdin.close()
        line = self._answer()
        status = self.process.wait(timeout=settings.PATIENCE)
        assert status == 0, f"{line}\n{self.errors.read_text()[-6000:]}"
        return line
