//! Encoding of Raft messages. It replaces protobuf, so that untrusted bytes never reach its old parser.
//!
//! ```text
//! u32 shard, u64 from replica, u64 to replica, u8 kind, u64 term, then by kind (see `Body`)
//! ```

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use crate::conf::{self, ConfChange};
use crate::entry::{CONF, entry_type, kind_of};

/// A Raft message between two replicas of a shard.
#[derive(Debug, Clone, PartialEq)]
pub struct Envelope {
    /// The shard.
    pub shard: ShardId,
    /// The sending replica.
    pub from: ReplicaId,
    /// The receiving replica.
    pub to: ReplicaId,
    pub(crate) message: Message,
}

/// Message types that are sent to other nodes. All others are local to `raft`, or are forwarded by hcube itself.
const KINDS: [(u8, MessageType); 10] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgSnapshot),
    (6, MessageType::MsgHeartbeat),
    (7, MessageType::MsgHeartbeatResponse),
    (8, MessageType::MsgTimeoutNow),
    (9, MessageType::MsgRequestPreVote),
    (10, MessageType::MsgRequestPreVoteResponse),
];

/// Upper bound for the size of an envelope without its variable parts.
const ENVELOPE_BYTES: usize = 160;
/// Upper bound for the size of an entry without its data.
const ENTRY_BYTES: usize = 24;

impl Envelope {
    /// Wraps a message. Returns `None` for types that are not sent.
    pub(crate) fn wrap(shard: ShardId, message: Message) -> Option<Self> {
        KINDS.iter().find(|(_, kind)| *kind == message.msg_type)?;
        Some(Self { shard, from: ReplicaId(message.from), to: ReplicaId(message.to), message })
    }

    /// A snapshot that no leader has sent: an untrusted replica has taken this base from any other one. `None` if its configuration
    /// is invalid.
    pub fn adopted(shard: ShardId, to: ReplicaId, base: hcube_log::Base) -> Option<Self> {
        // No message between nodes has the term 0.
        let mut message = Message { msg_type: MessageType::MsgSnapshot, ..Message::default() };
        let snapshot = message.mut_snapshot();
        snapshot.set_data(crate::SnapshotData { state: base.state, files: Vec::new() }.encode());
        let metadata = snapshot.mut_metadata();
        metadata.index = base.index;
        metadata.term = base.term;
        metadata.set_conf_state(conf::to_raft(&base.conf));
        conf::is_valid(&base.conf).then_some(Self { shard, from: to, to, message })
    }

    pub(crate) fn is_adopted(&self) -> bool {
        self.message.term == 0
    }

