"""The Helm chart's templates and schema. The tests in kubernetes/ run the chart."""

import json
import re
import tomllib

import pytest

from harness import settings
from harness.kubernetes.release import CHART, Failed, run, values_for_one_machine
from harness.kubernetes.rendered import Renderer
from harness.stores.server import NoStore

pytestmark = pytest.mark.only("ottla", reason="the chart is Ottla's")

MONITORING = settings.CHECKOUT / "deploy/monitoring"

PLAIN = {"name": "clients", "port": 9092, "protocol": "PLAINTEXT"}
SECURE = {"name": "secure", "port": 9093, "protocol": "SASL_SSL"}
EXTERNAL = {"name": "external", "port": 9094, "protocol": "PLAINTEXT", "type": "NodePort", "nodePort": 30092}
TLS = {"tls": {"secretName": "tls"}}
SASL_NODES = {"nodes": {"protocols": ["SASL_PLAINTEXT"], "secretName": "nodes"}}
NO_POLICY = {"networkPolicy": {"enabled": False}}


@pytest.fixture(scope="module")
def render():
    try:
        return Renderer()
    except NoStore as reason:
        pytest.skip(f"not applicable: {reason}")


def pod(objects: dict, name: str = "ottla") -> dict:
    return objects[f"StatefulSet/{name}"]["spec"]["template"]


def properties(objects: dict) -> dict[str, str]:
    return dict(line.split("=", 1) for line in objects["ConfigMap/ottla"]["data"]["server.properties"].splitlines())


def test_is_safe_when_no_value_is_set(render):
    objects = render()
    version = tomllib.loads((settings.CHECKOUT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert f"\nversion: {version}\n" in (CHART / "Chart.yaml").read_text()
    (container,) = pod(objects)["spec"]["containers"]
    assert container["image"] == f"ottla:{version}"
    assert container["readinessProbe"]["httpGet"]["path"] == "/health/in-sync"
    assert container["securityContext"]["readOnlyRootFilesystem"]
    keys = properties(objects)
    assert (keys["default.replication.factor"], keys["min.insync.replicas"]) == ("3", "2")
    assert keys["controller.quorum.voters"].split(",")[2] == "2@ottla-2.ottla-nodes.shop.svc:9071"
    rules = objects["NetworkPolicy/ottla"]["spec"]["ingress"]
    assert [rule["ports"] for rule in rules if "from" not in rule] == [[{"port": 9092}], [{"port": 9404}]]
    assert objects["ValidatingAdmissionPolicyBinding/ottla.shop"]["spec"]["validationActions"] == ["Deny"]


def test_closes_the_external_port_when_peers_are_listed(render):
    peers = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    objects = render(listeners=[SECURE, EXTERNAL | {"peers": peers}], **TLS)
    assert {"ports": [{"port": 9094}], "from": peers} in objects["NetworkPolicy/ottla"]["spec"]["ingress"]


def test_gives_hooks_the_labels_and_annotations_of_pods(render):
    objects = render(podLabels={"mesh": "off"}, podAnnotations={"inject": "no"})
    for hook in (objects["Job/ottla-before-change"]["spec"]["template"], objects["Pod/ottla-test"]):
        assert hook["metadata"]["labels"]["mesh"] == "off"
        assert hook["metadata"]["annotations"]["inject"] == "no"


def test_keeps_the_pods_when_only_replicas_change(render):
    three = pod(render(listeners=[EXTERNAL]))
    assert pod(render(listeners=[EXTERNAL], replicas=5, topics=[{"name": "orders"}], skipChecks=True)) == three
    assert pod(render(listeners=[EXTERNAL], config={"num.partitions": 2})) != three


def test_needs_one_machine_when_the_manuals_first_command_is_used(render):
    objects = render(options=("--set", values_for_one_machine()))
    assert [one["spec"]["replicas"] for one in objects.values() if one["kind"] == "StatefulSet"] == [1]


def test_passes_on_the_usual_values_of_charts(render):
    near = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}}
    apart = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}
    volume, mount = {"name": "keytab", "secret": {"secretName": "keytab"}}, {"name": "keytab", "mountPath": "/keytab"}
    objects = render(
        fullnameOverride="kafka",
        image={"tag": "1", "digest": f"sha256:{0:064}"},
        affinity=near | {"podAntiAffinity": apart},
        extraVolumes=[volume],
        extraVolumeMounts=[mount],
        controllers={"separate": True},
    )
    assert all(name.split("/")[1].startswith("kafka") for name in objects)
    hook = objects["Job/kafka-before-change"]["spec"]["template"]["spec"]
    assert hook["affinity"] == near
    nodes = [pod(objects, name)["spec"] for name in ("kafka", "kafka-controller")]
    for spec in nodes:
        (rules,) = spec["affinity"]["podAntiAffinity"].values()
        assert [rule["topologyKey"] for rule in rules] == ["rack", "kubernetes.io/hostname"]
        assert spec["affinity"]["nodeAffinity"] == near["nodeAffinity"]
    for spec in (hook, *nodes):
        assert spec["containers"][0]["image"] == f"ottla@sha256:{0:064}"
        assert volume in spec["volumes"] and mount in spec["containers"][0]["volumeMounts"]


