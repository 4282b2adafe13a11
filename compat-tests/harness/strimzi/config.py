"""The files that the operator gives to a pod."""

from dataclasses import dataclass, field

from harness.nodes.host import ZONE

NAMESPACE = "st"
CONTROLLERS, REPLICATION, PLAIN, SCRAM, MUTUAL, OUTSIDE = 9090, 9091, 9092, 9093, 9094, 9095
#: The metadata version of Kafka 4.3.1, the default release of Strimzi 1.2.
METADATA_VERSION = "4.3-IV0"
_PROVIDERS = "org.apache.kafka.common.config.provider"
_REPORTERS = "io.strimzi.kafka.metrics.prometheus"
_SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required ;"


@dataclass
class Spec:
    """The parts of the resources Kafka and KafkaNodePool that tests change."""

    #: The roles of each node, in the order of their ids.
    roles: list[str]
    #: `ottla` or `kafka`.
    image: str = "ottla"
    #: `spec.kafka.config`.
    config: dict[str, str] = field(default_factory=dict)
    #: The type of `metricsConfig`.
    metrics: str | None = None
    #: `spec.kafka.logging.loggers`.
    loggers: dict[str, str] = field(default_factory=dict)
    #: The number of JBOD volumes.
    volumes: int = 1
    #: The volume with `kraftMetadata: shared`.
    metadata_volume: int = 0


def pod_name(node: int) -> str:
    return f"s-pool-{node}"


def _address(node: int, port: int) -> str:
    return f"{pod_name(node)}.{ZONE}:{port}"


def _secret(name: str, key: str) -> str:
    return f"${{strimzisecrets:{NAMESPACE}/{name}:{key}}}"


def _tls(node: int, listener: str, trusted: str | None) -> dict[str, str]:
    pod = pod_name(node)
    keys = {
        "keystore.certificate.chain": _secret(pod, f"{pod}.crt"),
        "keystore.key": _secret(pod, f"{pod}.key"),
        "keystore.type": "PEM",
    }
    if trusted:
        keys |= {"truststore.certificates": _secret("s-trustbundle", trusted), "truststore.type": "PEM"}
        keys["client.auth"] = "required"
    return {f"listener.name.{listener}.ssl.{key}": value for key, value in keys.items()}


def _listeners(spec: Spec, node: int) -> dict[str, str]:
    protocols = {f"CONTROLPLANE-{CONTROLLERS}": "SSL"}
    keys = _tls(node, "controlplane-9090", "cluster-ca.crt")
    if "broker" in spec.roles[node]:
        protocols |= {"REPLICATION-9091": "SSL", "PLAIN-9092": "PLAINTEXT", "TLS-9093": "SASL_SSL", "MTLS-9094": "SSL"}
        protocols["OUTSIDE-9095"] = "PLAINTEXT"
        keys |= _tls(node, "replication-9091", "cluster-ca.crt") | _tls(node, "tls-9093", None)
        keys |= _tls(node, "mtls-9094", "clients-ca.crt")
        keys["listener.name.tls-9093.sasl.enabled.mechanisms"] = "SCRAM-SHA-512"
        keys["listener.name.tls-9093.scram-sha-512.sasl.jaas.config"] = _SCRAM_MODULE
        keys["inter.broker.listener.name"] = "REPLICATION-9091"
    ports = {name: int(name[-4:]) for name in protocols if "controller" in spec.roles[node] or "CONTROL" not in name}
    addresses = {port: _address(node, port) for port in ports.values()}
    # A listener of the type nodeport gets its host from a file of the init container.
    addresses[OUTSIDE] = f"${{strimzifile:/opt/kafka/init/external.address:nodeport.default.address}}:{OUTSIDE}"
    return keys | {
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
        "listeners": ",".join(f"{name}://0.0.0.0:{port}" for name, port in ports.items()),
        "advertised.listeners": ",".join(f"{name}://{addresses[port]}" for name, port in ports.items()),
        "sasl.enabled.mechanisms": "",
        "ssl.endpoint.identification.algorithm": "HTTPS",
    }


def _providers(is_broker: bool) -> dict[str, str]:
    keys = {
        "strimzienv.class": f"{_PROVIDERS}.EnvVarConfigProvider",
        "strimzienv.param.allowlist.pattern": ".*",
        "strimzisecrets.class": "io.strimzi.kafka.KubernetesSecretConfigProvider",
    }
    for name, kind in {"strimzifile": "File", "strimzidir": "Directory"}.items() if is_broker else ():
        keys |= {f"{name}.class": f"{_PROVIDERS}.{kind}ConfigProvider", f"{name}.param.allowed.paths": "/opt/kafka"}
    names = ",".join(key.removesuffix(".class") for key in keys if key.endswith(".class"))
    return {"config.providers": names} | {f"config.providers.{key}": value for key, value in keys.items()}


_METRICS = {
    None: {},
    "jmxPrometheusExporter": {"metric.reporters": "org.apache.kafka.common.metrics.JmxReporter"},
    "strimziMetricsReporter": {
        "prometheus.metrics.reporter.listener.enable": "true",
        "prometheus.metrics.reporter.listener": "http://:9404",
        "prometheus.metrics.reporter.allowlist": "kafka_server_.*,kafka_controller_.*",
        "metric.reporters": f"{_REPORTERS}.ServerKafkaMetricsReporter",
        "kafka.metrics.reporters": f"{_REPORTERS}.ServerYammerMetricsReporter",
    },
}


def server_config(spec: Spec, node: int) -> dict[str, str]:
    """Returns the keys of `server.config`. The cluster has racks and ACLs, and its anonymous user is a super user."""
    is_broker = "broker" in spec.roles[node]
    voters = [f"{at}@{_address(at, CONTROLLERS)}" for at, roles in enumerate(spec.roles) if "controller" in roles]
    dirs = [f"/var/lib/kafka/data-{volume}/kafka-log{node}" for volume in range(spec.volumes)]
    keys = {
        "node.id": str(node),
        "process.roles": spec.roles[node],
        "controller.listener.names": f"CONTROLPLANE-{CONTROLLERS}",
        "controller.quorum.voters": ",".join(voters),
        "metadata.log.dir": dirs[spec.metadata_volume],
        "log.dirs": ",".join(dirs),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:CN=s-kafka,O=Ottla;User:CN=cluster-operator,O=Ottla;User:ANONYMOUS",
        "min.insync.replicas": "1",
    }
    rack = {"broker.rack": "${strimzidir:/opt/kafka/init:rack.id}"} if is_broker else {}
    return keys | rack | _listeners(spec, node) | _METRICS[spec.metrics] | _providers(is_broker) | spec.config


def log4j2(spec: Spec) -> dict[str, str]:
    """Returns the keys of `log4j2.properties`."""
    keys = {"appender.console.type": "Console", "rootLogger.level": "INFO", "monitorInterval": "30"}
    return (
        keys | {"logger.requests.name": "kafka.network.RequestChannel$", "logger.requests.level": "WARN"} | spec.loggers
    )
