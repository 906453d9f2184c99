"""Each operation of both protocols is in the model, or is listed here with a reason."""

import json
import re
from pathlib import Path

from http_driver import routes_of
from steps import OPERATIONS

HERE = Path(__file__).parent
DOCS = HERE.parent.parent / "docs"

# What the command or librdkafka sends in a step. Direct HTTP calls are found in the sources.
SENT_BY = {
    "append-copy": "Fetch ListOffsets",
    "backup": "takeCut",
    "change-acl": "CreateAcls DeleteAcls DescribeAcls",
    "commit-offsets": "FindCoordinator OffsetCommit",
    "compact": "IncrementalAlterConfigs",
    "consume-kafka": "OffsetFetch JoinGroup SyncGroup Heartbeat LeaveGroup DescribeGroups ConsumerGroupHeartbeat ConsumerGroupDescribe",
    "create": "CreateTopics",
    "declare-user": "AlterUserScramCredentials DescribeUserScramCredentials",
    "delete": "DeleteTopics",
    "delete-kafka-group": "DeleteGroups",
    "end": "EndTxn",
    "grow": "CreatePartitions",
    "look": "DescribeConfigs",
    "publish": "ApiVersions Metadata Produce",
    "purge": "DeleteRecords",
    "transact": "InitProducerId AddPartitionsToTxn",
    "transact-offsets": "AddOffsetsToTxn TxnOffsetCommit",
}

LEFT_OUT = {
    "describes peers, which the model does not have":
        "health ready openApi describeCluster assessHealth listDisks measureLoad "
        "planCluster listConnections describeSettings DescribeCluster",
    "reports bytes, which depend on the storage format": "measureTopic DescribeLogDirs",
    "only with --tls or --tenants": "exchangeToken SaslHandshake SaslAuthenticate",
    "has a constant response": "ListPartitionReassignments",
    "a transport of the Rust client, which `hcube verify` checks": "publishStream",
    "reports ranges of offsets and timers; the model compares the number in flight": "listDeliveries",
    "the model changes settings incrementally": "AlterConfigs",
    "lists groups without offsets for an unspecified time": "ListGroups",
    "confluent-kafka cannot send it":
        "OffsetDelete DescribeProducers DescribeTransactions ListTransactions "
        "AlterPartitionReassignments DescribeClientQuotas AlterClientQuotas",
}


def violations() -> list[str]:
    http = set(routes_of(json.loads((DOCS / "openapi.json").read_text())))
    served = (DOCS / "reference/kafka.md").read_text().partition("## Not served")[0]
    kafka = set(re.findall(r"^\| (\w+) \| \d", served, re.MULTILINE))
    calls = [line for path in HERE.glob("*.py") for line in re.findall(r"(?:\.call|\breset)\(.*", path.read_text())]
    called = http & set(re.findall(r'"(\w+)"', "".join(calls)))
    listed = {name for names in [*SENT_BY.values(), *LEFT_OUT.values()] for name in names.split()}
    return [
        *(f"{name} is not in the model; add it, or a reason in tests/model/completeness.py" for name in sorted((http | kafka) - called - listed)),
        *(f"{name} is listed, but not documented" for name in sorted(listed - http - kafka)),
        *(f"{name} is listed, but also called" for name in sorted(listed & called)),
        *(f"{name} is no step" for name in sorted(SENT_BY.keys() - OPERATIONS.keys())),
    ]
