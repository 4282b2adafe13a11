"""A Kerberos server with its own realm, for GSSAPI."""

import os
import subprocess
from pathlib import Path

from harness.ports import free_port
from harness.waiting import until

REALM = "EXAMPLE.COM"
MODULE = "com.sun.security.auth.module.Krb5LoginModule"


class Kdc:
    """A running server. `options` has the system property for Java, and `environment` the variables for other
    programs."""

    def __init__(self, directory: Path):
        self.directory = Path(directory)
        port, config, profile = free_port(), self.directory / "krb5.conf", self.directory / "kdc.conf"
        config.write_text(
            f"[libdefaults]\ndefault_realm={REALM}\ndns_lookup_kdc=false\nudp_preference_limit=1\n"
            f"[realms]\n{REALM}={{\nkdc=127.0.0.1:{port}\n}}\n"
        )
        profile.write_text(
            f"[kdcdefaults]\nkdc_listen=127.0.0.1:{port}\nkdc_tcp_listen=127.0.0.1:{port}\n[realms]\n{REALM}={{\n"
            f"database_name={directory}/principal\nkey_stash_file={directory}/stash\n}}\n"
            f"[logging]\nkdc=FILE:{directory}/kdc.log\n"
        )
        self.options = f"-Djava.security.krb5.conf={config}"
        self.environment = {"KRB5_CONFIG": str(config), "KRB5CCNAME": f"FILE:{directory}/tickets"}
        self._environment = (
            os.environ
            | self.environment
            | {"KRB5_KDC_PROFILE": str(profile), "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin"}
        )
        self._run("kdb5_util", "create", "-s", "-r", REALM, "-P", "secret")
        self._process = subprocess.Popen(
            ["krb5kdc", "-n"], env=self._environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        log = self.directory / "kdc.log"
        until("the Kerberos server", lambda: log.exists() and "commencing operation" in log.read_text())

    def _run(self, *command: str) -> None:
        done = subprocess.run(command, env=self._environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def keytab(self, principal: str) -> Path:
        """Creates a principal if it is missing, and returns the file with its keys."""
        file = self.directory / f"{principal.replace('/', '-')}.keytab"
        if not file.exists():
            self._run("kadmin.local", "-r", REALM, "addprinc", "-randkey", principal)
            self._run("kadmin.local", "-r", REALM, "ktadd", "-k", str(file), principal)
        return file

    def module(self, principal: str, keytab: Path) -> str:
        """Returns a value of sasl.jaas.config for a principal."""
        return f'{MODULE} required useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}@{REALM}";'

    def listener(self, name: str) -> dict[str, str]:
        """Returns the properties of a listener with GSSAPI.
        Clients look for the name of the broker's address 127.0.0.1."""
        prefix, principal = f"listener.name.{name.lower()}", "kafka/localhost"
        return {
            f"{prefix}.sasl.enabled.mechanisms": "GSSAPI",
            f"{prefix}.gssapi.sasl.jaas.config": self.module(principal, self.keytab(principal)),
            "sasl.kerberos.service.name": "kafka",
        }

    def java(self, principal: str, keytab: Path) -> str:
        """Returns the properties of a Java client."""
        return (
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka\n"
            f"sasl.jaas.config={self.module(principal, keytab)}\n"
        )

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
