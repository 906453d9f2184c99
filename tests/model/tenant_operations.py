"""The steps that need --tenants."""

from context import Context
from http_driver import authorization
from outcomes import expect, require
from steps import TOPICS, operation

NAMES = ["share", "renew"]


@operation(6, topic=TOPICS)
def share(c: Context, topic: str) -> None:
    """The second tenant begins groups with the names of the first one's. That one can then no longer make a whole backup."""
    name, state = c.topic(topic)
    require(c.cluster.has_tenants)
    second = authorization(c.cluster, "second")
    c.http.call("putGroup", name, "ordered", body={}, headers=second)
    commits = [{"partition": partition, "offset": 0} for partition in range(state.partitions)]
    c.http.call("storeKafkaCommits", name, body={"name": c.name("k"), "commits": commits}, headers=second)
    state.shared_partitions = state.partitions
    c.directory.mkdir(exist_ok=True)
    expect("backup without the groups of others", c.command("backup", c.directory / "own", "--topics", name, accepted=1), [])


@operation(1)
def renew(c: Context) -> None:
    """Kafka's clients of running sequences keep the previous secret."""
    require(c.cluster.has_tenants)
    c.cluster.issue("", "renew", "first")
    expect("identity", c.http.call("describeAccess")["identity"], "token:first")
