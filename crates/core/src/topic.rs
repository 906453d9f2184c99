//! Topic names, and the mapping from topics and keys to partitions and slots.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{DecodeError, Reader, Writer};
use crate::ids::Slot;
use crate::limits;

/// The topic with the committed offsets of Kafka's consumer groups.
pub const KAFKA_GROUPS: &str = "hcube.kafka-groups";
/// The partitions of [`KAFKA_GROUPS`].
pub const KAFKA_GROUPS_PARTITIONS: u16 = 16;

/// [`KAFKA_GROUPS`] as a name.
#[must_use]
pub fn kafka_groups_topic() -> Name {
    Name(KAFKA_GROUPS.to_owned())
}

/// A valid name that stands for any text. A text that is a valid name stands for itself. In others, `_` replaces each invalid
/// character, and a hash of the text follows.
#[must_use]
pub fn alias_of(text: &str) -> Name {
    text.parse().unwrap_or_else(|_| {
        let valid = text.chars().take(200).map(|c| if is_name_character(c) { c } else { '_' });
        Name(format!("{}-{:012x}", valid.collect::<String>(), xxh3_64(text.as_bytes()) >> 16))
    })
}

/// Whether a name may be the [alias](alias_of) of another text.
#[must_use]
pub fn is_alias(name: &Name) -> bool {
    name.0.rsplit_once('-').is_some_and(|(_, hash)| hash.len() == 12 && u64::from_str_radix(hash, 16).is_ok())
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || ['.', '_', '-'].contains(&c)
}

/// A valid name of a topic, publisher or subscriber: 1 to 255 characters of `[A-Za-z0-9._-]`, but not `.` or `..`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(String);

/// Error returned if a text is not a valid [`Name`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is empty or has more than 255 characters.
    #[error("names must have 1 to 255 characters, not {0}")]
    Length(usize),
    /// The text contains a character outside of `[A-Za-z0-9._-]`.
    #[error(
        "invalid character {0:?}: names may contain the letters A to Z and a to z, digits, '.', '_' and '-'"
    )]
    Character(char),
    /// The text is `.` or `..`, which have a special meaning in URLs.
    #[error("'.' and '..' are not allowed as names")]
    Dots,
}

impl Name {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text {
            "." | ".." => Err(NameError::Dots),
            _ => match text.chars().find(|c| !is_name_character(*c)) {
                Some(c) => Err(NameError::Character(c)),
                None if text.is_empty() || text.len() > limits::NAME_BYTES_MAX => {
                    Err(NameError::Length(text.len()))
                }
                None => Ok(Self(text.to_owned())),
            },
        }
    }
}

impl TryFrom<String> for Name {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Reads a [`Name`].
///
/// # Errors
/// If the bytes are not a valid name.
pub fn read_name(reader: &mut Reader) -> Result<Name, DecodeError> {
    reader.text("name")?.parse().map_err(|_| DecodeError::Invalid("name"))
}

/// Writes a [`Retention`].
#[doc(hidden)]
pub fn write_retention(out: &mut Vec<u8>, retention: Retention) {
    out.option(retention.age_ms, |out, age| out.u64(age));
    out.option(retention.bytes, |out, bytes| out.u64(bytes));
}

/// Reads a [`Retention`].
#[doc(hidden)]
pub fn read_retention(reader: &mut Reader) -> Result<Retention, DecodeError> {
    Ok(Retention {
        age_ms: reader.option("retention age", |reader| reader.u64("retention age"))?,
        bytes: reader.option("retention bytes", |reader| reader.u64("retention bytes"))?,
    })
}

/// The slot of a partition: `(xxh3_64(name, seed 0) + partition) mod slots`.
///
/// The first S partitions of a topic are therefore in different slots. Clients compute this too, so the function can
/// never change.
///
/// # Panics
/// If `slots` is 0.
#[must_use]
pub fn slot_of(topic: &Name, partition: u16, slots: u16) -> Slot {
    let at = xxh3_64(topic.as_str().as_bytes()).wrapping_add(partition.into()) % u64::from(slots);
    Slot(u16::try_from(at).expect("a remainder of a u16 fits one"))
}

/// The slots of a topic's partitions, without duplicates.
///
/// # Panics
/// If `slots` is 0.
pub fn slots_of(topic: &Name, partitions: u16, slots: u16) -> impl Iterator<Item = Slot> + use<> {
    let Slot(first) = slot_of(topic, 0, slots);
    (0..partitions.min(slots)).map(move |partition| {
        // No overflow: both numbers are at most `limits::SLOTS_MAX`.
        Slot((first + partition) % slots)
    })
}

/// The slot in which a named publisher or subscriber is registered.
#[must_use]
pub fn slot_of_client(name: &Name, slots: u16) -> Slot {
    slot_of(name, 0, slots)
}

/// The partition of a key: `xxh3_64(key, seed 0) mod partitions`. Clients compute this too, so the function can never
/// change.
///
/// # Panics
/// If `partitions` is 0.
#[must_use]
pub fn partition_of(key: &[u8], partitions: u16) -> u16 {
    u16::try_from(xxh3_64(key) % u64::from(partitions)).expect("a remainder of a u16 fits one")
}

/// How long a partition keeps its records. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retention {
    /// Records may be deleted when they are older than this many milliseconds.
    pub age_ms: Option<u64>,
    /// The oldest records are deleted while the partition is larger than this many bytes.
    pub bytes: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_has_a_valid_alias_of_its_own() {
        assert_eq!(alias_of("billing").as_str(), "billing");
        let long = "ü".repeat(300);
        let texts = ["a b", "a/b", "..", &long];
        let aliases = std::collections::BTreeSet::from(texts.map(alias_of));
        assert_eq!(aliases.len(), texts.len());
        assert!(aliases.iter().all(|alias| is_alias(alias) && alias.as_str().parse::<Name>().is_ok()));
    }
}
