//! Kafka's users and ACLs, the right to observe, and renewed tokens. These types extend those of [`crate::access`].

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::access::{AdmittedNamespaces, Grant, GrantName, Quotas, TopicRights};
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{AccessPolicy, AccessRules, PutToken, Sha256Hex, TokenRights};
use crate::error::Problem;
use crate::query::{pairs, unknown_parameter};
use crate::quotas::UserQuotas;

/// The types of resources in a [`RightQuery`].
pub const RESOURCES: [&str; 4] = ["topic", "group", "transactional-id", "cluster"];

/// The schema of [`TopicRights`].
type RightsSchema = BTreeMap<String, Vec<String>>;

/// Query of `GET /v1/access`, for any kind of resource and identity.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RightQuery {
    /// A right such as `publish`, or an operation of Kafka such as `alter-configs`.
    pub verb: String,
    /// One of [`RESOURCES`].
    pub resource: String,
    /// Name of the resource, which need not exist. That of the cluster is ignored.
    pub name: String,
    /// Defaults to the sender of the request.
    pub identity: Option<String>,
}

impl RightQuery {
    /// Parses a query string without its `?`.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let mut parsed = Self::default();
        let mut resources = 0;
        for (name, value) in pairs(query)? {
            match name.as_str() {
                "verb" => parsed.verb = value,
                "identity" => parsed.identity = Some(value),
                other if RESOURCES.contains(&other) => {
                    resources += 1;
                    parsed.resource = name;
                    parsed.name = value;
                }
                _ => return Err(unknown_parameter(&name)),
            }
        }
        if parsed.verb.is_empty() || resources != 1 {
            return Err(Problem::invalid(format!(
                "give the parameter verb, and one of {}",
                RESOURCES.join(", ")
            )));
        }
        Ok(parsed)
    }

    /// Returns the query string without `?`.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("verb", &self.verb).append_pair(&self.resource, &self.name);
        query.extend_pairs(self.identity.iter().map(|identity| ("identity", identity))).finish()
    }
}

/// Body of `PUT /v1/access`: the rules that the Kubernetes operator manages. They replace the previous ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PolicyDefinition {
    /// Namespaces that may create topics of their own. `*` stands for all namespaces.
    #[schemars(with = "Vec<String>")]
    pub namespaces: AdmittedNamespaces,
    /// Grants by `NAMESPACE/NAME`. A grant applies to the topics of its namespace.
    #[schemars(with = "BTreeMap<String, Grant>")]
    pub grants: BTreeMap<GrantName, Grant>,
    /// Limits of the tenants.
    #[serde(default)]
    pub quotas: Quotas,
    /// The grants that also give the right to observe. Needs feature level 4.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub observing_grants: BTreeSet<GrantName>,
}

impl PolicyDefinition {
    /// Adds the right to observe to some grants of a policy.
    #[must_use]
    pub fn new(policy: AccessPolicy, observing_grants: BTreeSet<GrantName>) -> Self {
        let AccessPolicy { namespaces, grants, quotas } = policy;
        Self { namespaces, grants, quotas, observing_grants }
    }
}

/// Body of `PUT /v1/access/tokens/{token}`. The client creates the token, so its text never reaches a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenDefinition {
    /// SHA-256 of the token, as 64 hexadecimal digits.
    #[schemars(with = "String")]
    pub sha256: Sha256Hex,
    /// Rights of the token.
    #[serde(deserialize_with = "crate::json::object")]
    pub rights: TokenRights,
    /// Whether it also has the right to observe its topics. Needs feature level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub observe: bool,
    /// Rights on other topics, such as `{"subscribe": ["orders"]}`. Needs feature level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "RightsSchema")]
    pub further_rights: TopicRights,
}

impl TokenDefinition {
    /// A token with or without the right to observe.
    #[must_use]
    pub fn new(token: PutToken, observe: bool) -> Self {
        Self { sha256: token.sha256, rights: token.rights, observe, further_rights: TopicRights::new() }
    }
}

/// Body of `PATCH /v1/access/tokens/{token}`. Each field has topics by right, such as `{"subscribe": ["orders", "shop.*"]}`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenPatch {
    /// Replaces all rights.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<RightsSchema>")]
    pub rights: Option<TopicRights>,
    /// Removes these topics from a right. `*` removes the right.
    #[schemars(with = "RightsSchema")]
    pub remove: TopicRights,
    /// Then adds these topics.
    #[schemars(with = "RightsSchema")]
    pub add: TopicRights,
}

