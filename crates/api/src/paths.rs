//! Paths of the client and administration ports: templates for the server, builder functions for clients.

use hcube_core::ids::{ClusterId, NodeId};
use hcube_core::topic::Name;

/// All topics.
pub const TOPICS: &str = "/v1/topics";
/// One topic.
pub const TOPIC: &str = "/v1/topics/{topic}";
/// Messages of a topic: publish, pull, subscribe.
pub const MESSAGES: &str = "/v1/topics/{topic}/messages";
/// Bytes of the partitions of a topic.
pub const TOPIC_SIZE: &str = "/v1/topics/{topic}/size";
/// Deletes messages of a topic.
pub const PURGE: &str = "/v1/topics/{topic}/purge";
/// The transactions that have not ended.
pub const TRANSACTIONS: &str = "/v1/transactions";
/// Aborts an open transaction.
pub const ABORT_TRANSACTION: &str = "/v1/transactions/abort";
/// The ends of some topics at one moment.
pub const CUT: &str = "/v1/cut";
/// Publish stream, and the atomic publish.
pub const PUBLISH: &str = "/v1/publish";
/// Registers a publisher.
pub const PUBLISHERS: &str = "/v1/publishers";
/// A registered publisher.
pub const PUBLISHER: &str = "/v1/publishers/{publisher}";
/// The consumer groups of a topic.
pub const GROUPS: &str = "/v1/topics/{topic}/groups";
/// A consumer group.
pub const GROUP: &str = "/v1/topics/{topic}/groups/{group}";
/// Receives messages as a consumer of a group.
pub const GROUP_PULL: &str = "/v1/topics/{topic}/groups/{group}/pull";
/// Acknowledges messages.
pub const GROUP_ACKS: &str = "/v1/topics/{topic}/groups/{group}/acks";
/// Messages that a group has delivered and not finished.
pub const GROUP_DELIVERIES: &str = "/v1/topics/{topic}/groups/{group}/deliveries";
/// Messages that a group has given up.
pub const GROUP_DEAD: &str = "/v1/topics/{topic}/groups/{group}/dead";
/// Delivers dead messages again.
pub const GROUP_DEAD_RETRY: &str = "/v1/topics/{topic}/groups/{group}/dead/retry";
/// Removes dead messages from the list.
pub const GROUP_DEAD_DISCARD: &str = "/v1/topics/{topic}/groups/{group}/dead/discard";
/// Moves a consumer group to another position.
pub const GROUP_RESET: &str = "/v1/topics/{topic}/groups/{group}/reset";
/// The current values of a topic, and a watch of them.
pub const KEYS: &str = "/v1/topics/{topic}/keys";
/// The current value of a key.
pub const KEY: &str = "/v1/topics/{topic}/keys/{key}";
/// The consumer groups of Kafka clients.
pub const KAFKA_GROUPS: &str = "/v1/kafka-groups";
/// The progress of a consumer group of Kafka clients in a topic.
pub const KAFKA_GROUP: &str = "/v1/topics/{topic}/kafka-groups/{group}";
/// Moves a consumer group of Kafka clients to another position.
pub const KAFKA_GROUP_RESET: &str = "/v1/topics/{topic}/kafka-groups/{group}/reset";
/// The commits of Kafka clients in all topics.
pub const KAFKA_COMMITS: &str = "/v1/kafka-commits";
/// Stores commits for a consumer group of Kafka clients.
pub const KAFKA_COMMIT: &str = "/v1/topics/{topic}/kafka-commits";
/// Members, slots and edges of the hypercube. On the administration port: its settings.
pub const CLUSTER: &str = "/v1/cluster";
/// Load of the members and of the busiest partitions.
pub const LOAD: &str = "/v1/cluster/load";
/// Disks of the members.
pub const DISKS: &str = "/v1/cluster/disks";
/// Problems of peers, links, disks and slots.
pub const CLUSTER_HEALTH: &str = "/v1/cluster/health";
/// Replica moves that another number of peers or replicas would cause.
pub const PLAN: &str = "/v1/cluster/plan";
/// Route from this peer to the leader of a partition.
pub const ROUTE: &str = "/v1/cluster/route/{topic}";
/// The connections of clients to the responding peer.
pub const PEER_CONNECTIONS: &str = "/v1/peer/connections";
/// The settings of the responding peer.
pub const PEER_SETTINGS: &str = "/v1/peer/settings";
/// Liveness probe. It does not depend on other peers.
pub const HEALTH: &str = "/healthz";
/// Readiness probe.
pub const READY: &str = "/readyz";
/// Metrics in the Prometheus text format.
pub const METRICS: &str = "/metrics";
/// OpenAPI document of the client port.
pub const OPENAPI: &str = "/openapi.json";
/// Administration port: creates a hypercube.
pub const BOOTSTRAP: &str = "/v1/bootstrap";
/// Administration port: incarnation, cluster and node ID of this peer.
pub const IDENTITY: &str = "/v1/identity";
/// Administration port of a pod: what keeps its peer from working.
pub const POD: &str = "/v1/pod";
/// Administration port of a pod: deletes its data.
pub const POD_DISCARD: &str = "/v1/pod/discard";
/// Administration port: sends the secrets of the hypercube to a server with an invitation.
pub const JOIN: &str = "/v1/join";
/// Administration port: all members.
pub const MEMBERS: &str = "/v1/members";
/// Administration port: one member.
pub const MEMBER: &str = "/v1/members/{node_id}";
/// Administration port: starts to drain a member.
pub const DRAIN: &str = "/v1/members/{node_id}/drain";
/// Administration port: cancels a drain.
pub const CANCEL_DRAIN: &str = "/v1/members/{node_id}/cancel-drain";
/// Administration port: recovers slots that lost their majority permanently.
pub const UNSAFE_RECOVER: &str = "/v1/unsafe-recover";
/// Whether an identity may use a topic. On the administration port: all access rules.
pub const ACCESS: &str = "/v1/access";
/// The token endpoint for Kafka clients.
pub const OAUTH_TOKEN: &str = "/v1/oauth/token";
/// Administration port: one static token.
pub const TOKEN: &str = "/v1/access/tokens/{token}";
/// Administration port: gives a static token a new secret.
pub const RENEW_TOKEN: &str = "/v1/access/tokens/{token}/renew";
/// Administration port: ends the previous secrets of a static token.
pub const RETIRE_SECRETS: &str = "/v1/access/tokens/{token}/retire";
/// Administration port: sets or deletes the password of a user.
pub const PASSWORD: &str = "/v1/access/password";
/// Both ports: Kafka's users and their ACLs.
pub const USERS: &str = "/v1/access/users";
/// Administration port: adds ACLs.
pub const ACLS: &str = "/v1/access/acls";
/// Administration port: removes ACLs.
pub const DELETE_ACLS: &str = "/v1/access/acls/delete";
/// Administration port: changes single quotas.
pub const QUOTAS: &str = "/v1/access/quotas";
/// The sender of the request, and when tokens expire.
pub const ACCESS_STATUS: &str = "/v1/access/status";
/// Administration port: blocks an identity.
pub const BLOCK: &str = "/v1/access/block";
/// Administration port: removes a block.
pub const UNBLOCK: &str = "/v1/access/unblock";
/// Administration port: number of read replicas of a topic.
pub const READ_REPLICAS: &str = "/v1/topics/{topic}/read-replicas";
/// Both ports: the archive.
pub const ARCHIVE: &str = "/v1/archive";
/// Administration port: whether a peer can use a store.
pub const ARCHIVE_CHECK: &str = "/v1/archive/check";
/// Administration port: stops the archive.
pub const ARCHIVE_DISABLE: &str = "/v1/archive/disable";
/// Administration port: requests a restore point.
pub const ARCHIVE_CHECKPOINT: &str = "/v1/archive/checkpoint";
/// Administration port: ends the pauses of the archive.
pub const ARCHIVE_RESUME: &str = "/v1/archive/resume";
/// Administration port: creates a hypercube from an archive.
pub const RESTORE: &str = "/v1/restore";
/// Administration port: checks of all files.
pub const SCRUB: &str = "/v1/scrub";
/// Administration port: skips the lost messages of a topic.
pub const SKIP_LOST: &str = "/v1/topics/{topic}/skip-lost";
/// Balancing by load.
pub const BALANCING: &str = "/v1/balancing";

