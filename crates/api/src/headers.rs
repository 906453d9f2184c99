//! HTTP headers defined by hcube. Names are in lower case, as in HTTP/2.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::label::Label;

/// Durability of an acknowledged publish: [`Durability`].
pub const ACK: &str = "hcube-ack";
/// Route of a request: [`RoutePath`].
pub const PATH: &str = "hcube-path";
/// High watermark of each partition that was read: [`HighWatermarks`].
pub const HIGH_WATERMARK: &str = "hcube-high-watermark";
/// Producer ID of an idempotent publish: 32 hexadecimal digits.
pub const PRODUCER_ID: &str = "hcube-producer-id";
/// Epoch of the producer, a u32; 0 if left out.
pub const PRODUCER_EPOCH: &str = "hcube-producer-epoch";
/// Sequence of the first message, a u64. It counts the messages of a producer in a partition, from 0.
pub const SEQUENCE: &str = "hcube-sequence";
/// Key of a single message, percent-encoded.
pub const KEY: &str = "hcube-key";
/// Partition of a publish, in request and response.
pub const PARTITION: &str = "hcube-partition";
/// Number of partitions of the topic, in the response to a publish.
pub const PARTITIONS: &str = "hcube-partitions";
/// Offset of the first message of a publish.
pub const OFFSET: &str = "hcube-offset";
/// Timestamp set by the leader, in milliseconds since 1970.
pub const TIMESTAMP: &str = "hcube-timestamp";
/// Position for the next pull: a [`crate::cursor::Cursor`].
pub const NEXT: &str = "hcube-next";
/// Lease of the messages in a binary response to a consumer, a [`crate::groups::LeaseId`].
pub const LEASE: &str = "hcube-lease";
/// How often the messages in a binary response to a consumer were delivered.
pub const ATTEMPT: &str = "hcube-attempt";
/// Leases of a consumer whose outcome does not count, separated by commas.
pub const LOST: &str = "hcube-lost";
/// In a request for frames or events: the client accepts offsets without a message. In the response: there may be such.
pub const HOLES: &str = "hcube-holes";
/// In the response to a watch: how many offsets retention and purges have deleted. A client that continues sends that of its first response.
pub const DELETED_OFFSETS: &str = "hcube-deleted-offsets";
/// In a response: the links of this peer are failing, so another peer is probably faster.
pub const ILL: &str = "hcube-ill";
/// In a pull or a subscription: the zone of a reader that chooses its peer itself. The peer sends no redirect.
pub const ZONE: &str = "hcube-zone";
/// In a pull with `producer_time`: requests a last message header of this name wherever JSON would lose the order of the headers.
/// Its value is a JSON array of their names. The name of a header with a null value is in an array of its own.
pub const HEADER_ORDER: &str = "hcube-order-of-headers";
/// Prefix of message headers: `hcube-header-NAME` sets the header NAME. The value is percent-encoded.
pub const HEADER_PREFIX: &str = "hcube-header-";
/// Prefix of CloudEvents attributes (CloudEvents HTTP binding 1.0, binary mode). They are stored unchanged,
/// with the prefix.
pub const CLOUD_EVENTS_PREFIX: &str = "ce-";
/// Position at which a subscription resumes, a [`crate::cursor::Cursor`]. Defined by server-sent events.
pub const LAST_EVENT_ID: &str = "last-event-id";

/// Maximum number of vertices in a [`RoutePath`]. Valid routes are shorter.
const HOPS_MAX: usize = 64;

/// The value of a header is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the header {0} is malformed")]
pub struct HeaderError(&'static str);

/// Durability of an acknowledged message: a majority of `replicas` has written it to disk with fsync. Written
/// as `quorum; replicas=3; fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Durability {
    /// Number of voters in the replication group.
    pub replicas: u8,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorum; replicas={}; fsync", self.replicas)
    }
}

impl FromStr for Durability {
    type Err = HeaderError;

    fn from_str(text: &str) -> Result<Self, HeaderError> {
        let parts: Vec<&str> = text.split(';').map(str::trim).collect();
        let [kind, replicas, durability] = parts[..] else { return Err(HeaderError(ACK)) };
        let replicas = replicas.strip_prefix("replicas=").and_then(decimal).ok_or(HeaderError(ACK))?;
        if kind == "quorum" && durability == "fsync" { Ok(Self { replicas }) } else { Err(HeaderError(ACK)) }
    }
}

