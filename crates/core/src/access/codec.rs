//! Encoding of the access rules. Identities, patterns and names are encoded as text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use super::{
    Access, AccessChange, AdmittedNamespaces, Grant, GrantName, Quota, Quotas, StaticToken, TopicPattern,
    Verb, check_namespace,
};
use crate::codec::{DecodeError, Reader, Writer};
use crate::tree::CollectTree as _;

impl Access {
    /// Appends the encoded rules.
    #[doc(hidden)]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.u64(self.version);
        write_policy(out, &self.namespaces, &self.grants, &self.quotas);
        out.list(self.tokens.iter(), |out, (name, token)| {
            out.text(name.as_str());
            write_token(out, token);
        });
        out.list(self.blocked.iter(), write_text);
    }

    /// Reads the rules.
    #[doc(hidden)]
    pub fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let version = reader.u64("access version")?;
        let (namespaces, grants, quotas) = read_policy(reader)?;
        let tokens =
            reader.list("tokens", |reader| Ok((read_text(reader, "token")?, read_token(reader)?)))?;
        let blocked = reader.list("blocks", |reader| read_text(reader, "blocked identity"))?;
        Ok(Self {
            version,
            namespaces,
            grants,
            quotas,
            tokens: tokens.into_iter().collect_tree(),
            blocked: blocked.into_iter().collect_tree(),
        })
    }

    /// Size of the encoded rules.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        let mut out = Vec::new();
        self.write(&mut out);
        out.len()
    }
}

impl AccessChange {
    /// Appends the encoded change: its tag, then its fields.
    #[doc(hidden)]
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::SetPolicy { namespaces, grants, quotas } => {
                out.u8(1);
                write_policy(out, namespaces, grants, quotas);
            }
            Self::PutToken { name, token } => {
                out.u8(2);
                out.text(name.as_str());
                write_token(out, token);
            }
            Self::RemoveToken { name } => {
                out.u8(3);
                out.text(name.as_str());
            }
            Self::Block { identity } => {
                out.u8(4);
                write_text(out, identity);
            }
            Self::Unblock { identity } => {
                out.u8(5);
                write_text(out, identity);
            }
        }
    }

    /// Reads a change.
    #[doc(hidden)]
    pub fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("access change")? {
            1 => {
                let (namespaces, grants, quotas) = read_policy(reader)?;
                Self::SetPolicy { namespaces, grants, quotas }
            }
            2 => Self::PutToken { name: read_text(reader, "token")?, token: read_token(reader)? },
            3 => Self::RemoveToken { name: read_text(reader, "token")? },
            4 => Self::Block { identity: read_text(reader, "blocked identity")? },
            5 => Self::Unblock { identity: read_text(reader, "blocked identity")? },
            tag => return Err(DecodeError::Unknown { what: "access change", value: tag.into() }),
        })
    }

    /// Size of the encoded change.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        let mut out = Vec::new();
        self.write(&mut out);
        out.len()
    }
}

/// Writes a value as its text.
pub fn write_text(out: &mut Vec<u8>, value: &impl Display) {
    out.text(&value.to_string());
}

/// Reads a value from its text.
pub fn read_text<T: FromStr>(reader: &mut Reader, what: &'static str) -> Result<T, DecodeError> {
    reader.text(what)?.parse().map_err(|_| DecodeError::Invalid(what))
}

fn read_namespace(reader: &mut Reader) -> Result<String, DecodeError> {
    let namespace = reader.text("namespace")?;
    check_namespace(&namespace).map_err(|_| DecodeError::Invalid("namespace"))?;
    Ok(namespace)
}

/// Reads the owner of a topic: a namespace, or nothing.
pub fn read_owner(reader: &mut Reader) -> Result<String, DecodeError> {
    let owner = reader.text("owner")?;
    if !owner.is_empty() {
        check_namespace(&owner).map_err(|_| DecodeError::Invalid("owner"))?;
    }
    Ok(owner)
}

