"""hcube and Kafka with TLS, users and ACLs. Both have three listeners: for SASL with TLS, for certificates, and without TLS."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from clusters import Cluster, eventually, free_port, hcube, kafka, run
from confluent_kafka import admin as module

admin: Any = module
# Resource type, name, pattern type, principal, operation and permission.
Acl = tuple[str, str, str, str, str, str]


def issue(file: Path, subject: str, issuer: Path | None = None) -> None:
    """Writes FILE.crt and FILE.key. Without an issuer, they are an authority."""
    options = ["-subj", subject, "-keyout", f"{file}.key", "-out", f"{file}.crt"]
    if issuer:
        options += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"]
        options += ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    run(["openssl", "req", "-x509", "-utf8", "-newkey", "rsa:2048", "-noenc", *options])


def sasl(ca: object, mechanism: str, user: str, password: str) -> dict[str, str]:
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(ca), "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}


def for_java(login: dict[str, str]) -> dict[str, str]:
    kind = "plain.Plain" if login["sasl.mechanism"] == "PLAIN" else "scram.Scram"
    who = f'username="{login["sasl.username"]}" password="{login["sasl.password"]}"'
    return {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": login["ssl.ca.location"],
        "sasl.mechanism": login["sasl.mechanism"],
        "sasl.jaas.config": f"org.apache.kafka.common.security.{kind}LoginModule required {who};",
    }


@dataclass
class Secured:
    cluster: Cluster
    # Issues the certificates of users.
    authority: Path
    certificates_port: int
    plaintext_port: int

    def __post_init__(self) -> None:
        self.admin: Any = self.cluster.admin()
        self.ca = self.cluster.login["ssl.ca.location"]
        self.all = admin.AclBindingFilter("ANY", None, "ANY", None, None, "ANY", "ANY")

    def user(self, name: str, password: str, bits: int = 512) -> dict[str, Any]:
        """The settings of a client."""
        return {"bootstrap.servers": self.cluster.servers, **sasl(self.ca, f"SCRAM-SHA-{bits}", name, password)}

    def add_user(self, name: str, password: str) -> None:
        info = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
        self.admin.alter_user_scram_credentials([admin.UserScramCredentialUpsertion(name, info, password.encode())])[name].result()

    def acls(self) -> set[Acl]:
        found = self.admin.describe_acls(self.all).result()
        return {(it.restype.name, it.name, it.resource_pattern_type.name, it.principal, it.operation.name, it.permission_type.name) for it in found}

    def set_acls(self, acls: set[Acl]) -> None:
        """librdkafka calls the cluster BROKER."""
        self.admin.delete_acls([self.all])[self.all].result()
        for created in self.admin.create_acls([admin.AclBinding(*acl[:4], "*", *acl[4:]) for acl in acls]).values():
            created.result()
        eventually("the ACLs", lambda: self.acls() == acls)


@contextmanager
def secured_hcube(peers: int) -> Iterator[Secured]:
    with tempfile.TemporaryDirectory() as directory:
        authority = Path(directory) / "users"
        issue(authority, "/CN=users")
        settings = {"CERTIFICATES_PORT": "+30", "CLIENT_CA": f"{authority}.crt", "PLAINTEXT_PORT": "+60", "ANONYMOUS": "true"}
        with patch.dict(os.environ, {f"HCUBE_KAFKA_{name}": value for name, value in settings.items()}), hcube(peers, "--tls") as cluster:
            files = cluster.directory / "hypercube"
            cluster.login = sasl(files / "ca.crt", "PLAIN", "admin", (files / "token").read_text().strip())
            yield Secured(cluster, authority, cluster.ports[0] + 30, cluster.ports[0] + 60)


@contextmanager
def secured_kafka() -> Iterator[Secured]:
    ports = free_port(), free_port()

    def adjust(cluster: Cluster, settings: dict[str, object]) -> None:
        files = cluster.directory
        issue(files / "ca", "/CN=Kafka")
        issue(files / "broker", "/CN=broker", files / "ca")
        (files / "broker.pem").write_text((files / "broker.key").read_text() + (files / "broker.crt").read_text())
        cluster.login = sasl(files / "ca.crt", "PLAIN", "admin", "secret")
        plain = for_java(cluster.login)["sasl.jaas.config"].replace(";", ' user_admin="secret";')
        listeners = str(settings["listeners"]).replace("PLAINTEXT", "SASL_SSL")
        settings |= {
            "listeners": f"{listeners},SSL://127.0.0.1:{ports[0]},PLAINTEXT://127.0.0.1:{ports[1]}",
            "listener.security.protocol.map": "SASL_SSL:SASL_SSL,SSL:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name": "SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": plain,
            "listener.name.controller.plain.sasl.jaas.config": plain,
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "listener.name.ssl.ssl.client.auth": "required",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": files / "broker.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": files / "ca.crt",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
        }

    with kafka(1, adjust=adjust) as cluster:
        yield Secured(cluster, cluster.directory / "ca", *ports)
