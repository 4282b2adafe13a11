"""Unusual certificates and key stores. Python's ssl sends any certificate, so the broker alone decides."""

import socket
import ssl

import pytest

from harness import settings
from harness.nodes.broker import Broker
from harness.nodes.certificates import CA, Certificate, key_store
from harness.ports import free_port
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("certificates")

IS_CA = "basicConstraints=critical,CA:TRUE"
POLICY = "certificatePolicies=critical,1.2.3.4"
PSS = ("-sigopt", "rsa_padding_mode:pss", "-sigopt")
#: The keys and signatures of each trusted CA.
CAS = {
    "usual": ("P-256", ()),
    "p256-sha512": ("P-256", ("-sha512",)),
    "p384-sha512": ("P-384", ("-sha512",)),
    "p521-sha256": ("P-521", ("-sha256",)),
    "p521-sha512": ("P-521", ("-sha512",)),
    "pss-longest-salt": (2048, (*PSS, "rsa_pss_saltlen:max")),
    "pss-default-salt": (2048, (*PSS, "rsa_pss_saltlen:20")),
}
#: The extensions of each certificate in a chain, from the highest intermediate CA down to the client.
ACCEPTED = {
    "ca": [IS_CA],
    "ca-at-end-of-path": [f"{IS_CA},pathlen:0", IS_CA],
    "critical-policy": [POLICY],
    "critical-policy-of-issuer": [f"{IS_CA}\n{POLICY}", POLICY],
    "any-usage": ["extendedKeyUsage=anyExtendedKeyUsage"],
    "issuer-for-servers": [f"{IS_CA}\nextendedKeyUsage=serverAuth", ""],
    "all-usages": [
        f"{IS_CA}\nkeyUsage=keyCertSign",
        "keyUsage=digitalSignature\nextendedKeyUsage=clientAuth\nnsCertType=client",
    ],
}
REFUSED = {
    "only-encipherment": ["keyUsage=keyEncipherment"],
    "only-servers": ["extendedKeyUsage=serverAuth"],
    "netscape-server": ["nsCertType=server"],
    "issuer-may-not-sign": [f"{IS_CA}\nkeyUsage=digitalSignature", ""],
    "issuer-is-no-ca": ["basicConstraints=CA:FALSE", IS_CA],
    "ca-only-signs-certificates": [f"{IS_CA}\nkeyUsage=keyCertSign"],
    "path-too-long": [f"{IS_CA},pathlen:0", IS_CA, IS_CA],
    "name-not-permitted": [f"{IS_CA}\nnameConstraints=critical,permitted;DNS:example.com", IS_CA],
    "critical-policy-with-qualifier": [
        "certificatePolicies=critical,@policy\n[policy]\npolicyIdentifier=1.2.3.4\nCPS=http://example.com"
    ],
    "unknown-critical-extension": [f"{POLICY}\n1.2.3.4=critical,ASN1:NULL"],
}
#: MUTUAL requires client certificates. The others have unusual key stores.
LISTENERS = ["MUTUAL", "CA", "LARGECURVE", "JCEKS"]
#: ApiVersions of version 0, with the correlation id 7.
REQUEST = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff"

versions = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])


class Secure:
    """A broker that trusts all of CAS."""

    def __init__(self, directory):
        self.cas = {name: CA(directory / name, name, *kind) for name, kind in CAS.items()}
        self.trusted = directory / "trusted.pem"
        self.trusted.write_text("".join(one.certificate.read_text() for one in self.cas.values()))
        self.ports = {name: free_port() for name in LISTENERS}
        usual = self.cas["usual"]
        server = usual.issue("server")
        addresses = ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items())
        protocols = ",".join(f"{name}:SSL" for name in LISTENERS)
        own = lambda name, properties: {f"listener.name.{name}.{key}": value for key, value in properties.items()}
        broker = Broker(directory / "broker")
        broker.properties |= {
            "listeners": f"{broker.properties['listeners']},{addresses}",
            "advertised.listeners": f"{broker.properties['advertised.listeners']},{addresses}",
            "listener.security.protocol.map": f"{broker.properties['listener.security.protocol.map']},{protocols}",
            **key_store(server),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.trusted),
            "listener.name.mutual.ssl.client.auth": "required",
            **own("ca", key_store(usual.issue("unusual-server", more=f"{IS_CA}\n{POLICY}"))),
            **own("largecurve", key_store(self.cas["p521-sha512"].issue("server"))),
            **own(
                "jceks",
                {
                    "ssl.keystore.type": "JCEKS",
                    "ssl.keystore.location": str(usual.jceks(server, "secret")),
                    "ssl.keystore.password": "secret",
                },
            ),
        }
        broker.write_config()
        self.broker = broker.start()

    def chain(self, name: str, extensions: list[str]) -> Certificate:
        """Returns the last certificate of a new chain."""
        last = None
        for depth, more in enumerate(extensions):
            last = self.cas["usual"].issue(f"{name}-{depth}", more=more, issuer=last)
        return last

    def ask(self, listener: str, version: ssl.TLSVersion, certificate: Certificate | None = None) -> None:
        """Sends a request and reads the start of its response. Raises OSError if the broker refuses."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = context.maximum_version = version
        context.load_verify_locations(self.trusted)
        if certificate:
            context.load_cert_chain(certificate.certificate, certificate.key)
        with socket.create_connection(("127.0.0.1", self.ports[listener]), timeout=settings.PATIENCE) as plain:
            with context.wrap_socket(plain, server_hostname="localhost") as client, client.makefile("rb") as reader:
                client.sendall(REQUEST)
                if reader.read(8)[4:] != REQUEST[8:12]:
                    raise ConnectionError("no response")

    def assert_refuses(self, version: ssl.TLSVersion, certificate: Certificate) -> None:
        """A client gets an alert or only a closed connection, so the broker's log must confirm the refusal."""
        failures = lambda: self.broker.log.count("(SSL handshake failed)")
        before = failures()
        with pytest.raises((ssl.SSLError, ConnectionError)):
            self.ask("MUTUAL", version, certificate)
        until("the refusal in the log", lambda: failures() > before)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    made = Secure(tmp_path_factory.mktemp("certificates"))
    yield made
    alive, log = made.broker.alive(), made.broker.log
    made.broker.kill()
    assert alive and "panicked at" not in log, made.broker.tail()


@versions
@pytest.mark.parametrize("case", ACCEPTED)
def test_accepts_client_with_unusual_extensions(secure, version, case):
    secure.ask("MUTUAL", version, secure.chain(case, ACCEPTED[case]))


@versions
@pytest.mark.parametrize("case", REFUSED)
def test_refuses_client_when_an_extension_forbids_it(secure, version, case):
    secure.assert_refuses(version, secure.chain(case, REFUSED[case]))


@versions
@pytest.mark.parametrize("kind", CAS)
def test_accepts_signature_only_of_the_true_ca(secure, tmp_path, version, kind):
    secure.ask("MUTUAL", version, secure.cas[kind].issue("client"))
    impostor = CA(tmp_path, kind, *CAS[kind])
    secure.assert_refuses(version, impostor.issue("client", more=IS_CA))


@versions
@pytest.mark.parametrize("listener", LISTENERS[1:])
def test_serves_with_unusual_key_store(secure, version, listener):
    secure.ask(listener, version)
