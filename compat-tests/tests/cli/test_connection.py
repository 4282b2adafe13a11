"""How commands find a cluster: options, variables, files and profiles, and the errors for wrong ones."""

import socket
import stat
import subprocess

import pytest

from harness import settings
from harness.cli import Ottla
from harness.clients import rdkafka
from harness.nodes import sasl
from harness.nodes.certificates import CA, key_store
from harness.ports import free_port

pytestmark = pytest.mark.xdist_group("cli-connection")

#: JAAS and properties files need to escape these characters.
PASSWORD = 'a "b\\c; #d=é'


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with the listeners PLAINTEXT, SASL (`secure_bootstrap`), and SASL with TLS (`tls_bootstrap`)."""
    directory = tmp_path_factory.mktemp("cli-connection")
    broker = sasl.SaslBroker(directory / "broker")
    broker.ca, broker.tls_bootstrap = CA(directory / "ca"), f"127.0.0.1:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",TLS://{broker.tls_bootstrap}"
    broker.properties["listener.security.protocol.map"] += ",TLS:SASL_SSL"
    broker.properties |= sasl.listener("TLS", (broker.user, broker.password), {broker.user: broker.password})
    broker.properties |= key_store(broker.ca.issue("server"))
    broker.write_config()
    broker.start()
    sasl.add_scram(rdkafka.admin(broker.bootstrap), "ann", PASSWORD)
    rdkafka.create_topic(broker.bootstrap, "marker")
    yield broker
    broker.kill()


@pytest.fixture
def ottla() -> Ottla:
    """The command line without an address."""
    return Ottla(None)


def reaches(ottla: Ottla, *args, **options) -> bool:
    return "marker" in [topic["topic"] for topic in ottla.json("topic", "list", *args, **options)]


def create_profile(ottla: Ottla, secured, name: str = "prod"):
    options = ("-b", secured.tls_bootstrap, "--tls-ca", secured.ca.certificate, "--user", "ann", "--password-stdin")
    ottla.run("profile", "create", name, *options, input=f"{PASSWORD}\n")
    return ottla.home / f".config/ottla/profiles/{name}.properties"


def test_prefers_options_then_variables_then_the_file_then_the_profile(ottla, tmp_path):
    option, variable, file, profile = (f"127.0.0.1:{free_port()}" for _ in range(4))
    ottla.run("profile", "create", "p", "-b", profile)
    ottla.run("profile", "use", "p")
    config = tmp_path / "client.properties"
    config.write_text(f"bootstrap.servers={file}\n")
    env = {"OTTLA_BOOTSTRAP_SERVER": variable}
    assert option in ottla.error("topic", "list", "-b", option, "--command-config", config, env=env)
    assert variable in ottla.error("topic", "list", "--command-config", config, env=env)
    assert file in ottla.error("topic", "list", "--command-config", config)
    error = ottla.error("topic", "list")
    assert profile in error and "the profile p" in error


def test_suggests_a_local_broker_when_the_default_address_is_closed(ottla):
    with socket.socket() as probe:
        if probe.connect_ex(("localhost", 9092)) == 0:
            pytest.skip("not applicable: a program listens on port 9092")
    for command in (("topic", "list"), ("group", "list"), ("topic", "consume", "a"), ("cluster", "status")):
        error = ottla.error(*command)
        assert "localhost:9092" in error and "`ottla dev`" in error


def test_names_the_remedy_when_an_address_or_an_option_is_wrong(ottla):
    assert "HOST:PORT" in ottla.error("topic", "list", "-b", "localhost")
    assert "Check the address" in ottla.json("topic", "list", "-b", f"127.0.0.1:{free_port()}", code=1)["error"]
    assert "--bootstrap-server" in ottla.error("topic", "list", "--bootstrap-sever", "a:1", code=2)
    assert "--password" in ottla.error("topic", "list", "--password", "secret", code=2)
    assert "true or false" in ottla.error("topic", "list", env={"OTTLA_TLS": "maybe"})
    assert "PLAIN" in ottla.error("topic", "list", "--user", "a", "--sasl-mechanism", "MD5")
    assert "OTTLA_PASSWORD" in ottla.error("topic", "list", "--user", "a")


@pytest.mark.long
def test_gives_up_when_an_address_never_answers(ottla):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert "Check the address" in ottla.error("topic", "list", "-b", f"127.0.0.1:{silent.getsockname()[1]}")
    assert "Check the address" in ottla.error("topic", "list", "-b", "nowhere.invalid:9092")


def test_authenticates_with_each_source_of_a_password(ottla, secured):
    address = ("-b", secured.secure_bootstrap)
    assert reaches(ottla, *address, "--user", "ann", "--password-stdin", input=f"{PASSWORD}\n")
    assert reaches(
        ottla, *address, "--user", "ann", "--sasl-mechanism", "scram-sha-256", env={"OTTLA_PASSWORD": PASSWORD}
    )
    variables = {
        "OTTLA_BOOTSTRAP_SERVER": secured.tls_bootstrap,
        "OTTLA_TLS_CA": str(secured.ca.certificate),
        "OTTLA_USER": secured.user,
        "OTTLA_PASSWORD": secured.password,
        "OTTLA_SASL_MECHANISM": "PLAIN",
    }
    assert reaches(ottla, env=variables)
    code, shown = ottla.on_terminal("topic", "list", *address, "--user", "ann", answers=[("Password of ann", PASSWORD)])
    assert code == 0 and "marker" in shown and PASSWORD not in shown


def test_names_the_remedy_when_the_security_settings_are_wrong(ottla, secured):
    def error(address: str, *args: str, password: str = PASSWORD) -> str:
        return ottla.error("topic", "list", "-b", address, *args, env={"OTTLA_PASSWORD": password})

    wrong = error(secured.secure_bootstrap, "--user", "ann", password="hunter2")
    assert "authentication" in wrong and "OTTLA_PASSWORD" in wrong and "hunter2" not in wrong
    assert "--user" in error(secured.secure_bootstrap)
    assert "add --tls" in error(secured.tls_bootstrap)
    assert "add --tls" in error(secured.tls_bootstrap, "--user", "ann")
    assert "--tls-ca" in error(secured.tls_bootstrap, "--user", "ann", "--tls")
    assert "add --user" in error(secured.tls_bootstrap, "--tls-ca", secured.ca.certificate)


def test_stores_a_private_profile_and_hides_its_secrets(ottla, secured):
    file = create_profile(ottla, secured)
    assert [stat.S_IMODE(path.stat().st_mode) for path in (file, file.parent)] == [0o600, 0o700]
    assert reaches(ottla, "--profile", "prod") and reaches(ottla, env={"OTTLA_PROFILE": "prod"})
    ottla.run("profile", "use", "prod")
    assert reaches(ottla)
    listed = {"profile": "prod", "selected": True, "bootstrap_servers": secured.tls_bootstrap, "user": "ann"}
    assert ottla.json("profile", "list") == [listed]
    assert ottla.json("profile", "show")["configs"]["sasl.jaas.config"] == "[hidden]"
    shown = ottla.run("profile", "show", "prod").stdout
    assert "security.protocol=SASL_SSL" in shown and "#d=" not in shown
    assert "already exists" in ottla.error("profile", "create", "prod")
    assert "Did you mean prod?" in ottla.error("topic", "list", "--profile", "prd")
    assert "not a name" in ottla.error("profile", "create", "../x")

    file.chmod(0o640)
    assert f"chmod 600 {file}" in ottla.error("topic", "list")
    assert "--yes" in ottla.error("profile", "delete", "prod")
    ottla.run("profile", "delete", "prod", "--yes")
    assert ottla.json("profile", "list") == [] and "no profile is selected" in ottla.error("profile", "show")


def test_accepts_a_readable_profile_without_secrets_below_xdg_config_home(ottla, secured, tmp_path):
    env = {"XDG_CONFIG_HOME": str(tmp_path)}
    config = tmp_path / "client.properties"
    config.write_text(f"bootstrap.servers={secured.bootstrap}\n")
    ottla.run("profile", "create", "open", "--command-config", config, env=env)
    (tmp_path / "ottla/profiles/open.properties").chmod(0o644)
    assert reaches(ottla, "--profile", "open", env=env)


def test_keeps_the_credentials_of_a_profile_from_other_clusters(ottla, secured):
    ottla.run("profile", "create", "prod", "-b", "127.0.0.1:1", "--user", "ann", env={"OTTLA_PASSWORD": PASSWORD})
    ottla.run("profile", "use", "prod")
    other = secured.secure_bootstrap
    # The listener would accept the profile's credentials, so each failure shows that they were not sent.
    assert reaches(ottla, "--profile", "prod", "-b", other)
    assert "--user" in ottla.error("topic", "list", "-b", other)
    assert "--user" in ottla.error("topic", "list", "-b", other, env={"OTTLA_PROFILE": "prod"})
    assert "--user" in ottla.error("topic", "list", env={"OTTLA_BOOTSTRAP_SERVER": other})
    assert "Remove one" in ottla.error("topic", "list", "--profile", "prod", env={"OTTLA_BOOTSTRAP_SERVER": other})
    assert "needs a password" in ottla.error("topic", "list", "--user", "bob")


def test_keeps_the_credentials_of_a_profile_from_other_registries(ottla):
    def request(*args: str) -> bytes:
        with socket.create_server(("127.0.0.1", 0)) as registry:
            registry.settimeout(settings.PATIENCE)
            url = f"http://127.0.0.1:{registry.getsockname()[1]}"
            command = ottla.command("schema", "list", "--registry", url, *args)
            with subprocess.Popen(command, env=ottla.env) as process, registry.accept()[0] as connection:
                received = connection.recv(4096)
                process.kill()
        return received.lower()

    ottla.run("profile", "create", "prod", "-b", "127.0.0.1:1", "--user", "ann", env={"OTTLA_PASSWORD": PASSWORD})
    ottla.run("profile", "use", "prod")
    assert b"authorization" in request("--profile", "prod")
    assert b"authorization" not in request()
    # With TLS for the brokers, the password must not travel over plain HTTP.
    assert b"authorization" not in request("--profile", "prod", "--tls")


def test_hides_a_url_of_a_profile_when_it_has_a_query(ottla, tmp_path):
    config = tmp_path / "client.properties"
    config.write_text("sasl.oauthbearer.token.endpoint.url=https://idp.example/token?signature=hunter2\n")
    ottla.run("profile", "create", "oauth", "--command-config", config)
    assert "endpoint.url=[hidden]\n" in ottla.run("profile", "show", "oauth").stdout


def test_kafkas_tools_ignore_profiles_and_variables(ottla, secured):
    create_profile(ottla, secured)
    ottla.run("profile", "use", "prod")
    env = {"OTTLA_USER": "ann", "OTTLA_PASSWORD": "wrong", "OTTLA_TLS": "true", "OTTLA_PROFILE": "prod"}
    assert "marker" in ottla.run("kafka-topics", "--bootstrap-server", secured.bootstrap, "--list", env=env).stdout
    if settings.TARGET == "ottla":
        ottla.run("kafka-cluster-mirrors", "--bootstrap-server", secured.bootstrap, "--list", env=env)


@pytest.mark.long
def test_kafkas_own_tool_reads_a_profile(ottla, secured):
    file = create_profile(ottla, secured)
    tool = [settings.ROOT / "kafka/run-class", settings.KAFKA_TOOLS_VERSION, "org.apache.kafka.tools.TopicCommand"]
    options = ["--bootstrap-server", secured.tls_bootstrap, "--command-config", file, "--list"]
    assert "marker" in subprocess.check_output([*tool, *options], text=True, timeout=settings.PATIENCE)
