//! The message format of an established link.
//!
//! ```text
//! u32 length of the payload, u32 crc32c of kind and payload, u8 kind, payload; little-endian
//! kinds: 0 = keep-alive, 1 = a frame of the broker, 2 = a genesis, 3 = an invitation,
//!        4 = addresses of other peers (only if both support the feature level `ADDRESSES`)
//! ```

use std::io;

use bytes::Bytes;
use hcube_protocol::Frame;
use hcube_protocol::frame::max_raft_frame_bytes;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size of a payload.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// Size of the header before the payload.
pub(super) const HEADER_BYTES: usize = 9;

/// The type of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageKind {
    /// A keep-alive, without payload.
    KeepAlive,
    Frame,
    Genesis,
    Invitation,
    /// Addresses of other peers that the member list lacks.
    Addresses,
}

/// Errors of reading a message.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The connection failed or was closed.
    #[error("connection closed: {0}")]
    Io(#[from] io::Error),
    /// The payload is too long.
    #[error("received a message of {0} bytes, which is too long")]
    Length(usize),
    /// The message was corrupted.
    #[error("received a corrupted message: the checksum is wrong")]
    Checksum,
    /// Unknown kind, perhaps of a newer version.
    #[error("received a message of unknown kind {0}")]
    MessageKind(u8),
}

/// Encodes a message with this payload.
pub(super) fn message_of(kind: MessageKind, payload: &[u8]) -> Vec<u8> {
    message(kind, |mut out| {
        out.extend_from_slice(payload);
        out
    })
}

/// Encodes a message. `payload` appends to the buffer that it gets, which avoids a copy.
fn message(kind: MessageKind, payload: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let kind = match kind {
        MessageKind::KeepAlive => 0,
        MessageKind::Frame => 1,
        MessageKind::Genesis => 2,
        MessageKind::Invitation => 3,
        MessageKind::Addresses => 4,
    };
    let mut message = payload(vec![0; HEADER_BYTES]);
    let payload = &message[HEADER_BYTES..];
    let length = u32::try_from(payload.len()).expect("payloads are far smaller than 4 GiB");
    let crc = checksum(kind, payload);
    message[..4].copy_from_slice(&length.to_le_bytes());
    message[4..8].copy_from_slice(&crc.to_le_bytes());
    message[8] = kind;
    message
}

/// Encodes a frame. Raft messages for many shards may need several messages.
pub(super) fn frame_messages(frame: Frame) -> Vec<Vec<u8>> {
    match frame {
        Frame::Raft(mut envelopes)
            if envelopes.len() > 1 && max_raft_frame_bytes(&envelopes) > PAYLOAD_BYTES_MAX =>
        {
            let rest = envelopes.split_off(envelopes.len() / 2);
            let mut all = frame_messages(Frame::Raft(envelopes));
            all.extend(frame_messages(Frame::Raft(rest)));
            all
        }
        frame => {
            let message = message(MessageKind::Frame, |out| frame.encode_to(out));
            if message.len() > HEADER_BYTES + PAYLOAD_BYTES_MAX {
                tracing::error!(bytes = message.len(), "dropped a frame that is too large for a link");
                return Vec::new();
            }
            vec![message]
        }
    }
}

/// The beginning of a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct MessageHeader {
    pub length: usize,
    crc: u32,
    kind: u8,
}

pub(super) async fn read<R: AsyncRead + Unpin + ?Sized>(
    reader: &mut R,
) -> Result<(MessageKind, Bytes), Error> {
    let header = read_header(reader).await?;
    read_payload(reader, header, || ()).await
}

pub(super) async fn read_header<R: AsyncRead + Unpin + ?Sized>(
    reader: &mut R,
) -> Result<MessageHeader, Error> {
    let length = reader.read_u32_le().await? as usize;
    let crc = reader.read_u32_le().await?;
    let kind = reader.read_u8().await?;
    if length > PAYLOAD_BYTES_MAX {
        return Err(Error::Length(length));
    }
    Ok(MessageHeader { length, crc, kind })
}

/// Calls `on_progress` after each part but the last.
pub(super) async fn read_payload<R: AsyncRead + Unpin + ?Sized>(
    reader: &mut R,
    MessageHeader { length, crc, kind }: MessageHeader,
    mut on_progress: impl FnMut(),
) -> Result<(MessageKind, Bytes), Error> {
    let mut payload = Vec::with_capacity(length);
    let mut rest = reader.take(length as u64);
    while payload.len() < length {
        if rest.read_buf(&mut payload).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        if payload.len() < length {
            on_progress();
        }
    }
    if checksum(kind, &payload) != crc {
        return Err(Error::Checksum);
    }
    let kind = match kind {
        0 => MessageKind::KeepAlive,
        1 => MessageKind::Frame,
        2 => MessageKind::Genesis,
        3 => MessageKind::Invitation,
        4 => MessageKind::Addresses,
        other => return Err(Error::MessageKind(other)),
    };
    Ok((kind, payload.into()))
}

fn checksum(kind: u8, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read_now(mut bytes: &[u8]) -> Result<(MessageKind, Bytes), Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(read(&mut bytes))
    }

    proptest! {
        #[test]
        fn messages_round_trip(payload: Vec<u8>) {
            for kind in [MessageKind::KeepAlive, MessageKind::Frame, MessageKind::Genesis, MessageKind::Invitation, MessageKind::Addresses] {
                let out = message_of(kind, &payload);
                prop_assert_eq!(out.len(), HEADER_BYTES + payload.len());
                prop_assert_eq!(read_now(&out).unwrap(), (kind, payload.clone().into()));
            }
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let _ = read_now(&bytes);
        }

        #[test]
        fn any_changed_byte_is_detected(payload in prop::collection::vec(any::<u8>(), 0..50), at: prop::sample::Index, by in 1u8..) {
            let mut out = message_of(MessageKind::Frame, &payload);
            let at = at.index(out.len());
            out[at] = out[at].wrapping_add(by);
            prop_assert!(read_now(&out).is_err());
        }
    }

    #[test]
    fn invalid_lengths_are_refused_without_large_allocations() {
        let raw = [&u32::MAX.to_le_bytes()[..], &[0; 5]].concat();
        assert!(matches!(read_now(&raw), Err(Error::Length(_))));
    }
}
