"""Pauses, restarts, kills, adds and removes the peers of a local hypercube, one at a time."""

import json
import os
import random
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from clusters import HCUBE, Cluster, eventually, run
from history import Fault, now

PAUSE_SECONDS = 3
DOWN_SECONDS = 2
# With fewer peers, one is no minority.
PEERS_MIN = 3
# A round has these in a random order. The second `scale` undoes the first.
ROUND = ["pause", "pause", "pause", "kill", "kill", "restart all", "scale", "scale"]


@contextmanager
def paused(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


class Faults:
    def __init__(self, cluster: Cluster, seed: int, kinds: list[str] = ROUND) -> None:
        self.cluster = cluster
        self.kinds = kinds
        self.chance = random.Random(seed)

    def local(self, *arguments: str) -> str:
        return run([HCUBE, "local", *arguments, "--dir", str(self.cluster.directory / "hypercube")])

    def command(self, endpoint: str, *arguments: str) -> str:
        """Runs a command of hcube, with TLS as its administrator."""
        files = self.cluster.directory / "hypercube"
        access = ["--ca-file", str(files / "ca.crt"), "--token-file", str(files / "token")] if endpoint.startswith("https") else []
        return run(["env", f"HCUBE_LOCAL_DIR={files}", HCUBE, *arguments, "--endpoint", endpoint, *access])

    def peers(self) -> Any:
        return json.loads(self.local("status", "-o", "json"))["peers"]

    def is_healthy(self) -> bool:
        peers = self.peers()
        if any(peer["state"] != "ready" for peer in peers):
            return False
        slots = json.loads(self.command(peers[0]["endpoint"], "cluster", "status", "-o", "json"))["rebalance"]
        return not slots["under_replicated"] and not slots["without_majority"]

    def pause(self, pid: int) -> None:
        with paused(pid):
            time.sleep(PAUSE_SECONDS)

    def restart(self, label: str, *options: str) -> None:
        self.local("stop", label, *options)
        time.sleep(DOWN_SECONDS)
        self.local("start", label)

    def plan(self) -> Iterator[tuple[str, Callable[[], object]]]:
        while True:
            for kind in self.chance.sample(self.kinds, len(self.kinds)):
                peers = self.peers()
                peer = self.chance.choice(peers)
                if kind == "pause":
                    yield f"pause of peer {peer['vertex']}", partial(self.pause, peer["pid"])
                elif kind == "kill":
                    yield f"kill of peer {peer['vertex']}", partial(self.restart, peer["label"], "--kill")
                elif kind == "restart all":
                    for peer in peers:
                        yield f"restart of peer {peer['vertex']}", partial(self.restart, peer["label"])
                elif self.grows(len(peers)):
                    yield f"scaling to {len(peers) + 1} peers", partial(self.local, "add")
                else:
                    yield f"scaling to {len(peers) - 1} peers", partial(self.local, "remove")

    def grows(self, peers: int) -> bool:
        at_first = len(self.cluster.ports)
        if peers != at_first:
            return peers < at_first
        return peers == PEERS_MIN or self.chance.random() < 0.5

    def inject(self, is_over: Callable[[], bool]) -> list[Fault]:
        faults = []
        for title, action in self.plan():
            time.sleep(self.chance.uniform(1, 3))
            if is_over():
                break
            began_at = now()
            print(f"{began_at:.2f} s: {title}")
            action()
            eventually(f"all replicas are back after the {title}", self.is_healthy)
            faults.append(Fault(title, began_at, now()))
        return faults
