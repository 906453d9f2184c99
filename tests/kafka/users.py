"""Kafka's users: its tools manage them, its clients log in, and an application moves from Kafka with them."""

import re
import sys
import unittest
from contextlib import closing
from pathlib import Path
from typing import Any

from clusters import HCUBE, eventually, java, run, running
from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
)
from secured import Secured, for_java, issue, secured_hcube, secured_kafka

ACL_COMMAND = "org.apache.kafka.tools.AclCommand"


def tool(server: Secured, name: str, arguments: str, login: dict[str, str] | None = None) -> str:
    file = server.cluster.properties("tool", for_java(login or server.cluster.login))
    return run(java(name, "--bootstrap-server", server.cluster.servers, "--command-config", file, *arguments.split()))


def hcube_user(server: Secured, *arguments: str, text: str = "") -> str:
    return run([HCUBE, "user", *arguments, "--dir", str(server.cluster.directory / "hypercube")], text)


def publish(settings: dict[str, Any], numbers: range) -> None:
    producer = Producer({**settings, "enable.idempotence": True})
    errors: list[object] = []
    for number in numbers:
        producer.produce("orders", str(number), partition=number % 3, on_delivery=lambda error, _: errors.append(error))
    producer.flush(120)
    assert errors == [None] * len(numbers), errors


def consume(settings: dict[str, Any], count: int) -> list[int]:
    with closing(Consumer({"group.id": "billing", **settings})) as consumer:
        consumer.subscribe(["orders"])
        return sorted(int(message.value() or b"") for message in consumer.consume(count, 120))


def topics(settings: dict[str, Any]) -> set[str]:
    return set(Producer(settings).list_topics(timeout=60).topics)


