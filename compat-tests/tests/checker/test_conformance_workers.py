"""The pool starts each of Kafka's own tests at most once, even if a JVM dies."""

import asyncio
import sys

import pytest

from conformance import suite
from conformance.workers import Pool

#: Speaks the protocol of `java/Worker.java`, and records each start of a test or class in the file that its argument
#: names.
WORKER = """
import json, sys
starts = open(sys.argv[1], "a", buffering=1)
for job in sys.stdin:
    name, *methods = job.split()
    if name == "Broken":
        sys.exit(print(name, file=starts))
    for method in methods:
        test = f"{name}.{method}"
        print(test, file=starts)
        print("started", test, flush=True)
        if method == "dies":
            sys.exit()
        print(json.dumps({"test": test, "cases": 1, "errors": [], "seconds": 0}))
    print("ready", flush=True)
"""


@pytest.mark.parametrize(
    ("tests", "starts", "failed"),
    [
        (["A.first", "A.dies", "A.last"], ["A.first", "A.dies", "A.last"], ["A.dies"]),
        (["Broken.one", "Broken.two", "C.next"], ["Broken", "C.next"], ["Broken.one", "Broken.two"]),
    ],
    ids=["in-a-test", "before-the-first-test"],
)
def test_repeats_nothing_when_a_jvm_dies(tests, starts, failed, tmp_path, monkeypatch):
    monkeypatch.setattr(suite, "agent", lambda: None)
    monkeypatch.setattr(Pool, "_command", lambda *_: [sys.executable, "-c", WORKER, tmp_path / "starts"])
    results = []
    asyncio.run(Pool(None, tmp_path, 1, results.append).run(tests))
    assert (tmp_path / "starts").read_text().split() == starts
    assert [result.test for result in results] == tests
    assert [result.test for result in results if result.errors] == failed
