"""A client that keeps a table of all keys with a watch."""

import json
import random
import socket
from contextlib import closing, suppress
from http.client import HTTPException, HTTPResponse
from threading import Thread
from typing import Any

from cluster import Cluster
from http_driver import authorization, connect, record_of
from model import Topic
from outcomes import Unavailable

DELETED_OFFSETS = "hcube-deleted-offsets"


class Watch:
    def __init__(self, cluster: Cluster, name: str, topic: Topic) -> None:
        self.cluster = cluster
        self.name = name
        self.topic = topic
        self.table: dict[str | None, str | None] = {}
        self.headers = {"accept": "text/event-stream"} | authorization(cluster)
        self.problem: Any = None
        self.is_caught_up = False
        self.is_paused = False
        self.reader: tuple[Thread, socket.socket] | None = None

    def resume(self) -> None:
        """Connects with the last event ID, unless the watch is connected or has ended with a problem."""
        if (self.reader and self.reader[0].is_alive()) or self.problem:
            return
        self.close()
        connection = connect(self.cluster, random.choice(self.cluster.ports))
        try:
            connection.request("GET", f"/v1/topics/{self.name}/keys", headers=self.headers)
            stream = connection.sock
            response = connection.getresponse()
        except (OSError, HTTPException) as error:
            raise Unavailable(f"watch of {self.name}: {error!r}") from error
        if response.status != 200:
            self.note_problem(json.load(response))
            return
        if deleted := response.getheader(DELETED_OFFSETS):
            self.headers[DELETED_OFFSETS] = deleted
        self.reader = (Thread(target=self.read, args=(response,), daemon=True), stream)
        self.reader[0].start()

    def note_problem(self, problem: Any) -> None:
        if problem["status"] not in (503, 504):
            self.problem = problem

    def read(self, response: HTTPResponse) -> None:
        event: dict[str, str] = {}
        with suppress(OSError, HTTPException), closing(response):
            for line in response:
                if line.strip():
                    name, _, value = line.decode("utf-8-sig").partition(":")
                    event[name] = value.strip()
                else:
                    self.apply(event)
                    event = {}

    def apply(self, event: dict[str, str]) -> None:
        match event.get("event"):
            case "message":
                record = record_of(json.loads(event["data"]))
                self.table[record.key] = record.value
            case "caught-up":
                self.is_caught_up = True
            case "problem":
                self.note_problem(json.loads(event["data"]))
        if "id" in event:
            self.headers["last-event-id"] = event["id"]

    def close(self) -> None:
        if self.reader:
            thread, stream = self.reader
            with suppress(OSError):
                # The method of a TLS socket would pass encrypted bytes to the reader.
                socket.socket.shutdown(stream, socket.SHUT_RDWR)
            thread.join()
            stream.close()
        self.reader = None
        self.is_caught_up = False
