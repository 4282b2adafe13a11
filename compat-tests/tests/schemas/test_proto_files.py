"""The .proto files of Google's APIs and of OpenTelemetry are found again, however a client prints them."""

import fcntl
import subprocess
import zipfile
from pathlib import Path
from urllib.parse import quote

import pytest
from google.api import http_pb2

from harness import settings
from harness.checks.proto_files import DescriptorPrinter, ProtoFile, compile_files
from harness.clients.jvm import Jvm

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("proto-files")]


def opentelemetry(directory: Path) -> list[ProtoFile]:
    (jar,) = (settings.CACHE / "kafka/protobuf").glob("opentelemetry-proto-*.jar")
    with zipfile.ZipFile(jar) as archive:
        names = sorted(name for name in archive.namelist() if name.endswith(".proto"))
        archive.extractall(directory, names)
    assert len(names) >= 10
    return compile_files(directory, names, directory)


def common_googleapis(directory: Path) -> list[ProtoFile]:
    """A few files with custom options and maps, from the package that Python's serializer needs."""
    names = ["google/cloud/location/locations.proto", "google/api/metric.proto", "google/rpc/error_details.proto"]
    return compile_files(Path(http_pb2.__file__).parents[2], names, directory)


def googleapis(directory: Path) -> list[ProtoFile]:
    """Every 30th file of Google's APIs and one of the few with a message after a map, with their imports."""
    with (settings.CACHE / "proto-files.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([settings.ROOT / "setup", "proto-files"], check=True)
    root = settings.CACHE / "proto-files/node_modules/google-proto-files"
    names = sorted(str(path.relative_to(root)) for path in root.glob("google/**/*.proto"))
    # Compute Engine's files have 4 MB, which exceeds the documented limit for a request.
    names = [name for name in names[::30] if (root / name).stat().st_size < 2 << 20]
    files = compile_files(root, [*names, "google/cloud/aiplatform/v1/feature_view.proto"], directory)
    assert len(files) >= 500 and any(file.has_message_after_map() for file in files)
    return files


LONG = pytest.param(googleapis, marks=[pytest.mark.long, pytest.mark.timeout(1800)])


@pytest.fixture(scope="module", params=[opentelemetry, common_googleapis, LONG])
def files(request, tmp_path_factory) -> list[ProtoFile]:
    return request.param(tmp_path_factory.mktemp("protos"))


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    """Returns a text as Wire prints it."""
    with Jvm("protobuf", tmp_path_factory.mktemp("wire")) as jvm:
        yield lambda text: jvm.run("WirePrinter", stdin=text).ok().out


class Subject:
    """The subject of a file in a context. Like serializers, it references each import under its path."""

    def __init__(self, registry, context: str, file: ProtoFile):
        self.registry, self.path = registry, "/subjects/" + quote(f":.{context}:{file.name}", safe="")
        references = [{"name": name, "subject": name, "version": 1} for name in file.references]
        self.body = {"schemaType": "PROTOBUF", "references": references}

    def register(self, schema: str, **more) -> dict:
        return self.registry.ok("POST", f"{self.path}/versions", self.body | {"schema": schema} | more)

    def find(self, schema: str) -> int | str:
        """Returns the version, or the message of the error."""
        answer = self.registry.answered("POST", self.path, self.body | {"schema": schema})
        return answer.body.get("version") or answer.body["message"]


def test_finds_each_file_when_it_was_registered_as_text(registry, unique, files, java):
    context, missed = unique("text"), []
    for file in files:
        subject = Subject(registry, context, file)
        stored = subject.register(file.text)["schema"]
        compiled = 1
        if file.has_message_after_map():
            # A compiled class counts the entry of the map, so its records must not get the id of the text.
            assert "nested message after a map" in subject.find(file.descriptor), file.name
            assert subject.register(file.descriptor)["version"] == (compiled := 2)
        for form, schema, version in [
            ("text", file.text, 1),
            ("Java's text", java(file.text), 1),
            ("Java's print of the stored text", java(stored), 1),
            ("Python's descriptor", file.descriptor, compiled),
            ("Java's class", java(DescriptorPrinter(file, with_custom_options=True).text()), compiled),
        ]:
            if (found := subject.find(schema)) != version:
                missed.append((file.name, form, found))
    assert missed == []
    print(f"{len(files)} files, {sum(file.has_message_after_map() for file in files)} with a message after a map")


def test_finds_each_file_when_confluent_has_stored_its_descriptor(registry, unique, files, java):
    context, missed = unique("confluent"), []
    # An import stores a text unchanged, as a takeover does.
    registry.ok("PUT", f"/mode/:.{context}:", {"mode": "IMPORT"})
    for number, file in enumerate(files, 1):
        subject = Subject(registry, context, file)
        stored = java(DescriptorPrinter(file, with_custom_options=False).text())
        assert subject.register(stored, id=number, version=1)["schema"] == stored
        if (found := subject.find(file.descriptor)) != 1:
            missed.append((file.name, found))
    assert missed == []
