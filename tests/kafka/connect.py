"""A worker of Kafka Connect that copies the lines of a file through a topic into another file."""

import json
import urllib.request
from typing import Any

from clusters import Cluster, eventually, free_port, java

TOPICS = {f"{kind}.storage.topic": f"connect-{kind}" for kind in ["config", "offset", "status"]}


class Connect:
    def __init__(self, cluster: Cluster, exactly_once: bool = False) -> None:
        self.source = cluster.directory / "source.txt"
        self.sink = cluster.directory / "sink.txt"
        self.source.touch()
        self.sink.touch()
        self.url = f"http://127.0.0.1:{free_port()}"
        settings = {
            "bootstrap.servers": cluster.servers,
            "group.id": "connect",
            "listeners": self.url,
            "plugin.discovery": "service_load",
            "exactly.once.source.support": "enabled" if exactly_once else "disabled",
            # The successor of a killed worker waits for its open transaction in the topic of offsets.
            "producer.transaction.timeout.ms": 20000,
            "offset.flush.interval.ms": 500,
            # The successor of a killed worker need not wait for it.
            "scheduled.rebalance.max.delay.ms": 0,
            "consumer.session.timeout.ms": 10000,
            **{f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ["key", "value"]},
            **TOPICS,
        }
        self.worker = java("org.apache.kafka.connect.cli.ConnectDistributed", cluster.properties("connect", settings))

    def request(self, method: str, path: str, body: dict[str, str] | None = None) -> Any:
        """Repeats a request below /connectors until it succeeds, and returns the response."""
        data = json.dumps(body).encode() if body else None
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}/connectors/{path}", data, headers, method=method)
        responses = []

        def succeeds() -> bool:
            try:
                with urllib.request.urlopen(request, timeout=30) as response:
                    responses.append(json.loads(response.read() or "null"))
            except OSError:
                return False
            return True

        eventually(f"{method} {request.full_url}", succeeds)
        return responses[0]

    def configure(self, batch_size: int = 100) -> None:
        reads = {"connector.class": "FileStreamSource", "file": str(self.source), "topic": "lines"}
        writes = {"connector.class": "FileStreamSink", "file": str(self.sink), "topics": "lines"}
        self.request("PUT", "source/config", {**reads, "batch.size": str(batch_size)})
        self.request("PUT", "sink/config", writes)

    def committed(self, connector: str, unit: str) -> int:
        return sum(one["offset"][unit] for one in self.request("GET", f"{connector}/offsets")["offsets"])

    def copy(self, lines: str) -> None:
        """Appends to the source, and waits until both connectors have committed that."""
        with self.source.open("a") as file:
            file.write(lines)
        text = self.source.read_text()
        eventually("the source commits", lambda: self.committed("source", "position") == len(text))
        eventually("the sink commits", lambda: self.committed("sink", "kafka_offset") >= text.count("\n"))
