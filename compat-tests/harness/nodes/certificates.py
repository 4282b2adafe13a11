"""Keys and certificates for tests with TLS, made by openssl. Clients and brokers read the same PEM files."""

import subprocess
from pathlib import Path


class CA:
    """A certificate authority (CA) with its own directory.

    `keys` is the curve of all keys, or their number of bits for RSA. `signing` has openssl's options for signatures.
    """

    def __init__(
        self, directory: Path, name: str = "Test CA", keys: str | int = "P-256", signing: tuple[str, ...] = ()
    ):
        self.directory, self.keys, self.signing = Path(directory), keys, signing
        self.directory.mkdir(parents=True, exist_ok=True)
        self.certificate, self.key = self.directory / "ca.pem", self.directory / "ca.key"
        self._key(self.key)
        # Python's default context refuses a CA without a key usage.
        fields = ["-days", "3650", "-subj", f"/CN={name}", "-addext", "keyUsage=critical,keyCertSign,cRLSign"]
        self._openssl("req", "-new", "-x509", "-key", self.key, *fields, "-out", self.certificate)

    def issue(
        self,
        name: str,
        names: str = "IP:127.0.0.1,DNS:localhost",
        expired: bool = False,
        more: str = "",
        issuer: Certificate | None = None,
    ) -> Certificate:
        """Creates a certificate for `CN=name,O=Ottla` with these alternative names.

        `more` has further extensions, one in each line.
        `issuer` is an intermediate CA that signs instead of this one.
        """
        made = Certificate(
            self.directory / f"{name}.crt", self.directory / f"{name}.key", self.directory / f"{name}.pem"
        )
        request, extensions = self.directory / f"{name}.csr", self.directory / f"{name}.ext"
        extensions.write_text(f"subjectAltName={names}\n{more}\n")
        self._key(made.key)
        self._openssl("req", "-new", "-key", made.key, "-subj", f"/O=Ottla/CN={name}", "-out", request)
        if expired:
            self._expired(request, extensions, made.certificate)
        else:
            signer = issuer or self
            self._openssl(
                "x509",
                "-req",
                "-in",
                request,
                "-CA",
                signer.certificate,
                "-CAkey",
                signer.key,
                "-CAcreateserial",
                "-days",
                "3650",
                "-extfile",
                extensions,
                "-out",
                made.certificate,
                *self.signing,
            )
        if issuer:
            made.certificate.write_text(made.certificate.read_text() + issuer.certificate.read_text())
        made.store.write_text(made.key.read_text() + made.certificate.read_text() + self.certificate.read_text())
        return made

    def pkcs12(self, certificate: Certificate, password: str) -> Path:
        """Writes a key store in the format PKCS12, with the certificate and its key. Returns its path."""
        store = certificate.store.with_suffix(".p12")
        self._openssl("pkcs12", "-export", "-in", certificate.store, "-passout", f"pass:{password}", "-out", store)
        return store

    def jceks(self, certificate: Certificate, password: str) -> Path:
        """Writes a key store in Java's format JCEKS, with the certificate and its key. Returns its path."""
        store = certificate.store.with_suffix(".jceks")
        source = ["-srckeystore", str(self.pkcs12(certificate, password)), "-srcstorepass", password]
        target = ["-destkeystore", str(store), "-deststorepass", password, "-deststoretype", "JCEKS"]
        subprocess.run(["keytool", "-importkeystore", *source, *target], check=True, capture_output=True)
        return store

    def two_keys(self, password: str) -> Path:
        """Writes a key store in the format PKCS12, with an RSA key and an elliptic curve key. Returns its path."""
        store = self.directory / "two-keys.p12"
        for name, options in {"rsa": ["-keysize", "2048"], "ec": ["-groupname", "secp256r1"]}.items():
            command = [
                "keytool",
                "-genkeypair",
                "-alias",
                name,
                "-keyalg",
                name,
                *options,
                "-dname",
                f"CN={name}",
                "-storetype",
                "PKCS12",
            ]
            subprocess.run([*command, "-storepass", password, "-keystore", str(store)], check=True, capture_output=True)
        return store

    def revocation_list(self, hours: int) -> Path:
        """Writes an empty revocation list that expires after this time. Returns its path."""
        out = self.directory / f"{hours}-hours.crl"
        signer = ["-cert", self.certificate, "-keyfile", self.key]
        self._openssl("ca", "-gencrl", "-config", self._settings(), *signer, "-crlhours", hours, "-out", out)
        return out

    def _settings(self) -> Path:
        """Writes the files that `openssl ca` needs. Returns the path of its settings."""
        settings = self.directory / "ca.cnf"
        (self.directory / "index.txt").write_text("")
        (self.directory / "crlnumber").write_text("01\n")
        settings.write_text(
            f"[ca]\ndefault_ca=own\n[own]\nnew_certs_dir={self.directory}\ndatabase={self.directory}/index.txt\nrand_serial=yes\n"
            f"crlnumber={self.directory}/crlnumber\n"
            "default_md=sha256\npolicy=any\n[any]\ncommonName=supplied\norganizationName=optional\n"
        )
        return settings

    def _expired(self, request: Path, extensions: Path, out: Path) -> None:
        """Signs with `openssl ca`, the only command of OpenSSL 3.0 that takes dates."""
        dates = ["-startdate", "200101000000Z", "-enddate", "210101000000Z"]
        self._openssl(
            "ca",
            "-batch",
            "-notext",
            "-config",
            self._settings(),
            "-cert",
            self.certificate,
            "-keyfile",
            self.key,
            "-in",
            request,
            "-extfile",
            extensions,
            *dates,
            "-out",
            out,
        )

    def _key(self, path: Path) -> None:
        kind, option = ("RSA", "rsa_keygen_bits") if isinstance(self.keys, int) else ("EC", "ec_paramgen_curve")
        self._openssl("genpkey", "-algorithm", kind, "-pkeyopt", f"{option}:{self.keys}", "-out", path)

    @staticmethod
    def _openssl(*arguments) -> None:
        done = subprocess.run(["openssl", *map(str, arguments)], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr


class Certificate:
    """Files of a certificate, of its private key, and of both together with the CA's certificate."""

    def __init__(self, certificate: Path, key: Path, store: Path):
        self.certificate, self.key, self.store = certificate, key, store


def key_store(certificate: Certificate) -> dict[str, str]:
    """Returns the properties of Kafka's brokers and Java clients for their own certificate."""
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(certificate.store)}


def trust_store(ca: CA) -> dict[str, str]:
    """Returns the properties of Kafka's brokers and Java clients for the certificates that they trust."""
    return {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(ca.certificate)}


def librdkafka(ca: CA, certificate: Certificate | None = None) -> dict[str, str]:
    """Returns the properties of librdkafka."""
    own = (
        {"ssl.certificate.location": str(certificate.certificate), "ssl.key.location": str(certificate.key)}
        if certificate
        else {}
    )
    return {"security.protocol": "SSL", "ssl.ca.location": str(ca.certificate), **own}
