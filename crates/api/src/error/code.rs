//! Problem codes with their HTTP status, title, retry advice and description.

use std::fmt;

use http::StatusCode;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Whether to retry a request after an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The same request fails again.
    Never,
    /// Nothing was changed. The same request may succeed later or at another peer.
    Later,
    /// The request may have been executed. Retry it only if it is idempotent: reads, and publishes with
    /// the same producer ID and sequence.
    IfIdempotent,
}

macro_rules! codes {
    ($($name:ident = $text:literal, $status:ident, $retry:ident, $title:literal, $doc:literal;)*) => {
        /// Machine-readable code of a problem, in kebab case. Codes are stable across versions.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $doc] $name,)*
            /// A code from a newer version.
            Unrecognized,
        }

        impl Code {
            /// All codes that a peer may send.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// Returns the code as in a problem document.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* Self::Unrecognized => "unrecognized" }
            }

            /// Returns the HTTP status.
            #[must_use]
            pub fn status(self) -> StatusCode {
                match self {
                    $(Self::$name => StatusCode::$status,)*
                    Self::Unrecognized => StatusCode::INTERNAL_SERVER_ERROR,
                }
            }

            /// Returns the default title.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self { $(Self::$name => $title,)* Self::Unrecognized => "Unrecognized problem" }
            }

            /// Returns whether to retry the request.
            #[must_use]
            pub fn retry(self) -> Retry {
                match self { $(Self::$name => Retry::$retry,)* Self::Unrecognized => Retry::Never }
            }

            /// Returns the description: the cause and how to resolve it.
            #[must_use]
            pub fn doc(self) -> &'static str {
                match self { $(Self::$name => $doc,)* Self::Unrecognized => "A code from a newer version." }
            }
        }
    };
}

