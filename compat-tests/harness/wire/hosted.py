"""A stand-in for a hosted service: a proxy that adds TLS and SASL to a broker, and hides or changes its APIs."""

import base64
import hashlib
import hmac
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import parse_qsl, quote, urlsplit

from harness.ports import free_port
from harness.wire.connection import Request
from harness.wire.encoding import Reader, Writer, frame  # noqa: TID251
from harness.wire.relay import _ask, _receive
from harness.wire.schema import api_names, messages

SASL_AUTHENTICATION_FAILED = 58


class HostedService:
    """Create it before the broker starts. The broker's own listener stays available to the test."""

    def __init__(self, broker, tls: ssl.SSLContext | None = None):
        self._listener, self._tls = socket.create_server(("127.0.0.1", free_port())), tls
        self.bootstrap = f"localhost:{self._listener.getsockname()[1]}"
        self._target = (broker.host, free_port())
        #: The highest advertised version by API. None hides the API.
        self.versions: dict[str, int | None] = {}
        #: Changes the decoded responses of an API.
        self.changes: dict[str, Callable[[dict], object]] = {}
        #: Decides about the first SASL message, given the mechanism.
        self.accepts: Callable[[str, bytes], bool] = lambda mechanism, message: False
        #: The first SASL message of each connection.
        self.sasl_messages: list[bytes] = []
        #: The common name of each client certificate.
        self.certificates: list[str] = []
        broker.properties["listeners"] += f",HOSTED://{broker.host}:{self._target[1]}"
        broker.properties["advertised.listeners"] += f",HOSTED://{self.bootstrap}"
        broker.properties["listener.security.protocol.map"] += ",HOSTED:PLAINTEXT"
        broker.write_config()
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self._target) as broker:
            if self._tls:
                client = self._tls.wrap_socket(client, server_side=True)
                subject = (client.getpeercert() or {}).get("subject", ())
                self.certificates += [value for [(name, value)] in subject if name == "commonName"]
            session = {}
            with client:
                while (request := _receive(client)) is not None:
                    client.sendall(frame(self._answer(broker, request, session)))

    def _answer(self, broker: socket.socket, request: bytes, session: dict) -> bytes:
        reader = Reader(request)
        api, version, correlation, _ = api_names()[reader.i16()], reader.i16(), reader.i32(), reader.string()
        asked, answered = messages(api)
        if version in asked.flexible:
            reader.tags()
        if api == "SaslHandshake":
            session |= asked.decode(version, reader)
            response = {"Mechanisms": [session["Mechanism"]]}
        elif api == "SaslAuthenticate":
            self.sasl_messages.append(message := asked.decode(version, reader)["AuthBytes"])
            is_accepted = self.accepts(session["Mechanism"], message)
            response = {"ErrorCode": 0 if is_accepted else SASL_AUTHENTICATION_FAILED, "ErrorMessage": "Access denied"}
        elif change := self._limit_versions if api == "ApiVersions" else self.changes.get(api):
            change(response := Request(api, version).response(_ask(broker, request), correlation))
        else:
            return _ask(broker, request)
        header = Writer().i32(correlation)
        has_tags = version in answered.flexible and api != "ApiVersions"
        return (header.tags() if has_tags else header).data + answered.encode(version, response)

    def _limit_versions(self, response: dict) -> None:
        limits = {messages(api)[0].key: limit for api, limit in self.versions.items()}
        limited = [it | {"MaxVersion": limits.get(it["ApiKey"], it["MaxVersion"])} for it in response["ApiKeys"]]
        response["ApiKeys"] = [it for it in limited if it["MaxVersion"] is not None]


def signed_parameters(message: bytes, secret: str, region: str) -> dict[str, str] | None:
    """Returns the query of the MSK token in an OAUTHBEARER message, or None if its signature is wrong."""
    token = message.split(b"auth=Bearer ")[1].split(b"\1")[0]
    url = urlsplit(base64.urlsafe_b64decode(token + b"==").decode())
    query = dict(parse_qsl(url.query))
    signed = sorted(pair for pair in query.items() if pair[0] not in ("X-Amz-Signature", "User-Agent"))
    digest = lambda text: hashlib.sha256(text.encode()).hexdigest()
    canonical = "&".join(f"{name}={quote(value, safe='')}" for name, value in signed)
    request = f"GET\n/\n{canonical}\nhost:kafka.{region}.amazonaws.com\n\nhost\n{digest('')}"
    scope = [query["X-Amz-Date"][:8], region, "kafka-cluster", "aws4_request"]
    key = f"AWS4{secret}".encode()
    for part in [*scope, f"AWS4-HMAC-SHA256\n{query['X-Amz-Date']}\n{'/'.join(scope)}\n{digest(request)}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    return query if key.hex() == query["X-Amz-Signature"] else None