// Names consist of characters that need no percent-encoding in a path.

/// Path of a topic.
#[must_use]
pub fn topic(topic: &Name) -> String {
    format!("{TOPICS}/{topic}")
}

/// [`TOPIC_SIZE`] for a topic.
#[must_use]
pub fn topic_size(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/size")
}

/// Path of the messages of a topic.
#[must_use]
pub fn messages(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/messages")
}

/// Path that deletes messages of a topic.
#[must_use]
pub fn purge(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/purge")
}

/// Path of the consumer groups of a topic.
#[must_use]
pub fn groups(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/groups")
}

/// Path of a consumer group. `action` is empty, or the rest of the path, for example `/pull`.
#[must_use]
pub fn group(topic: &Name, group: &Name, action: &str) -> String {
    format!("{TOPICS}/{topic}/groups/{group}{action}")
}

/// Path and query of the consumer groups of Kafka clients: those of a topic, or all.
#[must_use]
pub fn kafka_groups(topic: Option<&Name>) -> String {
    topic.map_or_else(|| KAFKA_GROUPS.to_owned(), |topic| format!("{KAFKA_GROUPS}?topic={topic}"))
}

/// Path of a consumer group of Kafka clients. `action` is empty or `/reset`.
#[must_use]
pub fn kafka_group(topic: &Name, group: &Name, action: &str) -> String {
    format!("{TOPICS}/{topic}/kafka-groups/{group}{action}")
}

