"""Real object stores, their credentials, and the quick start of docs/tiered-storage.md."""

import re
import ssl
import subprocess

import pytest

from harness import settings, tiering
from harness.checks import metrics
from harness.nodes import view
from harness.nodes.certificates import CA
from harness.nodes.retention import BUSY
from harness.ports import free_port
from harness.recipes import code_blocks, recipe
from harness.stores import s3
from harness.stores.azure import ACCOUNT, KEY, Azure
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no object storage client"), pytest.mark.xdist_group("s3")]

URL, OPTIONS = "ottla.remote.storage.url", "ottla.remote.storage.options"


def round_trip(broker, names) -> None:
    """Uploads, reads and deletes small segments, and one of 20 MB that needs a multipart upload.
    `names` lists the objects."""
    size, large = 100_000, {"internal.segment.bytes": None, "segment.bytes": "20100000"}
    tiering.fill(broker, tiering.create(broker, "large", large), 205, size=size)
    tiering.until_remote(broker, "large", 200)
    tiering.check(broker, "large", 0, 205, size=size)
    tiering.check(broker, tiering.offloaded(broker, "small"), 0, 35)
    small = lambda: sorted(name.rpartition(".")[2] for name in names() if "/small-" in name)
    assert small() == sorted(3 * ["indexes", "log", "rsm-manifest"])
    tiering.delete_records(broker, "small", 30)
    until("the deletion of the objects", lambda: not small())


def test_tiers_to_s3_in_one_part_and_in_several(new_broker, bucket, proxy, unique):
    prefix = unique("cluster")
    broker = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, prefix)).start()
    round_trip(broker, lambda: bucket.names(f"{prefix}/"))
    assert any("partNumber=3" in request.query for request in proxy.answered)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_tiers_to_azure_in_one_part_and_in_several(new_broker, tmp_path):
    with Azure(tmp_path / "azure") as azure:
        round_trip(new_broker(tiering.QUICK | azure.properties).start(), lambda: azure.names("cluster/"))


@pytest.mark.long
@pytest.mark.timeout(600)
def test_takes_azures_account_from_variables(new_broker, tmp_path):
    with Azure(tmp_path / "azure") as azure:
        broker = new_broker(azure.properties | {OPTIONS: f"endpoint=http://127.0.0.1:{azure.port}/{ACCOUNT}"})
        broker.prefix = ("env", f"AZURE_STORAGE_ACCOUNT_NAME={ACCOUNT}", f"AZURE_STORAGE_ACCOUNT_KEY={KEY}")
        status, output = command(broker, "--check-config", "--try-bucket")
        assert status == 0 and output.count("by MD5") == 2, output


@pytest.mark.long
def test_prefers_options_to_variables(new_broker, proxy, unique):
    broker = new_broker(s3.properties(proxy.endpoint, unique("cluster")))
    wrong = ("AWS_ACCESS_KEY_ID=other", "AWS_SECRET_ACCESS_KEY=other", "AWS_ENDPOINT_URL=http://127.0.0.1:1")
    broker.prefix = ("env", *wrong)
    status, output = command(broker, "--check-config", "--try-bucket")
    assert status == 0 and proxy.answered, output


@pytest.mark.long
def test_sends_a_checksum_unless_it_is_turned_off(new_broker, proxy, unique):
    good = s3.properties(proxy.endpoint, unique("cluster"))
    for option, expected in [("", {"x-amz-checksum-crc64nvme"}), (",checksum_algorithm=none", set())]:
        proxy.requests.clear()
        assert command(new_broker(good | {OPTIONS: good[OPTIONS] + option}), "--check-config", "--try-bucket")[0] == 0
        uploads = [request.headers for request in proxy.requests if request.method == "PUT"]
        checksums = [{name for name in headers if name.startswith("x-amz-checksum")} for headers in uploads]
        assert checksums and all(found == expected for found in checksums)


@pytest.mark.long
def test_refuses_to_start_with_aivens_encryption(new_broker, store):
    broker = new_broker(tiering.aiven_properties(store) | {"rsm.config.encryption.enabled": "true"})
    status, output = command(broker, "--auto-format")
    assert status == 1 and "lacks the plug-in's encryption" in output, output


@pytest.mark.parametrize("source", ["environment", "file", "aiven"])
def test_takes_credentials_from_the_usual_places(new_broker, bucket, proxy, unique, tmp_path, source):
    prefix, file = unique("cluster"), tmp_path / "credentials"
    file.write_text(f"[default]\naws_access_key_id = {s3.KEY_ID}\naws_secret_access_key = {s3.SECRET}\n")
    url, endpoint = {URL: f"s3://{s3.BUCKET}/{prefix}"}, f"AWS_ENDPOINT_URL={proxy.endpoint}"
    aiven = {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
        "rsm.config.chunk.size": "4194304",
        "rsm.config.key.prefix": f"{prefix}/",
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
        "rsm.config.storage.s3.bucket.name": s3.BUCKET,
        "rsm.config.storage.s3.region": s3.REGION,
        "rsm.config.storage.s3.endpoint.url": proxy.endpoint,
        "rsm.config.storage.s3.path.style.access.enabled": "true",
        "rsm.config.storage.aws.access.key.id": s3.KEY_ID,
        "rsm.config.storage.aws.secret.access.key": s3.SECRET,
    }
    properties, variables = {
        "environment": (url, [endpoint, f"AWS_ACCESS_KEY_ID={s3.KEY_ID}", f"AWS_SECRET_ACCESS_KEY={s3.SECRET}"]),
        "file": (url, [endpoint, f"AWS_SHARED_CREDENTIALS_FILE={file}"]),
        "aiven": (aiven, []),
    }[source]
    broker = new_broker(tiering.QUICK | properties)
    broker.prefix = ("env", "--ignore-environment", *variables)
    tiering.check(broker, tiering.offloaded(broker.start(), "orders"), 0, 35)
    assert len(bucket.names(f"{prefix}/orders-")) == 9
    assert s3.SECRET not in broker.log + described(broker) + command(broker, "--print-config")[1]


