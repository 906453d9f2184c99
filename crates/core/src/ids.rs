//! Identifiers used throughout hcube.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

macro_rules! uuid {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            /// Writes 32 lower-case hexadecimal digits.
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl std::str::FromStr for $name {
            type Err = ParseIdError;

            /// Parses 32 hexadecimal digits. Hyphens are ignored, so that UUIDs are accepted.
            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let digits: String = text.chars().filter(|c| *c != '-').collect();
                if digits.len() != 32 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
                    return Err(ParseIdError);
                }
                u128::from_str_radix(&digits, 16).map(Self).map_err(|_| ParseIdError)
            }
        }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_u128(self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if !deserializer.is_human_readable() {
                    return u128::deserialize(deserializer).map(Self);
                }
                let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

/// Error returned if a text is not 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid id: expected 32 hexadecimal digits, hyphens allowed")]
pub struct ParseIdError;

id! {
    /// Position of a peer in the hypercube, `0..N`. Displayed to users as a label.
    Vertex(u16)
}
id! {
    /// Permanent id of a member, assigned by the metadata shard and bound to one [`Incarnation`]. Never reused.
    NodeId(u64)
}
id! {
    /// One of the replicated logs of a cluster, `0..S`. Each slot stores the partitions that hash to it.
    Slot(u16)
}
id! {
    /// Id of a shard, one of the Raft groups of a cluster: 0 replicates the metadata, `slot + 1` replicates a slot.
    ShardId(u32)
}
id! {
    /// Raft id of a replica within its shard, assigned by the metadata shard. Never reused.
    ReplicaId(u64)
}
id! {
    /// Id of a consumer group: the topics version of its creation. Never reused.
    ConsumerGroupId(u64)
}
id! {
    /// Position of a record in its partition, counted from 0 without gaps. Never reused.
    Offset(u64)
}
uuid! {
    /// Permanent cluster ID.
    ClusterId
}
uuid! {
    /// Random id written once to each data directory. An emptied disk gets a new one.
    Incarnation
}
uuid! {
    /// Id of a topic. A topic that is deleted and created again gets a new one.
    TopicId
}
uuid! {
    /// Id of a producer, used for deduplication. 0 means none.
    ProducerId
}

impl ShardId {
    /// The metadata shard, which replicates members, placement and topics.
    pub const META: Self = Self(0);

    /// The slot that this shard replicates, or `None` for the metadata shard.
    #[must_use]
    pub fn slot(self) -> Option<Slot> {
        self.0.checked_sub(1).and_then(|slot| u16::try_from(slot).ok()).map(Slot)
    }
}

impl From<Slot> for ShardId {
    fn from(slot: Slot) -> Self {
        Self(u32::from(slot.0) + 1)
    }
}

impl ProducerId {
    /// No producer. Batches without a producer are not deduplicated.
    pub const NONE: Self = Self(0);
}
