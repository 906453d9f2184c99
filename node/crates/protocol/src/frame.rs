//! Messages between peers.
//!
//! ```text
//! u8 tag; 1 = Raft messages: u32 count, envelopes; 4 = cancel: u64; 5 = clock: u64;
//! 10 = request and 11 = response: a list of sections, then the value, in postcard; 12 = pulse and its marks, in postcard
//! ```
//!
//! A new field of a request or an answer is `#[serde(skip)]`, and travels as a new kind of section.
//!
//! Below [`feature::SECTIONS`], a frame has at most one section, and the tag says which. Requests: 2 = none, 6 = order,
//! 7 = isolation, 9 = isolation of a pull that may lag. Responses: 3 = none, 8 = ends.

use bytes::Bytes;
use hcube_consensus::Envelope;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::feature;
use hcube_core::ids::{NodeId, Vertex};
use serde::{Deserialize, Serialize};

use super::observations::{Pulse, PulseMarks};
use crate::damage::{RecoveryReport, WitnessDetails};
use crate::request::{Answer, Error, Request};
use crate::slot::PartitionTiers;
use crate::transaction::{IsolatedEnds, Isolation};

/// Expected size of a request or response without its records, to allocate the buffer.
const OVERHEAD_BYTES: usize = 512;

/// A message between peers.
#[derive(Debug, Clone, PartialEq)]
pub enum Frame {
    /// Raft messages of one or more shards.
    Raft(Vec<Envelope>),
    Request(ForwardedRequest),
    Response(ForwardedResponse),
    /// Cancels the forwarded request with this ID.
    Cancel(u64),
    /// The sender's wall clock in milliseconds since 1970.
    Clock {
        wall_ms: u64,
    },
    Pulse(Pulse),
}

/// A request that is forwarded along the hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    /// Identifies the request on this hop.
    pub id: u64,
    /// The node that should handle the request.
    pub target: NodeId,
    /// The visited vertices, in order.
    pub path: Vec<Vertex>,
    /// Remaining hops.
    pub ttl: u16,
    pub timeout_ms: u32,
    pub request: Request,
    /// Only from [`hcube_core::feature::PUBLISH_ORDER`] on.
    #[serde(skip)]
    pub order: Option<PublishOrder>,
    #[serde(skip)]
    pub format: FrameFormat,
}

/// The place of a forwarded publish among those of its connection. If the leader cannot append it there, it responds
/// [`Error::OutOfOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishOrder {
    /// A random number of the process that has the connection.
    pub sender: u64,
    /// The number of this attempt. Those of a sender increase, and the leader appends them in that order.
    pub number: u64,
    /// The attempt that the leader must have accepted before. `None` if no earlier publish is in flight.
    pub after: Option<u64>,
    /// The only term in which the publish may be appended. A late one therefore never follows those of a later leader.
    pub term: u64,
    /// See [`crate::PublishConnection::may_begin_anywhere`].
    pub may_begin_anywhere: bool,
}

/// The response to a [`ForwardedRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedResponse {
    pub id: u64,
    pub result: Result<Answer, Error>,
    /// The complete path of the request.
    pub path: Vec<Vertex>,
    #[serde(skip)]
    pub format: FrameFormat,
}

/// How a request or response encodes its sections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FrameFormat {
    /// In the tag of the frame.
    Tags,
    #[default]
    Sections,
}

impl FrameFormat {
    pub fn of_level(level: u32) -> Self {
        if level >= feature::SECTIONS { Self::Sections } else { Self::Tags }
    }
}

/// Fields that were added to a request or an answer. New variants go to the end.
#[derive(Serialize, Deserialize)]
enum Section {
    Order(PublishOrder),
    Pull {
        isolation: Isolation,
        may_lag: bool,
    },
    Ends(IsolatedEnds),
    /// This and the next two exist from [`feature::LOSSES`] on.
    Witness(Box<WitnessDetails>),
    Recovery(RecoveryReport),
    LeastLog((u64, u64)),
    /// This and the next one exist from [`feature::STAMPS`] on.
    Stamp(u64),
    Connection(u64),
    /// From [`feature::TIERING`] on.
    Tiers(PartitionTiers),
}

