"""Real clients with the same credentials. Each can write and read a topic, or report why it cannot connect."""

import json
import logging
import os
import re
import subprocess
import tempfile
import time
from dataclasses import dataclass
from logging.handlers import BufferingHandler
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaTimeoutError
from kafka.net.sasl.oauth import AbstractTokenProvider

from harness import settings
from harness.clients import rdkafka
from harness.clients.jvm import Jvm, Outcome
from harness.nodes import certificates, sasl
from harness.nodes.certificates import CA, Certificate
from harness.nodes.identity import PACKAGE
from harness.nodes.kerberos import REALM, Kdc
from harness.waiting import until

TOOLS = "org.apache.kafka.tools."


@dataclass(frozen=True)
class Credentials:
    """The credentials of a client. It uses SASL if it has a mechanism, and TLS if it has a CA."""

    mechanism: str = ""
    user: str = ""
    #: A password, the HMAC of a delegation token, or a token for OAUTHBEARER.
    secret: str = ""
    #: True if `user` is the id of a delegation token.
    delegated: bool = False
    #: The Kerberos server that knows `user`, and the service for which the client requests a ticket.
    kdc: Kdc | None = None
    service: str = "kafka"
    ca: CA | None = None
    certificate: Certificate | None = None

    @property
    def protocol(self) -> str:
        """Returns the value of security.protocol."""
        return ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")


@dataclass
class RealClient:
    """A client of one listener. Only Java needs `jvm`, which has Kafka's tools."""

    bootstrap: str
    credentials: Credentials = Credentials()
    jvm: Jvm | None = None

    def exchange(self, topic: str) -> None:
        """Writes to an empty topic with one partition, and reads it again."""
        raise NotImplementedError

    def refusal(self) -> str:
        """Returns the client's authentication errors. Fails if the broker accepts the client."""
        raise NotImplementedError


class Librdkafka(RealClient):
    """confluent-kafka, whose librdkafka is built without GSSAPI."""

    def config(self) -> dict:
        credentials = self.credentials
        tls = certificates.librdkafka(credentials.ca, credentials.certificate) if credentials.ca else {}
        own = (
            sasl.librdkafka(credentials.mechanism, credentials.user, credentials.secret)
            if credentials.mechanism
            else {}
        )
        if credentials.mechanism == "OAUTHBEARER":
            own = {
                "sasl.mechanism": credentials.mechanism,
                "oauth_cb": lambda _: (credentials.secret, time.time() + 3600),
            }
        if credentials.kdc:
            own = {
                "sasl.mechanism": credentials.mechanism,
                "sasl.kerberos.service.name": credentials.service,
                "sasl.kerberos.keytab": credentials.kdc.keytab(credentials.user),
                "sasl.kerberos.principal": f"{credentials.user}@{REALM}",
            }
        return {
            "bootstrap.servers": self.bootstrap,
            **rdkafka.QUICK,
            **tls,
            **own,
            "security.protocol": credentials.protocol,
        }

    def exchange(self, topic: str) -> None:
        producer, reports = Producer(self.config()), rdkafka.Deliveries()
        producer.produce(topic, b"value", partition=0, on_delivery=reports)
        reports.wait(producer)
        consumer = Consumer(
            self.config() | {"group.id": topic, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10}
        )
        consumer.subscribe([topic])
        assert consumer.poll(settings.PATIENCE).value() == b"value"
        consumer.close()

    def refusal(self) -> str:
        errors = []
        client = Producer(self.config() | {"error_cb": errors.append})

        def is_refusal(error: KafkaError) -> bool:
            return error.code() == KafkaError._AUTHENTICATION if self.credentials.mechanism else "SSL" in error.str()

        def texts() -> str:
            client.poll(0.05)
            return "\n".join(error.str() for error in errors if is_refusal(error))

        return until("an error about the login", texts)


class Kcat(Librdkafka):
    """kcat with the system's librdkafka, which has GSSAPI."""

    def run(self, *arguments: str, stdin: str = "") -> Outcome:
        options = [part for key, value in self.config().items() for part in ("-X", f"{key}={value}")]
        environment = self.credentials.kdc.environment if self.credentials.kdc else {}
        return _run(["kcat", "-m", str(settings.PATIENCE), *options, *arguments], environment, stdin)

    def exchange(self, topic: str) -> None:
        self.run("-P", "-t", topic, "-p", "0", stdin="value\n").ok()
        assert self.run("-C", "-t", topic, "-c", "1").ok().out == "value\n"

    def refusal(self) -> str:
        return _failure(self.run("-P", "-t", "refused", stdin="value\n"))


