"""The console reads and writes records with schemas, and shows subjects.
It uses the built-in registry or an external one."""

import json
import re
from urllib.parse import quote

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from harness.checks.console import create, offsets, record_at, write
from harness.clients import browser, registry
from harness.clients.registry import record
from harness.clients.visitor import Visitor
from harness.nodes import acls
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-schemas")]

HOSTILE = """</title></textarea></pre>"'><script>alert(1)</script><img src=//evil.example onerror=alert(2)>"""
#: All visitors are anonymous, and ACLs tell them apart by their addresses.
PROPERTIES = acls.PROPERTIES | {
    "ottla.console.authentication.listener": "PLAINTEXT",
    "offsets.topic.num.partitions": "1",
}


def run(directory, properties: dict[str, str]):
    made = Broker(directory, PROPERTIES | browser.address() | properties).start()
    acls.protect(made).close()
    yield made
    made.kill()
    assert "panicked at" not in made.log


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    login = {"ottla.schema.registry.authentication.listener": "PLAINTEXT"}
    yield from run(tmp_path_factory.mktemp("own"), registry.address() | login)


@pytest.fixture(scope="module")
def api(own) -> registry.Api:
    made = registry.Api(own)
    made.get("/subjects")
    return made


@pytest.fixture(scope="module")
def outside(tmp_path_factory, api):
    """A node of another cluster. Its console may do everything in the registry of `own`."""
    yield from run(tmp_path_factory.mktemp("outside"), {"ottla.console.schema.registry.url": api.url + "/"})


@pytest.fixture(params=["own", pytest.param("outside", marks=pytest.mark.long)])
def node(request, api):
    return request.getfixturevalue(request.param)


def avro(name: str, /, **fields) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": k, "type": v} for k, v in fields.items()]})


def protobuf_order(buyer: str) -> type:
    """Returns the class of a nested message, in a file that imports the file `buyer`."""
    pool = descriptor_pool.DescriptorPool()
    field = lambda name, number, kind: {"name": name, "number": number, "type": kind, "label": "LABEL_OPTIONAL"}
    file = lambda **it: pool.Add(descriptor_pb2.FileDescriptorProto(package="shop", syntax="proto3", **it))
    file(name=buyer, message_type=[{"name": "Buyer", "field": [field("name", 1, "TYPE_STRING")]}])
    fields = [field("id", 1, "TYPE_INT32"), field("buyer", 2, "TYPE_MESSAGE") | {"type_name": ".shop.Buyer"}]
    messages = [{"name": "Refund"}, {"name": "Sale", "nested_type": [{"name": "Order", "field": fields}]}]
    file(name="order.proto", message_type=messages, dependency=[buyer])
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Sale.Order"))


def serde(kind: str, url: str, buyer: str, config: dict):
    """Returns a serializer and a deserializer of orders, and the type of their values. Each schema has a reference."""
    client, fresh = (SchemaRegistryClient({"url": url}) for _ in range(2))
    if kind == "PROTOBUF":
        order = protobuf_order(buyer)
        reader = ProtobufDeserializer(order, schema_registry_client=fresh)
        return ProtobufSerializer(order, client, config), reader, order
    if kind == "AVRO":
        client.register_schema(buyer, Schema(avro("Buyer", name="string"), kind))
        order = Schema(avro("Order", id="long", buyer="Buyer"), kind, [SchemaReference("Buyer", buyer, 1)])
        return AvroSerializer(client, order, conf=config), AvroDeserializer(fresh), dict
    client.register_schema(buyer, Schema('{"properties": {"name": {"type": "string"}}}', kind))
    text = json.dumps({"title": "Order", "type": "object", "properties": {"buyer": {"$ref": "buyer.json"}}})
    order = Schema(text, kind, [SchemaReference("buyer.json", buyer, 1)])
    return JSONSerializer(order, client, conf=config), JSONDeserializer(None, schema_registry_client=fresh), dict