    /// For the request of a vote: term and index of the last entry of the candidate.
    pub fn candidate_log(&self) -> Option<(u64, u64)> {
        matches!(self.message.msg_type, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
            .then_some((self.message.log_term, self.message.index))
    }

    /// Whether the message is part of an election.
    pub fn is_about_votes(&self) -> bool {
        use MessageType as M;
        matches!(
            self.message.msg_type,
            M::MsgRequestVote
                | M::MsgRequestVoteResponse
                | M::MsgRequestPreVote
                | M::MsgRequestPreVoteResponse
                | M::MsgTimeoutNow
        )
    }

    /// The sender's term.
    pub fn term(&self) -> u64 {
        self.message.term
    }

    /// Term and candidate of the vote that this message contains. A candidate votes for itself.
    pub fn vote(&self) -> Option<(u64, ReplicaId)> {
        match self.message.msg_type {
            MessageType::MsgRequestVote => Some((self.message.term, self.from)),
            MessageType::MsgRequestVoteResponse if !self.message.reject => Some((self.message.term, self.to)),
            _ => None,
        }
    }

    /// An index that the leader has committed, if this message has entries or a snapshot. That of a heartbeat is limited to
    /// the entries that its receiver has.
    pub fn leader_commit(&self) -> Option<u64> {
        let is_append = self.message.msg_type == MessageType::MsgAppend;
        is_append.then_some(self.message.commit).or_else(|| self.snapshot().map(|(index, _)| index))
    }

    /// Index and data of the snapshot in this message.
    pub fn snapshot(&self) -> Option<(u64, &Bytes)> {
        let is_snapshot = self.message.msg_type == MessageType::MsgSnapshot;
        is_snapshot
            .then(|| (self.message.get_snapshot().get_metadata().index, &self.message.get_snapshot().data))
    }

    /// Replaces the data of the snapshot. The receiver inserts references to its own files.
    pub fn with_snapshot_data(mut self, data: Bytes) -> Self {
        self.message.mut_snapshot().data = data;
        self
    }

    /// Approximate size of the entries.
    pub fn payload_bytes(&self) -> usize {
        self.message.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// Data of the entries that were proposed with [`Shards::propose`](crate::Shards::propose).
    pub fn proposals(&self) -> impl Iterator<Item = &Bytes> {
        let entries = self.message.entries.iter();
        entries.filter(|entry| entry.entry_type == EntryType::EntryNormal).map(|entry| &entry.data)
    }

    /// Upper bound for the size written by [`Envelope::encode`].
    pub fn encoded_bytes_at_most(&self) -> usize {
        let snapshot = self.message.get_snapshot();
        let conf = snapshot.get_metadata().get_conf_state();
        let replicas = conf.voters.len() + conf.voters_outgoing.len() + conf.learners.len();
        let snapshot_bytes = snapshot.data.len() + 16 * replicas;
        let entries = self.message.entries.len() * ENTRY_BYTES;
        ENVELOPE_BYTES + self.message.context.len() + entries + self.payload_bytes() + snapshot_bytes
    }

    /// Appends the encoded envelope.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let message = &self.message;
        let kind = KINDS.iter().find(|(_, kind)| *kind == message.msg_type).expect("checked by `wrap`").0;
        out.u32(self.shard.0);
        out.u64(self.from.0);
        out.u64(self.to.0);
        out.u8(kind);
        out.u64(message.term);
        out.u64(message.log_term);
        out.u64(message.index);
        out.u64(message.commit);
        out.u64(message.commit_term);
        out.u64(message.request_snapshot);
        out.u64(message.reject_hint);
        out.flag(message.reject);
        out.u64(message.priority.cast_unsigned());
        out.bytes(&message.context);
        out.list(message.entries.iter(), |out, entry| {
            out.u64(entry.index);
            out.u64(entry.term);
            out.u8(kind_of(entry.entry_type));
            out.bytes(&entry.data);
        });
        let is_snapshot = message.msg_type == MessageType::MsgSnapshot;
        out.option(is_snapshot.then(|| message.get_snapshot()), |out, snapshot| {
            let metadata = snapshot.get_metadata();
            out.u64(metadata.index);
            out.u64(metadata.term);
            write_conf(out, &conf::from_raft(metadata.get_conf_state()));
            out.bytes(&snapshot.data);
        });
    }

    /// Decodes an envelope.
    ///
    /// # Errors
    /// If the bytes are not a valid envelope. The sender is not trusted.
    pub fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let shard = ShardId(reader.u32("shard")?);
        let from = ReplicaId(reader.u64("sending replica")?);
        let to = ReplicaId(reader.u64("receiving replica")?);
        let kind = reader.u8("message kind")?;
        let Some((_, msg_type)) = KINDS.iter().find(|(tag, _)| *tag == kind) else {
            return Err(DecodeError::Unknown { what: "message kind", value: kind.into() });
        };
        let mut message = Message {
            msg_type: *msg_type,
            from: from.0,
            to: to.0,
            term: reader.u64("term")?,
            log_term: reader.u64("log term")?,
            index: reader.u64("index")?,
            commit: reader.u64("commit")?,
            commit_term: reader.u64("commit term")?,
            request_snapshot: reader.u64("requested snapshot")?,
            reject_hint: reader.u64("reject hint")?,
            reject: reader.flag("reject")?,
            priority: reader.u64("priority")?.cast_signed(),
            context: reader.bytes("context")?,
            ..Default::default()
        };
        let entries = reader.list("entries", read_entry)?;
        if message.term == 0 {
            // `raft` treats messages without a term as local.
            return Err(DecodeError::Invalid("term"));
        }
        check_entries(&message, &entries)?;
        message.set_entries(entries.into());
        if reader.flag("snapshot")? {
            if message.msg_type != MessageType::MsgSnapshot {
                return Err(DecodeError::Invalid("snapshot"));
            }
            let snapshot = message.mut_snapshot();
            let metadata = snapshot.mut_metadata();
            metadata.index = reader.u64("snapshot index")?;
            metadata.term = reader.u64("snapshot term")?;
            metadata.set_conf_state(conf::to_raft(&read_conf(reader)?));
            snapshot.data = reader.bytes("snapshot data")?;
        } else if message.msg_type == MessageType::MsgSnapshot {
            return Err(DecodeError::Invalid("snapshot"));
        }
        Ok(Self { shard, from, to, message })
    }
}

fn read_entry(reader: &mut Reader) -> Result<Entry, DecodeError> {
    let (index, term) = (reader.u64("entry index")?, reader.u64("entry term")?);
    let kind = reader.u8("entry kind")?;
    let (entry_type, data) = (entry_type(kind)?, reader.bytes("entry data")?);
    if kind == CONF {
        // The change takes effect once the entry is committed, so reject invalid ones before they reach the log.
        ConfChange::decode(&data)?;
    }
    Ok(Entry { index, term, entry_type, data, ..Default::default() })
}