def test_connects_only_when_a_topic_is_tiered(new_broker, proxy, unique):
    busy = tiering.QUICK | {"ottla.remote.backup.interval.ms": "10"}
    broker = new_broker(busy | s3.properties(proxy.endpoint, unique("cluster"))).start()
    tiering.fill(broker, tiering.create(broker, "local", {"remote.storage.enable": None, "retention.bytes": "1"}), 35)
    tiering.until_offset(broker, "local", tiering.EARLIEST, 30)
    assert proxy.connections == 0
    tiering.offloaded(broker, "orders")
    assert proxy.connections > 0


def command(broker, *options: str) -> tuple[int, str]:
    """Runs the broker's command with more options. Returns its status and all its output."""
    done = subprocess.run([*broker.command(), *options], capture_output=True, text=True, timeout=settings.PATIENCE)
    return done.returncode, done.stdout + done.stderr


def described(broker) -> str:
    """Returns all that DescribeConfigs says about the broker."""
    with Connection(broker) as connection:
        response = connection.ask(*requests.describe_configs(4, view.BROKER_CONFIGS, "1", None, IncludeSynonyms=True))
    assert OPTIONS in str(response)
    return str(response)


def test_tries_the_bucket_and_names_each_mistake(new_broker, bucket, proxy, unique):
    prefix = unique("cluster")
    good = s3.properties(proxy.endpoint, prefix)
    assert command(new_broker(good), "--check-config")[0] == 0 and proxy.connections == 0

    def tried(properties: dict[str, str]) -> tuple[int, str]:
        status, output = command(new_broker(properties), "--check-config", "--try-bucket")
        assert s3.SECRET not in output
        return status, output

    assert tried(good)[0] == 0
    assert {"PUT", "GET", "DELETE"} <= {request.method for request in proxy.answered} and not bucket.names(prefix)
    status, output = tried(s3.properties(proxy.endpoint, prefix, f"{s3.SECRET}-old"))
    assert status == 1 and "Check the credentials" in output, output
    status, output = tried(good | {OPTIONS: f"{good[OPTIONS]},colour=red"})
    assert status == 1 and "no option `colour`" in output, output
    with proxy.faulty(Fault.HANG):
        status, output = tried(good | {"ottla.remote.request.timeout.ms": "100"})
    assert status == 1 and f"s3://{s3.BUCKET}/{prefix}/" in output, output


def test_shows_no_secret_when_the_store_refuses_it(new_broker, proxy, unique):
    port, wrong = free_port(), s3.properties(proxy.endpoint, unique("cluster"), f"{s3.SECRET}-old")
    broker = new_broker(tiering.QUICK | wrong | {"ottla.http.address": f"127.0.0.1:{port}"}).start()
    tiering.fill(broker, tiering.create(broker, "orders"), 15)
    until("a warning", lambda: re.search("Uploading to the bucket has failed.*Check the credentials", broker.log))
    shown = [broker.log, metrics.get(port, "/metrics")[1], described(broker), command(broker, "--print-config")[1]]
    assert not [text for text in shown if s3.SECRET in text]


def test_reads_from_the_store_when_guide_is_followed(new_broker, store):
    guide = "Try it", "tiered-storage.md"
    properties = "".join(code_blocks(*guide, "properties")).replace("/tmp/bucket", str(store))
    [setting] = re.findall(r"^(ottla\.\S+)=(\S+)$", properties, re.MULTILINE)
    broker = new_broker(BUSY | dict([setting])).start()
    create, produce, files, local_start, read = (line.replace("/tmp/bucket", str(store)) for line in recipe(*guide))

    def run(line: str) -> str:
        script = f'ottla() {{ "$0" "$@"; }}; {line}'.replace("localhost:9092", broker.bootstrap)
        shell = ["bash", "-o", "pipefail", "-c", script, settings.OTTLA_BIN]
        return subprocess.run(shell, stdout=subprocess.PIPE, text=True, check=True, timeout=settings.PATIENCE).stdout

    run(create)
    run(produce)
    until("the deletion of a local segment", lambda: re.fullmatch(r"events:0:[1-9]\d*\n", run(local_start)))
    assert "/0/00000000000000000000-" in run(files)
    assert run(read).split() == ["1", "2", "3"]


@pytest.mark.long
def test_uses_https_only_when_it_trusts_the_ca(new_broker, bucket, proxy, unique, tmp_path):
    ca, other, prefix = CA(tmp_path / "ca"), CA(tmp_path / "other", "Other CA"), unique("https")
    context, certificate = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ca.issue("store")
    context.load_cert_chain(certificate.certificate, certificate.key)
    accept = proxy.get_request

    def accept_with_tls():
        connection, address = accept()
        return context.wrap_socket(connection, server_side=True), address

    proxy.get_request = accept_with_tls
    broker = new_broker(tiering.QUICK | s3.properties(proxy.endpoint.replace("http:", "https:"), prefix))
    broker.prefix = ("env", "--ignore-environment", f"SSL_CERT_FILE={other.certificate}")
    status, output = command(broker, "--try-bucket")
    assert status == 1 and "certificate" in output and not proxy.requests, output
    broker.prefix = ("env", "--ignore-environment", f"SSL_CERT_FILE={ca.certificate}")
    round_trip(broker.start(), lambda: bucket.names(prefix))