def order(number: int, name) -> dict:
    return {"id": number, "buyer": {"name": name}}


def prefixed(schema_id: int, payload: bytes) -> bytes:
    return b"\0" + schema_id.to_bytes(4) + payload


@pytest.mark.parametrize("place", ["prefix", "header"])
@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF", "JSON"])
def test_exchanges_records_when_serializers_are_real(node, api, unique, kind, place):
    name, visitor = create(node, unique("orders")), Visitor(node)
    config = {"schema.id.serializer": header_schema_id_serializer} if place == "header" else {}
    serializer, deserializer, make = serde(kind, api.url, unique("buyer"), config)
    records = []
    for number, buyer in enumerate(["Annabel", "Bo"], 1):
        headers = []
        key = serializer(make(**order(number, "Key")), SerializationContext(name, "key", headers))
        value = serializer(make(**order(number, buyer)), SerializationContext(name, "value", headers))
        records.append({"key": key, "value": value, "headers": headers})
    write(node, name, records)

    listed = visitor.get("/topics/records", topic=name).text.replace(" ", "")
    assert '{"id":2,"buyer":{"name":"Key"}}{"id":2,"buyer":{"name":"Bo"}}' in listed and "notdecoded" not in listed
    assert visitor.offsets(name, q='"name": "Annabel"') == [0]
    assert visitor.offsets(name, where="buyer.name = Bo and id > 1") == [1]
    line = json.loads(visitor.get("/topics/export", topic=name, where="id = 2").source)
    assert (line["key_decoded"], line["value_decoded"]) == (order(2, "Key"), order(2, "Bo"))
    page = visitor.record(name)
    assert '    "name": "Annabel"\n' in page.text and ("message shop.Sale.Order" in page.text) == (kind == "PROTOBUF")
    stored = api.get(f"/subjects/{name}-value/versions/1")
    wanted = stored["guid" if place == "header" else "id"]
    assert f'href="/schemas/find?id={wanted}&amp;subject={name}-value"' in page.source
    found = visitor.get("/schemas/find", id=wanted, subject=f"{name}-value")
    assert found.location == f"/schemas/show?subject={name}-value&version=1"

    form = {"key": json.dumps(order(3, "New key"))}
    for part in ("key", "value"):
        form |= {f"{part}_subject": f"{name}-{part}", f"{part}_message": "Order"}
        form |= {f"{part}_header": "on"} if place == "header" else {}
    refused = visitor.post(f"/topics/write?topic={name}", **form, value=json.dumps(order(3, 5)))
    reason = refused.text.partition("The value cannot be written.")[2].partition("Empty for none")[0]
    assert refused.status == 400 and "buyer" in reason and "name" in reason, reason
    assert visitor.post(f"/topics/write?topic={name}", **form, value=json.dumps(order(3, "Cyril"))).status == 303
    key, value, headers = record_at(node, name, 2)
    assert bool(headers) == (place == "header")
    assert deserializer(key, SerializationContext(name, "key", headers)) == make(**order(3, "New key"))
    assert deserializer(value, SerializationContext(name, "value", headers)) == make(**order(3, "Cyril"))


def test_decodes_a_record_when_its_subject_is_in_a_context(node, api, unique):
    """The same id and the same name of a reference stand for other schemas in the default context."""
    name, context, part = create(node, unique("visits")), f":.{unique('team')}:", unique("part")
    for filler in ("A", "B"):
        api.register(unique("filler"), record(filler))
    api.register(part, {"schema": avro("Page", wrong="long")})
    api.register(context + part, {"schema": avro("Page", path="string")})
    body = {"schema": avro("Visit", page="Page"), "references": [{"name": "Page", "subject": part, "version": 1}]}
    assert api.register(f"{context}{name}-value", body) == 2
    write(node, name, [{"value": prefixed(2, b"\x02/")}])
    visitor = Visitor(node)
    assert '{"page":{"path":"/"}}' in visitor.get("/topics/records", topic=name).text
    assert context.strip(":") in visitor.get("/topics/schemas", topic=name).text
    assert visitor.get("/schemas", context=context.strip(":")).source.count('href="/schemas/show') == 2


