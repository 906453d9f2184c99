//! Changes of the ACLs of Kafka's users. [`crate::accounts::UserList`] lists them.

use hcube_core::access::{Acl, AclOperation, AclPattern, AclPermission, AclResource, CLUSTER_NAME};
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::accounts::UserAcl;
use crate::error::Problem;

/// The longest text in Kafka's protocol.
const NAME_BYTES_MAX: usize = 32_767;

/// Body of `POST /v1/access/acls` and `POST /v1/access/acls/delete`. All of them are changed, or none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AclList {
    /// The ACLs.
    pub acls: Vec<AclBinding>,
}

impl From<Vec<AclBinding>> for AclList {
    fn from(acls: Vec<AclBinding>) -> Self {
        Self { acls }
    }
}

/// An ACL with its user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AclBinding {
    /// `User:NAME`, or `User:*` for all users.
    pub principal: String,
    /// `allow` or `deny`.
    pub permission: String,
    /// Such as `Read`.
    pub operation: String,
    /// `topic`, `group`, `transactional-id` or `cluster`.
    pub resource: String,
    /// Its name, or `*` for all. That of the cluster is `kafka-cluster`.
    pub name: String,
    /// Whether it applies to all names that begin with this one.
    #[serde(default)]
    pub prefixed: bool,
}

/// The operations that have an effect on a type of resources.
#[must_use]
pub fn operations_on(resource: AclResource) -> &'static [AclOperation] {
    use AclOperation::{
        All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
    };
    match resource {
        AclResource::Topic => {
            &[All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
        }
        AclResource::Group => &[All, Read, Delete, Describe],
        AclResource::TransactionalId => &[All, Write, Describe],
        AclResource::Cluster => {
            &[All, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        AclResource::DelegationToken | AclResource::User => &[],
    }
}

/// Finds a value by its text. Case, `-` and `_` do not count, so `describe_configs` is `DescribeConfigs`.
///
/// # Errors
/// `invalid-argument`, with all values.
pub fn parse_word<T: Copy + ToString>(what: &str, text: &str, values: &[T]) -> Result<T, Problem> {
    let plain = |text: &str| text.trim().replace(['-', '_'], "").to_lowercase();
    values.iter().copied().find(|value| plain(&value.to_string()) == plain(text)).ok_or_else(|| {
        Problem::invalid(format!("unknown {what} \"{text:.100}\"; use one of {}", listed(values)))
    })
}

fn listed<T: ToString>(values: &[T]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl AclBinding {
    /// An ACL from the list of users.
    #[must_use]
    pub fn of_user(principal: &str, acl: &UserAcl) -> Self {
        let UserAcl { permission, operation, resource, name, prefixed } = acl.clone();
        Self { principal: principal.to_owned(), permission, operation, resource, name, prefixed }
    }

    /// Parses any ACL that may be stored, also one without an effect.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn parse(&self) -> Result<Acl, Problem> {
        if self.name.is_empty() || self.name.len().max(self.principal.len()) > NAME_BYTES_MAX {
            return Err(Problem::invalid(format!(
                "the names in an ACL must have 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        Ok(Acl {
            principal: self.principal.clone(),
            resource: parse_word("resource", &self.resource, AclResource::VALUES)?,
            pattern: if self.prefixed { AclPattern::Prefixed } else { AclPattern::Literal },
            name: self.name.clone(),
            permission: parse_word("permission", &self.permission, AclPermission::VALUES)?,
            operation: parse_word("operation", &self.operation, AclOperation::VALUES)?,
        })
    }

    /// Parses a new ACL.
    ///
    /// # Errors
    /// `invalid-argument`, also for an ACL that would have no effect.
    pub fn parse_new(&self) -> Result<Acl, Problem> {
        let acl = self.parse()?;
        let Acl { principal, resource, name, operation, .. } = &acl;
        let is_all = name == "*" && !self.prefixed;
        let detail = if !acl.is_for_users() {
            format!(
                "ACLs apply only to users, and \"{principal:.100}\" is none; write User:NAME, or use `hcube token alter` or `hcube block`"
            )
        } else if operations_on(*resource).is_empty() {
            format!(
                "hcube has no resources of the type {resource}; use topic, group, transactional-id or cluster"
            )
        } else if !operations_on(*resource).contains(operation) {
            format!(
                "{operation} has no effect on a {resource}; use one of {}",
                listed(operations_on(*resource))
            )
        } else if *resource == AclResource::Cluster && name != CLUSTER_NAME {
            format!("the name of the cluster is {CLUSTER_NAME}, not \"{name:.100}\"")
        } else if name.ends_with('*') && !is_all {
            format!(
                "in \"{name:.100}\", the * is no wildcard; for all names that begin with a text, use a prefixed ACL without the *"
            )
        } else if *resource == AclResource::Topic && !is_all && name.parse::<Name>().is_err() {
            format!("no topic can have the name \"{name:.100}\"; use letters, digits, '.', '_' and '-'")
        } else {
            return Ok(acl);
        };
        Err(Problem::invalid(detail))
    }
}

impl From<&Acl> for AclBinding {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource: acl.resource.to_string(),
            name: acl.name.clone(),
            prefixed: acl.pattern == AclPattern::Prefixed,
        }
    }
}
