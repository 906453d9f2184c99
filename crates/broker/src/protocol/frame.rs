//! Messages between peers.
//!
//! ```text
//! u8 tag; 1 = Raft messages: u32 count, envelopes; 2 = request and 3 = response: postcard; 4 = cancel: u64;
//! 5 = clock: u64; 6 = the order of a publish and its request; 7 = the isolation of a pull and its request;
//! 8 = the ends of a partition and their response; 9 = like 7, for a pull that may lag: all postcard
//! ```

use bytes::Bytes;
use hcube_consensus::Envelope;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::{NodeId, Vertex};
use serde::{Deserialize, Serialize};

use crate::request::{Answer, Error, Request};
use crate::transaction::Isolation;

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
}

impl Frame {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_to(Vec::new())
    }

    /// The size of the encoded frame, approximately. Takes no time for each byte.
    #[must_use]
    pub fn expected_bytes(&self) -> usize {
        match self {
            Self::Raft(envelopes) => max_raft_frame_bytes(envelopes),
            Self::Request(request) => OVERHEAD_BYTES + request.request.bytes(),
            Self::Response(response) => OVERHEAD_BYTES + response.result.as_ref().map_or(0, Answer::bytes),
            Self::Cancel(_) | Self::Clock { .. } => 1 + size_of::<u64>(),
        }
    }

    /// Appends the frame to a buffer.
    #[must_use]
    pub fn encode_to(&self, mut out: Vec<u8>) -> Vec<u8> {
        let postcard =
            |value: Result<Vec<u8>, postcard::Error>| value.expect("requests and responses can be encoded");
        // Reserving the final size avoids repeated copies.
        out.reserve(self.expected_bytes());
        match self {
            Self::Raft(envelopes) => {
                out.u8(1);
                out.list(envelopes.iter(), |out, envelope| envelope.encode(out));
                out
            }
            Self::Request(request) => {
                match (&request.order, &request.request) {
                    (Some(order), _) => out = postcard(postcard::to_extend(&(6u8, order), out)),
                    (None, Request::Pull(pull)) if pull.may_lag || pull.isolation != Isolation::Visible => {
                        let tag: u8 = if pull.may_lag { 9 } else { 7 };
                        out = postcard(postcard::to_extend(&(tag, pull.isolation), out));
                    }
                    _ => out.u8(2),
                }
                postcard(postcard::to_extend(request, out))
            }
            Self::Response(response) => {
                match response.result.as_ref().ok().and_then(Answer::ends) {
                    Some(ends) => out = postcard(postcard::to_extend(&(8u8, ends), out)),
                    None => out.u8(3),
                }
                postcard(postcard::to_extend(response, out))
            }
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
            2 => decode_all(&reader.rest()).map(Self::Request),
            3 => decode_all(&reader.rest()).map(Self::Response),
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
            6 => {
                let (order, request) = decode_all(&reader.rest())?;
                Ok(Self::Request(ForwardedRequest { order: Some(order), ..request }))
            }
            tag @ (7 | 9) => {
                let (isolation, mut forwarded): (_, ForwardedRequest) = decode_all(&reader.rest())?;
                if let Request::Pull(pull) = &mut forwarded.request {
                    pull.isolation = isolation;
                    pull.may_lag = tag == 9;
                }
                Ok(Self::Request(forwarded))
            }
            8 => {
                let (found, mut response): (_, ForwardedResponse) = decode_all(&reader.rest())?;
                if let Ok(Answer::Pulled { ends, .. }) = &mut response.result {
                    *ends = Some(found);
                }
                Ok(Self::Response(response))
            }
            tag => Err(DecodeError::Unknown { what: "frame", value: tag.into() }),
        }
    }
}

/// Upper bound of the size of a frame with these Raft messages.
#[must_use]
pub fn max_raft_frame_bytes(envelopes: &[Envelope]) -> usize {
    let tag_and_count = 1 + size_of::<u32>();
    tag_and_count + envelopes.iter().map(Envelope::encoded_bytes_at_most).sum::<usize>()
}

fn decode_all<'a, T: Deserialize<'a>>(bytes: &'a Bytes) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(DecodeError::Trailing(rest.len())),
        Err(_) => Err(DecodeError::Invalid("request or response")),
    }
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

    proptest! {
        #[test]
        fn frames_round_trip(id: u64, number: u64, batch: Vec<u8>, hops in prop::collection::vec(0u16..64, 0..6)) {
            let path: Vec<Vertex> = hops.into_iter().map(Vertex).collect();
            for request in requests(number, batch.clone()) {
                let order = PublishOrder { sender: id, number, after: Some(id), term: 3, may_begin_anywhere: true };
                let order = Some(order).filter(|_| number % 2 == 0);
                let request = ForwardedRequest { id, target: NodeId(number), path: path.clone(), ttl: 9, timeout_ms: 5, request, order };
                let frame = Frame::Request(request);
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
            for frame in [Frame::Cancel(id), Frame::Clock { wall_ms: number }] {
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
            let ends = Some(crate::transaction::IsolatedEnds { committed: id, uncommitted: number });
            let pulled = Answer::Pulled { from: 1, batches: Vec::new(), high_watermark: 2, log_start: 0, ends };
            for result in [Ok(pulled), Ok(Answer::NodeGroups(Vec::new())), Err(Error::SequenceGap { expected: number })] {
                let frame = Frame::Response(ForwardedResponse { id, result, path: path.clone() });
                prop_assert_eq!(Frame::decode(frame.encode().into()).unwrap(), frame);
            }
        }

        #[test]
        fn corrupt_bytes_never_panic(number: u64, which in 0usize..4, at: prop::sample::Index, to: u8, cut: prop::sample::Index, random: Vec<u8>) {
            let request = requests(number, random.clone()).swap_remove(which);
            let request = ForwardedRequest { id: 1, target: NodeId(1), path: vec![Vertex(1)], ttl: 9, timeout_ms: 5, request, order: None };
            let mut bytes = Frame::Request(request).encode();
            let at = at.index(bytes.len());
            bytes[at] = to;
            bytes.truncate(1 + cut.index(bytes.len()));
            let _ = Frame::decode(bytes.into());
            let _ = Frame::decode(random.into());
        }
    }
}