def test_shows_hex_and_reason_when_a_record_is_not_decoded(node, api, unique):
    name, visitor = create(node, unique("mixed")), Visitor(node)
    text, count = api.register(f"{name}-key", {"schema": '"string"'}), api.register(f"{name}-value", record("N", "n"))
    values = [prefixed(count, b"\x80"), prefixed(999_999, b"x"), prefixed(count, b"\x0e"), bytes(8)]
    write(node, name, [{"key": prefixed(text, b"\x04k%d" % n), "value": it} for n, it in enumerate(values)])
    page = visitor.get("/topics/records", topic=name).text
    assert '{"n":7}' in page and "0x00000f423f78" in page and "Some values are not decoded" in page
    assert "Some keys" not in page and visitor.offsets(name, q="k1", match="key") == [1]
    assert f"Not decoded. The bytes do not match the schema {count}." in visitor.record(name).text
    assert "Schema 999999 not found" in visitor.record(name, 1).text and "0f 42 3f" in visitor.record(name, 1).text
    assert "Not decoded" not in visitor.record(name, 3).text
    assert '{"n":7}' in visitor.get("/topics/tail", topic=name, cursor="0.0.0").text
    assert "00 00 00" in visitor.get("/topics/record", topic=name, partition=0, offset=2, **{"as": "hex"}).text
    headers = browser.request(node, f"/topics/export?topic={name}&where=n%3D7")[1]
    assert "incomplete" in headers["Content-Disposition"]


def test_warns_about_binary_data_only_when_its_topic_has_a_subject(node, api, unique):
    name, visitor = create(node, unique("binary")), Visitor(node)
    write(node, name, [{"value": prefixed(999_999, b"x")}])
    assert "not decoded" not in visitor.get("/topics/records", topic=name).text
    assert "incomplete" not in browser.request(node, f"/topics/export?topic={name}&q=x")[1]["Content-Disposition"]
    api.register(f"{name}-value", record("N", "n"))
    assert "Some values are not decoded" in visitor.get("/topics/records", topic=name).text


