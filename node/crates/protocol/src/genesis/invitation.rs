//! The invitation: what a new member receives to start, that is, its identity and the initial metadata.

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::conf::ConfState;
use hcube_core::ids::{ClusterId, NodeId, ReplicaId, ShardId};
use hcube_log::{Base, HardState, Op};
use hcube_metadata::Meta;

const FORMAT: u8 = 1;

/// The identity of a new member and a snapshot of the metadata shard. The member then creates its slot replicas
/// according to the metadata; each receives its own snapshot.
///
/// Encoded little-endian: format `u8`, cluster `u128`, node `u64`, replica `u64`, then of the base: index `u64`, term
/// `u64`, voters, learners, outgoing voters, next learners (each a `u32` count and `u64` ids), auto-leave `u8`, and the
/// state to the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    pub cluster: ClusterId,
    /// The node ID, permanently bound to the member's disk.
    pub node: NodeId,
    /// The ID of its replica of the metadata shard.
    pub replica: ReplicaId,
    /// The state of the metadata shard as applied by the sender.
    pub base: Base,
}

impl Invitation {
    /// With the metadata as a peer has applied it.
    pub fn new(meta: &Meta, shards: &hcube_consensus::Shards, node: NodeId) -> Option<Self> {
        let replica = meta.metadata.replica_on(node)?;
        let (index, term, conf) = shards.snapshot_point(ShardId::META)?;
        let base = Base { index, term, conf, state: meta.encode(), ..Base::default() };
        Some(Self { cluster: meta.cluster, node, replica, base })
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(256 + self.base.state.len());
        out.u8(FORMAT);
        out.u128(self.cluster.0);
        out.u64(self.node.0);
        out.u64(self.replica.0);
        out.u64(self.base.index);
        out.u64(self.base.term);
        let conf = &self.base.conf;
        for replicas in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
            out.list(replicas.iter(), |out, replica| out.u64(replica.0));
        }
        out.flag(conf.auto_leave);
        out.extend_from_slice(&self.base.state);
        out.into()
    }

    /// # Errors
    /// If the bytes are invalid, or the metadata does not contain the invited member.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        match reader.u8("invitation format")? {
            FORMAT => {}
            other => return Err(DecodeError::Unknown { what: "invitation format", value: other.into() }),
        }
        let cluster = ClusterId(reader.u128("cluster")?);
        let node = NodeId(reader.u64("node")?);
        let replica = ReplicaId(reader.u64("replica")?);
        let (index, term) = (reader.u64("index")?, reader.u64("term")?);
        let mut replicas = |what| reader.list(what, |reader| reader.u64("replica").map(ReplicaId));
        let (voters, learners) = (replicas("voters")?, replicas("learners")?);
        let (voters_outgoing, learners_next) = (replicas("outgoing voters")?, replicas("next learners")?);
        let auto_leave = reader.flag("auto-leave")?;
        let conf = ConfState { voters, learners, voters_outgoing, learners_next, auto_leave };
        let base = Base { index, term, conf, state: reader.rest(), files: Vec::new(), keep_tail: false };
        let invitation = Self { cluster, node, replica, base };
        let meta = invitation.meta()?;
        let is_member = meta.cluster == cluster
            && meta.members.contains_key(&node)
            && meta.metadata.replica_on(node) == Some(replica);
        if is_member { Ok(invitation) } else { Err(DecodeError::Invalid("invitation")) }
    }

    /// # Errors
    /// If the state is not valid metadata.
    pub fn meta(&self) -> Result<Meta, DecodeError> {
        Meta::decode(self.base.state.clone())
    }

    /// The initial log content of the new member.
    pub fn ops(&self) -> Vec<Op> {
        let (shard, replica, base) = (ShardId::META, self.replica, self.base.clone());
        // The replica is new, so it has not voted yet.
        let hard_state = HardState { term: base.term, vote: 0, commit: base.index };
        vec![Op::Base { shard, replica, base }, Op::HardState { shard, hard_state }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hcube_core::ids::{Incarnation, Vertex};
    use hcube_core::meta::Founder;
    use hcube_metadata::genesis;
    use proptest::prelude::*;

    fn invitation() -> Invitation {
        let founder = Founder {
            incarnation: Incarnation(7),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: "a:1".into(),
            client_address: "a:2".into(),
        };
        let meta = genesis(ClusterId(3), vec![founder], 4, 1).unwrap();
        let replica = meta.metadata.replica_on(NodeId(1)).unwrap();
        let conf = ConfState::simple(vec![replica], vec![]);
        let base = Base { index: 9, term: 2, conf, state: meta.encode(), ..Base::default() };
        Invitation { cluster: ClusterId(3), node: NodeId(1), replica, base }
    }

    #[test]
    fn invitations_round_trip_and_must_match_their_metadata() {
        let valid = invitation();
        assert_eq!(Invitation::decode(valid.encode()).unwrap(), valid);
        let other_node = Invitation { node: NodeId(2), ..valid.clone() };
        assert!(Invitation::decode(other_node.encode()).is_err());
        let other_cluster = Invitation { cluster: ClusterId(4), ..valid };
        assert!(Invitation::decode(other_cluster.encode()).is_err());
    }

    proptest! {
        #[test]
        fn corrupt_bytes_never_panic(at: prop::sample::Index, to: u8, length: prop::sample::Index) {
            let mut bytes = invitation().encode().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = to;
            bytes.truncate(length.index(bytes.len()));
            let _ = Invitation::decode(bytes.into());
        }
    }
}
