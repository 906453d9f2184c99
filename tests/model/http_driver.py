"""Calls the operations of the HTTP API by their IDs, each at a random peer."""

import json
import random
import re
from functools import cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlencode

from cluster import ADMIN_OFFSET, Cluster
from model import Record
from outcomes import Mismatch, Unavailable

NULL_HEADER = "hcube-null-value"
PADDING = "." * 900_000


def padded(value: str) -> str:
    """The model has a `+` in place of the padding of a large value."""
    return value.replace("+", PADDING)


def unpadded(value: str) -> str:
    return value.removesuffix(PADDING) + "+" if value.endswith(PADDING) else value


def record_of(message: Any) -> Record:
    value = None if NULL_HEADER in message.get("headers", {}) else unpadded(message["value"])
    return Record(message["partition"], message["offset"], message.get("key"), value)


def settings_of(topic: Any) -> dict[str, str]:
    """The settings in the description of a topic, under Kafka's names. No retention is -1."""
    numbers = {
        "retention.ms": topic["retention"]["age_ms"] or -1,
        "retention.bytes": topic["retention"]["bytes"] or -1,
        "max.message.bytes": topic.get("max_message_bytes"),
    }
    return dict(topic.get("settings", {})) | {name: str(number) for name, number in numbers.items() if number}


def line_of(key: str | None, value: str | None, **fields: object) -> str:
    headers = {NULL_HEADER: "true"} if value is None else {}
    return json.dumps({"key": key, "value": padded(value or ""), "headers": headers, **fields}) + "\n"


def routes_of(document: Any) -> dict[str, tuple[str, str]]:
    return {it["operationId"]: (method.upper(), path) for path, methods in document["paths"].items() for method, it in methods.items()}


def connect(cluster: Cluster, port: int) -> HTTPConnection:
    if cluster.tls:
        return HTTPSConnection("127.0.0.1", port, timeout=60, context=cluster.tls)
    return HTTPConnection("127.0.0.1", port, timeout=60)


def authorization(cluster: Cluster, sender: str = "") -> dict[str, str]:
    return {"authorization": f"Bearer {cluster.token(sender)}"} if cluster.has_tls else {}


@cache
def served_routes(cluster: Cluster) -> dict[str, tuple[str, str]]:
    connection = connect(cluster, cluster.ports[0])
    connection.request("GET", "/openapi.json")
    return routes_of(json.load(connection.getresponse()))


class Http:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.connections: dict[int, HTTPConnection] = {}

    def call(
        self, operation: str, *names: str, body: object = None, headers: dict[str, str] | None = None,
        query: dict[str, Any] | None = None, port: int | None = None, accepted: str = "",
    ) -> Any:
        """`names` fill the path. A body of type `str` is NDJSON. Returns `None` for the error code `accepted`."""
        if operation not in served_routes(self.cluster):
            raise Mismatch(operation, "the peers do not serve it")
        method, template = served_routes(self.cluster)[operation]
        path = re.sub(r"\{\w+\}", "{}", template).format(*names) + (f"?{urlencode(query)}" if query else "")
        return self.send(operation, method, path, body, headers, port or random.choice(self.cluster.ports), accepted)

    def administer(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to an administration port, which serves no list of its operations."""
        port = random.choice(self.cluster.ports) + ADMIN_OFFSET
        token = self.cluster.token_files["administrator"].read_text().strip()
        return self.send("/".join(path.split("/")[:4]), method, path, body, {"authorization": f"Bearer {token}"}, port, "")

    def send(self, subject: str, method: str, path: str, body: object, headers: dict[str, str] | None, port: int, accepted: str) -> Any:
        kind = "application/x-ndjson" if isinstance(body, str) else "application/json"
        content = body if body is None or isinstance(body, str) else json.dumps(body)
        if port not in self.connections:
            self.connections[port] = connect(self.cluster, port)
        try:
            self.connections[port].request(method, path, content, {"content-type": kind} | authorization(self.cluster) | (headers or {}))
            response = self.connections[port].getresponse()
            text = response.read().decode()
        except (OSError, HTTPException) as error:
            self.close()
            raise Unavailable(f"{method} {path}: {error!r}") from error
        if response.status in (429, 503, 504):
            raise Unavailable(f"{method} {path}: {text}")
        if response.status < 300:
            return json.loads(text) if "json" in response.getheader("content-type", "") else text
        if json.loads(text)["code"] != accepted:
            raise Mismatch(subject, f"{method} {path}: {text}")
        return None

    def read(self, topic: str) -> list[Record]:
        found: list[Record] = []
        page = self.call("pull", topic)
        while page["messages"]:
            found += map(record_of, page["messages"])
            page = self.call("pull", topic, query={"from": page["next"]})
        return sorted(found, key=lambda record: record.partition)

    def close(self) -> None:
        while self.connections:
            self.connections.popitem()[1].close()
