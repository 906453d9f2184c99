"""balancer.py CA_FILE TOKEN_FILE PORT PEER_PORT...: a load balancer on loopback. Each connection goes to a random peer.

Peers recognize a shared address only with TLS, and TransactionalMessageCopier has no settings for that. So the balancer makes the
TLS connection, and logs in for its clients.
"""

import asyncio
import random
import ssl
import struct
import sys
from contextlib import closing, suppress
from pathlib import Path

SASL_HANDSHAKE = 17
SASL_AUTHENTICATE = 36


async def log_in(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, token: bytes) -> None:
    plain = b"\0test\0" + token
    for key, body in [(SASL_HANDSHAKE, b"\0\5PLAIN"), (SASL_AUTHENTICATE, struct.pack(">i", len(plain)) + plain)]:
        # Version 1, correlation id 0, no client id.
        request = struct.pack(">hhih", key, 1, 0, -1) + body
        writer.write(struct.pack(">i", len(request)) + request)
        response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        if error := int.from_bytes(response[4:6]):
            raise RuntimeError(f"request {key} failed with error {error}")


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def serve(tls: ssl.SSLContext, token: bytes, port: int, peers: list[int]) -> None:
    async def connect(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with closing(to_client):
            for peer in random.sample(peers, len(peers)):
                with suppress(OSError, EOFError):
                    from_peer, to_peer = await asyncio.open_connection("127.0.0.1", peer, ssl=tls)
                    await log_in(from_peer, to_peer, token)
                    await asyncio.gather(forward(from_client, to_peer), forward(from_peer, to_client))
                    return

    await (await asyncio.start_server(connect, "127.0.0.1", port)).serve_forever()


def main(ca_file: str, token_file: str, port: str, *peers: str) -> None:
    token = Path(token_file).read_bytes().strip()
    asyncio.run(serve(ssl.create_default_context(cafile=ca_file), token, int(port), [int(peer) for peer in peers]))


if __name__ == "__main__":
    main(*sys.argv[1:])
