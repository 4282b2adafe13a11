"""Files with conversations and Kafka's responses.

    # title of the conversation
    > 1 Metadata 12 {"Topics": []}
    {"ThrottleTimeMs": 0, ...}

A line that begins with `>` is a request (see `steps`), and the next line is its response. New conversations have no
responses until they are recorded.
"""

import json
from dataclasses import dataclass, field
from pathlib import Path

from harness.converse.steps import Step


@dataclass
class Recorded:
    """A conversation and Kafka's masked responses."""

    title: str
    steps: list[Step] = field(default_factory=list)
    answers: list = field(default_factory=list)

    def text(self) -> str:
        """Returns the conversation in the format of the file."""
        lines = [f"# {self.title}"]
        for step, answer in zip(self.steps, self.answers):
            lines += [f"> {step.text()}", json.dumps(answer, ensure_ascii=False, separators=(",", ":"))]
        return "\n".join(lines) + "\n"


def read(path: Path) -> list[Recorded]:
    """Reads the conversations of a file."""
    found: list[Recorded] = []
    for line in path.read_text().splitlines():
        if line.startswith("# "):
            found.append(Recorded(line[2:]))
        elif line.startswith("> "):
            found[-1].steps.append(Step.parse(line[2:]))
        elif line:
            found[-1].answers.append(json.loads(line))
    return found


def write(path: Path, conversations: list[Recorded]) -> None:
    """Writes the conversations to a file and replaces its old content."""
    path.write_text("\n".join(one.text() for one in conversations))
