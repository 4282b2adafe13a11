"""An identity provider for OAUTHBEARER: signs tokens, and serves its keys and tokens over HTTP."""

import base64
import json
import re
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PACKAGE = "org.apache.kafka.common.security.oauthbearer"
#: The client that may request tokens.
CLIENT = ("node", "nodes-secret")


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Provider:
    """An identity provider with RSA keys. `keys_url` and `token_url` are its addresses."""

    def __init__(self, directory: Path):
        self.directory = Path(directory)
        self.keys: list[dict] = []
        #: While this is true, requests for the keys fail.
        self.is_down = False
        #: The lifetime in seconds of the tokens that clients request, and the form of each granted request.
        self.lifetime, self.granted = 3600, []
        self.add_key("one")
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                if provider.is_down:
                    self.answer(503, {})
                else:
                    self.answer(200, {"keys": provider.keys})

            def do_POST(self):
                form = self.rfile.read(int(self.headers["Content-Length"])).decode()
                known = "Basic " + base64.b64encode(":".join(CLIENT).encode()).decode()
                if self.headers["Authorization"] == known:
                    token = provider.token(sub=CLIENT[0], exp=int(time.time()) + provider.lifetime)
                    provider.granted.append(form)
                    self.answer(200, {"access_token": token, "expires_in": provider.lifetime, "token_type": "Bearer"})
                else:
                    self.answer(401, {"error": "invalid_client"})

            def answer(self, status: int, body: dict):
                text = json.dumps(body).encode()
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        address = f"http://127.0.0.1:{self._server.server_port}"
        self.keys_url, self.token_url = f"{address}/keys", f"{address}/token"

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def allow(self, *more: str) -> str:
        """Returns the system property with the URLs that Kafka may read."""
        return f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={','.join([self.keys_url, self.token_url, *more])}"

    def add_key(self, name: str) -> None:
        """Creates a key. New tokens are signed with it, and the old keys stay valid."""
        self.name, self.private = name, self.directory / f"{name}.pem"
        self._openssl("genrsa", "-out", str(self.private), "2048")
        modulus = self._openssl("rsa", "-in", str(self.private), "-noout", "-modulus").decode()
        number = bytes.fromhex(re.search("Modulus=(.*)", modulus)[1])
        key = {"kty": "RSA", "kid": name, "alg": "RS256", "use": "sig", "n": encode(number), "e": "AQAB"}
        self.keys = [*self.keys, key]

    @staticmethod
    def _openssl(*arguments: str, stdin: bytes = b"") -> bytes:
        return subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, check=True).stdout

    def token(self, **claims) -> str:
        """Returns a signed token, which is valid for an hour."""
        return self.sign(self.claims(**claims))

    @staticmethod
    def claims(**changes) -> str:
        """Returns the JSON of claims that are valid for an hour."""
        now = int(time.time())
        return json.dumps({"sub": "ann", "iss": "provider", "aud": "kafka", "iat": now, "exp": now + 3600} | changes)

    def sign(self, claims: str, **header) -> str:
        """Returns a token with any text as its claims."""
        header = {"alg": "RS256", "kid": self.name} | header
        signed = ".".join(encode(part.encode()) for part in (json.dumps(header), claims))
        signature = self._openssl("dgst", "-sha256", "-sign", str(self.private), stdin=signed.encode())
        return f"{signed}.{encode(signature)}"

    def listener(self, name: str) -> dict[str, str]:
        """Returns the properties of a listener that accepts the provider's tokens."""
        prefix = f"listener.name.{name.lower()}"
        return {
            f"{prefix}.sasl.enabled.mechanisms": "OAUTHBEARER",
            f"{prefix}.oauthbearer.sasl.jaas.config": f"{PACKAGE}.OAuthBearerLoginModule required;",
            f"{prefix}.oauthbearer.sasl.server.callback.handler.class": (
                f"{PACKAGE}.OAuthBearerValidatorCallbackHandler"
            ),
            "sasl.oauthbearer.jwks.endpoint.url": self.keys_url,
            "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.expected.issuer": "provider",
        }