def test_quotes_names_when_it_creates_topics_and_acls(render):
    topic = {"name": "orders", "partitions": 6, "config": {"retention.ms": 604800000}}
    rule = {"principal": "User:CN=O'Neil $(id)", "transactionalId": "*", "operation": ["write", "describe"]}
    objects = render(topics=[topic], acls={"enabled": True, "rules": [rule | {"deny": False}]}, **SASL_NODES)
    commands = objects["ConfigMap/ottla"]["data"]["topics-and-acls"]
    assert run("bash", "-c", f'retry() {{ printf "%s\\n" "${{@:2}}"; }}; {commands}').splitlines() == [
        *("topic", "create", "orders", "--if-not-exists", "--partitions=6", "--config=retention.ms=604800000"),
        *("acl", "create", "--yes", "--operation=write,describe"),
        *("--principal=User:CN=O'Neil $(id)", "--transactional-id=*"),
    ]
    assert "post-install" in objects["Job/ottla-after-change"]["metadata"]["annotations"]["helm.sh/hook"]


def test_configures_only_the_listeners_that_exist(render):
    keys = properties(render(listeners=[SECURE], **TLS, **SASL_NODES))
    configured = {key.split(".")[2] for key in keys if key.startswith("listener.name.")}
    assert configured == {"secure", "internal-sasl-plaintext", "controller-sasl-plaintext"}


def test_documents_the_name_of_each_service_for_the_certificate(render):
    objects = render("kafka", listeners=[SECURE], console={"service": True}, **TLS)
    section = (settings.CHECKOUT / "docs/kubernetes.md").read_text().split("\n## TLS\n")[1].split("\n## ")[0]
    services = [one for one in objects.values() if one["kind"] == "Service"]
    names = {("*." if "clusterIP" in one["spec"] else "") + one["metadata"]["name"] for one in services}
    assert set(re.findall(r"`(\S+)\.kafka\.svc`", section)) == names


def test_has_another_cluster_id_when_the_namespace_differs(render):
    # Volumes keep this id, so no later version of the chart may compute another one.
    quorum = "clusterId=95b5988e4c37c988a9d7dA controllers.count=3 controllers.separate=false"
    assert render()["ConfigMap/ottla"]["data"]["quorum"] == quorum
    assert render("other")["ConfigMap/ottla"]["data"]["quorum"] != quorum