/// Vertices on the route of a request, from the peer that received it to the one that served it: `101>100`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutePath(Vec<Label>);

impl RoutePath {
    /// Creates a path of 1 to 64 vertices.
    ///
    /// # Errors
    /// [`HeaderError`] for another number of vertices.
    pub fn new(hops: Vec<Label>) -> Result<Self, HeaderError> {
        if (1..=HOPS_MAX).contains(&hops.len()) { Ok(Self(hops)) } else { Err(HeaderError(PATH)) }
    }

    /// Returns the vertices in order.
    #[must_use]
    pub fn hops(&self) -> &[Label] {
        &self.0
    }
}

impl fmt::Display for RoutePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(i, hop)| write!(f, "{}{hop}", if i == 0 { "" } else { ">" }))
    }
}

impl FromStr for RoutePath {
    type Err = HeaderError;

    fn from_str(text: &str) -> Result<Self, HeaderError> {
        let hops = text.split('>').take(HOPS_MAX + 1).map(|hop| hop.trim().parse());
        Self::new(hops.collect::<Result<_, _>>().map_err(|_| HeaderError(PATH))?)
    }
}

/// High watermark of each partition, which is the offset after its last committed message: `0=17, 1=4`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HighWatermarks(pub BTreeMap<u16, u64>);

impl fmt::Display for HighWatermarks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.0.iter().enumerate();
        pairs.into_iter().try_for_each(|(i, (partition, offset))| {
            write!(f, "{}{partition}={offset}", if i == 0 { "" } else { ", " })
        })
    }
}

impl FromStr for HighWatermarks {
    type Err = HeaderError;

    fn from_str(text: &str) -> Result<Self, HeaderError> {
        let pair = |text: &str| {
            let (partition, offset) = text.trim().split_once('=')?;
            Some((decimal(partition)?, decimal(offset)?))
        };
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let pairs = text.split(',').map(pair);
        pairs.collect::<Option<_>>().map(Self).ok_or(HeaderError(HIGH_WATERMARK))
    }
}

/// Parses decimal digits. `FromStr` would also accept a sign.
pub(crate) fn decimal<T: FromStr>(text: &str) -> Option<T> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn durabilities_round_trip(replicas: u8) {
            let durability = Durability { replicas };
            prop_assert_eq!(durability.to_string().parse(), Ok(durability));
        }

        #[test]
        fn paths_round_trip(hops in prop::collection::vec("[01]{3}", 1..=64)) {
            let hops = hops.iter().map(|hop| hop.parse().unwrap()).collect();
            let path = RoutePath::new(hops).unwrap();
            prop_assert_eq!(path.to_string().parse(), Ok(path));
        }

        #[test]
        fn watermarks_round_trip(map in prop::collection::btree_map(any::<u16>(), any::<u64>(), 0..20)) {
            let marks = HighWatermarks(map);
            prop_assert_eq!(marks.to_string().parse(), Ok(marks));
        }

        #[test]
        fn random_text_never_panics(text in "[ -~é]{0,40}", shaped in "[qu;=rep0-9>, ]{0,30}") {
            for text in [text, shaped] {
                let _ = (text.parse::<Durability>(), text.parse::<RoutePath>(), text.parse::<HighWatermarks>());
            }
        }
    }

    #[test]
    fn values_have_the_documented_form() {
        assert_eq!(Durability { replicas: 3 }.to_string(), "quorum; replicas=3; fsync");
        assert_eq!("101>100".parse::<RoutePath>().unwrap().hops().len(), 2);
        assert_eq!(HighWatermarks([(0, 17), (1, 4)].into()).to_string(), "0=17, 1=4");
        assert!("one; replicas=3; fsync".parse::<Durability>().is_err());
        assert!("0>".repeat(70).parse::<RoutePath>().is_err());
        assert_eq!(decimal::<u64>("+1"), None);
        assert_eq!(decimal::<u64>(""), None);
    }

    #[test]
    fn header_names_are_valid() {
        for name in [ACK, PATH, HIGH_WATERMARK, PRODUCER_ID, PRODUCER_EPOCH, SEQUENCE, KEY, PARTITION] {
            assert_eq!(http::HeaderName::from_static(name).as_str(), name);
        }
    }
}
