//! Encoding of accounts and their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use hcube_core::access::{
    AccessChange, Acl, AclOperation, AclPattern, AclPermission, AclResource, QuotaChange, Right,
    RightsChange, ScramCredential, ScramMechanism, TopicRights, read_text, write_text,
};
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::tree::CollectTree as _;

use super::{AccountChange, Accounts, ScramUser, TokenSecret};
use crate::access::{AclSet, ClientQuotaChange};

impl Accounts {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        self.write_rules(out);
        out.list(self.last_used_ms.iter(), |out, (sha256, time)| {
            out.extend_from_slice(sha256);
            out.u64(*time);
        });
    }

    /// The encoded size without the times of use, whose number is limited by that of the secrets.
    pub(super) fn rule_bytes(&self) -> usize {
        let mut out = Vec::new();
        self.write_rules(&mut out);
        // Older versions must find the same size for the same rules.
        if !self.token_rights.is_empty() {
            self.write_token_rights(&mut out);
        }
        if !self.quotas.is_empty() {
            self.quotas.write(&mut out);
        }
        out.len()
    }

    /// These rights are a section of their own in a snapshot.
    pub(crate) fn write_token_rights(&self, out: &mut Vec<u8>) {
        out.list(self.token_rights.iter(), |out, (name, rights)| {
            write_text(out, name);
            write_rights(out, rights);
        });
    }

    pub(crate) fn read_token_rights(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let tokens =
            reader.list("tokens", |reader| Ok((read_text(reader, "token")?, read_rights(reader)?)))?;
        self.token_rights = tokens.into_iter().collect_tree();
        Ok(())
    }

    fn write_rules(&self, out: &mut Vec<u8>) {
        out.list(self.users.iter(), |out, (name, user)| {
            write_text(out, name);
            out.u64(user.since);
            out.list(user.credentials.iter(), |out, (mechanism, credential)| {
                out.u8(*mechanism as u8);
                write_credential(out, credential);
            });
        });
        out.list(Vec::from_iter(self.acls.iter()).into_iter(), write_acl);
        out.list(self.previous_secrets.iter(), |out, (name, secrets)| {
            write_text(out, name);
            out.list(secrets.iter(), write_secret);
        });
        out.list(self.blocked_users.iter(), write_text);
        out.list(self.observing_tokens.iter(), write_text);
        out.list(self.observing_grants.iter(), write_text);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let users = reader.list("users", |reader| {
            let name = read_text(reader, "user")?;
            let since = reader.u64("user")?;
            let credentials = reader
                .list("credentials", |reader| Ok((read_mechanism(reader)?, read_credential(reader)?)))?;
            Ok((name, ScramUser { since, credentials: credentials.into_iter().collect_tree() }))
        })?;
        let mut acls = AclSet::default();
        reader.list("ACLs", |reader| read_acl(reader).map(|acl| acls.insert(acl)))?;
        let secrets = reader.list("tokens", |reader| {
            Ok((read_text(reader, "token")?, reader.list("secrets", read_secret)?))
        })?;
        Ok(Self {
            users: Arc::new(users.into_iter().collect_tree()),
            acls: Arc::new(acls),
            previous_secrets: secrets.into_iter().collect_tree(),
            blocked_users: read_set(reader, "blocked users")?,
            observing_tokens: read_set(reader, "observing tokens")?,
            observing_grants: read_set(reader, "observing grants")?,
            last_used_ms: reader
                .list("uses", |reader| Ok((read_hash(reader)?, reader.u64("time")?)))?
                .into_iter()
                .collect_tree(),
            token_rights: BTreeMap::new(),
            quotas: Arc::default(),
        })
    }
}

