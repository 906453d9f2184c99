"""Gives one peer and one Kafka broker the same random ACLs and requests, and compares the error codes and the lists."""

import json
import os
import random
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

from clusters import TOOLS, eventually
from responses import batch, flatten
from secured import Acl, Secured, secured_hcube, secured_kafka

# Of topics, groups and transactional IDs. Only the first three exist.
NAMES = ["a", "ab", "b", "abc"]
OPERATIONS = ["ALL", "READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE"]
TYPES = ["TOPIC", "GROUP", "TRANSACTIONAL_ID", "BROKER"]
REFUSALS = {29, 30, 31, 53}
# A leader or a coordinator is not ready, or a transaction is ending.
TEMPORARY = {5, 6, 14, 15, 16, 51}
# Once they are authorized, the invented member and producer get other codes from hcube than from Kafka.
STRANGERS = {"ConsumerGroupHeartbeat": ({25}, {69}), "TxnOffsetCommit": ({47}, {49})}
STRANGERS |= {name: ({90}, {49}) for name in ("AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn")}
# The fields that are compared beside the error codes.
LISTED = {
    "Metadata": r"\.Topic$",
    "ListGroups": r"\.Group$",
    "ListTransactions": r"\.TransactionalID$",
    "OffsetFetch": r"\.Topic$",
    "DescribeACLs": r"\.(Resource\w+|Principal|Host|Operation|PermissionType)$",
}
Request = tuple[str, int, dict[str, Any]]


def random_acl(rng: random.Random) -> Acl:
    kind = rng.choice(["TOPIC", *TYPES])
    name = "kafka-cluster" if kind == "BROKER" else rng.choice([*NAMES, "a", "*", "*"])
    principal = rng.choice(["User:ANONYMOUS", "User:ANONYMOUS", "User:*", "User:other"])
    operation = rng.choice(OPERATIONS + OPERATIONS[:3])
    return kind, name, rng.choice(["LITERAL", "LITERAL", "PREFIXED"]), principal, operation, rng.choice(["DENY", *["ALLOW"] * 4])


def requests(rng: random.Random, topic: str, group: str, producer: str) -> Iterator[Request]:
    """None of them changes what a later one returns."""
    partition = {"CurrentLeaderEpoch": -1, "LastFetchedEpoch": -1, "LeaderEpoch": -1, "HighWatermark": 2**63 - 1, "Timestamp": -1, "Records": batch()}
    topics = {"Topics": [{"Topic": topic, "Partitions": [partition]}]}
    numbers = {"Topics": [{"Topic": topic, "Partitions": [0]}]}
    member = {"Group": group, "MemberID": "stranger", "Generation": 9}
    transaction = {"TransactionalID": producer, "ProducerID": 123456789, "Group": group}
    yield "InitProducerID", 4, {}
    yield "InitProducerID", 4, {"TransactionalID": producer, "TransactionTimeoutMillis": 60_000}
    yield "Metadata", 12, {"Topics": [{"Topic": topic}]}
    yield "Metadata", 12, {"Topics": None}
    yield "Produce", 9, {"Acks": -1, **topics}
    yield "Fetch", 12, topics
    yield "ListOffsets", 7, topics
    yield "DeleteRecords", 2, topics
    yield "DescribeProducers", 0, numbers
    yield "CreateTopics", 7, {"Topics": [{"Topic": topic, "NumPartitions": 1, "ReplicationFactor": 1}], "ValidateOnly": True}
    yield "CreatePartitions", 3, {"Topics": [{"Topic": topic, "Count": 2}], "ValidateOnly": True}
    yield "DeleteTopics", 5, {"TopicNames": [NAMES[-1]]}
    for name in ["DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs"]:
        yield name, 1, {"Resources": [{"ResourceType": "TOPIC", "ResourceName": topic}], "ValidateOnly": True}
    yield "DescribeConfigs", 4, {"Resources": [{"ResourceType": "BROKER", "ResourceName": "0", "ConfigNames": ["num.partitions"]}]}
    yield "FindCoordinator", 4, {"CoordinatorKeys": [group]}
    yield "FindCoordinator", 3, {"CoordinatorKey": producer, "CoordinatorType": 1}
    yield "OffsetCommit", 8, {"Group": group, **topics}
    yield "OffsetFetch", 7, {"Group": group, **numbers}
    yield "OffsetFetch", 7, {"Group": group, "Topics": None}
    yield "OffsetDelete", 0, {"Group": group, "Topics": [{"Topic": NAMES[-1], "Partitions": [{}]}]}
    yield "JoinGroup", 5, {**member, "SessionTimeoutMillis": 30_000, "ProtocolType": "other", "Protocols": [{"Name": "range"}]}
    for name in ["SyncGroup", "Heartbeat", "LeaveGroup"]:
        yield name, 2, member
    yield "ConsumerGroupHeartbeat", 0, {**member, "MemberEpoch": 9, "SubscribedTopicNames": [topic]}
    yield "DescribeGroups", 5, {"Groups": [group]}
    yield "ConsumerGroupDescribe", 0, {"Groups": [group]}
    yield "DeleteGroups", 2, {"Groups": [NAMES[-1]]}
    yield "AddPartitionsToTxn", 3, {**transaction, **numbers}
    yield "AddOffsetsToTxn", 3, transaction
    yield "TxnOffsetCommit", 3, {**transaction, **topics}
    yield "EndTxn", 3, transaction
    yield "DescribeTransactions", 0, {"TransactionalIDs": [producer]}
    for name in ["ListGroups", "ListTransactions", "ListPartitionReassignments", "DescribeClientQuotas", "DescribeCluster"]:
        yield name, 0, {}
    yield "DescribeLogDirs", 4, {"Topics": []}
    yield "DescribeUserSCRAMCredentials", 0, {"Users": [{"Name": "none"}] * rng.choice([1, 2])}
    yield "AlterUserSCRAMCredentials", 0, {"Deletions": [{"Name": "none", "Mechanism": 1}]}
    yield "AlterClientQuotas", 0, {"Entries": [{"Entity": [{"Type": "user", "Name": "none"}], "Ops": [{"Key": "producer_byte_rate", "Remove": True}]}]}
    acl = {"ResourceType": "TOPIC", "ResourcePatternType": "LITERAL", "Principal": "User:none", "Operation": "READ", "PermissionType": "ALLOW"}
    yield "CreateACLs", 3, {"Creations": [{**acl, "Host": "*", "ResourceName": ""}]}
    yield "DeleteACLs", 3, {"Filters": [acl]}
    yield "DescribeACLs", 3, {
        "ResourceType": rng.choice(["ANY", "TOPIC"]),
        "ResourceName": rng.choice([None, topic, topic, "*"]),
        "ResourcePatternType": rng.choice(["ANY", "MATCH", "LITERAL", "PREFIXED"]),
        "Principal": rng.choice([None, None, "User:*", "User:ANONYMOUS"]),
        "Operation": rng.choice(["ANY", "ANY", "ALL", "READ"]),
        "PermissionType": rng.choice(["ANY", "ALLOW"]),
    }


