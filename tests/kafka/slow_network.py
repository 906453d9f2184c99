"""A proxy before one peer that keeps a request back, with all that follows it on its connection."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PRODUCE, END_TXN, TXN_OFFSET_COMMIT = 0, 26, 28


class SlowNetwork:
    def __init__(self, server: socket.socket, peer_port: int) -> None:
        self.peer_port = peer_port
        # In responses, the address of the proxy replaces that of the peer.
        self.addresses = [b"127.0.0.1" + port.to_bytes(4, "big") for port in (peer_port, server.getsockname()[1])]
        self.wanted: int | None = None
        self.has_request = threading.Event()
        self.may_pass = threading.Event()
        self.has_response = threading.Event()
        threading.Thread(target=self.accept, args=[server], daemon=True).start()

    @contextmanager
    def delaying(self, api_key: int) -> Iterator[None]:
        """Keeps the next such request, and disconnects its client. At the end of the block, the peer responds to it."""
        self.wanted = api_key
        yield
        self.may_pass.set()
        if not self.has_response.wait(30):
            raise TimeoutError("the delayed request has no response")

    def accept(self, server: socket.socket) -> None:
        with suppress(OSError):
            while True:
                client = server.accept()[0]
                peer = socket.create_connection(("127.0.0.1", self.peer_port))
                is_late = threading.Event()
                for copy in (self.copy_requests, self.copy_responses):
                    threading.Thread(target=copy, args=[client, peer, is_late], daemon=True).start()

    def copy_requests(self, client: socket.socket, peer: socket.socket, is_late: threading.Event) -> None:
        with suppress(OSError), client, client.makefile("rb") as requests:
            while size := requests.read(4):
                request = requests.read(int.from_bytes(size, "big"))
                if int.from_bytes(request[:2], "big") == self.wanted:
                    self.wanted = None
                    client.shutdown(socket.SHUT_RDWR)
                    self.has_request.set()
                    self.may_pass.wait()
                    is_late.set()
                peer.sendall(size + request)
            peer.shutdown(socket.SHUT_WR)

    def copy_responses(self, client: socket.socket, peer: socket.socket, is_late: threading.Event) -> None:
        with suppress(OSError), peer:
            while response := peer.recv(1 << 16):
                if is_late.is_set():
                    self.has_response.set()
                with suppress(OSError):
                    client.sendall(response.replace(self.addresses[0], self.addresses[1]))
            client.shutdown(socket.SHUT_RDWR)
