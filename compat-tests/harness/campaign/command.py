"""Injects failures into a real cluster under load, round after round, and reports every anomaly.

examples:
  scripts/chaos                                                 kills, pauses and restarts; needs no root
  scripts/chaos --failures disk,network,bucket --rounds 50      three families, often at the same time
  scripts/chaos --failures disk --nodes 1 --fs xfs --cuts 200   200 power failures
  scripts/chaos --failures network --rounds 52                  the time without a leader for each failure
  scripts/chaos --failures noise --seconds 600 --tls            1 % loss and 50 ms of jitter must cause no election
  scripts/chaos --failures kill-leader,restart --target kafka   the same workload and checks on Apache Kafka
  scripts/chaos --failures power-cut --nodes 1 --fsync never    the control, which must lose records

The report has these times in seconds, where the failure measures them:
  no leader   the longest time for which a partition accepted no write from a direct connection, in steps of 0.25 s
  librdkafka  the longest time without an acknowledgement for librdkafka, including its reconnect backoff
  writable    the time from a kill or a clean shutdown until a fresh connection can write, in steps of 10 ms
  metadata    the time until metadata can be changed again, if a process failure has hit the active controller
  recovery    the time from the end of the failure until all replicas, voters and alarms are back to normal

The first anomaly ends the campaign, and its directory then keeps evidence.txt and the output and files of each node.
The exit status is 0 without anomalies, 1 with one, 2 for invalid options, and 3 if this machine lacks root or a tool.
OTTLA_BIN names a binary to use instead of a new build. Campaigns that run in parallel need different ranges of ports,
for example COMPAT_PORTS=27000-27099.
"""

import argparse
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness import settings
from harness.campaign import runner
from harness.campaign.failure import ROLES
from harness.campaign.failures import BY_NAME, FAMILIES, mirror
from harness.campaign.plan import Impossible, Plan
from harness.disks.disk import FILE_SYSTEMS, NoDisks
from harness.nodes.host import FAMILIES as ADDRESS_FAMILIES
from harness.nodes.namespaces import NoNetwork
from harness.stores.server import NoStore

#: The errors that mean that this machine cannot provide the test environment.
UNAVAILABLE = (NoDisks, NoNetwork, NoStore)


def _target(text: str) -> str:
    if not re.fullmatch(r"ottla|mixed|kafka(:[\d.]+)?", text):
        raise argparse.ArgumentTypeError("use ottla, kafka, kafka:VERSION or mixed")
    return text


def _positive(text: str) -> int:
    if not text.isdigit() or int(text) == 0:
        raise argparse.ArgumentTypeError("use a whole number above 0")
    return int(text)


def _parser() -> argparse.ArgumentParser:
    """Options that are not given are left out of the result, so that `Plan` has the only defaults."""
    layout = {"formatter_class": argparse.RawDescriptionHelpFormatter, "argument_default": argparse.SUPPRESS}
    parser = argparse.ArgumentParser("scripts/chaos", description=__doc__, **layout)
    parser.add_argument("--list", action="store_true", help="prints the families and their failures")
    add = parser.add_argument_group("rounds").add_argument
    families = ", ".join(FAMILIES)
    add("--failures", default="process", metavar="A,B", help=f"failures or families: {families} (default: process)")
    add("--seed", type=int, default=int(time.time()) % 1_000_000, help="default: from the clock")
    add("--rounds", type=_positive, help="default: until each failure has had its turn")
    add("--cuts", type=_positive, help="ends after this many power failures; one of all nodes counts once")
    add("--in-order", action="store_true", help="takes the failures in the given order, instead of shuffling them")
    add("--overlap", type=float, metavar="SHARE", help="the fraction of rounds with several families (default: 0.5)")
    add("--seconds", type=float, help="the duration of kills, pauses and network failures (default: random)")
    add("--victim", choices=ROLES, help="the node that each failure hits (default: depends on the failure)")
    add("--rest", type=float, metavar="SECONDS", help="a pause before each round; 11 resets librdkafka's backoff")
    add("--budget", type=float, default=15, metavar="SECONDS", help="the longest time without a leader (default: 15)")
    add("--width", type=_positive, help="the number of partitions that a round corrupts, at least 6 (default: 54)")
    add("--aim", choices=list(mirror.AIMS), help="where failures interrupt a mirror's cutovers (default: mixed)")
    add = parser.add_argument_group("cluster").add_argument
    add("--target", type=_target, help="ottla (default), kafka, kafka:VERSION, or mixed: the last node runs Kafka")
    add("--nodes", metavar="N[+M]", help="3 (default) for nodes with both roles, or 3+2 for controllers and brokers")
    add("--quorum", choices=["static", "dynamic"], help="default: static, but dynamic with a bucket")
    add("--hosts", choices=list(ADDRESS_FAMILIES), help="the addresses of the nodes' own hosts (default: ipv4)")
    add("--default-clients", action="store_true", help="librdkafka keeps its default timeouts in network failures")
    add("--tls", action="store_true", help="TLS, SASL and ACLs on all listeners")
    add("--fs", choices=list(FILE_SYSTEMS), help="the file system of the nodes' own disks (default: ext4)")
    add("--fsync", choices=["alone", "always", "never"], help="ottla.acks.all.fsync (default: alone)")
    add("--tiered", action="store_true", help="enables tiered storage in a directory, which loses power with all nodes")
    return parser


def _listing() -> str:
    names = {family: list(dict.fromkeys(failure.name for failure in deck)) for family, deck in FAMILIES.items()}
    names["only by name"] = [name for name in BY_NAME if not any(name in deck for deck in names.values())]
    return "\n".join(f"{family}:\n  {', '.join(deck)}" for family, deck in names.items())


def parse(arguments: list[str]) -> Plan:
    """Returns the plan of a command line. Exits after `--help`, `--list` and wrong options."""
    parser = _parser()
    options = vars(parser.parse_args(arguments))
    if options.pop("list", False):
        print(_listing())
        parser.exit()
    try:
        plan = Plan(**options)
        plan.validate()
    except Impossible as error:
        parser.error(str(error))
    return plan


def main(arguments: list[str], build: Callable[[], None]) -> int:
    """Runs `scripts/chaos`, and returns its exit status. `build` provides the binary."""
    plan = parse(arguments)
    if not plan.target.startswith("kafka"):
        build()
        if not settings.OTTLA_BIN.exists():
            print(f"scripts/chaos: {settings.OTTLA_BIN} does not exist: correct or unset OTTLA_BIN", file=sys.stderr)
            return 3
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory = Path(tempfile.mkdtemp(prefix="ottla-chaos-"))
    began = time.monotonic()
    print(f"== {plan.command()}, in {directory}", flush=True)
    try:
        outcome = runner.run(plan, directory, lambda text: print(text, flush=True))
    except UNAVAILABLE as error:
        shutil.rmtree(directory)
        print(f"scripts/chaos: {error}", file=sys.stderr)
        return 3
    except KeyboardInterrupt:
        print(f"Interrupted. The nodes' output is in {directory}", file=sys.stderr)
        return 130
    print(f"\n== after {time.monotonic() - began:.0f} s\n{outcome.report()}")
    if outcome.passed:
        shutil.rmtree(directory)
    return int(not outcome.passed)
