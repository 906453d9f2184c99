"""Sends the same requests to one peer and one Kafka broker, in old and new versions, and compares every field."""

import json
import re
import struct
import subprocess
import sys
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from typing import Any

from clusters import TOOLS, Cluster, hcube, kafka

# Fields that differ on purpose, by a pattern for `step: Request.Field`.
EXPECTED = {
    r"\.(ClusterID|Port|Dir)$": "names of the installation",
    r"\.ErrorMessage$": "texts are our own",
    r"\.LeaderEpoch$": "there are no leader epochs",
    r"Produce.*LogStartOffset$": "producers only need it with UNKNOWN_PRODUCER_ID, and get it then",
    r"repeated: Produce.*LogAppendTime$": "Kafka returns the producer's time for a duplicate, and no time otherwise",
    r"DescribeLogDirs.*(Size|Bytes)$": "a stored batch has 48 bytes more, and the space of the disk changes",
    r"Configs\[(retention\.ms|max\.message\.bytes|flush.*|message\.timestamp\.after.*|min\.insync.*)\]": "other defaults",
    r"Configs\[(errors\.deadletterqueue|max\.decompressed|remote\.copy\.lag)\.": "settings of Kafka 4.4, which this broker lacks",
}
# The oldest and the newest version that names topics.
VERSIONS = {
    "Produce": (3, 12), "Fetch": (4, 12), "ListOffsets": (1, 10), "Metadata": (4, 13), "OffsetCommit": (2, 9),
    "OffsetFetch": (1, 7), "FindCoordinator": (0, 6), "JoinGroup": (2, 9), "Heartbeat": (0, 4), "LeaveGroup": (0, 5),
    "SyncGroup": (0, 5), "DescribeGroups": (0, 6), "ListGroups": (0, 5), "CreateTopics": (2, 7), "DeleteTopics": (1, 6),
    "DeleteRecords": (0, 2), "InitProducerID": (0, 5), "DescribeConfigs": (1, 4), "CreatePartitions": (0, 3),
    "DeleteGroups": (0, 2), "IncrementalAlterConfigs": (0, 1), "AlterConfigs": (0, 2), "OffsetDelete": (0, 0),
    "DescribeCluster": (0, 2), "DescribeLogDirs": (1, 4), "DescribeACLs": (1, 3), "AlterPartitionAssignments": (0, 0),
}  # fmt: skip
# Random values. Only whether they are there is compared.
RANDOM = {"TopicID", "MemberID", "LeaderID", "ProducerID"}
NOW_MS = int(time.time() * 1000)
# Kafka applies changes of topics after it has responded.
APPLY_SECONDS = 1


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def batch(producer: int = -1, epoch: int = -1, sequence: int = -1, damage: int = 0) -> str:
    """A batch with one record, in base 64."""
    checked = struct.pack(">hiqqqhii", 0, 0, NOW_MS, NOW_MS, producer, epoch, sequence, 1) + b"\x10\0\0\0\2k\2v\0"
    return b64encode(struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked) ^ damage) + checked).decode()


def flatten(path: str, value: Any) -> Iterator[tuple[str, object]]:
    name = path.rsplit(".", 1)[-1]
    if name in RANDOM:
        yield path, value not in ("", -1, [0] * 16)
    elif name == "RecordBatches":
        data = b64decode(value or "")
        size = len(b64decode(batch()))
        # Without the leader epochs.
        yield path, [(data[at : at + 12] + data[at + 16 : at + size]).hex() for at in range(0, len(data), size)]
    elif isinstance(value, dict):
        for key, field in value.items():
            yield from flatten(f"{path}.{key}", field)
    elif isinstance(value, list):
        for index, item in enumerate(value):
            key = item.get("Name", item.get("Partition", index)) if isinstance(item, dict) else index
            yield from flatten(f"{path}[{key}]", item)
    elif value is not None:
        yield path, value


