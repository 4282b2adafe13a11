"""The manifests for Kubernetes: they are valid, and containers with their settings form a cluster."""

import re
import sys
from collections import Counter

from harness import settings
from harness.waiting import until

sys.path.append(str(settings.CACHE / "containers/python"))

import kubernetes_validate  # noqa: E402
import yaml  # noqa: E402

MANIFESTS = settings.CHECKOUT / "docs/kubernetes/ottla.yaml"


def resources() -> dict[str, dict]:
    """Returns the manifests by kind and name."""
    found = [resource for resource in yaml.safe_load_all(MANIFESTS.read_text()) if resource]
    return {f"{resource['kind']}/{resource['metadata']['name']}": resource for resource in found}


def pod(stateful_set: dict, number: int) -> list[str]:
    """Returns the engine's options for a pod of a stateful set."""
    name, template = f"{stateful_set['metadata']['name']}-{number}", stateful_set["spec"]["template"]["spec"]
    fields = {"metadata.name": name, "metadata.labels['apps.kubernetes.io/pod-index']": str(number)}
    options = ["--hostname", name, "--network-alias", f"{name}.{stateful_set['spec']['serviceName']}"]
    options += ["--user", str(template["securityContext"]["runAsUser"]), "--read-only", "--tmpfs", "/tmp"]
    options += ["--cap-drop", "ALL", "--security-opt", "no-new-privileges"]
    variables: dict[str, str] = {}
    for entry in template["containers"][0]["env"]:
        value = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], value)
        options += ["-e", f"{entry['name']}={variables[entry['name']]}"]
    return options


def until_ready(one) -> None:
    ready = "exec 3<>/dev/tcp/127.0.0.1/9404; printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&3; head -1 <&3"
    until("a pod that is ready", lambda: "200 OK" in one.run("bash", "-c", f"({ready}) || true"))


def test_manifests_are_valid():
    for resource in resources().values():
        kubernetes_validate.validate(resource, "1.32", strict=True)


def test_further_brokers_have_the_settings_of_the_voters():
    def without_roles(name: str) -> tuple[dict, list]:
        spec = resources()[f"StatefulSet/{name}"]["spec"]
        [main] = spec["template"]["spec"]["containers"]
        main["env"] = [one for one in main["env"] if one["name"] not in ("KAFKA_PROCESS_ROLES", "KAFKA_LISTENERS")]
        main["ports"] = [one for one in main["ports"] if one["name"] != "controllers"]
        return spec["template"]["spec"], spec["volumeClaimTemplates"]

    assert without_roles("ottla-broker") == without_roles("ottla")


def test_pods_form_a_cluster_that_grows(network, container):
    voters, further = resources()["StatefulSet/ottla"], resources()["StatefulSet/ottla-broker"]
    # The engine's disk may be almost full.
    options = ["--network", network, "-e", "KAFKA_OTTLA_BALANCE_DISK_LIMIT_PERCENT=100"]
    pods = [container(*options, *pod(voters, number)).start() for number in range(voters["spec"]["replicas"])]
    for one in pods:
        until_ready(one)
    tool = ("kafka-topics.sh", "--bootstrap-server", "ottla-0.ottla:9092", "--topic", "replicated")
    pods[0].run(*tool, "--create", "--partitions", "4")
    assert "ReplicationFactor: 3" in pods[2].run(*tool, "--describe")

    added = container(*options, *pod(further, further["spec"]["ordinals"]["start"])).start()
    until_ready(added)

    def shares() -> list[Counter]:
        described = added.run(*tool, "--describe")
        lists = (re.findall(rf"\t{field}: ([\d,]+)", described) for field in ("Leader", "Replicas", "Isr"))
        return [Counter(",".join(found).split(",")) for found in lists]

    until("the share of the new pod", lambda: shares() == [Counter("0123"), Counter("0123" * 3), Counter("0123" * 3)])
