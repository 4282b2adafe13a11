"""Reads the list of quarantined tests, which pytest and the runner of Kafka's own tests share."""

import tomllib

from harness import settings

FILE = settings.ROOT / "quarantine.toml"
#: The longest allowed list. A longer one would hide real bugs, so it is refused.
LIMIT = 5


def load() -> dict[str, str]:
    """Returns the id of the known issue for the name of each quarantined test.

    Raises `ValueError` if the list is too long, or if an entry lacks its name, its issue or its reason.
    """
    entries = tomllib.loads(FILE.read_text()).get("test", [])
    if len(entries) > LIMIT:
        raise ValueError(f"{FILE} has {len(entries)} tests, but at most {LIMIT} may be quarantined. Fix one of them.")
    for entry in entries:
        if not all(entry.get(key) for key in ("name", "issue", "reason")):
            raise ValueError(f"{FILE}: each test needs a name, an issue and a reason, but one has only {entry}")
    return {entry["name"]: entry["issue"] for entry in entries}
