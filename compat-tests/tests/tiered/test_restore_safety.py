"""A restore with another `server.properties`, and from a backup that is old, corrupt or missing."""

import json
import shutil
from collections import Counter
from urllib.parse import parse_qs

import pytest

from harness import owners, tiering
from harness.clients import rdkafka
from harness.nodes import acls, certificates, sasl, view
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.restores import BACKUPS, lose, metric, refusal, restore, until_backed_up, with_metrics
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka has no restore")

MONTH_MINUTES = 30 * 24 * 60
NO_BACKUPS = {"ottla.remote.backup.interval.ms": "-1"}


@pytest.fixture
def node(new_broker, store) -> Broker:
    """A broker with backups, not started."""
    return new_broker(tiering.properties(store) | BACKUPS | with_metrics())


def edit(node: Broker, changes: dict[str, str | None]) -> Broker:
    """Changes the node's properties file. None removes a setting."""
    node.properties = {key: value for key, value in (node.properties | changes).items() if value is not None}
    node.write_config()
    return node


def wipe(node: Broker) -> None:
    """Wipes the disk without a final backup."""
    node.kill()
    shutil.rmtree(node.data)


def described(store, topic: str) -> dict:
    """Returns the topic's own configs in its description."""
    found = [json.loads(file.read_text())["topic"] for file in store.glob("ottla-topics/*.json")]
    return next(one["own"] for one in found if one["name"] == topic)


def generations(store, part: str) -> list:
    """Returns the objects of one part of the backup, oldest first."""
    files = tiering.matching(store, f"ottla-backup/*/{part}.*")
    return sorted(files, key=lambda file: [int(number) for number in file.name.split(".")[1:]])


def corrupt(file) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


@pytest.mark.parametrize("has_backup", [True, pytest.param(False, marks=pytest.mark.long)])
def test_keeps_retention_when_the_new_file_lacks_it(node, has_backup):
    edit(node, {"log.retention.ms": "-1"} | ({} if has_backup else NO_BACKUPS)).start()
    tiering.create(node, "ledger", {"retention.ms": None})
    tiering.fill(node, "ledger", 35, timestamp=tiering.minutes_ago(MONTH_MINUTES))
    tiering.until_remote(node, "ledger", 30)
    lose(node) if has_backup else wipe(node)

    summary = restore(edit(node, {"log.retention.ms": None}))
    assert "set on the topics: retention.ms=-1\n" in summary and "startup:\n  no remote records" in summary, summary
    assert ("has no backup" in summary) != has_backup
    tiering.let_tasks_run(node.start(), "ledger")
    assert view.config_by(node, view.TOPIC_CONFIGS, "ledger", "retention.ms") == "-1"
    tiering.check(node, "ledger", 0, tiering.offset(node, "ledger", tiering.LATEST))
    assert tiering.offset(node, "ledger", tiering.LATEST) >= 30


def test_refuses_when_the_new_file_is_more_open(node):
    address, protocols = f"CLIENTS://{node.host}:{free_port()}", "listener.security.protocol.map"
    listeners = {key: f"{node.properties[key]},{address}" for key in ("listeners", "advertised.listeners")}
    plain = {protocols: f"{node.properties[protocols]},CLIENTS:PLAINTEXT"}
    secure = acls.PROPERTIES | {
        protocols: f"{node.properties[protocols]},CLIENTS:SASL_PLAINTEXT",
        "allow.everyone.if.no.acl.found": "false",
        "super.users": "User:ANONYMOUS",
    }
    edit(node, listeners | secure | sasl.listener("CLIENTS", ("", ""), {}, sasl.SCRAM))
    tiering.offloaded(node.start(), "orders")
    lose(node)

    assert "ACCEPTED" not in restore(node, "--dry-run")
    for change, named in [
        ({"authorizer.class.name": None}, "authorizer.class.name is not set"),
        ({"allow.everyone.if.no.acl.found": "true"}, "allow.everyone.if.no.acl.found=false"),
        ({"super.users": "User:ANONYMOUS;User:eve"}, "User:eve"),
        (plain, "listener CLIENTS does not require logins"),
    ]:
        assert named in refusal(edit(node, secure | change), "--dry-run")
    assert "--accept-settings" in refusal(node) and not node.data.exists()
    assert "ACCEPTED:  listener CLIENTS" in restore(node, "--accept-settings", "--dry-run")


