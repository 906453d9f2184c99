//! Members of the classic protocol in the log. The next coordinator continues with them, without a rebalance.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

use super::{GroupMember, GroupMembers, GroupPhase, JoiningMember};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::kafka) struct StoredGeneration {
    protocol_type: String,
    protocol: String,
    leader: String,
    is_stable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::kafka) struct StoredClassicMember {
    generation: i32,
    instance: Option<String>,
    session: Duration,
    rebalance: Duration,
    protocols: Vec<(String, Base64)>,
    client: String,
    host: String,
    assignment: Base64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Base64(Bytes);

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        Ok(Self(bytes.map_err(D::Error::custom)?.into()))
    }
}

impl GroupMembers {
    pub fn stored(&self) -> StoredGeneration {
        StoredGeneration {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            is_stable: self.state == GroupPhase::Stable,
        }
    }

    pub fn stored_member(&self, id: &str) -> Option<StoredClassicMember> {
        let member = self.members.get(id)?;
        let JoiningMember { instance, session, rebalance, protocols, client, host } = member.info.clone();
        Some(StoredClassicMember {
            generation: self.generation,
            instance,
            session,
            rebalance,
            protocols: protocols.into_iter().map(|(name, bytes)| (name, Base64(bytes))).collect(),
            client,
            host,
            assignment: Base64(member.assignment.clone()),
        })
    }

    /// The sessions of all members begin again, and so does a rebalance that was interrupted.
    pub fn restore(
        now: Instant,
        generation: i32,
        stored: StoredGeneration,
        members: BTreeMap<String, StoredClassicMember>,
    ) -> Self {
        let StoredGeneration { protocol_type, protocol, leader, is_stable } = stored;
        // The members of a large group need several batches, of which the last ones can be missing.
        let is_complete = members.values().all(|member| member.generation == generation);
        let members = members.into_iter().map(|(id, member)| (id, member.restore(now))).collect();
        let mut group =
            Self { state: GroupPhase::Stable, generation, protocol_type, protocol, leader, members };
        if !is_stable || !is_complete || group.members.is_empty() {
            group.rebalance(now);
        }
        group
    }
}

impl StoredClassicMember {
    fn restore(self, now: Instant) -> GroupMember {
        let Self { instance, session, rebalance, protocols, client, host, assignment, .. } = self;
        let protocols = protocols.into_iter().map(|(name, bytes)| (name, bytes.0)).collect();
        let info = JoiningMember { instance, session, rebalance, protocols, client, host };
        GroupMember { info, assignment: assignment.0, has_joined: true, last_seen: now }
    }
}
