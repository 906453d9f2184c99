"""A proxy before an HTTP server on this machine, which delays each request like a distant one."""

import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

METHODS = (b"GET /", b"PUT /", b"HEAD /", b"POST /", b"DELETE /")
BUFFER_BYTES = 1 << 16


@contextmanager
def distant(server_port: int, seconds: float) -> Iterator[int]:
    """Yields the port of the proxy."""

    def copy_requests(client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := client.recv(BUFFER_BYTES):
                if data.startswith(METHODS):
                    time.sleep(seconds)
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)

    def serve(client: socket.socket) -> None:
        # Responses stay in the kernel, so that the proxy takes little CPU time.
        source, sink = os.pipe()
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", server_port)) as server:
            for connection in (client, server):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=copy_requests, args=[client, server], daemon=True).start()
            while count := os.splice(server.fileno(), sink, BUFFER_BYTES):
                while count:
                    count -= os.splice(source, client.fileno(), count)
            client.shutdown(socket.SHUT_RDWR)
        os.close(source)
        os.close(sink)

    def accept(listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, args=[listener], daemon=True).start()
        yield listener.getsockname()[1]