def test_heals_and_falls_back_when_backup_is_corrupt(node, store):
    tiering.offloaded(node.start(), "orders")
    until_backed_up(node)
    corrupt(corrupted := generations(store, "metadata")[-1])
    until("a new object", lambda: generations(store, "metadata")[-1] != corrupted)
    assert metric(node, "ottla_backup_corrupt_objects_total") == 1 and corrupted.name in node.log
    for topic in ("first", "second", "third"):
        rdkafka.create_topic(node.bootstrap, topic)
        until_backed_up(node)
    lose(node)
    assert len(generations(store, "metadata")) == 3

    newest = [generations(store, part)[-1] for part in ("metadata", "metadata-copy")]
    for file in newest:
        corrupt(file)
        assert "first, second, third" in restore(node, "--dry-run")
        # Flipping the bit again repairs the object.
        corrupt(file)
    for file in newest:
        corrupt(file)
    assert newest[0].name in refusal(node, "--dry-run")
    assert "first, second\n" in restore(node, "--accept-corruption")
    tiering.check(node.start(), "orders", 0, 30)


@pytest.mark.long
def test_restores_changes_when_the_backup_is_older(node, store):
    edit(node, {"ottla.remote.delete.grace.ms": "3600000"}).start()
    for topic in ("changed", "deleted", "trimmed"):
        tiering.offloaded(node, topic)
    until_backed_up(node)
    node.terminate()
    tiering.offloaded(edit(node, NO_BACKUPS).start(), "new")
    tiering.configure(node, "changed", {"max.message.bytes": "4321"})
    tiering.delete_records(node, "trimmed", 20)
    tiering.fill(node, "trimmed", 10)
    tiering.until_remote(node, "trimmed", 40)
    admin = rdkafka.admin(node.bootstrap)
    admin.delete_topics(["deleted"])["deleted"].result()
    until("the new description", lambda: "max.message.bytes" in described(store, "changed"))
    until("two markers and a notice", lambda: len(list(store.rglob("*.deleted"))) == 3)
    wipe(node)

    restore(node, "--test", "--with-deleted")
    tiering.check(node.start(), "deleted", 0, 30)
    tiering.check(node, "trimmed", 0, 40)
    wipe(node)

    summary = restore(node)
    for line in ("backup lacks: new", "undelete --topic deleted", "2 segments of trimmed-0 that are deleted"):
        assert line in summary, summary
    tiering.check(node.start(), "new", 0, 30)
    tiering.check(node, "trimmed", 20, 40)
    assert view.config_by(node, view.TOPIC_CONFIGS, "changed", "max.message.bytes") == "4321"
    assert tiering.offset(node, "deleted", tiering.LATEST) is None
    assert tiering.segments(store, "trimmed") == [0, 10, 20, 30]
    view.configure(node, view.BROKER_CONFIGS, "", {"ottla.remote.delete.grace.ms": "0"})
    tiering.until_segments(store, "trimmed", [20, 30])
    tiering.until_segments(store, "deleted", [])


@pytest.mark.long
def test_names_records_when_they_expire_at_the_start(node):
    tiering.create(node.start(), "orders", {"retention.ms": str(60 * 60_000 + 20_000)})
    tiering.fill(node, "orders", 10, timestamp=tiering.minutes_ago(60))
    tiering.fill(node, "orders", 25)
    tiering.until_remote(node, "orders", 30)
    lose(node)
    expected = "Expires after startup:\n  offsets 0 to 9 of orders-0"
    until("the end of the retention", lambda: expected in restore(node, "--dry-run"))
    assert expected in restore(node)
    tiering.until_offset(node.start(), "orders", tiering.EARLIEST, 10)
    tiering.check(node, "orders", 10, 30)


@pytest.mark.long
def test_backs_up_changes_when_leader_epochs_went_back(node, store, tmp_path):
    tiering.offloaded(node.start(), "orders")
    owners.until_configs_version(store)
    node.terminate()
    shutil.copytree(node.data, tmp_path / "outdated")
    for _ in range(3):
        tiering.until_served(node.start(), tiering.METADATA_TOPIC)
        until_backed_up(node)
        node.terminate()
    shutil.rmtree(node.data)
    shutil.move(tmp_path / "outdated", node.data)
    rdkafka.create_topic(node.start().bootstrap, "later")
    lose(node)
    assert "start empty: later" in restore(node, "--dry-run")


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_restores_when_the_bucket_is_too_large_to_list(new_broker, proxy, unique):
    prefix = unique("cluster")
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, prefix) | BACKUPS | with_metrics())
    tiering.offloaded(node.start(), "orders")
    lose(node)
    listed = []

    def spans_partitions(request) -> bool:
        query = parse_qs(request.query)
        if "list-type" not in query or "delimiter" in query:
            return False
        listed.append(directory := query.get("prefix", [""])[0])
        return not directory.endswith("/0/") and not directory.startswith(f"{prefix}/ottla-")

    with proxy.faulty(Fault.REFUSE, spans_partitions):
        restore(node)
    assert any(directory.endswith("/0/") for directory in listed)
    tiering.check(node.start(), "orders", 0, 30)