impl Section {
    fn of_answer(answer: &Answer) -> Option<Self> {
        let of_report = |report: &RecoveryReport| {
            (*report != RecoveryReport::default()).then(|| Self::Recovery(report.clone()))
        };
        match answer {
            Answer::Witness(witness) => witness.details.clone().map(Self::Witness),
            Answer::Damage(report) => of_report(&report.recovery),
            Answer::NodeHealth(report) => of_report(&report.damage.recovery),
            Answer::MetadataStatus(status) => {
                (status.least_log != (0, 0)).then_some(Self::LeastLog(status.least_log))
            }
            Answer::Partition { tiers, .. } => tiers.map(Self::Tiers),
            _ => answer.ends().map(Self::Ends),
        }
    }

    /// `None` if it belongs to another kind of answer.
    fn add_to(self, answer: &mut Answer) -> Option<()> {
        match (self, answer) {
            (Self::Ends(found), Answer::Pulled { ends, .. }) => *ends = Some(found),
            (Self::Tiers(found), Answer::Partition { tiers, .. }) => *tiers = Some(found),
            (Self::Witness(details), Answer::Witness(witness)) => witness.details = Some(details),
            (Self::Recovery(recovery), Answer::Damage(report)) => report.recovery = recovery,
            (Self::Recovery(recovery), Answer::NodeHealth(report)) => report.damage.recovery = recovery,
            (Self::LeastLog(least_log), Answer::MetadataStatus(status)) => status.least_log = least_log,
            _ => return None,
        }
        Some(())
    }
}

impl Frame {
    pub fn encode(&self) -> Vec<u8> {
        self.encode_to(Vec::new())
    }

    /// The size of the encoded frame, approximately. Takes no time for each byte.
    pub fn expected_bytes(&self) -> usize {
        match self {
            Self::Raft(envelopes) => max_raft_frame_bytes(envelopes),
            Self::Request(request) => OVERHEAD_BYTES + request.request.bytes(),
            Self::Response(response) => OVERHEAD_BYTES + response.result.as_ref().map_or(0, Answer::bytes),
            Self::Pulse(pulse) => size_of::<Pulse>() + pulse.padding.len(),
            Self::Cancel(_) | Self::Clock { .. } => 1 + size_of::<u64>(),
        }
    }

    /// Appends the frame to a buffer.
    pub fn encode_to(&self, mut out: Vec<u8>) -> Vec<u8> {
        // Reserving the final size avoids repeated copies.
        out.reserve(self.expected_bytes());
        match self {
            Self::Raft(envelopes) => {
                out.u8(1);
                out.list(envelopes.iter(), |out, envelope| envelope.encode(out));
                out
            }
            Self::Request(request) => append(request, self.append_sections(request.format, out)),
            Self::Response(response) => append(response, self.append_sections(response.format, out)),
            Self::Pulse(pulse) if pulse.marks == PulseMarks::default() => append(&(12u8, pulse), out),
            Self::Pulse(pulse) => append(&(12u8, pulse, pulse.marks), out),
            Self::Cancel(id) => {
                out.u8(4);
                out.u64(*id);
                out
            }
            Self::Clock { wall_ms } => {
                out.u8(5);
                out.u64(*wall_ms);
                out
            }
        }
    }

