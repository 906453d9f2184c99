"""A local hypercube, and the driver of the command."""

import json
import os
import re
import shutil
import ssl
import subprocess
import time
import uuid
from contextlib import suppress
from pathlib import Path
from threading import Lock
from typing import Any

from outcomes import Mismatch, Unavailable

PEERS = 5
REPLICAS = 3
# From a client port to the administration port of its peer.
ADMIN_OFFSET = 200
# What precedes the names of the first tenant's groups for others.
FIRST = "TOKEN5.first.."
EXIT_NOT_FOUND = 3
EXITS_UNAVAILABLE = (4, 5)
TEMPORARY = re.compile(r"\b(no-leader|not-ready|overloaded|publish-unknown|timeout):|has no leader")


class Cluster:
    def __init__(self, directory: Path, base_port: int, has_tls: bool, has_tenants: bool) -> None:
        self.directory = directory
        self.local = directory / "local"
        self.ports = range(base_port, base_port + PEERS)
        self.has_tls = has_tls or has_tenants
        self.has_tenants = has_tenants
        self.archive = ["--archive", str(directory / "archive"), "--interval", "2s", "--window", "30s"]
        # All sequences share the settings of the archive.
        self.archive_lock = Lock()
        self.tls: ssl.SSLContext | None = None
        # The file with the token of each sender. That of most requests has the empty name.
        self.token_files = dict.fromkeys(["", "observer", "administrator"], self.local / "token")

    def token(self, sender: str = "") -> str:
        return self.token_files[sender].read_text().strip() if self.has_tls else ""

    def issue(self, sender: str, *arguments: str) -> None:
        """Creates or renews a token, and uses it once all peers know it."""
        name = uuid.uuid4().hex
        self.token_files[name] = self.directory / name
        self.token_files[name].write_text(self.command("token", *arguments)[0]["token"])
        for port in self.ports:
            for _ in range(100):
                with suppress(Mismatch):
                    self.command("auth", "can-i", "describe", "any", port=port, sender=name)
                    break
                time.sleep(0.1)
        self.token_files[sender] = self.token_files.pop(name)

    def start(self) -> None:
        tls = ["--tls"] if self.has_tls else []
        self.command("local", "up", "--peers", PEERS, "--slots", 16, "--base-port", self.ports[0], *tls, *self.archive)
        if self.has_tls:
            self.tls = ssl.create_default_context(cafile=self.local / "ca.crt")
        if self.has_tenants:
            for sender, rights in {"": "publish,subscribe,create,delete", "second": "subscribe", "observer": "subscribe,observe"}.items():
                self.issue(sender, "create", sender or "first", "--can", rights, "--topics", "*")

    def command(self, *arguments: object, port: int | None = None, stdin: str = "", accepted: int = 0, sender: str = "") -> list[Any]:
        """Returns the printed documents. `accepted` is an exit code beside 0."""
        # The user's settings must not select another hypercube.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "HCUBE_LOCAL_DIR": str(self.local)}
        words = [str(argument) for argument in arguments]
        if port:
            words += ["--endpoint", f"{'https' if self.has_tls else 'http'}://127.0.0.1:{port}"]
            if self.has_tls:
                words += ["--ca-file", str(self.local / "ca.crt"), "--token-file", str(self.token_files[sender])]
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
        elif how == "restore":
            self.restore()
        elif how == "evict":
            # A takeover leaves all finished messages in the archive, however small they are.
            self.restore("--local-retention", "1s")
        elif how == "backfill":
            self.command("archive", "enable", self.archive[1], "--local-retention", "off")
        else:
            self.check_processes()
            if how == "kill":
                for peer in self.command("local", "status")[0]["peers"]:
                    self.command("local", "stop", peer["label"], "--kill")
            self.command("local", "down")
            self.command("local", "up")
        # Leaderships return to their peers. A change in that time could have an unknown outcome.
        time.sleep(2)

    def restore(self, *options: str) -> None:
        """Deletes the data of all peers, and restores the archive to another number of them. The certificate authority stays."""
        self.check_processes()
        self.command("archive", "checkpoint")
        self.command("local", "down", "--kill")
        for path in self.local.glob("peer-*"):
            if path.is_dir():
                shutil.rmtree(path)
        self.ports = range(self.ports.start, self.ports.start + PEERS + (len(self.ports) == PEERS))
        self.command("local", "up", "--peers", len(self.ports), "--restore", *self.archive, *options)

    def check_processes(self) -> None:
        for peer in self.command("local", "status", accepted=1)[0]["peers"]:
            if not peer.get("pid"):
                raise Mismatch("processes", f"a peer has exited; see {peer['log']}")