fn write_policy(
    out: &mut Vec<u8>,
    namespaces: &AdmittedNamespaces,
    grants: &BTreeMap<GrantName, Grant>,
    quotas: &Quotas,
) {
    let names = match namespaces {
        AdmittedNamespaces::All => None,
        AdmittedNamespaces::Names(names) => Some(names),
    };
    out.option(names, |out, names| out.list(names.iter(), |out, name| out.text(name)));
    out.list(grants.iter(), |out, (name, grant)| {
        write_text(out, name);
        write_rights(out, &grant.verbs, &grant.topics);
        out.list(grant.to.iter(), write_text);
    });
    write_quota(out, &quotas.default);
    out.list(quotas.tenants.iter(), |out, (tenant, quota)| {
        out.text(tenant);
        write_quota(out, quota);
    });
}

type Policy = (AdmittedNamespaces, BTreeMap<GrantName, Grant>, Quotas);

fn read_policy(reader: &mut Reader) -> Result<Policy, DecodeError> {
    let names = reader.option("namespaces", |reader| reader.list("namespaces", read_namespace))?;
    let namespaces = names
        .map_or(AdmittedNamespaces::All, |names| AdmittedNamespaces::Names(names.into_iter().collect_tree()));
    let grants = reader.list("grants", |reader| {
        let name = read_text(reader, "grant")?;
        let (verbs, topics) = read_rights(reader)?;
        let to = reader.list("grantees", |reader| read_text(reader, "grantee"))?;
        Ok((name, Grant { topics, verbs, to }))
    })?;
    let default = read_quota(reader)?;
    let tenants = reader.list("quotas", |reader| Ok((reader.text("tenant")?, read_quota(reader)?)))?;
    let quotas = Quotas { default, tenants: tenants.into_iter().collect_tree() };
    Ok((namespaces, grants.into_iter().collect_tree(), quotas))
}

fn write_quota(out: &mut Vec<u8>, quota: &Quota) {
    for limit in [quota.topics, quota.partitions, quota.requests_per_second] {
        out.option(limit, |out, limit| out.u32(limit));
    }
    out.option(quota.publish_bytes_per_second, |out, limit| out.u64(limit));
}

fn read_quota(reader: &mut Reader) -> Result<Quota, DecodeError> {
    let mut limit = || reader.option("quota", |reader| reader.u32("quota"));
    let (topics, partitions, requests_per_second) = (limit()?, limit()?, limit()?);
    let publish_bytes_per_second = reader.option("quota", |reader| reader.u64("quota"))?;
    Ok(Quota { topics, partitions, requests_per_second, publish_bytes_per_second })
}

fn write_token(out: &mut Vec<u8>, token: &StaticToken) {
    out.extend_from_slice(&token.sha256);
    write_rights(out, &token.verbs, &token.topics);
    out.option(token.expires_at_ms, |out, time| out.u64(time));
}

fn read_token(reader: &mut Reader) -> Result<StaticToken, DecodeError> {
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(&reader.take(32, "token hash")?);
    let (verbs, topics) = read_rights(reader)?;
    let expires_at_ms = reader.option("token expiry", |reader| reader.u64("token expiry"))?;
    Ok(StaticToken { sha256, verbs, topics, expires_at_ms })
}

/// Verbs are one byte with a bit for each, in the order of [`Verb::ALL`].
fn write_rights(out: &mut Vec<u8>, verbs: &BTreeSet<Verb>, topics: &[TopicPattern]) {
    out.u8((0..).zip(Verb::ALL).map(|(bit, verb)| u8::from(verbs.contains(&verb)) << bit).sum());
    out.list(topics.iter(), write_text);
}

fn read_rights(reader: &mut Reader) -> Result<(BTreeSet<Verb>, Vec<TopicPattern>), DecodeError> {
    let bits = reader.u8("verbs")?;
    if bits >> Verb::ALL.len() != 0 {
        return Err(DecodeError::Unknown { what: "verbs", value: bits.into() });
    }
    let verbs =
        (0..).zip(Verb::ALL).filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, verb)| verb).collect_tree();
    Ok((verbs, reader.list("topic patterns", |reader| read_text(reader, "topic pattern"))?))
}