    /// # Errors
    /// If the bytes are not a valid frame.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        match reader.u8("frame")? {
            1 => {
                let envelopes = reader.list("Raft messages", Envelope::decode)?;
                reader.finish()?;
                Ok(Self::Raft(envelopes))
            }
            4 => {
                let id = reader.u64("cancelled request")?;
                reader.finish()?;
                Ok(Self::Cancel(id))
            }
            5 => {
                let wall_ms = reader.u64("clock")?;
                reader.finish()?;
                Ok(Self::Clock { wall_ms })
            }
            // A later version may append fields.
            12 => {
                let rest = &mut &reader.rest()[..];
                let pulse = take(rest)?;
                Ok(Self::Pulse(Pulse { marks: take(rest).unwrap_or_default(), ..pulse }))
            }
            tag => Self::decode_call(tag, &reader.rest()),
        }
    }

    fn sections(&self) -> Vec<Section> {
        let mut sections = Vec::new();
        if let Self::Request(ForwardedRequest { request, order, .. }) = self {
            sections.extend(order.map(Section::Order));
            if let Request::Pull(pull) = request
                && (pull.may_lag || pull.isolation != Isolation::Visible)
            {
                sections.push(Section::Pull { isolation: pull.isolation, may_lag: pull.may_lag });
            }
            if let Request::PublishInTransaction(publish) = request {
                sections.extend(publish.transaction.stamp.map(Section::Stamp));
                sections.extend(publish.transaction.connection.map(Section::Connection));
            }
        } else if let Self::Response(ForwardedResponse { result: Ok(answer), .. }) = self {
            sections.extend(Section::of_answer(answer));
        }
        sections
    }

    fn with_section(mut self, section: Section) -> Result<Self, DecodeError> {
        match (section, &mut self) {
            (Section::Order(order), Self::Request(request)) => request.order = Some(order),
            (
                Section::Pull { isolation, may_lag },
                Self::Request(ForwardedRequest { request: Request::Pull(pull), .. }),
            ) => {
                pull.isolation = isolation;
                pull.may_lag = may_lag;
            }
            (
                Section::Stamp(stamp),
                Self::Request(ForwardedRequest { request: Request::PublishInTransaction(publish), .. }),
            ) => publish.transaction.stamp = Some(stamp),
            (
                Section::Connection(connection),
                Self::Request(ForwardedRequest { request: Request::PublishInTransaction(publish), .. }),
            ) => publish.transaction.connection = Some(connection),
            (section, Self::Response(ForwardedResponse { result: Ok(answer), .. })) => {
                section.add_to(answer).ok_or(DecodeError::Invalid("section of an answer"))?
            }
            _ => return Err(DecodeError::Invalid("section of a frame")),
        }
        Ok(self)
    }

    /// Appends the tag and the sections of a request or response.
    fn append_sections(&self, format: FrameFormat, out: Vec<u8>) -> Vec<u8> {
        let sections = self.sections();
        let is_request = matches!(self, Self::Request(_));
        if format == FrameFormat::Sections {
            return append(&(if is_request { 10u8 } else { 11 }, sections), out);
        }
        match sections.first() {
            Some(Section::Order(order)) => append(&(6u8, order), out),
            Some(Section::Pull { isolation, may_lag }) => {
                append(&(if *may_lag { 9u8 } else { 7 }, isolation), out)
            }
            Some(Section::Ends(ends)) => append(&(8u8, ends), out),
            _ => append(&if is_request { 2u8 } else { 3 }, out),
        }
    }

    /// Decodes what follows the tag of a request or response.
    fn decode_call(tag: u8, mut rest: &[u8]) -> Result<Self, DecodeError> {
        let sections = match tag {
            2 | 3 => Vec::new(),
            6 => vec![Section::Order(take(&mut rest)?)],
            7 | 9 => vec![Section::Pull { isolation: take(&mut rest)?, may_lag: tag == 9 }],
            8 => vec![Section::Ends(take(&mut rest)?)],
            // The count is one byte. A larger one could take far more memory than the frame.
            10 | 11 if rest.first().is_some_and(|count| *count < 0x80) => take(&mut rest)?,
            _ => return Err(DecodeError::Unknown { what: "frame", value: tag.into() }),
        };
        let format = if tag < 10 { FrameFormat::Tags } else { FrameFormat::Sections };
        let frame = match tag {
            3 | 8 | 11 => Self::Response(ForwardedResponse { format, ..take(&mut rest)? }),
            _ => Self::Request(ForwardedRequest { format, ..take(&mut rest)? }),
        };
        if !rest.is_empty() {
            return Err(DecodeError::Trailing(rest.len()));
        }
        sections.into_iter().try_fold(frame, Self::with_section)
    }
}