codes! {
    NotFound = "not-found", NOT_FOUND, Never, "Unknown path",
        "No endpoint has this path. /openapi.json lists all endpoints.";
    UnknownTopic = "unknown-topic", NOT_FOUND, Never, "Unknown topic",
        "No topic has this name, or it has been deleted.";
    UnknownPartition = "unknown-partition", NOT_FOUND, Never, "Unknown partition",
        "The topic has no partition with this number.";
    TopicExists = "topic-exists", CONFLICT, Never, "Topic exists",
        "A topic with this name exists, with another number of partitions or another retention.";
    InvalidName = "invalid-name", BAD_REQUEST, Never, "Invalid name",
        "A name has 1 to 255 characters from A-Z a-z 0-9 . _ -, but is not . or ..";
    InvalidArgument = "invalid-argument", BAD_REQUEST, Never, "Invalid argument",
        "A parameter, header or field is unknown or has an invalid value.";
    InvalidJson = "invalid-json", BAD_REQUEST, Never, "Malformed JSON",
        "The body is not valid JSON. For NDJSON, `line` is the number of the invalid line. Nothing was published.";
    InvalidBatch = "invalid-batch", BAD_REQUEST, Never, "Malformed record batch",
        "The binary record batch is malformed or its checksum does not match. Nothing was published.";
    InvalidCursor = "invalid-cursor", BAD_REQUEST, Never, "Invalid cursor",
        "The cursor is malformed, has an unknown version, or belongs to another topic, such as a deleted one with the same name.";
    MessageTooLarge = "message-too-large", PAYLOAD_TOO_LARGE, Never, "Message too large",
        "Key, headers and value of a message together exceed the size limit of the topic.";
    BatchTooLarge = "batch-too-large", PAYLOAD_TOO_LARGE, Never, "Batch too large",
        "The batch exceeds the limit of bytes or messages per request. Split it.";
    OffsetOutOfRange = "offset-out-of-range", RANGE_NOT_SATISFIABLE, Never, "Offset out of range",
        "The offset is before the start of the partition, because retention removed the message, or after its end.";
    MethodNotAllowed = "method-not-allowed", METHOD_NOT_ALLOWED, Never, "Method not allowed",
        "The path does not support this method. The header Allow lists those that it supports.";
    UnsupportedMediaType = "unsupported-media-type", UNSUPPORTED_MEDIA_TYPE, Never, "Unsupported media type",
        "The endpoint does not support the Content-Type or the Content-Encoding of the body.";
    NotAcceptable = "not-acceptable", NOT_ACCEPTABLE, Never, "Not acceptable",
        "The endpoint supports none of the media types in Accept.";
    TooManyRequests = "too-many-requests", TOO_MANY_REQUESTS, Later, "Too many requests",
        "The connection or the client has too many requests in flight. Retry after the time in Retry-After.";
    Overloaded = "overloaded", SERVICE_UNAVAILABLE, Later, "Overloaded",
        "The peer is at its limit of concurrent requests. Retry after the time in Retry-After, or send the request to another peer. Nothing was changed.";
    DiskFull = "disk-full", INSUFFICIENT_STORAGE, Later, "Disk full",
        "The disk of a replica is full. Nothing was changed, and consumer groups receive nothing. Reads, retention and deletions still work.";
    LimitReached = "limit-reached", INSUFFICIENT_STORAGE, Never, "Limit reached",
        "The hypercube, a slot or a namespace is at its limit of topics, partitions, registrations or consumer groups. Delete unused ones. Existing ones keep working.";
    SequenceGap = "sequence-gap", CONFLICT, Never, "Sequence gap",
        "The sequence does not follow the last one of the producer in this partition, so an earlier message is missing.";
    Fenced = "fenced", CONFLICT, Never, "Fenced",
        "A newer epoch of this producer ID has published to the partition, so this epoch can no longer publish. To take over again, register with `fenced_by`.";
    UnknownProducer = "unknown-producer", NOT_FOUND, Never, "Unknown producer",
        "The partition has no state for this producer any more and cannot detect duplicates. Register again.";
    TooManyProducers = "too-many-producers", TOO_MANY_REQUESTS, Later, "Too many producers",
        "Too many new producers have published to this slot in the last minutes. Reuse producer IDs, or retry after the time in Retry-After. Nothing was published.";
    UnknownGroup = "unknown-group", NOT_FOUND, Never, "Unknown consumer group",
        "The topic has no consumer group with this name, or it has been deleted.";
    GroupExists = "group-exists", CONFLICT, Never, "Consumer group exists",
        "The consumer group exists with another order, which cannot change. Delete the group first, or use another name.";
    GroupFull = "group-full", TOO_MANY_REQUESTS, Later, "Too many unfinished messages",
        "The consumer group has too many unfinished or dead messages in a partition. Acknowledge those in flight, and retry or discard dead ones.";
    NoLeader = "no-leader", SERVICE_UNAVAILABLE, Later, "No leader",
        "The slot has no leader, or its leader is unreachable. Retry after the time in Retry-After. Nothing was changed.";
    NotReady = "not-ready", SERVICE_UNAVAILABLE, Later, "Not ready",
        "The peer is starting, shutting down, or without a connection to the others. Send the request to another peer.";
    PublishUnknown = "publish-unknown", GATEWAY_TIMEOUT, IfIdempotent, "Outcome unknown",
        "The messages may have been stored or not. Retry with the same producer ID and sequence to find out.";
    Timeout = "timeout", GATEWAY_TIMEOUT, IfIdempotent, "Timeout",
        "The request timed out. A change may have been made or not.";
    Unauthorized = "unauthorized", UNAUTHORIZED, Never, "Unauthorized",
        "The bearer token is missing, expired or wrong. `detail` says what to send.";
    Forbidden = "forbidden", FORBIDDEN, Never, "Forbidden",
        "The access rules do not allow this. `detail` says what is missing. `hcube auth can-i` checks a right.";
    TlsRequired = "tls-required", FORBIDDEN, Never, "TLS required",
        "This peer only accepts TLS. Use https:// and the CA of the hypercube.";
    WrongCluster = "wrong-cluster", CONFLICT, Never, "Wrong hypercube",
        "The peer or its data directory belongs to another hypercube.";
    AlreadyBootstrapped = "already-bootstrapped", CONFLICT, Never, "Already bootstrapped",
        "The hypercube exists already, with other founders or settings.";
    VertexTaken = "vertex-taken", CONFLICT, Never, "Vertex taken",
        "The vertex has a member. Add the peer at the next vertex. To replace a member that lost its disk, set `replaces`.";
    NotNext = "not-next", CONFLICT, Never, "Not the next vertex",
        "New members must join at the next free vertex, which `next` contains.";
    TooManyPeers = "too-many-peers", CONFLICT, Never, "Too many peers",
        "The hypercube has the maximum number of peers.";
    IncarnationUsed = "incarnation-used", CONFLICT, Never, "Disk already used",
        "The disk belongs to a current or a former member. Start the peer with an empty data directory.";
    NotReplaced = "not-replaced", CONFLICT, Never, "Vertex has another node",
        "The node in `replaces` is not at this vertex. `node_id` is the one that is.";
    StillAlive = "still-alive", CONFLICT, Never, "Still alive",
        "The node to replace still responds. Only a node that lost its disk can be replaced. Drain the node instead.";
    UnknownNode = "unknown-node", NOT_FOUND, Never, "Unknown node",
        "No member has this node ID.";
    NodeRetired = "node-retired", GONE, Never, "Node retired",
        "The node has been removed permanently. To join again as a new node, start its peer with an empty data directory.";
    NotHighest = "not-highest", CONFLICT, Never, "Not the highest vertex",
        "Members must leave in descending order of vertices. `highest` is the only one that can leave now.";
    TooFewPeers = "too-few-peers", CONFLICT, Never, "Too few peers",
        "Fewer peers than replicas would remain. Reduce the replication factor first.";
    DrainLimit = "drain-limit", CONFLICT, Never, "Too many concurrent drains",
        "Below feature level 5, two members can be drained at a time. Wait until one is removed, or cancel a drain.";
    DrainInProgress = "drain-in-progress", CONFLICT, Never, "Drain in progress",
        "Members cannot be added while another one is being drained. Wait until it is removed, or cancel its drain.";
    NotDraining = "not-draining", CONFLICT, Never, "Not draining",
        "The member must be drained before it can be removed.";
    NotEmpty = "not-empty", CONFLICT, Never, "Not empty",
        "The member still has replicas; `replicas` is their number. Wait until its drain has finished. Or the consumer group of Kafka clients has consumers; `members` is their number. Stop them first.";
    NotLost = "not-lost", CONFLICT, Never, "Not lost",
        "The node is still a member, so its disk may come back. Replace it at its vertex first.";
    LossNotAccepted = "loss-not-accepted", BAD_REQUEST, Never, "Data loss not accepted",
        "The operation may permanently lose acknowledged messages. To confirm, set `accept_data_loss`.";
    MajorityLost = "majority-lost", SERVICE_UNAVAILABLE, Later, "Majority lost",
        "The slot has permanently lost the disks of most of its voters. An administrator must recover it with unsafe-recover. Nothing was changed.";
    MetadataNotLost = "metadata-not-lost", CONFLICT, Never, "Metadata not lost",
        "The metadata group has a leader, or can elect one without the nodes in `lost`. Nothing was changed.";
    SurvivorUnreachable = "survivor-unreachable", SERVICE_UNAVAILABLE, Later, "Surviving replica unreachable",
        "A peer that may have the most recent copy does not respond. Start it, or replace it and add it to `lost`.";
    Stale = "stale", CONFLICT, Later, "Concurrent change",
        "The state has changed since the request was prepared. Nothing was changed. Read the state again and retry.";
    UnknownHost = "unknown-host", MISDIRECTED_REQUEST, Never, "Unknown host",
        "The header Host is not an address of this peer.";
    CrossOrigin = "cross-origin", FORBIDDEN, Never, "Cross-origin request",
        "A browser sent the request for a web page of another origin. Such a page may only change something if the peer lists its origin in `HCUBE_ALLOWED_ORIGINS`.";
    ReplicaNotHere = "replica-not-here", NOT_FOUND, Never, "Replica not found",
        "The vertex in `replica` does not exist or has no replica of this partition.";
    Damaged = "damaged", SERVICE_UNAVAILABLE, Later, "Replica damaged",
        "This replica cannot read the messages. With status 410 and the `reason` `messages-lost`, no replica can, and a retry does not help: `partition` has lost those from `first_offset` up to, but without, `end_offset`.";
    Internal = "internal", INTERNAL_SERVER_ERROR, IfIdempotent, "Internal error",
        "An unexpected error occurred. See the log of the peer.";
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<&str> for Code {
    fn from(text: &str) -> Self {
        Self::ALL.iter().copied().find(|code| code.as_str() == text).unwrap_or(Self::Unrecognized)
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    /// Accepts any text, because a newer peer may send codes that this version does not have.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        Ok(Self::from(text.as_ref()))
    }
}

impl JsonSchema for Code {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Code".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> = Self::ALL.iter().map(|code| code.as_str()).collect();
        let meaning: Vec<String> = Self::ALL
            .iter()
            .map(|code| format!("- `{code}` ({}): {}", code.status().as_u16(), code.doc()))
            .collect();
        json_schema!({ "type": "string", "enum": names, "description": meaning.join("\n") })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_are_distinct_kebab_case_and_round_trip() {
        let texts: BTreeSet<_> = Code::ALL.iter().map(|code| code.as_str()).collect();
        assert_eq!(texts.len(), Code::ALL.len());
        for &code in Code::ALL {
            assert_eq!(Code::from(code.as_str()), code);
            assert!(code.as_str().bytes().all(|b| b.is_ascii_lowercase() || b == b'-'));
            assert!(code.status().is_client_error() || code.status().is_server_error());
            assert!(!code.doc().is_empty() && !code.title().is_empty());
        }
    }

    #[test]
    fn codes_of_newer_versions_are_unrecognized() {
        let code: Code = serde_json::from_str("\"of-the-future\"").unwrap();
        assert_eq!(code, Code::Unrecognized);
    }
}