def test_selects_each_pod_once_when_controllers_are_separate(render):
    objects = render(controllers={"separate": True}, podLabels={"app.kubernetes.io/component": "mine"})
    templates = {name: one["spec"]["template"] for name, one in objects.items() if "template" in one.get("spec", {})}

    def selected(selector: dict) -> list[str]:
        return sorted(name for name, one in templates.items() if selector.items() <= one["metadata"]["labels"].items())

    for name in ("ottla", "ottla-controller"):
        for kind in ("StatefulSet", "PodDisruptionBudget"):
            assert selected(objects[f"{kind}/{name}"]["spec"]["selector"]["matchLabels"]) == [f"StatefulSet/{name}"]
    assert selected(objects["Service/ottla"]["spec"]["selector"]) == ["StatefulSet/ottla"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replica": 5}, "'replica' not allowed"),
        ({"tls": {"enabled": True}}, "'enabled' not allowed"),
        ({"controllers": {"count": 2}}, "/controllers/count"),
        ({"replicas": 2, "controllers": {"separate": True}}, "each partition needs 3 brokers"),
        ({"controllers": {"count": 5}}, "the first 5 brokers are the voters"),
        ({"config": {"min.insync.replicas": 4}}, "above replicationFactor"),
        ({"config": {"log.dirs": "/tmp"}}, "sets log.dirs itself"),
        ({"config": {"a": "b\nlog.dirs=/tmp"}}, "/config/a"),
        ({"config": {"ottla.http.address": "127.0.0.1:9404"}}, "sets ottla.http.address itself"),
        ({"config": {"ottla.schema.registry.address": ":8081"}}, "sets ottla.schema.registry.address itself"),
        ({"config": {"authorizer.class.name": "any"}}, "sets authorizer.class.name itself"),
        ({"config": {"log.retention.ms": 2**63 - 1}}, "round the large number"),
        ({"config": {"ottla.console.mode": False}}, "on and off as booleans"),
        ({"env": [{"name": "KAFKA_LOG_DIRS", "value": "/tmp"}]}, "Remove KAFKA_LOG_DIRS"),
        ({"env": [{"name": "KAFKA_CFG_NODE_ID", "value": "1"}]}, "Remove KAFKA_CFG_NODE_ID"),
        ({"env": [{"name": "KAFKA_LOGS_DIRS", "value": "/tmp"}]}, "Remove KAFKA_LOGS_DIRS"),
        (
            {"env": [{"name": "KAFKA_TLS_SECURE_CLIENT_AUTH", "value": "none"}], **TLS}
            | {"listeners": [SECURE | {"requireClientCertificates": True}]},
            "Remove KAFKA_TLS_SECURE_CLIENT_AUTH",
        ),
        ({"env": [{"name": "CLUSTER_ID", "value": "other"}]}, "Remove CLUSTER_ID"),
        ({"nodes": {"secretName": "nodes"}}, "SASL between nodes needs both"),
        ({"users": [{"name": "ann", "secretName": "nodes"}], **SASL_NODES}, "Use different Secrets"),
        ({"acls": {"enabled": True}}, "needs nodes that authenticate"),
        ({"acls": {"rules": [{"principal": "ann", "producer": True, "topic": "a"}]}}, "Set acls.enabled"),
        (TLS, "TLS needs both"),
        ({"listeners": [SECURE]}, "TLS needs both"),
        ({"listeners": [PLAIN | {"requireClientCertificates": True}]}, "needs TLS"),
        ({"listeners": [PLAIN | {"mechanisms": ["PLAIN"]}]}, "mechanisms need SASL"),
        ({"listeners": [PLAIN | {"port": 9070}]}, "already in use"),
        ({"listeners": [PLAIN | {"type": "LoadBalancer"}]}, "a host with {id}"),
        ({"listeners": [EXTERNAL | {"sourceRanges": ["10.0.0.0/8"]}]}, "protects only load balancers"),
        ({"listeners": [PLAIN | {"peers": [{}]}, EXTERNAL]}, "Give that one peers"),
        ({"console": {"service": True}, "listeners": [PLAIN | {"peers": [{}]}]}, "Set networkPolicy.console"),
        ({"listeners": [PLAIN | {"peers": [{}]}], **NO_POLICY}, "peers would protect nothing"),
        ({"networkPolicy": {"enabled": False, "metrics": [{}]}}, "peers would protect nothing"),
        ({"listeners": [SECURE], **TLS, **NO_POLICY}, "Remove PLAINTEXT from nodes.protocols"),
        ({"monitoring": {"prometheusRule": True}}, "Set monitoring.podMonitor"),
    ],
)
def test_refuses_values_when_they_are_unsafe(render, values, message):
    with pytest.raises(Failed, match=re.escape(message)):
        render(**values)


@pytest.mark.parametrize(
    "values", [{}, {"listeners": [PLAIN, SECURE], **TLS}, {"listeners": [SECURE], **TLS, **SASL_NODES}]
)
def test_needs_no_network_policy_when_no_value_relies_on_it(render, values):
    assert "NetworkPolicy/ottla" not in render(**values, **NO_POLICY)


def test_stays_in_its_namespace_when_the_admission_policy_is_off(render):
    objects = render(refuseManualScaling=False, controllers={"separate": True}, listeners=[EXTERNAL])
    assert {one["metadata"].get("namespace") for one in objects.values()} == {"shop"}


def test_accepts_variables_when_the_chart_lacks_their_keys(render):
    env = [{"name": "KAFKA_OTTLA_REMOTE_STORAGE_OPTIONS", "value": "region=north"}, {"name": "NODE_ID", "value": "1"}]
    assert pod(render(env=env))["spec"]["containers"][0]["env"][-2:] == env


