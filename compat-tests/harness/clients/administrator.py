"""An admin client with default settings in a separate process.

`Administrator` is the handle for tests. Each client has a program: this module, java/client/Administrator.java and
go/administrator.go.

- The arguments are topics separated by commas, `bootstrap.servers=...` and `administrator=CLIENT`.
- Each line of the standard input is a command. `describe` reads the configs of all the topics, and `revoke` deletes the
  ACLs of the first one. The program ends with its input.
- The program answers each command with one line, which is `ok` or the client's error.
"""

import sys

from confluent_kafka import KafkaException, admin

from harness.clients.member import start_program


class Administrator:
    """A running program. Use: `with Administrator(...) as administrator:`."""

    def __init__(self, bootstrap: str, topics: list[str], client: str):
        arguments = [",".join(topics), f"bootstrap.servers={bootstrap}", f"administrator={client}"]
        self._process = start_program(client, "Administrator", __name__, arguments)

    def __enter__(self) -> Administrator:
        return self

    def __exit__(self, *_) -> None:
        self._process.kill()
        self._process.wait()

    def send(self, command: str) -> None:
        """Starts a command."""
        print(command, file=self._process.stdin, flush=True)

    def answer(self) -> str:
        """Waits for the response to the oldest command."""
        return self._process.stdout.readline().strip()


def _describe(client: admin.AdminClient, topics: list[str]) -> dict:
    return client.describe_configs([admin.ConfigResource(admin.ResourceType.TOPIC, name) for name in topics])


def _revoke(client: admin.AdminClient, topics: list[str]) -> dict:
    resource = (admin.ResourceType.TOPIC, topics[0], admin.ResourcePatternType.LITERAL)
    any_entry = (None, None, admin.AclOperation.ANY, admin.AclPermissionType.ANY)
    return client.delete_acls([admin.AclBindingFilter(*resource, *any_entry)])


def _administer(topics: list[str], bootstrap: str) -> None:
    client = admin.AdminClient({"bootstrap.servers": bootstrap})
    for command in sys.stdin:
        try:
            for future in {"describe": _describe, "revoke": _revoke}[command.strip()](client, topics).values():
                future.result()
            print("ok", flush=True)
        except KafkaException as failure:
            print(failure.args[0].name(), flush=True)


if __name__ == "__main__":
    _administer(sys.argv[1].split(","), sys.argv[2].removeprefix("bootstrap.servers="))
