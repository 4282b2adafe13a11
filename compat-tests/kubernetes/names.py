"""A DNS server for the services and pods of the test's Kubernetes. Usage: names.py ADDRESS TOKEN CA_FILE"""

import json
import socket
import ssl
import struct
import sys
import threading
import time
import urllib.request

ADDRESS, TOKEN, CA_FILE = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CA_FILE)
TYPE_A = b"\0\1"
NO_SUCH_NAME = 3

known: dict[str, list[str]] = {}


def items(path: str) -> list[dict]:
    request = urllib.request.Request(f"https://{ADDRESS}:6443/{path}", headers={"Authorization": f"Bearer {TOKEN}"})
    with urllib.request.urlopen(request, context=TLS, timeout=30) as response:
        return json.load(response)["items"]


def read_names() -> dict[str, list[str]]:
    """Returns the addresses of each name. As in CoreDNS, only endpoints that count as ready have a name."""
    names: dict[str, list[str]] = {}
    headless = set()
    for service in items("api/v1/services"):
        name = "{name}.{namespace}.svc.cluster.local".format(**service["metadata"])
        if service["spec"]["clusterIP"] == "None":
            headless.add(name)
        else:
            names[name] = [service["spec"]["clusterIP"]]
    for part in items("apis/discovery.k8s.io/v1/endpointslices"):
        metadata = part["metadata"]
        name = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc.cluster.local"
        for endpoint in part["endpoints"] or []:
            if name in headless and endpoint["conditions"]["ready"]:
                names.setdefault(name, []).extend(endpoint["addresses"])
                names[f"{endpoint.get('hostname')}.{name}"] = endpoint["addresses"]
    return names


def follow() -> None:
    global known
    while True:
        try:
            known = read_names()
        except OSError as error:
            print(f"The old names stay: {error}", flush=True)
        time.sleep(1)


def answer(query: bytes) -> bytes:
    labels = []
    at = 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    addresses = known.get(".".join(labels), [])
    records = addresses if query[at + 1 : at + 3] == TYPE_A else []
    header = query[:2] + struct.pack(">5H", 0x8580 | (0 if addresses else NO_SUCH_NAME), 1, len(records), 0, 0)
    # Each record points to the name in the question, and is valid for a second.
    start = struct.pack(">HHHIH", 0xC00C, 1, 1, 1, 4)
    return header + query[12 : at + 5] + b"".join(start + socket.inet_aton(record) for record in records)


threading.Thread(target=follow, daemon=True).start()
with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind((ADDRESS, 53))
    while True:
        query, client = server.recvfrom(4096)
        server.sendto(answer(query), client)