@pytest.mark.long
def test_backs_up_acls_at_once_when_they_change(node):
    tiering.offloaded(edit(node, acls.PROPERTIES | {"ottla.remote.backup.interval.ms": "3600000"}).start(), "orders")
    until("the first round", lambda: metric(node, "ottla_backup_timestamp_seconds"))
    with Connection(node) as connection:
        assert not acls.denials(connection.ask("CreateAcls", 3, {"Creations": [acls.acl("read", "topic", "orders")]}))
    until("the ACL in the backup", lambda: "1 ACLs" in restore(node, "--dry-run"))


@pytest.mark.long
def test_refuses_when_kafka_copied_after_last_heartbeat(node, store):
    tiering.offloaded(node.start(), "orders")
    lose(node)
    # Kafka's manifests name no generation.
    last = max(store.rglob("*.rsm-manifest"))
    manifest = json.loads(last.read_text())
    del manifest["remoteLogSegmentMetadata"]["ottlaGeneration"]
    last.write_text(json.dumps(manifest))
    assert "--kafka-is-stopped" in refusal(node)
    restore(node, "--kafka-is-stopped")
    tiering.check(node.start(), "orders", 0, 30)


@pytest.mark.long
def test_goes_on_when_a_description_is_too_large(node, store):
    tiering.offloaded(node.start(), "orders")
    lose(node)
    next(store.glob("ottla-topics/*.json")).write_bytes(bytes(5 << 20))
    restore(node)
    tiering.fill(node.start(), "orders", 15)
    tiering.until_remote(node, "orders", 40)


def test_needs_a_review_when_access_was_restricted(node):
    tiering.offloaded(edit(node, acls.PROPERTIES).start(), "orders")
    lose(node)
    for options in [("--test", "--accept-settings"), ()]:
        problem = refusal(node, *options)
        assert "--security-reviewed" in problem and not node.data.exists()
    summary = restore(node, "--dry-run")
    for words in ("passwords", "only controllers", "settings that were changed after 2", "revoked after 2"):
        assert words in problem and words in summary
    assert "Unchecked: passwords" in restore(node, "--test", "--security-reviewed")


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_restores_when_the_store_throttles(new_broker, proxy, unique):
    node = new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | BACKUPS | with_metrics())
    tiering.offloaded(node.start(), "orders")
    lose(node)
    refused = Counter()

    def is_throttled(request) -> bool:
        """Refuses one request more often than a broker would retry it."""
        refused[request.name] += request.name.endswith("claim-1")
        return 0 < refused[request.name] <= 7

    with proxy.faulty(Fault.THROTTLE, is_throttled):
        done = node.storage("restore", "-c", str(node.config))
    assert done.returncode == 0 and "warning: " in done.stderr and "503 Service Unavailable" in done.stderr, done
    tiering.check(node.start(), "orders", 0, 30)


def test_refuses_when_users_or_trust_stores_are_new(node, tmp_path):
    address, protocols = f"CLIENTS://{node.host}:{free_port()}", "listener.security.protocol.map"
    edit(node, {key: f"{node.properties[key]},{address}" for key in ("listeners", "advertised.listeners")})
    edit(node, {protocols: f"{node.properties[protocols]},CLIENTS:SASL_SSL"})
    ca = certificates.CA(tmp_path / "ca")
    edit(node, certificates.key_store(ca.issue("node")) | certificates.trust_store(ca))
    users = lambda *names: sasl.listener("CLIENTS", ("ann", "hush"), dict.fromkeys(names, "hush"), ("PLAIN",))
    edit(node, users("ann", "bob") | {"listener.name.clients.ssl.client.auth": "required"})
    tiering.offloaded(node.start(), "orders")
    lose(node)

    assert "the PLAIN user eve" in refusal(edit(node, users("ann", "eve")), "--dry-run")
    assert "ACCEPTED" not in restore(edit(node, users("ann")), "--dry-run")
    shutil.copy(certificates.CA(tmp_path / "other").certificate, ca.certificate)
    assert "the trust store" in refusal(node, "--dry-run")
