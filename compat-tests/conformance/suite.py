"""Builds the agent, and lists the tests in Kafka's jars."""

import hashlib
import re
import subprocess
import tempfile
import zipfile
from pathlib import Path

from harness import settings

HERE = Path(__file__).resolve().parent
JARS = settings.CACHE / "kafka" / "tests"
CACHE = settings.CACHE / "conformance"

#: Tests are short, so the JVM's second compiler and parallel collectors cost more than they save.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]

#: The first pattern that is found in the name of a class gives its area.
AREAS = {
    "Kafka Streams": r"\.streams\.integration\.",
    "Tools": r"\.tools\.",
    "Transactions": r"Transactions|\.\w*Txn\w*Request|ProducerId|FenceProducers",
    "Tiered storage": r"\.tiered\.|Remote",
    "Quotas": r"Quota",
    "SASL and TLS": r"Sasl|Ssl|Gssapi|OAuth|Scram|DelegationToken|Jaas",
    "ACLs": r"Authoriz",
    "Share groups": r"Share",
    "Groups": r"Group|Heartbeat|Offset(Commit|Delete|Fetch)|ProtocolMigration",
    "Quorum and cluster": r"Quorum|Raft|Controllers|Registration|MetadataVersion|Shutdown|Publisher",
    "Metrics": r"Metric|Telemetry|Monitorable",
    "Administration": r"[Aa]dmin|Config|Reconfiguration|Dynamic|Cordon",
    "Requests": r"Request|ApiVersions",
    "Producers and consumers": r"\.clients\.|\.api\.",
    "Logs and replication": r"",
}


def class_of(test: str) -> str:
    return test.rpartition(".")[0]


def area_of(test: str) -> str:
    return next(area for area, pattern in AREAS.items() if re.search(pattern, class_of(test)))


def agent() -> Path:
    """Returns the jar with the classes of `java/`, and compiles it if they have changed."""
    sources = sorted(HERE.glob("java/*.java"))
    jar = _cached("agent.jar", sources)
    if jar.exists():
        return jar
    with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        options = [f"-J{option}" for option in JVM_OPTIONS]
        subprocess.run(["javac", *options, "-proc:none", "-cp", f"{JARS}/*", "-d", scratch, *sources], check=True)
        with zipfile.ZipFile(Path(scratch, jar.name), "w") as archive:
            archive.writestr("META-INF/MANIFEST.MF", "Premain-Class: conformance.Agent\n")
            archive.writestr("META-INF/services/org.junit.jupiter.api.extension.Extension", "conformance.Worker\n")
            for file in Path(scratch).rglob("*.class"):
                archive.write(file, file.relative_to(scratch))
        return Path(scratch, jar.name).rename(jar)


def class_path() -> str:
    """Returns all jars in a fixed order. Kafka's come first, because most classes are there."""
    return ":".join(map(str, sorted(JARS.glob("*.jar"), key=lambda jar: (not jar.name.startswith("kafka"), jar))))


def catalog() -> dict[str, bool]:
    """Returns the name of each test that uses a cluster, and whether Kafka's own build runs it."""
    file = _cached("catalog.txt", [HERE / "java" / "Catalog.java"])
    if not file.exists():
        jars = [*JARS.glob("kafka*-test.jar"), *JARS.glob("kafka*-test-fixtures.jar")]
        java = ["java", *JVM_OPTIONS, f"-javaagent:{agent()}", "-cp", f"{JARS}/*"]
        file.write_bytes(subprocess.check_output([*java, "conformance.Catalog", *jars]))
    return {test: state == "on" for test, state in sorted(map(str.split, file.read_text().splitlines()))}


def _digest(files: list[Path]) -> str:
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


def _cached(name: str, sources: list[Path]) -> Path:
    CACHE.mkdir(parents=True, exist_ok=True)
    return CACHE / f"{_digest([HERE / 'pom.xml', *sources])}-{name}"
