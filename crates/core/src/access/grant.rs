//! Verbs, topic patterns, grants and static tokens.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::{Grantee, InvalidIdentity, as_text, check_namespace, namespaced};
use crate::topic::{Name, NameError};

const ALL_NAMESPACES: &str = "*";

/// What a grant allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Publishes messages.
    Publish,
    /// Reads messages.
    Subscribe,
    /// Creates the topic or changes its retention.
    Create,
    /// Deletes the topic.
    Delete,
}

/// Error returned if a text is not a [`Verb`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown verb {0:?}: use publish, subscribe, create or delete")]
pub struct VerbError(String);

impl Verb {
    /// All verbs.
    pub const ALL: [Self; 4] = [Self::Publish, Self::Subscribe, Self::Create, Self::Delete];

    /// The verb as text.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Create => "create",
            Self::Delete => "delete",
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Verb {
    type Err = VerbError;

    fn from_str(text: &str) -> Result<Self, VerbError> {
        let mut verbs = Self::ALL.into_iter();
        verbs.find(|verb| verb.as_str() == text).ok_or_else(|| VerbError(text.to_owned()))
    }
}

/// A topic name, or the beginning of topic names with `*` at its end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum TopicPattern {
    /// Only the topic with this name.
    Exact(Name),
    /// All topics whose names begin with this text. Empty for all topics.
    Prefix(String),
}

/// Error returned if a text is not a [`TopicPattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid topic pattern {pattern:?}: {error}; only the last character may be `*`")]
pub struct PatternError {
    pattern: String,
    error: NameError,
}

impl TopicPattern {
    /// Whether the pattern includes the topic.
    #[must_use]
    pub fn matches(&self, topic: &Name) -> bool {
        match self {
            Self::Exact(name) => name == topic,
            Self::Prefix(prefix) => topic.as_str().starts_with(prefix.as_str()),
        }
    }

    /// Whether the pattern matches all topics that the other one matches.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Exact(name)) => self.matches(name),
            (Self::Prefix(prefix), Self::Prefix(longer)) => longer.starts_with(prefix.as_str()),
            (Self::Exact(_), Self::Prefix(_)) => false,
        }
    }
}

impl FromStr for TopicPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let error = |error| PatternError { pattern: text.to_owned(), error };
        match text.strip_suffix('*') {
            // `.` and `..` are no names, but names can begin with them.
            Some("" | "." | "..") => Ok(Self::Prefix(text[..text.len() - 1].to_owned())),
            Some(prefix) => prefix.parse().map(|name: Name| Self::Prefix(name.into())).map_err(error),
            None => text.parse().map(Self::Exact).map_err(error),
        }
    }
}

impl fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => name.fmt(f),
            Self::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

/// Namespace and name of a HypercubeGrant, written `shop/invoices`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GrantName {
    /// The namespace that gives the rights.
    pub namespace: String,
    /// Name within the namespace.
    pub name: String,
}

impl FromStr for GrantName {
    type Err = InvalidIdentity;

    fn from_str(text: &str) -> Result<Self, InvalidIdentity> {
        let (namespace, name) = namespaced(text)?;
        Ok(Self { namespace, name })
    }
}

impl fmt::Display for GrantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

as_text!(TopicPattern: PatternError, GrantName: InvalidIdentity);

/// Rights that a namespace gives to others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// Names of topics. A name that ends with `*` is a prefix.
    #[schemars(with = "Vec<String>")]
    pub topics: Vec<TopicPattern>,
    /// What the grantees may do with them.
    pub verbs: BTreeSet<Verb>,
    /// Who gets the rights.
    #[schemars(with = "Vec<String>")]
    pub to: Vec<Grantee>,
}

/// A token for clients outside of Kubernetes. Only its hash is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaticToken {
    /// SHA-256 of the token's text.
    pub sha256: [u8; 32],
    /// What its holder may do.
    pub verbs: BTreeSet<Verb>,
    /// The topics.
    pub topics: Vec<TopicPattern>,
    /// When the token expires, in milliseconds since 1970. `None`: never.
    pub expires_at_ms: Option<u64>,
}

/// The namespaces that may create topics of their own, besides the hypercube's. Serialized as a list, in which `*`
/// stands for all namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeSet<String>", into = "BTreeSet<String>")]
pub enum AdmittedNamespaces {
    /// Every namespace.
    All,
    /// These namespaces.
    Names(BTreeSet<String>),
}

impl Default for AdmittedNamespaces {
    fn default() -> Self {
        Self::Names(BTreeSet::new())
    }
}

impl TryFrom<BTreeSet<String>> for AdmittedNamespaces {
    type Error = InvalidIdentity;

    fn try_from(names: BTreeSet<String>) -> Result<Self, InvalidIdentity> {
        if names.contains(ALL_NAMESPACES) {
            return Ok(Self::All);
        }
        names.iter().try_for_each(|name| check_namespace(name))?;
        Ok(Self::Names(names))
    }
}

impl From<AdmittedNamespaces> for BTreeSet<String> {
    fn from(namespaces: AdmittedNamespaces) -> Self {
        match namespaces {
            AdmittedNamespaces::All => Self::from([ALL_NAMESPACES.to_owned()]),
            AdmittedNamespaces::Names(names) => names,
        }
    }
}

impl AdmittedNamespaces {
    /// Whether the namespace is admitted.
    #[must_use]
    pub fn contains(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Names(names) => names.contains(namespace),
        }
    }
}