/// Body of `POST /v1/access/tokens/{token}/renew`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RenewToken {
    /// SHA-256 of the new secret, as 64 hexadecimal digits.
    #[schemars(with = "String")]
    pub sha256: Sha256Hex,
    /// When it expires, in milliseconds since 1970; null for never.
    pub expires_at_ms: Option<u64>,
}

/// Body of `POST /v1/access/password`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPassword {
    /// The name with which the user logs in.
    pub user: String,
    /// For SCRAM-SHA-256 and SCRAM-SHA-512. Peers store only salted hashes. null deletes the user, but not its ACLs.
    #[serde(deserialize_with = "Option::deserialize")]
    pub password: Option<String>,
}

/// Body of `POST /v1/access/block` and `POST /v1/access/unblock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlockTarget {
    /// One identity, `User:NAME`, `NAMESPACE/*` or `https://ISSUER#PREFIX*`.
    pub identity: String,
}

/// Response to `GET /v1/access` on the administration port, and to all changes of the rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AccessDetails {
    /// Namespaces, grants, tokens and blocks.
    #[serde(flatten)]
    pub rules: AccessRules,
    /// The grants that also give the right to observe.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub observing_grants: BTreeSet<GrantName>,
    /// The static tokens that also have the right to observe.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub observing_tokens: BTreeSet<Name>,
    /// The secrets of the static tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretStatus>,
    /// Users that may do nothing, as `User:NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_users: Vec<String>,
    /// The topics of each right, for the tokens in which they differ. `tokens` has only a part of their rights.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, RightsSchema>")]
    pub token_rights: BTreeMap<Name, TopicRights>,
    /// Kafka's quotas by `User:NAME`, or `User:*` for their default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub user_quotas: UserQuotas<serde_json::Number>,
}

impl From<AccessRules> for AccessDetails {
    fn from(rules: AccessRules) -> Self {
        Self {
            rules,
            observing_grants: BTreeSet::new(),
            observing_tokens: BTreeSet::new(),
            secrets: Vec::new(),
            blocked_users: Vec::new(),
            token_rights: BTreeMap::new(),
            user_quotas: BTreeMap::new(),
        }
    }
}

/// A secret of a static token, without its text.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SecretStatus {
    /// Name of the token.
    pub token: String,
    /// Whether the token has a newer secret.
    pub previous: bool,
    /// When it expires, in milliseconds since 1970; null for never.
    pub expires_at_ms: Option<u64>,
    /// When a client used it at any peer, in milliseconds since 1970. The last use may be an hour later. null if none is known.
    pub last_used_ms: Option<u64>,
    /// Whether it was used in the last 35 days, and is valid or expired without renewal in the last 3. Below feature level 4, each valid secret counts.
    pub in_use: bool,
    /// Whether it is in use, and expires within 14 days.
    pub expires_soon: bool,
}

/// Response to `GET /v1/access/status`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AccessStatus {
    /// The sender of the request.
    pub identity: String,
    /// The sender's group `NAME` is stored as `SCOPE..NAME`. Empty if the sender uses the stored names.
    pub scope: String,
    /// Whether the sender may observe some topic. With a scope, it names the groups of others `SCOPE..NAME` or `..NAME`.
    pub observes: bool,
    /// Whether the sender may see all tokens, users and ACLs.
    pub inspects: bool,
    /// The secrets of all static tokens, or else of the sender's own.
    pub secrets: Vec<SecretStatus>,
    /// `login` or `anonymous` if this peer has a listener without TLS for Kafka clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plaintext_listener: Option<String>,
    /// The topics of each right, for all static tokens or else for the sender's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, RightsSchema>")]
    pub token_rights: BTreeMap<Name, TopicRights>,
}

/// Response to `GET /v1/access/users`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UserList {
    /// Each principal with a password, an ACL or a block, such as `User:alice`.
    pub users: BTreeMap<String, UserDescription>,
}

/// A user of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UserDescription {
    /// The SASL mechanisms for which it has a password.
    pub mechanisms: Vec<String>,
    /// Whether it is blocked.
    pub blocked: bool,
    /// Its ACLs. Those of `User:*` apply to it too.
    pub acls: Vec<UserAcl>,
}

/// An ACL of a user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UserAcl {
    /// `allow` or `deny`.
    pub permission: String,
    /// Such as `Read`.
    pub operation: String,
    /// The type of the resource, such as `topic`.
    pub resource: String,
    /// Its name, or `*` for all.
    pub name: String,
    /// Whether it applies to all names that begin with this one.
    pub prefixed: bool,
}