impl AccountChange {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Rules { change, token_observes, observing_grants } => {
                out.u8(1);
                change.write(out);
                out.flag(*token_observes);
                out.list(observing_grants.iter(), write_text);
            }
            Self::RenewToken { name, secret, now_ms } => {
                out.u8(2);
                write_text(out, name);
                write_secret(out, secret);
                out.u64(*now_ms);
            }
            Self::RetireSecrets(name) => {
                out.u8(3);
                write_text(out, name);
            }
            Self::NoteUse(secrets, now_ms) => {
                out.u8(4);
                out.list(secrets.iter(), |out, sha256| out.extend_from_slice(sha256));
                out.u64(*now_ms);
            }
            Self::SetPasswords(changes) => {
                out.u8(5);
                out.list(changes.iter(), |out, (user, mechanism, credential)| {
                    write_text(out, user);
                    out.u8(*mechanism as u8);
                    out.option(credential.as_ref(), write_credential);
                });
            }
            Self::AddAcls(acls) => {
                out.u8(6);
                out.list(acls.iter(), write_acl);
            }
            Self::RemoveAcls(acls) => {
                out.u8(7);
                out.list(acls.iter(), write_acl);
            }
            Self::SetBlocked(user, is_blocked) => {
                out.u8(8);
                write_text(out, user);
                out.flag(*is_blocked);
            }
            Self::PutToken(name, secret, rights) => {
                out.u8(9);
                write_text(out, name);
                write_secret(out, secret);
                write_rights(out, rights);
            }
            Self::AlterToken(name, RightsChange { replace, remove, add }) => {
                out.u8(10);
                write_text(out, name);
                out.option(replace.as_ref(), write_rights);
                write_rights(out, remove);
                write_rights(out, add);
            }
            Self::AlterQuotas(default, tenants) => {
                out.u8(11);
                write_quota_change(out, default);
                out.list(tenants.iter(), |out, (tenant, change)| {
                    out.text(tenant);
                    write_quota_change(out, change);
                });
            }
            Self::SetClientQuotas(changes) => {
                out.u8(12);
                out.list(changes.iter(), |out, change| change.write(out));
            }
        }
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("account change")? {
            1 => Self::Rules {
                change: AccessChange::read(reader)?,
                token_observes: reader.flag("observing token")?,
                observing_grants: read_set(reader, "observing grants")?,
            },
            2 => Self::RenewToken {
                name: read_text(reader, "token")?,
                secret: read_secret(reader)?,
                now_ms: reader.u64("time")?,
            },
            3 => Self::RetireSecrets(read_text(reader, "token")?),
            4 => Self::NoteUse(reader.list("secrets", read_hash)?, reader.u64("time")?),
            5 => Self::SetPasswords(reader.list("passwords", |reader| {
                Ok((
                    read_text(reader, "user")?,
                    read_mechanism(reader)?,
                    reader.option("credential", read_credential)?,
                ))
            })?),
            6 => Self::AddAcls(reader.list("ACLs", read_acl)?),
            7 => Self::RemoveAcls(reader.list("ACLs", read_acl)?),
            8 => Self::SetBlocked(read_text(reader, "user")?, reader.flag("block")?),
            9 => Self::PutToken(read_text(reader, "token")?, read_secret(reader)?, read_rights(reader)?),
            10 => Self::AlterToken(
                read_text(reader, "token")?,
                RightsChange {
                    replace: reader.option("rights", read_rights)?,
                    remove: read_rights(reader)?,
                    add: read_rights(reader)?,
                },
            ),
            11 => Self::AlterQuotas(
                read_quota_change(reader)?,
                reader.list("quotas", |reader| Ok((reader.text("tenant")?, read_quota_change(reader)?)))?,
            ),
            12 => Self::SetClientQuotas(reader.list("quotas", ClientQuotaChange::read)?),
            tag => return Err(DecodeError::Unknown { what: "account change", value: tag.into() }),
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

fn read_set<T: FromStr + Ord>(reader: &mut Reader, what: &'static str) -> Result<BTreeSet<T>, DecodeError> {
    Ok(reader.list(what, |reader| read_text::<T>(reader, what))?.into_iter().collect_tree())
}

/// A right is its index in [`Right::ALL`].
fn write_rights(out: &mut Vec<u8>, rights: &TopicRights) {
    out.list(rights.iter(), |out, (right, topics)| {
        out.u8(*right as u8);
        out.list(topics.iter(), write_text);
    });
}

fn read_rights(reader: &mut Reader) -> Result<TopicRights, DecodeError> {
    let rights = reader.list("rights", |reader| {
        let right = read_code(reader, "right", |code| Right::ALL.get(usize::try_from(code).ok()?).copied())?;
        Ok((right, read_set(reader, "topic pattern")?))
    })?;
    Ok(rights.into_iter().collect_tree())
}

fn write_quota_change(out: &mut Vec<u8>, change: &QuotaChange) {
    for limit in [change.topics, change.partitions, change.requests_per_second] {
        out.option(limit, |out, limit| out.option(limit, |out, limit| out.u32(limit)));
    }
    out.option(change.publish_bytes_per_second, |out, limit| out.option(limit, |out, limit| out.u64(limit)));
}

fn read_quota_change(reader: &mut Reader) -> Result<QuotaChange, DecodeError> {
    let count = |reader: &mut Reader| reader.option("quota", |reader| reader.u32("quota"));
    Ok(QuotaChange {
        topics: reader.option("quota", count)?,
        partitions: reader.option("quota", count)?,
        requests_per_second: reader.option("quota", count)?,
        publish_bytes_per_second: reader
            .option("quota", |reader| reader.option("quota", |reader| reader.u64("quota")))?,
    })
}

fn read_code<T>(
    reader: &mut Reader,
    what: &'static str,
    parse: fn(i8) -> Option<T>,
) -> Result<T, DecodeError> {
    let code = reader.u8(what)?;
    parse(code.cast_signed()).ok_or(DecodeError::Unknown { what, value: code.into() })
}

fn read_mechanism(reader: &mut Reader) -> Result<ScramMechanism, DecodeError> {
    read_code(reader, "mechanism", ScramMechanism::from_code)
}

fn write_acl(out: &mut Vec<u8>, acl: &Acl) {
    out.text(&acl.principal);
    out.text(&acl.name);
    out.extend([acl.resource as u8, acl.pattern as u8, acl.permission as u8, acl.operation as u8]);
}

fn read_acl(reader: &mut Reader) -> Result<Acl, DecodeError> {
    Ok(Acl {
        principal: reader.text("principal")?,
        name: reader.text("resource")?,
        resource: read_code(reader, "resource type", AclResource::from_code)?,
        pattern: read_code(reader, "pattern type", AclPattern::from_code)?,
        permission: read_code(reader, "permission", AclPermission::from_code)?,
        operation: read_code(reader, "operation", AclOperation::from_code)?,
    })
}

fn write_credential(out: &mut Vec<u8>, credential: &ScramCredential) {
    out.u32(credential.iterations);
    out.bytes(&credential.salt);
    out.bytes(&credential.stored_key);
    out.bytes(&credential.server_key);
}

fn read_credential(reader: &mut Reader) -> Result<ScramCredential, DecodeError> {
    Ok(ScramCredential {
        iterations: reader.u32("iterations")?,
        salt: reader.bytes("salt")?.to_vec(),
        stored_key: reader.bytes("stored key")?.to_vec(),
        server_key: reader.bytes("server key")?.to_vec(),
    })
}

fn write_secret(out: &mut Vec<u8>, secret: &TokenSecret) {
    out.extend_from_slice(&secret.sha256);
    out.option(secret.expires_at_ms, |out, time| out.u64(time));
}

fn read_secret(reader: &mut Reader) -> Result<TokenSecret, DecodeError> {
    Ok(TokenSecret {
        sha256: read_hash(reader)?,
        expires_at_ms: reader.option("expiry", |reader| reader.u64("expiry"))?,
    })
}

fn read_hash(reader: &mut Reader) -> Result<[u8; 32], DecodeError> {
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(&reader.take(32, "token hash")?);
    Ok(sha256)
}