/// Upper bound of the size of a frame with these Raft messages.
pub fn max_raft_frame_bytes(envelopes: &[Envelope]) -> usize {
    let tag_and_count = 1 + size_of::<u32>();
    tag_and_count + envelopes.iter().map(Envelope::encoded_bytes_at_most).sum::<usize>()
}

fn append(value: &impl Serialize, out: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, out).expect("requests and responses can be encoded")
}

fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, DecodeError> {
    let (value, rest) =
        postcard::take_from_bytes(bytes).map_err(|_| DecodeError::Invalid("request or response"))?;
    *bytes = rest;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_core::record::{Batch, BatchProducer, Record};
    use proptest::prelude::*;

    use super::*;
    use crate::request::{Pull, StartPosition, TopicRef};

    fn one_record(value: Vec<u8>) -> Batch {
        Batch::build(BatchProducer::default(), &[Record { value: value.into(), ..Record::default() }])
            .unwrap()
    }

    fn requests(number: u64, batch: Vec<u8>) -> Vec<Request> {
        let topic = TopicRef { name: "quakes".parse().unwrap(), id: TopicId(number.into()), version: number };
        let pull = Pull {
            topic: topic.clone(),
            partition: 3,
            from: StartPosition::Timestamp(number),
            max_records: 7,
            max_bytes: 9,
            wait_ms: 11,
            replica: Some(NodeId(number)),
            leader: true,
            may_lag: number % 4 == 1,
            isolation: if number % 2 == 1 { Isolation::Committed } else { Isolation::Visible },
        };
        vec![
            Request::Publish { topic: topic.clone(), partition: 1, batch: one_record(batch) },
            Request::Pull(pull),
            Request::FindTopic { name: topic.name.clone() },
            Request::DeleteTopic { name: topic.name, id: topic.id },
        ]
    }

    #[test]
    fn the_bytes_of_each_level_never_change() {
        let pull = |number, order, format| {
            let request = requests(number, Vec::new()).swap_remove(1);
            Frame::Request(ForwardedRequest {
                id: 1,
                target: NodeId(2),
                path: vec![Vertex(3)],
                ttl: 4,
                timeout_ms: 5,
                request,
                order,
                format,
            })
        };
        let pull_bytes =
            |n| [&[1, 2, 1, 3, 4, 5, 5, 6][..], b"quakes", &[n, n, 3, 3, n, 7, 9, 11, 1, n, 1]].concat();
        let pulled = |ends, format| {
            let answer =
                Answer::Pulled { from: 4, batches: Vec::new(), high_watermark: 5, log_start: 3, ends };
            Frame::Response(ForwardedResponse { id: 1, result: Ok(answer), path: Vec::new(), format })
        };
        let check = |frame: Frame, head: &[u8], body: &[u8]| {
            assert_eq!(frame.encode(), [head, body].concat());
            assert_eq!(Frame::decode([head, body].concat().into()), Ok(frame));
        };
        let order =
            Some(PublishOrder { sender: 7, number: 8, after: None, term: 9, may_begin_anywhere: true });
        let ends = Some(IsolatedEnds { committed: 6, uncommitted: 7 });
        let answer = [1, 0, 2, 4, 0, 5, 3, 0];
        let [old, new] = [3, 4].map(FrameFormat::of_level);
        check(pull(2, None, old), &[2], &pull_bytes(2));
        check(pull(2, order, old), &[6, 7, 8, 0, 9, 1], &pull_bytes(2));
        check(pull(3, None, old), &[7, 1], &pull_bytes(3));
        check(pull(1, None, old), &[9, 1], &pull_bytes(1));
        check(pulled(None, old), &[3], &answer);
        check(pulled(ends, old), &[8, 6, 7], &answer);
        check(pull(2, None, new), &[10, 0], &pull_bytes(2));
        check(pull(1, order, new), &[10, 2, 0, 7, 8, 0, 9, 1, 1, 1, 1], &pull_bytes(1));
        check(pulled(None, new), &[11, 0], &answer);
        check(pulled(ends, new), &[11, 1, 2, 6, 7], &answer);
        let pulse = Pulse {
            sent_ms: 7,
            illness: Some(crate::Illness::CutOff),
            delays: 3,
            sync_ms: Some(9),
            ..Pulse::default()
        };
        check(Frame::Pulse(pulse), &[12], &[7, 1, 2, 0, 0, 0, 3, 0, 1, 9, 0, 0, 0]);
        for unknown_or_misplaced in [[11, 1, 99, 0, 0], [11, 1, 1, 1, 1]] {
            assert!(Frame::decode([&unknown_or_misplaced[..], &answer].concat().into()).is_err());
        }
    }

    proptest! {
        #[test]
        fn frames_round_trip(level in 3u32..=4, id: u64, number: u64, batch: Vec<u8>, hops in prop::collection::vec(0u16..64, 0..6)) {
            let format = FrameFormat::of_level(level);
            let path: Vec<Vertex> = hops.into_iter().map(Vertex).collect();
            for request in requests(number, batch.clone()) {
                let order = PublishOrder { sender: id, number, after: Some(id), term: 3, may_begin_anywhere: true };
                let order = Some(order).filter(|_| number % 2 == 0 || level == 4);
                let request = ForwardedRequest { id, target: NodeId(number), path: path.clone(), ttl: 9, timeout_ms: 5, request, order, format };
                let frame = Frame::Request(request);
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
            for frame in [Frame::Cancel(id), Frame::Clock { wall_ms: number }] {
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
            let ends = Some(IsolatedEnds { committed: id, uncommitted: number });
            let pulled = Answer::Pulled { from: 1, batches: Vec::new(), high_watermark: 2, log_start: 0, ends };
            for result in [Ok(pulled), Ok(Answer::NodeGroups(Vec::new())), Err(Error::SequenceGap { expected: number })] {
                let frame = Frame::Response(ForwardedResponse { id, result, path: path.clone(), format });
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
        }

        #[test]
        fn corrupt_bytes_never_panic(level in 3u32..=4, number: u64, which in 0usize..4, at: prop::sample::Index, to: u8, length: prop::sample::Index, random: Vec<u8>) {
            let request = requests(number, random.clone()).swap_remove(which);
            let request = ForwardedRequest { id: 1, target: NodeId(1), path: vec![Vertex(1)], ttl: 9, timeout_ms: 5, request, order: None, format: FrameFormat::of_level(level) };
            let mut bytes = Frame::Request(request).encode();
            let at = at.index(bytes.len());
            bytes[at] = to;
            bytes.truncate(1 + length.index(bytes.len()));
            let _ = Frame::decode(bytes.into());
            let _ = Frame::decode(random.into());
        }
    }

    #[test]
    fn what_level_5_adds_reaches_the_receiver() {
        use crate::damage::{DamageReport, LogWitness};
        let mark = crate::LogMark { generation: 1, run: 2, position: Default::default() };
        let pulse =
            Pulse { marks: PulseMarks { yours: Some(mark), ..PulseMarks::default() }, ..Pulse::default() };
        let recovery = RecoveryReport { differing_replicas: 3, ..RecoveryReport::default() };
        let details = Some(Box::new(WitnessDetails { is_rewound: true, ..WitnessDetails::default() }));
        let answers = [
            Answer::Damage(Box::new(DamageReport { recovery, ..DamageReport::default() })),
            Answer::Witness(Box::new(LogWitness { details, ..LogWitness::default() })),
        ];
        let response = |answer| {
            Frame::Response(ForwardedResponse {
                id: 1,
                result: Ok(answer),
                path: Vec::new(),
                format: FrameFormat::Sections,
            })
        };
        for frame in answers.map(response).into_iter().chain([Frame::Pulse(pulse)]) {
            assert_eq!(Frame::decode(frame.encode().into()), Ok(frame));
        }
    }
}