@pytest.mark.long
@pytest.mark.parametrize("start", ["newest", "oldest"])
def test_finds_each_match_once_when_schemas_change_in_a_batch(new_tab, own, api, unique, start):
    name, tab = create(own, unique("notes"), 3), new_tab(own)
    ids = [api.register(unique("note"), {"schema": avro(f"N{it}", note=["null", "string"])}) for it in range(7)]
    payload = lambda n: b"\0" if n % 251 else b"\2\x0e%07d" % n
    write(own, name, [{"value": prefixed(ids[n // 1300], payload(n)), "partition": n % 3} for n in range(9000)])
    tab.open("/topics/records", topic=name, where="note.string >= 0", **{"from": start})
    tab.until_shown("Done.")
    found = sorted(int(json.loads(row[4])["note"]["string"]) for row in tab.rows("Records"))
    assert found == list(range(0, 9000, 251))


def allow(node, operation: str, topic: str) -> None:
    with Connection(node) as admin:
        created = admin.ask("CreateAcls", 3, {"Creations": [acls.acl(operation, "topic", topic)]})
    assert created["Results"][0]["ErrorCode"] == 0


@pytest.mark.parametrize("node", ["own", "outside"], indirect=True)
def test_gives_a_user_only_the_rights_of_its_topics(node, api, unique):
    mine, secret, alias = create(node, unique("mine")), unique("secret"), unique("alias")
    hidden = api.ok("POST", f"/subjects/{secret}-value/versions", record(f"S{node.port}", "classified"))
    shown = api.register(f"{mine}-value", record("Mine", "open"))
    api.ok("PUT", f"/config/{alias}-value", {"alias": f"{secret}-value"})
    guid = [("__value_schema_id", b"\1" + bytes.fromhex(hidden["guid"].replace("-", "")))]
    values = [{"value": prefixed(it, b"\2")} for it in (shown, hidden["id"])] + [{"value": b"\2", "headers": guid}]
    write(node, mine, values)
    assert Visitor(node).get("/topics/records", topic=mine).text.count('"classified"') == 2
    eve = Visitor(node, acls.CLIENT)
    allow(node, "all", alias)
    allow(node, "read", mine)
    page = until("the ACLs", lambda: (it := eve.get("/topics/records", topic=mine)).status == 200 and it.text)
    assert '{"open":1}' in page and "classified" not in page and "Some values are not decoded" in page
    for offset, name in enumerate((hidden["id"], hidden["guid"]), 1):
        assert f"Schema {name} not found" in eve.record(mine, offset).text
    assert f"{mine}-value" in eve.get("/schemas").text and secret not in eve.get("/schemas").text
    assert [eve.get("/schemas/find", id=hidden[it]).status for it in ("id", "guid")] == [404, 404]
    change = record("Mine", "open", "more")
    for subject in (f"{secret}-value", f":.:{secret}-value", f"{alias}-value"):
        pages = [eve.get(path, subject=subject) for path in ("/schemas/show", "/schemas/try")]
        pages += [eve.post(path, subject=subject, **change) for path in ("/schemas/try", "/schemas/register")]
        pages.append(eve.post(f"/topics/write?topic={mine}", value="{}", value_subject=subject))
        assert all(it.status == 403 and "needs an ACL" in it.text and "classified" not in it.text for it in pages)
    reference = json.dumps({"name": f"S{node.port}", "subject": f"{secret}-value", "version": 1})
    tried = eve.post("/schemas/try", subject=f"{mine}-value", **change, references=reference)
    assert tried.status == 403 or f"subject '{secret}-value', which was not found" in tried.text, tried.text
    assert "is compatible" in eve.post("/schemas/try", subject=f"{mine}-value", **change).text
    register = lambda: eve.post("/schemas/register", subject=f"{mine}-value", **change)
    assert f"ACL for WRITE on the topic '{mine}'" in register().text
    assert api.get(f"/subjects/{mine}-value/versions") == [1] and offsets(node, mine) == (0, 3)
    allow(node, "write", mine)
    until("the right to write", lambda: register().status == 303)
    assert api.get(f"/subjects/{mine}-value/versions") == [1, 2]
    until("the audit line", lambda: f'subject {mine}-value." Asked by "User:ANONYMOUS" at {acls.CLIENT}' in node.log)
    level = lambda subject=f"{mine}-value": eve.post("/schemas/level", subject=subject, level="NONE")
    delete = lambda subject=f"{mine}-value": eve.post("/schemas/delete", subject=subject, confirm=subject)
    assert "ACL for ALTER_CONFIGS" in level().text and "ACL for DELETE" in delete().text
    assert [change(f"{alias}-value").status for change in (level, delete)] == [403, 403]
    assert api.get(f"/config/{mine}-value?defaultToGlobal=true")["compatibilityLevel"] == "BACKWARD"
    assert api.get(f"/subjects/{mine}-value/versions") == [1, 2]
    allow(node, "all", mine)
    until("all rights", lambda: level().status == 303)
    assert delete().status == 303 and f"{mine}-value" not in api.get("/subjects")
    assert f"host = {acls.CLIENT} on resource = Topic:LITERAL:{secret} for request = SchemaRegistry" in node.log


@pytest.mark.long
def test_registers_only_when_the_tried_schema_is_accepted(new_tab, own, api, unique):
    name, tab = create(own, unique("prices")), new_tab(own)
    price = lambda scale: {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}
    tab.open("/topics/show", topic=name)
    tab.page.get_by_role("navigation", name="Views").get_by_text("Schemas").click()
    tab.click("Try a schema for the values")
    for schema, verdict in [
        ("{", "Invalid schema"),
        (avro("Price", net=price(2)), "the first version"),
        (avro("Price", net=price(2), currency="string"), "currency"),
        (avro("Price", net=price(3)), "Warning:"),
    ]:
        tab.fill(schema=schema)
        tab.click("Try")
        assert verdict in tab.main.locator(".alert:visible").inner_text()
        assert ("Register the checked" in tab.text) == (verdict in ("the first version", "Warning:"))
        if verdict == "the first version":
            tab.click("Register the checked schema")
            assert f"curl {api.url}/subjects/{name}-value/versions --json" in tab.text
            tab.click("Try a change")
            assert '\n  "name": "Price",\n' in tab.main.locator("textarea").first.input_value()
    assert api.get(f"/subjects/{name}-value/versions") == [1]
    tab.click("Register the checked schema")
    changed = [it.split() for it in tab.main.locator("del, ins").all_inner_texts()]
    assert changed == [["-", '"scale":', "2"], ["+", '"scale":', "3"]]
    assert (tab.tile("Versions"), tab.tile("Compatibility")) == ("2", "backward")
    line = f'Changed the schema registry: register version 2 of subject "{name}-value"'
    until("the audit line", lambda: line in own.log)


@pytest.mark.long
def test_copies_a_record_when_its_json_is_edited(new_tab, node, api, unique):
    name, tab = create(node, unique("orders")), new_tab(node)
    config = {"schema.id.serializer": header_schema_id_serializer}
    serializer, deserializer, make = serde("PROTOBUF", api.url, unique("buyer"), config)
    headers = [("trace", b"1")]
    value = serializer(make(**order(1, "Annabel")), SerializationContext(name, "value", headers))
    # The schema does not have the field 15.
    write(node, name, [{"value": value + b"\x78\x01", "headers": headers}])
    tab.open("/topics/records", topic=name)
    tab.inspect("schemas-records")
    tab.click("0")
    tab.inspect("schemas-record")
    tab.click("Write a copy")
    tab.inspect("schemas-copy")
    tab.change()
    assert record_at(node, name, 1) == record_at(node, name, 0)
    tab.open("/topics/write", topic=name, copy="0:0")
    tab.fill(value='{"bayer": {}}')
    tab.until_shown("The value cannot be written.")
    tab.change(value=json.dumps(order(2, "Bo")), value_header=False)
    _, value, headers = record_at(node, name, 2)
    assert headers == [("trace", b"1")]
    assert deserializer(value, SerializationContext(name, "value")) == make(**order(2, "Bo"))
    tab.open("/topics/write", topic=name)
    assert tab.main.locator("[name=value_subject]").input_value() == f"{name}-value"


@pytest.mark.long
def test_compares_any_two_versions_when_they_are_chosen(new_tab, node, api, unique):
    name, tab, buyer = create(node, unique("orders")), new_tab(node), unique("buyer")
    api.register(buyer, {"schema": avro("Buyer", name="string")})
    references = {"references": [{"name": "Buyer", "subject": buyer, "version": 1}]}
    for fields in (["a"], ["a", "b"], ["b", "c"]):
        api.register(f"{name}-value", record("Order", *fields) | references)
    for number in range(60):
        api.register(f":.{name}:s{number:02}", record("Many"))
    tab.open("/")
    tab.click("Schemas")
    tab.inspect("schemas")
    tab.submit(context=f".{name}", q="S")
    tab.click("Next")
    assert [row[0] for row in tab.rows("Subjects")] == [f"s{number}" for number in range(50, 60)]
    tab.open("/topics/schemas", topic=name)
    tab.inspect("schemas-topic")
    tab.click(f"{name}-value")
    assert "Changes from version 2 to version 3" in tab.text
    tab.inspect("schemas-subject")
    tab.submit(version="1", base="3")
    removed, added = ("".join(tab.main.locator(tag).all_inner_texts()) for tag in ("del", "ins"))
    assert '"b"' in removed and '"c"' in removed and '"a"' in added
    tab.click("Try a change")
    tab.fill(schema=avro("Order", b="int", c="string", buyer="Buyer"))
    tab.click("Try")
    assert "The registry would refuse this schema" in tab.text
    tab.inspect("schemas-try")
    api.ok("DELETE", f"/subjects/{name}-value")
    tab.open("/schemas/show", subject=f"{name}-value", version=2)
    assert "soft-deleted" in tab.text
    tab.click(buyer)
    assert '"Buyer"' in tab.text


def test_lists_and_finds_a_version_when_it_has_a_contract(node, api, unique):
    subject, visitor = unique("contract"), Visitor(node)
    api.register(subject, {"schemaType": "JSON", "schema": "{}"})
    api.ok("PUT", f"/config/{subject}", {"compatibility": "FULL_TRANSITIVE"})
    rule = {"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "message.n > 0"}
    contract = {"metadata": {"properties": {"owner": subject}}, "ruleSet": {"domainRules": [rule]}}
    stored = api.ok("POST", f"/subjects/{subject}/versions", {"schemaType": "JSON", "schema": "{}"} | contract)
    cells = re.findall("<td[^>]*>([^<]+)</td>", visitor.get("/schemas", q=subject).source)
    assert cells == ["JSON Schema", "2", "full transitive"]
    for name in ("id", "guid"):
        assert visitor.get("/schemas", q="", id=stored[name]).location == f"/schemas/show?subject={subject}&version=2"
    assert visitor.get("/schemas", id=999_999).status == 404
    page = visitor.get("/schemas/show", subject=subject).text
    assert f'"owner": "{subject}"' in page and '"expr": "message.n > 0"' in page
    assert "Metadata" not in visitor.get("/schemas/show", subject=subject, version=1).text


def test_changes_a_subject_only_when_the_form_is_valid(node, api, unique):
    subject, visitor = unique("doomed"), Visitor(node)
    number = api.register(subject, record(f"Doomed{node.port}"))
    assert visitor.post("/schemas/level", subject=subject, level="SOME").status == 422
    assert visitor.post("/schemas/level", subject=":.team:", level="NONE").status in (404, 422)
    assert visitor.post("/schemas/level", subject=subject, level="FULL").status == 303
    assert api.get(f"/config/{subject}")["compatibilityLevel"] == "FULL"
    delete = lambda **form: visitor.post("/schemas/delete", subject=subject, **form)
    assert [delete().status, delete(confirm="other").status, delete(confirm=subject, token="0").status] == [
        400,
        400,
        403,
    ]
    assert visitor.get("/schemas/delete", subject=subject, confirm=subject).status == 200
    assert subject in api.get("/subjects")
    assert delete(confirm=subject).status == 303
    assert subject not in api.get("/subjects") and api.call("GET", f"/schemas/ids/{number}").status == 200
    assert "permanent=on" in visitor.get("/schemas/show", subject=subject, version=1).source
    assert delete(confirm=subject, permanent="on").status == 303
    assert api.call("GET", f"/schemas/ids/{number}").status == 404
    until("the audit line", lambda: f"Deleted the subject {subject} permanently." in node.log)


@pytest.mark.long
def test_changes_a_subject_when_the_shown_commands_are_run(new_tab, node, api, unique):
    subject, tab = "-" + unique("it's"), new_tab(node)
    api.register(quote(subject), record("Shown"))
    tab.open("/schemas/show", subject=subject)
    tab.click("Set compatibility")
    tab.inspect("schemas-level")
    tab.by_command(level="FORWARD")
    tab.click("Cancel")
    assert tab.tile("Compatibility") == "forward"
    tab.click("Delete")
    assert "This deletes 1 version. Consumers can still decode" in tab.text
    tab.inspect("schemas-delete")
    tab.by_command(permanent=True)
    assert subject not in api.get("/subjects?deleted=true")


def test_counts_refused_records_when_a_topic_is_validated(own, api, unique):
    name, visitor = create(own, unique("checked"), **{"ottla.value.payload.validation": "true"}), Visitor(own)
    number = api.register(f"{name}-value", record("N", "n"))
    for value in ("plain", "text"):
        assert visitor.post(f"/topics/write?topic={name}", value=value).status == 400
    with pytest.raises(AssertionError):
        write(own, name, [{"value": prefixed(number, b"\x80")}])
    page = visitor.get("/topics/schemas", topic=name).text
    assert "Keysnot checkedValuesid and dataInvalid records arerefused" in page
    assert "has no schema id2" in page and "with that id0" in page and "does not match the schema1" in page
    assert "do not validate" in visitor.get("/topics/schemas", topic=create(own, unique("free"))).text
    allow(own, "all", name)
    page = lambda: Visitor(own, acls.CLIENT).get("/topics/schemas", topic=name).text
    until("the ACL", lambda: "need the permission Alter on the cluster" in page())


def test_shows_text_when_names_and_schemas_have_tags(node, api, unique):
    name, visitor, subject = create(node, unique("tags")), Visitor(node), unique("s") + HOSTILE
    path, inner = quote(subject, safe=""), {"schemaType": "JSON", "schema": json.dumps({"title": HOSTILE})}
    api.register(path + "2", inner)
    references = [{"name": HOSTILE, "subject": subject + "2", "version": 1}]
    outer = json.dumps({"properties": {HOSTILE: {"type": "string"}}})
    api.register(path, {"schemaType": "JSON", "schema": outer.replace("string", "null")})
    api.ok("PUT", f"/config/{path}", {"compatibility": "NONE"})
    body = {"schemaType": "JSON", "schema": outer, "references": references, "metadata": {"properties": {"a": HOSTILE}}}
    number = api.register(path, body)
    write(node, name, [{"value": prefixed(number, json.dumps({HOSTILE: it}).encode())} for it in (HOSTILE, 1)])
    form = {"subject": subject, "format": "JSON", "schema": json.dumps({"title": HOSTILE})}
    for page in [
        visitor.get("/schemas", q=HOSTILE),
        visitor.get("/schemas/show", subject=subject),
        visitor.get("/schemas/level", subject=subject),
        visitor.get("/schemas/delete", subject=subject),
        visitor.get("/schemas/try", subject=subject),
        visitor.post("/schemas/try", **form),
        visitor.post("/schemas/register", **form, references=HOSTILE),
        visitor.get("/topics/records", topic=name),
        visitor.record(name),
        visitor.get("/topics/write", topic=name, copy="0:0"),
    ]:
        assert page.status in (200, 400) and "<script>alert(1)" in page.text, page.text
        assert page.source.count("<script") == page.source.count("<img") == 1
    assert [visitor.get("/schemas/show", subject=it).status for it in ("", "..", "x" * 3000)] == [400] * 3


@pytest.mark.long
def test_changes_no_subject_when_the_console_is_read_only(new_broker, api, unique):
    properties = {"ottla.console.schema.registry.url": api.url, "ottla.console.mode": "read-only"}
    node, subject = new_broker(browser.address() | properties).start(), unique("kept")
    api.register(subject, record("Kept"))
    visitor = Visitor(node)
    page = visitor.get("/schemas/show", subject=subject)
    assert page.status == 200 and "/schemas/delete" not in page.source and "/schemas/level" not in page.source
    token = browser.token(visitor.get("/schemas/try").source)
    form = {"token": token, "subject": subject, "confirm": subject, "level": "NONE"}
    for path in ("/schemas/level", "/schemas/delete"):
        assert "This console is read-only" in browser.request(node, path, form, Origin=f"http://{visitor.address}")[2]
    assert subject in api.get("/subjects") and api.call("GET", f"/config/{subject}").status == 404