class Conversation:
    """Collects the fields of all responses of one server."""

    def __init__(self, process: subprocess.Popen[str], is_new: bool) -> None:
        self.process = process
        self.is_new = is_new
        self.topic = "new" if is_new else "old"
        self.fields: dict[str, object] = {}

    def call(self, step: str, name: str, **fields: object) -> Any:
        """A response without a step is not compared."""
        assert self.process.stdin and self.process.stdout
        version = VERSIONS[name][self.is_new]
        print(json.dumps({"Name": name, "Fields": {"Version": version, **fields}}), file=self.process.stdin)
        response = json.loads(self.process.stdout.readline())
        if step:
            self.fields.update(flatten(f"v{version} {step}: {name}", response))
        return response

    def partition(self, topic: str = "", **fields: object) -> list[object]:
        defaults = {"CurrentLeaderEpoch": -1, "LastFetchedEpoch": -1, "LeaderEpoch": -1, "HighWatermark": 2**63 - 1}
        return [{"Topic": topic or self.topic, "Partitions": [{**defaults, **fields}]}]

    def topics(self) -> None:
        valid = {"Topic": self.topic, "NumPartitions": 1, "ReplicationFactor": 1}
        changes: dict[str, dict[str, object]] = {
            "no partitions": {"NumPartitions": 0},
            "no replicas": {"ReplicationFactor": 0},
            "invalid name": {"Topic": "a b"},
            "unknown setting": {"Configs": [{"Name": "colour", "Value": "red"}]},
            "valid": {"Configs": [{"Name": "segment.ms", "Value": "3600000"}]},
            "exists": {},
        }
        for step, change in changes.items():
            self.call(step, "CreateTopics", Topics=[valid | change])
        for step, topic in [("more", self.topic), ("as many", self.topic), ("unknown", "none")]:
            self.call(step, "CreatePartitions", Topics=[{"Topic": topic, "Count": 2}])
        time.sleep(APPLY_SECONDS)
        for topic in [self.topic, "none", "a b"]:
            self.call(topic, "Metadata", Topics=[{"Topic": topic}])
        for step, replicas in {"as it is": [0], "unknown broker": [9], "cancel": None}.items():
            self.call(step, "AlterPartitionAssignments", Topics=self.partition(Replicas=replicas))
        self.call("all", "DescribeCluster")
        self.call("all", "DescribeACLs", ResourceType="ANY", ResourcePatternType="ANY", Operation="ANY", PermissionType="ANY")

    def settings(self) -> None:
        names = ["cleanup.policy", "segment.ms"]
        for step, request, topic, change in [
            ("append", "IncrementalAlterConfigs", self.topic, {"Name": names[0], "Op": "APPEND", "Value": "compact"}),
            ("invalid", "IncrementalAlterConfigs", self.topic, {"Name": names[1], "Value": "soon"}),
            ("unknown", "IncrementalAlterConfigs", "none", {"Name": names[1], "Value": "1"}),
            ("replace", "AlterConfigs", self.topic, {"Name": "max.message.bytes", "Value": "70"}),
        ]:
            resource = {"ResourceType": "TOPIC", "ResourceName": topic, "Configs": [change], "ConfigNames": names}
            self.call(step, request, Resources=[resource])
            time.sleep(APPLY_SECONDS)
            self.call(step, "DescribeConfigs", Resources=[resource])

    def records(self) -> None:
        while self.call("", "InitProducerID")["ProducerID"] < 0:
            time.sleep(0.2)
        self.call("new", "InitProducerID")
        producer = 7
        for step, topics in {
            "plain": self.partition(Records=batch()),
            "first": self.partition(Records=batch(producer, 1, 0)),
            "repeated": self.partition(Records=batch(producer, 1, 0)),
            "gap": self.partition(Records=batch(producer, 1, 5)),
            "fenced": self.partition(Records=batch(producer, 0, 1)),
            "damaged": self.partition(Records=batch(damage=1)),
            "unknown partition": self.partition(Partition=9, Records=batch()),
            "unknown topic": self.partition("none", Records=batch()),
        }.items():
            self.call(step, "Produce", Acks=-1, Topics=topics)
        self.call("invalid acks", "Produce", Acks=2, Topics=self.partition(Partition=1, Records=batch()))
        for offset in [0, 1, 2, 3]:
            self.call(f"from {offset}", "Fetch", Topics=self.partition(FetchOffset=offset, PartitionMaxBytes=1000))
        self.call("one byte", "Fetch", MaxBytes=1, Topics=self.partition(PartitionMaxBytes=1))
        for request in ["Fetch", "ListOffsets", "DeleteRecords"]:
            self.call("unknown topic", request, Topics=self.partition("none"))
            self.call("unknown partition", request, Topics=self.partition(Partition=9))
        for step, at in {"latest": -1, "earliest": -2, "past": 1, "future": 2 * NOW_MS, "tiered": -5}.items():
            if self.is_new or step != "tiered":
                self.call(step, "ListOffsets", Topics=self.partition(Timestamp=at))
        self.call("one", "DescribeLogDirs", Topics=[{"Topic": self.topic, "Partitions": [0]}])
        for offset in [9, 1, 0, -1]:
            self.call(f"before {offset}", "DeleteRecords", Topics=self.partition(Offset=offset))

    def group(self) -> None:
        name = self.topic
        self.call("", "FindCoordinator", CoordinatorKey=name, CoordinatorKeys=[name])
        time.sleep(10 * APPLY_SECONDS)
        self.call("group", "FindCoordinator", CoordinatorKey=name, CoordinatorKeys=[name])
        subscription = b64encode(struct.pack(">hih3si", 0, 1, 3, self.topic.encode(), -1)).decode()
        join = {"Group": name, "SessionTimeoutMillis": 30000, "RebalanceTimeoutMillis": 30000, "ProtocolType": "consumer"}
        join["Protocols"] = [{"Name": "range", "Metadata": subscription}]
        member = self.call("first", "JoinGroup", **join)["MemberID"]
        if self.is_new:
            self.call("with its id", "JoinGroup", MemberID=member, **join)
        for step, sender, generation in [("stranger", "x", 1), ("other generation", member, 5), ("member", member, 1)]:
            who = {"Group": name, "MemberID": sender, "Generation": generation}
            shares = [{"MemberID": member, "MemberAssignment": "AAAA"}]
            self.call(step, "SyncGroup", GroupAssignment=shares, ProtocolType="consumer", Protocol="range", **who)
            self.call(step, "Heartbeat", **who)
            self.call(step, "OffsetCommit", Topics=self.partition(Offset=1, Metadata="note"), **who)
        self.call("unknown partition", "OffsetCommit", Topics=self.partition(Partition=9), **who)
        self.call("outsider", "OffsetCommit", Group=name, Topics=self.partition())
        for topic in [self.topic, "none"]:
            self.call(topic, "OffsetFetch", Group=name, Topics=[{"Topic": topic, "Partitions": [0, 1]}])
        for state in ["stable", "empty", "deleted"]:
            self.call(state, "DescribeGroups", Groups=[name])
            self.call(state, "ListGroups")
            self.call(state, "OffsetDelete", Group=name, Topics=self.partition())
            self.call(state, "DeleteGroups", Groups=[name])
            if state == "stable":
                self.call(state, "LeaveGroup", Group=name, MemberID=member, Members=[{"MemberID": member}])


def collect(cluster: Cluster, is_new: bool) -> dict[str, object]:
    command = [f"{TOOLS}/bin/call", cluster.servers]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
        talk = Conversation(process, is_new)
        talk.topics()
        talk.settings()
        talk.records()
        talk.group()
        for step in ["exists", "deleted"]:
            talk.call(step, "DeleteTopics", TopicNames=[talk.topic], Topics=[{"Topic": talk.topic}])
        return talk.fields


def main() -> int:
    with hcube(1) as peer, kafka(1) as broker:
        ours, theirs = (collect(system, False) | collect(system, True) for system in [peer, broker])
    paths = list(theirs | ours)
    different = [path for path in paths if ours.get(path) != theirs.get(path)]
    print(f"{len(paths) - len(different)} of {len(paths)} fields are equal")
    for pattern, reason in EXPECTED.items():
        others = [path for path in different if not re.search(pattern, path)]
        print(f"{len(different) - len(others):4} differ: {reason}")
        different = others
    for path in different:
        print(f"{path}: hcube {ours.get(path)!r}, Kafka {theirs.get(path)!r}")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
