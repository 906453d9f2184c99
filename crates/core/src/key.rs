//! Keys of messages: their partitions, and their identity in maps.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher13;

use crate::topic::partition_of;

/// How a topic assigns keys to partitions. Clients compute this too, so no function can ever change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Partitioner {
    /// That of hcube's clients.
    #[default]
    Xxh3,
    /// That of Kafka's Java client, franz-go, KafkaJS and kafka-python.
    Murmur2,
    /// That of librdkafka: kcat, confluent-kafka and others.
    Crc32,
    /// That of sarama and kafka-go.
    Fnv1a,
}

/// A text is not the name of a partitioner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no partitioner; use xxh3 (hcube), murmur2 (Java, franz-go, KafkaJS), crc32 (librdkafka) or fnv1a (sarama)"
)]
pub struct UnknownPartitioner(String);

impl Partitioner {
    /// All partitioners.
    pub const ALL: [Self; 4] = [Self::Xxh3, Self::Murmur2, Self::Crc32, Self::Fnv1a];

    /// The partition of a key.
    ///
    /// # Panics
    /// If `partitions` is 0.
    #[must_use]
    pub fn partition(self, key: &[u8], partitions: u16) -> u16 {
        let hash = match self {
            Self::Xxh3 => return partition_of(key, partitions),
            Self::Murmur2 => murmur2::murmur2(key, murmur2::KAFKA_SEED) & 0x7FFF_FFFF,
            Self::Crc32 => crc32fast::hash(key),
            Self::Fnv1a => {
                let hash = key
                    .iter()
                    .fold(0x811C_9DC5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
                // Sarama takes the remainder of the signed number, and drops its sign.
                hash.cast_signed().unsigned_abs()
            }
        };
        u16::try_from(hash % u32::from(partitions)).expect("a remainder of a u16 fits one")
    }

    /// The name in settings.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Xxh3 => "xxh3",
            Self::Murmur2 => "murmur2",
            Self::Crc32 => "crc32",
            Self::Fnv1a => "fnv1a",
        }
    }
}

impl fmt::Display for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Partitioner {
    type Err = UnknownPartitioner;

    fn from_str(text: &str) -> Result<Self, UnknownPartitioner> {
        let name = text.trim().replace(['-', '_'], "");
        let found = Self::ALL.into_iter().find(|partitioner| name.eq_ignore_ascii_case(partitioner.as_str()));
        found.ok_or_else(|| UnknownPartitioner(text.chars().take(40).collect()))
    }
}

/// Stands for a key in a map, in 128 bits.
pub type KeyDigest = [u64; 2];

/// Makes digests with a secret. A collision would delete a value, so clients must be unable to find one.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyHasher(SipHasher13);

impl KeyHasher {
    /// `secret` is a random number that never leaves the process.
    #[must_use]
    pub fn new(secret: u128) -> Self {
        Self(SipHasher13::new_with_key(&secret.to_le_bytes()))
    }

    /// The digest of a key.
    #[must_use]
    pub fn digest(&self, key: &[u8]) -> KeyDigest {
        self.0.hash(key).as_u64().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitioners_have_the_hashes_of_their_clients() {
        // The hashes of "foobar": Java's is -790332482, CRC-32 is 0x9EF61F95, and FNV-1a 0xBF9CF968.
        let expected =
            [(-790_332_482i32).cast_unsigned() & 0x7FFF_FFFF, 0x9EF6_1F95, 0u32.wrapping_sub(0xBF9C_F968)];
        for (partitioner, hash) in Partitioner::ALL[1..].iter().zip(expected) {
            assert_eq!(u32::from(partitioner.partition(b"foobar", 1_000)), hash % 1_000, "{partitioner}");
        }
    }

    #[test]
    fn names_are_read_as_people_write_them() {
        assert_eq!(
            ["CRC-32", " fnv-1a", "Murmur2"].map(|name| name.parse().ok()),
            [2, 3, 1].map(|at| Some(Partitioner::ALL[at]))
        );
        assert!("md5".parse::<Partitioner>().is_err());
    }
}
