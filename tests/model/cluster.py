"""A local hypercube, and the driver of the command."""

import json
import os
import re
import ssl
import subprocess
import time
from pathlib import Path
from typing import Any

from outcomes import Mismatch, Unavailable

PEERS = 5
EXIT_NOT_FOUND = 3
EXITS_UNAVAILABLE = (4, 5)
TEMPORARY = re.compile(r"\b(no-leader|not-ready|overloaded|publish-unknown|timeout):|has no leader")


class Cluster:
    def __init__(self, directory: Path, base_port: int, has_tls: bool) -> None:
        self.directory = directory
        self.local = directory / "local"
        self.ports = range(base_port, base_port + PEERS)
        self.has_tls = has_tls
        self.tls: ssl.SSLContext | None = None
        self.token = ""

    def start(self) -> None:
        tls = ["--tls"] if self.has_tls else []
        self.command("local", "up", "--peers", PEERS, "--slots", 16, "--base-port", self.ports[0], *tls)
        if self.has_tls:
            self.tls = ssl.create_default_context(cafile=self.local / "ca.crt")
            self.token = (self.local / "token").read_text().strip()

    def command(self, *arguments: object, port: int | None = None, stdin: str = "", accepted: int = 0) -> list[Any]:
        """Returns the printed documents. `accepted` is an exit code beside 0."""
        # The user's settings must not select another hypercube.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "HCUBE_LOCAL_DIR": str(self.local)}
        words = [str(argument) for argument in arguments]
        if port:
            words += ["--endpoint", f"{'https' if self.has_tls else 'http'}://127.0.0.1:{port}"]
            if self.has_tls:
                words += ["--ca-file", str(self.local / "ca.crt"), "--token-file", str(self.local / "token")]
        line = [os.environ["HCUBE_BIN"], "-o", "json", *words]
        result = subprocess.run(line, env=environment, input=stdin, capture_output=True, text=True, timeout=300, check=False)
        detail = f"`hcube {' '.join(words)}` exited with {result.returncode}: {result.stderr.strip()}"
        if result.returncode in EXITS_UNAVAILABLE or (result.returncode and TEMPORARY.search(result.stderr)):
            raise Unavailable(detail)
        if result.returncode not in (0, accepted):
            raise Mismatch(f"hcube {words[0]}", detail)
        return [json.loads(line) for line in result.stdout.splitlines()]

    def change(self, how: str) -> None:
        if how == "scale":
            grows = len(self.ports) == PEERS
            self.command("local", "add" if grows else "remove")
            self.ports = range(self.ports.start, self.ports.start + PEERS + grows)
        else:
            self.check_processes()
            if how == "kill":
                for peer in self.command("local", "status")[0]["peers"]:
                    self.command("local", "stop", peer["label"], "--kill")
            self.command("local", "down")
            self.command("local", "up")
        # Leaderships return to their peers. A change in that time could have an unknown outcome.
        time.sleep(2)

    def check_processes(self) -> None:
        for peer in self.command("local", "status", accepted=1)[0]["peers"]:
            if not peer.get("pid"):
                raise Mismatch("processes", f"a peer has exited; see {peer['log']}")