/// `raft` requires consecutive indexes and terms that do not decrease.
fn check_entries(message: &Message, entries: &[Entry]) -> Result<(), DecodeError> {
    if !entries.is_empty() && message.msg_type != MessageType::MsgAppend {
        return Err(DecodeError::Invalid("entries"));
    }
    let (mut index, mut term) = (message.index, message.log_term);
    for entry in entries {
        if entry.index != index.wrapping_add(1) || entry.term < term || entry.term > message.term {
            return Err(DecodeError::Invalid("entries"));
        }
        (index, term) = (entry.index, entry.term);
    }
    Ok(())
}

fn write_conf(out: &mut Vec<u8>, conf: &ConfState) {
    for replicas in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
        out.list(replicas.iter(), |out, replica| out.u64(replica.0));
    }
    out.flag(conf.auto_leave);
}

fn read_conf(reader: &mut Reader) -> Result<ConfState, DecodeError> {
    let mut replicas = || reader.list("replicas", |reader| reader.u64("replica").map(ReplicaId));
    let conf = ConfState {
        voters: replicas()?,
        learners: replicas()?,
        voters_outgoing: replicas()?,
        learners_next: replicas()?,
        auto_leave: reader.flag("auto leave")?,
    };
    if conf::is_valid(&conf) { Ok(conf) } else { Err(DecodeError::Invalid("configuration")) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::conf::ConfStep;

    fn conf_change() -> Bytes {
        let conf = ConfState::simple(vec![ReplicaId(1)], Vec::new());
        ConfStep::AddLearner(ReplicaId(300)).change(&conf, 9).unwrap().encode()
    }

    fn envelope(kind: usize, numbers: [u64; 4], data: Vec<Vec<u8>>, reject: bool) -> Envelope {
        let msg_type = KINDS[kind % KINDS.len()].1;
        let [term, index, commit, hint] = numbers.map(|number| (number >> 1).max(1));
        let mut message =
            Message { msg_type, from: 3, to: 4, term, index, commit, reject, ..Default::default() };
        message.reject_hint = hint;
        message.context = Bytes::from_static(b"context");
        if msg_type == MessageType::MsgAppend {
            let normal = |data: Vec<u8>| (EntryType::EntryNormal, Bytes::from(data));
            let content = std::iter::once((EntryType::EntryConfChangeV2, conf_change()));
            let content = content.chain(data.into_iter().map(normal));
            let entry =
                |(index, (entry_type, data))| Entry { index, term, entry_type, data, ..Default::default() };
            let entries: Vec<_> = (index + 1..).zip(content).map(entry).collect();
            message.set_entries(entries.into());
        }
        if msg_type == MessageType::MsgSnapshot {
            message.mut_snapshot().data = Bytes::from_static(b"state");
            let metadata = message.mut_snapshot().mut_metadata();
            metadata.index = index;
            metadata
                .set_conf_state(conf::to_raft(&ConfState::simple(vec![ReplicaId(1)], vec![ReplicaId(9)])));
        }
        Envelope::wrap(ShardId(7), message).unwrap()
    }

    proptest! {
        #[test]
        fn envelopes_round_trip(kind: usize, numbers: [u64; 4], data: Vec<Vec<u8>>, reject: bool) {
            let sent = envelope(kind, numbers, data, reject);
            let mut out = Vec::new();
            sent.encode(&mut out);
            let mut reader = Reader::new(out.into());
            prop_assert_eq!(Envelope::decode(&mut reader).unwrap(), sent);
            prop_assert_eq!(reader.remaining(), 0);
        }

        #[test]
        fn changed_bytes_never_panic(kind: usize, numbers: [u64; 4], data: Vec<Vec<u8>>, at: prop::sample::Index, to: u8, random: Vec<u8>) {
            let mut out = Vec::new();
            envelope(kind, numbers, data, false).encode(&mut out);
            let at = at.index(out.len());
            out[at] = to;
            let _ = Envelope::decode(&mut Reader::new(out.into()));
            let _ = Envelope::decode(&mut Reader::new(random.into()));
        }
    }

    #[test]
    fn unknown_entry_kinds_and_invalid_configuration_changes_are_rejected() {
        let entry = |kind: u8, data: &[u8]| {
            let mut out = Vec::new();
            out.u64(1);
            out.u64(1);
            out.u8(kind);
            out.bytes(data);
            read_entry(&mut Reader::new(out.into()))
        };
        assert!(entry(0, b"").is_ok());
        assert_eq!(entry(1, &conf_change()).unwrap().entry_type, EntryType::EntryConfChangeV2);
        assert!(matches!(entry(2, b""), Err(DecodeError::Unknown { what: "entry kind", value: 2 })));
        assert!(entry(1, b"").is_err());
    }

    #[test]
    fn snapshots_with_invalid_configurations_are_rejected() {
        let mut out = Vec::new();
        write_conf(&mut out, &ConfState::simple(vec![ReplicaId(1)], vec![ReplicaId(1)]));
        assert!(read_conf(&mut Reader::new(out.into())).is_err());
    }
}
