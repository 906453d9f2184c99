//! Kafka's client quotas. They apply to users, beside their [`Quota`](hcube_core::access::Quota).

use std::collections::BTreeMap;

use hcube_core::access::{ClientQuotaKey, UserName, read_text, write_text};
use hcube_core::codec::{DecodeError, Reader, Writer};
use serde::{Deserialize, Serialize};

/// Sets or removes one quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientQuotaChange {
    /// `None` for the default of all users.
    pub user: Option<UserName>,
    /// The quota.
    pub key: ClientQuotaKey,
    /// The value as [`f64::to_bits`]. `None` removes the quota.
    pub bits: Option<u64>,
}

/// The quotas of all users.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientQuotas(BTreeMap<Option<UserName>, BTreeMap<ClientQuotaKey, u64>>);

impl ClientQuotas {
    /// Whether no user has a quota.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The quotas as they were set, by user. `None` stands for the default.
    pub fn iter(
        &self,
    ) -> impl Iterator<Item = (Option<&UserName>, impl Iterator<Item = (ClientQuotaKey, f64)>)> {
        self.0.iter().map(|(user, values)| {
            (user.as_ref(), values.iter().map(|(key, bits)| (*key, f64::from_bits(*bits))))
        })
    }

    /// The quota of a user, or else the default.
    #[must_use]
    pub fn of(&self, user: &UserName, key: ClientQuotaKey) -> Option<f64> {
        if self.is_empty() {
            return None;
        }
        let find = |user: Option<UserName>| self.0.get(&user)?.get(&key).copied();
        find(Some(user.clone())).or_else(|| find(None)).map(f64::from_bits)
    }

    pub(super) fn apply(&mut self, ClientQuotaChange { user, key, bits }: ClientQuotaChange) {
        let mut values = self.0.remove(&user).unwrap_or_default();
        values.remove(&key);
        values.extend(bits.map(|bits| (key, bits)));
        if !values.is_empty() {
            self.0.insert(user, values);
        }
    }

    /// Writes the changes that create these quotas.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let changes = self.0.iter().flat_map(|(user, values)| {
            values.iter().map(|(key, bits)| ClientQuotaChange {
                user: user.clone(),
                key: *key,
                bits: Some(*bits),
            })
        });
        out.list(Vec::from_iter(changes).iter(), |out, change| change.write(out));
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut quotas = Self::default();
        reader.list("quotas", |reader| ClientQuotaChange::read(reader).map(|change| quotas.apply(change)))?;
        Ok(quotas)
    }
}

impl ClientQuotaChange {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.option(self.user.as_ref(), write_text);
        out.u8(self.key as u8);
        out.option(self.bits, |out, bits| out.u64(bits));
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let user = reader.option("user", |reader| read_text(reader, "user"))?;
        let code = reader.u8("quota")?;
        let key = ClientQuotaKey::from_code(code.cast_signed())
            .ok_or(DecodeError::Unknown { what: "quota", value: code.into() })?;
        Ok(Self { user, key, bits: reader.option("quota", |reader| reader.u64("quota"))? })
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::feature;
    use hcube_core::ids::{ClusterId, Incarnation, Vertex};
    use hcube_core::meta::Founder;

    use super::*;
    use crate::access::AccountChange;
    use crate::{Meta, MetaCommand, genesis};

    fn set(user: Option<&str>, key: ClientQuotaKey, value: Option<f64>) -> MetaCommand {
        let user = user.map(|name| UserName::new(name).unwrap());
        let change = ClientQuotaChange { user, key, bits: value.map(f64::to_bits) };
        MetaCommand::Accounts(AccountChange::SetClientQuotas(vec![change]))
    }

    #[test]
    fn quotas_override_the_default_and_their_bytes_never_change() {
        use ClientQuotaKey::{ConsumerBytes, Mutations};
        let founder = Founder {
            incarnation: Incarnation(1),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: "peer:1".into(),
            client_address: "client:1".into(),
        };
        let mut meta = genesis(ClusterId(1), vec![founder], 1, 1).unwrap();
        meta.feature_level = feature::CLIENT_QUOTAS;
        let command = set(Some("a"), Mutations, Some(2.0));
        let list = b"\x01\0\0\0\x01\x06\0\0\0User:a\x03\x01\0\0\0\0\0\0\0\x40";
        assert_eq!(command.encode(), [&b"\x0a\x0c"[..], list].concat());
        assert_eq!(MetaCommand::decode(command.encode()).unwrap(), command);
        meta.apply(command.clone()).unwrap();
        assert!(meta.encode().ends_with(&[&b"\x07\x19\0\0\0"[..], list].concat()));
        let before = meta.clone();
        meta.apply(command).unwrap();
        assert_eq!(meta, before);

        meta.apply(set(None, Mutations, Some(0.5))).unwrap();
        meta.apply(set(None, ConsumerBytes, Some(7.0))).unwrap();
        assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
        let of = |meta: &Meta| {
            [Mutations, ConsumerBytes].map(|key| meta.accounts.quotas.of(&UserName::new("a").unwrap(), key))
        };
        assert_eq!(of(&meta), [Some(2.0), Some(7.0)]);
        meta.apply(set(Some("a"), Mutations, None)).unwrap();
        assert_eq!(of(&meta), [Some(0.5), Some(7.0)]);
        assert_eq!(meta.accounts.quotas.iter().count(), 1);
    }
}
