"""Creates users, and publishes to all partitions of `logins` at each listener.

Arguments: a host; the ports for clients, without TLS and with certificates; the files with the CA and the administration token;
a directory with user.crt and user.key for CN=bob.
"""

import sys
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka import admin as module

admin: Any = module


def publish(settings: dict[str, Any], port: str) -> bool:
    producer = Producer({**settings, "message.timeout.ms": 10_000})
    metadata = producer.list_topics("logins", 30)
    assert int(port) in {broker.port for broker in metadata.brokers.values()}, metadata.brokers
    errors: list[object] = []
    for partition in metadata.topics["logins"].partitions:
        producer.produce("logins", port, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    return bool(errors) and not any(errors)


def main(host: str, client: str, plaintext: str, certificates: str, ca: str, token: str, user: str) -> None:
    def at(port: str, protocol: str) -> dict[str, Any]:
        return {"bootstrap.servers": f"{host}:{port}", "security.protocol": protocol, "ssl.ca.location": ca}

    def login(mechanism: str, password: str) -> dict[str, Any]:
        return {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": password}

    manager = admin.AdminClient(at(client, "SASL_SSL") | login("PLAIN", Path(token).read_text().split()[0]))
    scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
    manager.alter_user_scram_credentials([admin.UserScramCredentialUpsertion("alice", scram, b"secret")])["alice"].result()
    acls = [admin.AclBinding("TOPIC", "logins", "LITERAL", f"User:{name}", "*", "WRITE", "ALLOW") for name in ("alice", "ANONYMOUS", "CN=bob")]
    for created in manager.create_acls(acls).values():
        created.result()
    for port, protocol, settings in [
        (client, "SASL_SSL", login("SCRAM-SHA-512", "secret")),
        (plaintext, "SASL_PLAINTEXT", login("SCRAM-SHA-512", "secret")),
        (plaintext, "PLAINTEXT", {}),
        (certificates, "SSL", {"ssl.certificate.location": f"{user}/user.crt", "ssl.key.location": f"{user}/user.key"}),
    ]:
        # The ACLs reach the peers one after the other.
        deadline = time.monotonic() + 30
        while not publish(at(port, protocol) | settings, port):
            assert time.monotonic() < deadline, f"{protocol} cannot publish"
        print("published with", protocol)


if __name__ == "__main__":
    main(*sys.argv[1:])
