//! The names of groups.

use std::fmt;

use hcube_core::access::{ISSUER_SCOPE, SCOPE_SEPARATOR, split_scope};
use hcube_core::topic::{KAFKA_GROUPS_PARTITIONS, alias_of, slot_of};
use serde::{Deserialize, Serialize};

/// Identifies a group. Administrators and the log write it as `SCOPE..NAME`, or as `NAME` without a scope.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct GroupId {
    /// The namespace or identity whose clients have the group. Empty for the hypercube's own namespace.
    pub scope: String,
    /// Any text.
    pub name: String,
}

impl GroupId {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Self {
        let (scope, name) = split_scope(text);
        Self { scope: scope.to_owned(), name: name.to_owned() }
    }

    /// The partition that has the group's entries.
    pub fn partition(&self) -> u16 {
        slot_of(&alias_of(&self.to_string()), 0, KAFKA_GROUPS_PARTITIONS).0
    }

    /// The groups of a tenant share their memory. Other issuers can make any number of identities, so they count as one.
    pub(crate) fn tenant(&self) -> &str {
        if self.scope.starts_with(ISSUER_SCOPE) { ISSUER_SCOPE } else { &self.scope }
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.scope.is_empty() { "" } else { SCOPE_SEPARATOR };
        write!(out, "{}{separator}{}", self.scope, self.name)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_name_leaves_its_scope(name in "(TOKEN1|ISSUER|shop|[./a ü]){1,8}") {
            let issuer = format!("ISSUER.{}", "a".repeat(32));
            for scope in ["shop", "TOKEN4.a..b", "TOKEN2.a.", &issuer] {
                let id = GroupId { scope: scope.to_owned(), name: name.clone() };
                prop_assert_eq!(GroupId::parse(&id.to_string()), id);
            }
            prop_assert_eq!(GroupId::parse(&name).to_string(), name);
        }
    }
}