class Java(RealClient):
    """Kafka's tools. For OAUTHBEARER, the JVM must be allowed to read the URL of `token_file`."""

    @staticmethod
    def token_file(directory: Path) -> Path:
        """Returns the file for tokens in the directory of a JVM."""
        return directory / "token"

    def config(self) -> dict[str, str]:
        credentials, config = self.credentials, {"security.protocol": self.credentials.protocol}
        config |= certificates.trust_store(credentials.ca) if credentials.ca else {}
        config |= certificates.key_store(credentials.certificate) if credentials.certificate else {}
        if not credentials.mechanism:
            return config
        module = sasl.module(credentials.mechanism, credentials.user, credentials.secret)
        if credentials.delegated:
            module = module.replace(";", ' tokenauth="true";')
        if credentials.kdc:
            module = credentials.kdc.module(credentials.user, credentials.kdc.keytab(credentials.user))
            config["sasl.kerberos.service.name"] = credentials.service
        if credentials.mechanism == "OAUTHBEARER":
            file = self.token_file(self.jvm.errors.parent)
            file.write_text(credentials.secret)
            config["sasl.oauthbearer.token.endpoint.url"] = file.as_uri()
            config["sasl.login.callback.handler.class"] = f"{PACKAGE}.OAuthBearerLoginCallbackHandler"
        return config | {"sasl.mechanism": credentials.mechanism, "sasl.jaas.config": module}

    def run(self, tool: str, *arguments: str, stdin: str = "") -> Outcome:
        """Runs a tool with the credentials."""
        with tempfile.NamedTemporaryFile("w") as file:
            file.write("".join(f"{key}={value}\n" for key, value in self.config().items()))
            file.flush()
            return self.jvm.run(
                TOOLS + tool,
                "--bootstrap-server",
                self.bootstrap,
                "--command-config",
                file.name,
                *arguments,
                stdin=stdin,
            )

    def exchange(self, topic: str) -> None:
        self.run("ConsoleProducer", "--topic", topic, stdin="value\n").ok()
        first = [
            "--partition",
            "0",
            "--offset",
            "0",
            "--max-messages",
            "1",
            "--command-property",
            "fetch.max.wait.ms=10",
        ]
        assert self.run("consumer.ConsoleConsumer", "--topic", topic, *first).ok().out == "value\n"

    def refusal(self) -> str:
        return _failure(self.run("TopicCommand", "--list"))


class KafkaPython(RealClient):
    """kafka-python. For GSSAPI, the environment of this process must name the Kerberos server and the user's keys."""

    def config(self) -> dict:
        credentials = self.credentials

        class Token(AbstractTokenProvider):
            def token(self) -> str:
                return credentials.secret

        config = {"bootstrap_servers": self.bootstrap, "security_protocol": credentials.protocol}
        if credentials.ca:
            config["ssl_cafile"] = str(credentials.ca.certificate)
        if credentials.certificate:
            config |= {
                "ssl_certfile": str(credentials.certificate.certificate),
                "ssl_keyfile": str(credentials.certificate.key),
            }
        if credentials.mechanism:
            config |= {
                "sasl_mechanism": credentials.mechanism,
                "sasl_plain_username": credentials.user,
                "sasl_plain_password": credentials.secret,
                "sasl_oauth_token_provider": Token(),
                "sasl_kerberos_service_name": credentials.service,
                "sasl_kerberos_domain_name": "localhost",
            }
        return config

    def exchange(self, topic: str) -> None:
        producer = KafkaProducer(**self.config())
        assert producer.send(topic, b"value").get(settings.PATIENCE).offset == 0
        producer.close()
        consumer = KafkaConsumer(topic, **self.config(), auto_offset_reset="earliest", fetch_max_wait_ms=10)
        records = until("a record", lambda: [r for batch in consumer.poll(500).values() for r in batch])
        assert records[0].value == b"value"
        consumer.close()

    def refusal(self) -> str:
        """The client only logs an authentication failure and retries until its timeout, so the timeout starts short and
        grows."""
        logger, log, timeout = logging.getLogger("kafka.net.manager"), BufferingHandler(10_000), 150

        def texts() -> str:
            nonlocal timeout
            timeout *= 2
            try:
                KafkaProducer(**self.config(), bootstrap_timeout_ms=timeout).close()
            except KafkaTimeoutError:
                lines = [record.getMessage() for record in log.buffer]
                return "\n".join(
                    line
                    for line in lines
                    if line.startswith("Bootstrap connection") and not re.search("(?i)timed? ?out", line)
                )
            raise AssertionError("the broker accepted the client")

        logger.addHandler(log)
        try:
            return until("an error about the login", texts)
        finally:
            logger.removeHandler(log)


class Kafkajs(RealClient):
    """kafkajs, with the scenarios of node/kafkajs.js."""

    def run(self, scenario: str, *arguments: str) -> Outcome:
        """Runs a scenario. The arguments are its topic and its group."""
        credentials = self.credentials
        environment = {
            "NODE_PATH": str(settings.CACHE / "node" / "node_modules"),
            "KAFKAJS_NO_PARTITIONER_WARNING": "1",
            "NODE_NO_WARNINGS": "1",
        }
        if credentials.ca:
            own = (
                {"cert": credentials.certificate.certificate, "key": credentials.certificate.key}
                if credentials.certificate
                else {}
            )
            files = {"ca": credentials.ca.certificate, **own}
            environment["KAFKAJS_SSL"] = json.dumps({key: path.read_text() for key, path in files.items()})
        if credentials.mechanism:
            own = (
                {"token": credentials.secret}
                if credentials.mechanism == "OAUTHBEARER"
                else {"username": credentials.user, "password": credentials.secret}
            )
            environment["KAFKAJS_SASL"] = json.dumps({"mechanism": credentials.mechanism.lower(), **own})
        return _run(
            ["node", str(settings.ROOT / "node" / "kafkajs.js"), scenario, self.bootstrap, *arguments], environment
        )

    def exchange(self, topic: str) -> None:
        self.run("data", topic, topic).ok()

    def refusal(self) -> str:
        return _failure(self.run("connect"))


def _run(command: list[str], environment: dict[str, str], stdin: str = "") -> Outcome:
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, env=os.environ | environment, timeout=150
    )
    return Outcome(done.returncode, done.stdout, done.stderr)


def _failure(outcome: Outcome) -> str:
    assert outcome.status != 0, "the broker accepted the client"
    return outcome.out + outcome.err
