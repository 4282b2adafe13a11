"""Random pairs of Avro schemas get the same answers from the registry as from Apache Avro's Java library."""

import json
from collections import Counter

import pytest

from harness.checks import avro_pairs
from harness.clients.jvm import Jvm

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("schemas-avro")]

LONG = pytest.param(range(1000, 4000), marks=[pytest.mark.long, pytest.mark.timeout(900)])


@pytest.fixture(scope="module")
def avro(tmp_path_factory):
    """A JVM with Apache Avro."""
    with Jvm("avro", tmp_path_factory.mktemp("avro")) as jvm:
        yield jvm


@pytest.fixture(scope="module")
def references(registry) -> list[dict]:
    """The references to the registered `avro_pairs.REFERENCES`."""
    listed = []
    for name, text in avro_pairs.REFERENCES.items():
        registry.register(name, {"schema": text, "references": listed})
        listed.append({"name": name, "subject": name, "version": 1})
    return listed


def judge(registry, subjects: list[str], bodies: list[dict]) -> list[dict]:
    """Returns the registry's answers for a pair, in the form of java/avro/AvroOracle.java."""
    answers = []
    for subject, body in zip(subjects, bodies):
        answer = registry.answered("POST", f"/subjects/{subject}/versions", body)
        if answer.status == 200:
            resolved = registry.get(f"/subjects/{subject}/versions/1?format=resolved")
            answers.append({"stored": answer.body["schema"], "resolved": resolved["schema"]})
        else:
            assert answer.error == (422, 42201), answer
            answers.append({"error": answer.body["message"]})
    if all("stored" in answer for answer in answers):
        for answer, reader, writer in zip(answers, bodies, reversed(subjects)):
            verdict = registry.ok("POST", f"/compatibility/subjects/{writer}/versions/latest", reader)
            answer["reads"] = verdict["is_compatible"]
    return answers


def without_reasons(answers: list[dict]) -> list:
    return ["invalid" if "error" in answer else answer for answer in answers]


@pytest.mark.parametrize("seeds", [range(150), LONG], ids=lambda seeds: str(seeds.start))
def test_judges_and_prints_random_schemas_like_java(registry, avro, references, seeds):
    pairs = [avro_pairs.pair(seed) for seed in seeds]
    expected = json.loads(avro.run("AvroOracle", stdin=json.dumps(pairs)).ok().out)
    for seed, pair, java in zip(seeds, pairs, expected, strict=True):
        bodies = [{"schema": text, "references": references if pair["references"] else []} for text in pair["texts"]]
        ours = judge(registry, [f"first-{seed}", f"second-{seed}"], bodies)
        assert without_reasons(ours) == without_reasons(java), f"seed {seed}: {pair}\nOttla: {ours}\nJava: {java}"

    # The generator must keep making all three outcomes.
    outcomes = Counter("invalid" if "error" in second else second.get("reads") for _, second in expected)
    assert min(outcomes[outcome] for outcome in ("invalid", True, False)) > len(seeds) / 10, outcomes