/// Path and query of the commits of Kafka clients: those in a topic, or all.
#[must_use]
pub fn kafka_commits(topic: Option<&Name>) -> String {
    topic.map_or_else(|| KAFKA_COMMITS.to_owned(), |topic| format!("{KAFKA_COMMITS}?topic={topic}"))
}

/// Path that stores commits in a topic.
#[must_use]
pub fn kafka_commit(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/kafka-commits")
}

/// Path of the current values of a topic.
#[must_use]
pub fn keys(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/keys")
}

/// Path of a registered publisher.
#[must_use]
pub fn publisher(name: &Name) -> String {
    format!("{PUBLISHERS}/{name}")
}

/// Path and query of the route to a partition.
#[must_use]
pub fn route(topic: &Name, partition: u16) -> String {
    format!("{CLUSTER}/route/{topic}?partition={partition}")
}

/// Path and query for the removal of a member.
#[must_use]
pub fn member(node: NodeId, cluster: ClusterId) -> String {
    format!("{MEMBERS}/{node}?cluster_id={cluster}")
}

/// Path that starts to drain a member.
#[must_use]
pub fn drain(node: NodeId) -> String {
    format!("{MEMBERS}/{node}/drain")
}

/// Path that cancels the drain of a member.
#[must_use]
pub fn cancel_drain(node: NodeId) -> String {
    format!("{MEMBERS}/{node}/cancel-drain")
}

/// Path of a static token.
#[must_use]
pub fn token(name: &Name) -> String {
    format!("{ACCESS}/tokens/{name}")
}

/// Path of the number of read replicas of a topic.
#[must_use]
pub fn read_replicas(topic: &Name) -> String {
    format!("{TOPICS}/{topic}/read-replicas")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_paths_match_their_templates() {
        let (a, b): (Name, Name) = ("a.b".parse().unwrap(), "c-d".parse().unwrap());
        assert_eq!(topic(&a), TOPIC.replace("{topic}", "a.b"));
        assert_eq!(messages(&a), MESSAGES.replace("{topic}", "a.b"));
        assert_eq!(purge(&a), PURGE.replace("{topic}", "a.b"));
        assert_eq!(read_replicas(&a), READ_REPLICAS.replace("{topic}", "a.b"));
        assert_eq!(groups(&a), GROUPS.replace("{topic}", "a.b"));
        let group_template = GROUP_PULL.replace("{topic}", "a.b").replace("{group}", "c-d");
        assert_eq!(group(&a, &b, "/pull"), group_template);
        let kafka_template = KAFKA_GROUP_RESET.replace("{topic}", "a.b").replace("{group}", "c-d");
        assert_eq!(kafka_group(&a, &b, "/reset"), kafka_template);
        assert_eq!(kafka_groups(Some(&a)), format!("{}?topic=a.b", kafka_groups(None)));
        assert_eq!(token(&a), TOKEN.replace("{token}", "a.b"));
        assert_eq!(publisher(&a), PUBLISHER.replace("{publisher}", "a.b"));
        assert_eq!(route(&a, 3), "/v1/cluster/route/a.b?partition=3");
        assert_eq!(drain(NodeId(7)), DRAIN.replace("{node_id}", "7"));
        assert_eq!(cancel_drain(NodeId(7)), CANCEL_DRAIN.replace("{node_id}", "7"));
        let member = member(NodeId(7), ClusterId(1));
        let (path, query) = member.split_once('?').unwrap();
        assert_eq!(path, MEMBER.replace("{node_id}", "7"));
        assert_eq!(crate::admin::cluster_query(Some(query)), Ok(ClusterId(1)));
    }
}