def test_gives_the_console_the_authentication_of_the_first_listener(render):
    key = "ottla.console.authentication.listener"
    assert properties(render(listeners=[PLAIN, SECURE], **TLS))[key] == "CLIENTS"
    assert properties(render(listeners=[SECURE, PLAIN], **TLS))[key] == "SECURE"


def test_opens_the_registry_only_to_the_peers_of_clients(render):
    peers = [{"podSelector": {"matchLabels": {"team": "shop"}}}]
    assert "8081" not in json.dumps({name: one for name, one in render().items() if one["kind"] != "ConfigMap"})
    objects = render(schemaRegistry={"enabled": True}, listeners=[PLAIN | {"peers": peers}])
    assert {"ports": [{"port": 8081}], "from": peers} in objects["NetworkPolicy/ottla"]["spec"]["ingress"]
    assert {"name": "registry", "port": 8081, "targetPort": "registry"} in objects["Service/ottla"]["spec"]["ports"]
    assert {"name": "registry", "containerPort": 8081} in pod(objects)["spec"]["containers"][0]["ports"]
    assert properties(objects)["ottla.schema.registry.address"] == "0.0.0.0:8081"


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, ["false", None, None]),
        ({"listeners": [PLAIN, SECURE], **TLS}, ["false", "CLIENTS", None]),
        ({"listeners": [SECURE], **TLS}, ["true", "SECURE", None]),
        ({"listeners": [SECURE | {"requireClientCertificates": True}], **TLS}, ["true", "SECURE", "required"]),
    ],
)
def test_gives_the_registry_the_tls_and_authentication_of_the_first_listener(render, values, expected):
    keys = properties(render(schemaRegistry={"enabled": True}, **values))
    own = [keys.get(f"ottla.schema.registry.{key}") for key in ("ssl.enable", "authentication.listener")]
    assert [*own, keys.get("listener.name.registry.ssl.client.auth")] == expected


def test_gives_valid_settings_when_tiering_is_on(render, tmp_path):
    config = {"log.retention.ms": 604800000, "log.cleaner.min.cleanable.ratio": 0.25, "ssl.key.password": "a\\b"}
    tiering = {"url": "s3://bucket/prefix", "secretName": "keys"}
    objects = render(config=config, tiering=tiering, console={"service": True}, schemaRegistry={"enabled": True})
    keys = properties(objects)
    assert [keys[key] for key in config] == ["604800000", "0.25", "a\\\\b"]
    assert pod(objects)["spec"]["containers"][0]["envFrom"] == [{"secretRef": {"name": "keys"}}]
    file = tmp_path / "server.properties"
    own = "node.id=3\nprocess.roles=broker\nlisteners=INTERNAL-PLAINTEXT://:9070,CLIENTS://:9092\n"
    file.write_text(f"{objects['ConfigMap/ottla']['data']['server.properties']}{own}")
    assert "ottla.remote.storage.url=s3://bucket/prefix" in run(str(settings.OTTLA_BIN), "--print-config", str(file))


def test_turns_the_console_off_when_a_node_is_only_a_controller(render, tmp_path):
    objects = render(controllers={"separate": True}, console={"service": True}, config={"ottla.console.mode": "on"})
    files = objects["ConfigMap/ottla"]["data"]
    variables = pod(objects, "ottla-controller")["spec"]["containers"][0]["env"]
    environment = [f"{one['name']}={one['value']}" for one in variables if "value" in one]
    script = files["configure"].replace(". /chart/library", files["library"])
    command = ["env", *environment, "bash", "-c", script, "configure", "ottla-controller-1"]
    file = tmp_path / "server.properties"
    file.write_text(run(*command, stdin=files["server.properties"]))
    printed = run(str(settings.OTTLA_BIN), "--print-config", str(file))
    assert all(line in printed for line in ("node.id=1001", "ottla.console.mode=off"))


def test_has_all_alerts_when_monitoring_is_on(render):
    objects = render(monitoring={"podMonitor": True, "prometheusRule": True, "dashboard": True})
    rules = {
        rule["alert"]: rule for group in objects["PrometheusRule/ottla"]["spec"]["groups"] for rule in group["rules"]
    }
    assert set(rules) == set(re.findall(r"- alert: (\w+)", (MONITORING / "alerts.yml").read_text()))
    job = objects["PodMonitor/ottla"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
    assert rules["BrokerDown"]["expr"] == f'up{{job="{job}"}} == 0'
    dashboard = objects["ConfigMap/ottla-dashboard"]["data"]["ottla.json"]
    assert json.loads(dashboard) == json.loads((MONITORING / "grafana-dashboard.json").read_text())