class Server:
    """The connection of the anonymous user."""

    def __init__(self, secured: Secured, stack: ExitStack) -> None:
        self.secured = secured
        line = [str(TOOLS / "bin/call"), f"127.0.0.1:{secured.plaintext_port}"]
        self.process = stack.enter_context(subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1))
        secured.set_acls({(kind, "*", "LITERAL", "User:*", "ALL", "ALLOW") for kind in TYPES[:3]})
        for name in NAMES[:3]:
            secured.cluster.create(name, 1)
        commits = [{"Topic": topic, "Partitions": [{}]} for topic in NAMES[:3]]
        for name in NAMES[:3]:
            for kind in range(2):
                self.succeed(("FindCoordinator", 3, {"CoordinatorKey": name, "CoordinatorType": kind}))
            self.succeed(("OffsetCommit", 8, {"Group": name, "Topics": commits}))
            self.succeed(("InitProducerID", 4, {"TransactionalID": name, "TransactionTimeoutMillis": 60_000}))

    def succeed(self, request: Request) -> None:
        eventually(str(request), lambda: not self.call(request)[0])

    def call(self, request: Request) -> tuple[set[Any], list[str]]:
        """Returns the error codes except for 0, and the listed values except for internal topics."""
        assert self.process.stdin and self.process.stdout
        name, version, fields = request
        for _ in range(300):
            print(json.dumps({"Name": name, "Fields": {"Version": version, **fields}}), file=self.process.stdin)
            found = list(flatten(name, json.loads(self.process.stdout.readline())))
            codes = {value for path, value in found if path.endswith(".ErrorCode") and value}
            if not codes & TEMPORARY:
                break
            time.sleep(0.1)
        listed = [str(value) for path, value in found if name in LISTED and not codes and re.search(LISTED[name], path)]
        return codes, sorted(value for value in listed if not value.startswith(("__", "hcube.")))


def main() -> None:
    first, end = map(int, os.environ.get("SEEDS", "0..200").split(".."))
    outcomes: Counter[tuple[str, bool]] = Counter()
    differences: Counter[str] = Counter()
    with ExitStack() as stack:
        servers = [Server(stack.enter_context(system), stack) for system in (secured_hcube(1), secured_kafka())]
        for seed in range(first, end):
            rng = random.Random(seed)
            acls = {random_acl(rng) for _ in range(rng.choice([5, 20, 40, 60]))}
            for server in servers:
                server.secured.set_acls(acls)
            for topic in NAMES:
                for request in requests(rng, topic, rng.choice(NAMES[:3]), rng.choice(NAMES[:3])):
                    ours, theirs = (server.call(request) for server in servers)
                    outcomes[request[0], bool(theirs[0] & REFUSALS)] += 1
                    if ours != theirs and (ours[0], theirs[0]) != STRANGERS.get(request[0]):
                        kind = f"{request[0]}: hcube {ours[0]}, Kafka {theirs[0]}"
                        if kind not in differences:
                            print(f"seed {seed}: {request}: hcube {ours}, Kafka {theirs}")
                        differences[kind] += 1
    refused = sum(count for (_, is_refused), count in outcomes.items() if is_refused)
    print(f"{outcomes.total()} requests, {refused} refused, {differences.total()} differences {dict(differences)}")
    one_sided = {name for name, is_refused in outcomes if (name, not is_refused) not in outcomes}
    print("always or never refused:", *sorted(one_sided))
    sys.exit(bool(differences))


if __name__ == "__main__":
    main()