class Users(unittest.TestCase):
    def test_tools_manage_users_and_clients_log_in_at_each_listener(self) -> None:
        cube = self.enterContext(secured_hcube(3))
        cube.cluster.create("orders", 3)
        configs = "kafka.admin.ConfigCommand"
        tool(cube, configs, "--alter --user carol --add-config SCRAM-SHA-256=[iterations=8192,password=secret]")
        self.assertIn("SCRAM-SHA-256=iterations=8192", tool(cube, configs, "--describe --entity-type users"))
        tool(cube, ACL_COMMAND, "--add --allow-principal User:carol --operation Alter --cluster")
        hcube_user(cube, "create", "a=b,c", "--password-file", "-", text="pässword\r\n")
        carol = cube.user("carol", "secret", 256)
        tool(cube, ACL_COMMAND, "--add --allow-principal User:a=b,c --producer --consumer --topic orders --group billing", carol)
        self.assertRegex(hcube_user(cube, "list"), "User:a=b,c .* allow +Read +group billing")
        client = cube.user("a=b,c", "pässword")
        publish(client, range(6))
        self.assertEqual(consume(client | {"group.protocol": "consumer", "auto.offset.reset": "earliest"}, 6), list(range(6)))
        # Debian's kcat has a librdkafka that sends its nonce twice.
        self.assertIn('topic "orders"', run(["kcat", "-L", *(f"-X{key}={value}" for key, value in client.items())]))
        tool(cube, ACL_COMMAND, "--remove --force --topic orders")
        eventually("no topic", lambda: not topics(client))
        tool(cube, configs, "--alter --user carol --delete-config SCRAM-SHA-256")
        with self.assertRaisesRegex(RuntimeError, "SaslAuthenticationException|Authentication failed"):
            tool(cube, ACL_COMMAND, "--list", carol)

        files = cube.cluster.directory
        cube.cluster.create("logins", 6)
        issue(files / "user", "/CN=bob", cube.authority)
        arguments = ["127.0.0.1", cube.cluster.ports[0], cube.plaintext_port, cube.certificates_port, cube.ca, files / "hypercube/token", files]
        self.assertEqual(run([sys.executable, "tests/kafka/members/logins.py", *map(str, arguments)]).count("published"), 4)

    def test_a_subject_is_the_same_user_as_in_kafka(self) -> None:
        subject = r"/C=DE/DC=org/O=Müller, Söhne \+ Co/OU=a=b#1/emailAddress=a@b/CN=alice+UID=7"
        user = r"User:CN=alice+UID=7,1.2.840.113549.1.9.1=#1603614062,OU=a\=b\#1,O=Müller\, Söhne \+ Co,DC=org,C=DE"
        for system in secured_kafka(), secured_hcube(1):
            with system as server:
                file = server.cluster.directory / "user"
                issue(file, subject, server.authority)
                for topic in "orders", "wages":
                    server.cluster.create(topic, 1)
                server.set_acls({("TOPIC", "orders", "LITERAL", user, "READ", "ALLOW")})
                settings = {"bootstrap.servers": f"127.0.0.1:{server.certificates_port}", "security.protocol": "SSL", "ssl.ca.location": server.ca}
                settings |= {"ssl.certificate.location": f"{file}.crt", "ssl.key.location": f"{file}.key"}
                self.assertEqual(topics(settings), {"orders"}, server.cluster.name)

    def test_an_application_moves_with_its_password_acls_and_group(self) -> None:
        old = self.enterContext(secured_kafka())
        new = self.enterContext(secured_hcube(5))
        old.cluster.create("orders", 3)
        old.cluster.create("wages", 1)
        for name in "app", "mirror":
            old.add_user(name, f"secret-of-{name}")
            hcube_user(new, "create", name, "--password-file", "-", text=f"secret-of-{name}\n")
        old.set_acls({
            ("TOPIC", "ord", "PREFIXED", "User:app", "WRITE", "ALLOW"),
            ("TOPIC", "*", "LITERAL", "User:app", "READ", "ALLOW"),
            ("TOPIC", "wages", "LITERAL", "User:app", "ALL", "DENY"),
            ("GROUP", "billing", "LITERAL", "User:app", "READ", "ALLOW"),
            *((kind, "*", "LITERAL", "User:mirror", "ALL", "ALLOW") for kind in ("TOPIC", "GROUP")),
        })
        before = old.user("app", "secret-of-app")
        after = before | {"bootstrap.servers": new.cluster.servers, "ssl.ca.location": new.ca}
        publish(before, range(60))
        self.assertEqual(consume(before | {"auto.offset.reset": "earliest"}, 60), list(range(60)))

        files = [it.cluster.properties("admin", {"bootstrap.servers": it.cluster.servers, **for_java(it.cluster.login)}) for it in (old, new)]
        run(java("examples/kafka/CopyAcls.java", *files))
        eventually("the same ACLs", lambda: new.acls() == old.acls())
        settings = dict(re.findall(r"^(\S+) = (.*)", Path("examples/kafka/mirror-maker.properties").read_text(), re.MULTILINE))
        for alias, server in ("kafka", old), ("hcube", new):
            login = {"bootstrap.servers": server.cluster.servers, **for_java(server.user("mirror", "secret-of-mirror"))}
            settings |= {f"{alias}.{key}": value for key, value in login.items()}

        def has_moved() -> bool:
            try:
                found = new.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])["billing"].result()
            except KafkaException:
                return False
            return [it.offset for it in found.topic_partitions] == [20] * 3

        mirror = java("org.apache.kafka.connect.mirror.MirrorMaker", old.cluster.properties("mirror", settings), "--clusters", "hcube")
        with running("mirror-maker", mirror):
            eventually("the group", has_moved)
        # Without its offsets, the consumer would begin behind these messages.
        publish(after, range(60, 100))
        self.assertEqual(consume(after, 40), list(range(60, 100)))
        self.assertEqual(["wages" in topics(after), "wages" in new.admin.list_topics().topics], [False, True])


if __name__ == "__main__":
    unittest.main(verbosity=2)
