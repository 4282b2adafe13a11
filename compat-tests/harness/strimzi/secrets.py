"""The part of Kubernetes' API that serves Secrets: HTTPS with a CA of its own, and a bearer token."""

import base64
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socket import AF_INET, AF_INET6

from harness.nodes.certificates import CA
from harness.strimzi.config import NAMESPACE

_TOKEN = "token-of-the-pods"


class Secrets:
    """Listens on `address`. `account` is the directory of the service account, which pods mount."""

    def __init__(self, directory: Path, address: str):
        #: The values of each Secret by their keys.
        self.data: dict[str, dict[str, str]] = {}
        #: The name of the Secret in each request.
        self.requests: list[str] = []
        ca = CA(directory / "ca", "Kubernetes")
        self.account = directory / "account"
        self.account.mkdir()
        for name, text in {"token": _TOKEN, "namespace": NAMESPACE, "ca.crt": ca.certificate.read_text()}.items():
            (self.account / name).write_text(text)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(ca.issue("kubernetes", f"IP:{address}").store)
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, body = answer(self.path, self.headers["Authorization"])
                self.send_response(status)
                self.send_header("Content-Length", str(len(json.dumps(body))))
                self.end_headers()
                self.wfile.write(json.dumps(body).encode())

        class Server(ThreadingHTTPServer):
            address_family = AF_INET6 if ":" in address else AF_INET

        self._server = Server((address, 443), Handler)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        #: The variables with which a pod finds the API.
        self.variables = {"KUBERNETES_SERVICE_HOST": address, "KUBERNETES_SERVICE_PORT": "443"}

    def _answer(self, path: str, authorization: str | None) -> tuple[int, dict]:
        if authorization != f"Bearer {_TOKEN}":
            return 401, {"kind": "Status", "message": "Unauthorized"}
        name = path.removeprefix(f"/api/v1/namespaces/{NAMESPACE}/secrets/")
        self.requests.append(name)
        if name not in self.data:
            return 404, {"kind": "Status", "message": "not found"}
        data = {key: base64.b64encode(value.encode()).decode() for key, value in self.data[name].items()}
        return 200, {"kind": "Secret", "data": data | {"store.p12": base64.b64encode(b"\xff\xfe").decode()}}

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
