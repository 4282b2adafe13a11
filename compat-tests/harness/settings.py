"""Paths, the broker under test, and all other settings from the environment, which is read once."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CHECKOUT = ROOT.parent

#: The broker under test: `ottla` (default) or `kafka`.
TARGET = os.environ.get("TARGET", "ottla")
if TARGET not in ("ottla", "kafka"):
    raise SystemExit(f"TARGET={TARGET!r}: expected ottla or kafka")

#: The directory for jars, the virtual environment, node modules and compiled Java classes. It is never in the checkout.
CACHE = Path(
    os.environ.get("OTTLA_COMPAT_CACHE")
    or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ottla-compat"
)

#: The binary under test.
OTTLA_BIN = Path(
    os.environ.get("OTTLA_BIN") or Path(os.environ.get("CARGO_TARGET_DIR") or CHECKOUT / "target") / "release" / "ottla"
)

KAFKA_BROKER_VERSION = "4.4.0"
KAFKA_TOOLS_VERSION = "4.3.1"

#: The first and the last port for brokers.
PORTS = tuple(int(p) for p in os.environ.get("COMPAT_PORTS", "24000-31999").split("-"))

#: The time in seconds over which the soak within a memory limit spreads its loads.
SOAK_SECONDS = float(os.environ.get("COMPAT_SOAK_SECONDS", "1200"))

#: The seed of the tests that are marked `explore`. `scripts/test explore` chooses a fresh one for each job.
SEED = int(os.environ.get("COMPAT_SEED", "1"))

#: The timeout in seconds for events that must happen. It only ends a hanging test and is never measured. On a slow
#: machine, tests take longer, but do not fail.
PATIENCE = float(os.environ.get("COMPAT_PATIENCE", "100"))
