//! The topics of a subscription, and who may read them.

use std::collections::BTreeMap;
use std::sync::Arc;

use hcube_core::access::Principal;
use hcube_core::ids::TopicId;
use hcube_core::topic::KAFKA_GROUPS;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{Meta, Topic};
use regex_automata::meta::Regex;
use regex_automata::util::syntax;
use serde::{Deserialize, Serialize};

use crate::error::GroupError;

/// Memory for the compiled pattern of a subscription.
const PATTERN_BYTES_MAX: usize = 256 << 10;

/// The sender of a request, whose token the first peer has checked.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GroupCaller {
    /// `None` for a client with all rights.
    pub identity: Option<Principal>,
    /// The namespace of the hypercube.
    pub home: String,
    /// The version of the access rules at the first peer.
    pub access_version: u64,
}

/// The topics that a consumer wants to read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicSubscription {
    pub names: Vec<String>,
    /// A regular expression for further names.
    pub pattern: Option<String>,
    /// Only the topics count that this identity may read.
    #[serde(default)]
    pub identity: Option<Principal>,
}

impl GroupCaller {
    fn may_read(&self, meta: &Meta, identity: Option<&Principal>, topic: &Topic) -> bool {
        // The first peer knows whether the token has expired.
        let decide = |who| {
            meta.authorize(
                &self.home,
                who,
                AccessAction::Assign,
                Resource::Topic(meta.target_topic(&topic.name)),
            )
        };
        identity.or(self.identity.as_ref()).is_none_or(|who| decide(who).is_ok())
    }

    /// Checks the right to subscribe to each of these topics, and to any topic at all.
    pub(crate) fn check<'m>(
        &self,
        meta: &'m Meta,
        topics: impl IntoIterator<Item = &'m Arc<Topic>>,
    ) -> Result<(), GroupError> {
        // The first peer has checked the ACLs of the group, and Kafka requires no others.
        let Some(who @ Principal::Client(_)) = &self.identity else { return Ok(()) };
        if meta.authorize(&self.home, who, AccessAction::Assign, Resource::Cluster).is_ok()
            && topics.into_iter().all(|topic| self.may_read(meta, None, topic))
        {
            Ok(())
        } else if meta.access.version < self.access_version {
            Err(GroupError::Unavailable)
        } else {
            Err(GroupError::Forbidden)
        }
    }

    /// The topics of a subscription that exist and may be read, with the numbers of their partitions.
    pub(crate) fn search(&self, meta: &Meta, subscription: &TopicSubscription) -> BTreeMap<TopicId, u16> {
        let pattern = subscription.pattern.as_ref().and_then(|pattern| compile(pattern).ok());
        let matching = pattern.iter().flat_map(|pattern| {
            let topics = meta.topics().filter(|topic| topic.name.as_str() != KAFKA_GROUPS);
            topics.filter(|topic| pattern.is_match(topic.name.as_str()))
        });
        let topics = named(meta, &subscription.names).chain(matching);
        let topics = topics.filter(|topic| self.may_read(meta, subscription.identity.as_ref(), topic));
        topics.map(|topic| (topic.id, topic.partitions)).collect_tree()
    }
}

/// The topics with these names that exist.
pub fn named<'m>(meta: &'m Meta, names: &[String]) -> impl Iterator<Item = &'m Arc<Topic>> {
    names.iter().filter_map(|name| meta.topic(&name.parse().ok()?))
}

/// Compiles a pattern, which has to match a whole name.
///
/// # Errors
/// The reason why it is invalid.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    let config = Regex::config().nfa_size_limit(Some(PATTERN_BYTES_MAX));
    let syntax = syntax::Config::new().unicode(false).utf8(false);
    let regex = Regex::builder().configure(config).syntax(syntax).build(&format!("^(?:{pattern})$"));
    regex.map_err(|error| match error.syntax_error() {
        Some(reason) => format!("the pattern {pattern:?} is invalid: {reason}"),
        None => format!("the pattern {pattern:?} is too complex"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let pattern = compile("orders-[a-z]+|audit").unwrap();
        let matches =
            ["orders-eu", "audit", "orders-", "audits", "my-orders-eu"].map(|name| pattern.is_match(name));
        assert_eq!(matches, [true, true, false, false, false]);
        assert!(compile("orders-(").unwrap_err().contains("invalid"));
        assert!(compile(r"(\w{1000}){1000}").unwrap_err().contains("too complex"));
    }
}
