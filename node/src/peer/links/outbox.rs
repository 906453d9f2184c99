//! The bounded send queue of a connection.
//!
//! The sender writes small messages to the socket directly, because waking the writer task would cost more than the
//! write. The writer task encodes and sends large frames, and everything that the socket did not accept. A message is sealed just
//! before it is written, so that TLS records reach the socket in the order of their numbers.

use std::io;

use hcube_protocol::Frame;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Notify;

use super::channel::ChannelWriter;
use super::wire::{self, MessageKind};

/// Messages up to this size are written directly. Copying larger ones would block the core for too long.
const DIRECT_WRITE_BYTES_MAX: usize = 32 << 10;
/// The writer combines small messages into writes of about this size.
const WRITE_BYTES: usize = 256 << 10;
/// The writer seals and writes this many bytes at once.
const SEAL_BYTES: usize = 256 << 10;

/// Filled by the core without blocking, and emptied by the connection's writer task.
#[derive(Debug)]
pub(super) struct Outbox {
    state: Mutex<State>,
    /// Notifies the writer of new messages and of the end.
    notify: Notify,
    bytes_max: usize,
    socket: Option<Socket>,
}

#[derive(Debug)]
struct Socket {
    channel: ChannelWriter,
    sent_bytes: Counter,
}

#[derive(Debug, Default)]
struct State {
    pending: Pending,
    /// Messages that are sent with the next frame.
    deferred: Vec<u8>,
    bytes: usize,
    /// The writer is sending, so no other write may interleave.
    writing: bool,
    closed: bool,
}

/// Messages for the writer, in order.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Pending {
    /// The rest of a message that was partially written, already sealed.
    pub partial: Vec<u8>,
    /// Complete messages after it.
    pub messages: Vec<QueuedMessage>,
}

#[derive(Debug, PartialEq)]
pub(super) enum QueuedMessage {
    Encoded(Vec<u8>),
    /// Shares its records with the core until the writer encodes it.
    Large(Box<Frame>),
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.partial.is_empty() && self.messages.is_empty()
    }
}

impl Outbox {
    /// Creates a queue without a socket, for tests.
    pub fn new(bytes_max: usize) -> Self {
        Self { state: Mutex::default(), notify: Notify::new(), bytes_max, socket: None }
    }

    /// Creates the queue of a connection and counts the bytes that it sends.
    pub fn over(channel: ChannelWriter, bytes_max: usize, sent_bytes: Counter) -> Self {
        Self { socket: Some(Socket { channel, sent_bytes }), ..Self::new(bytes_max) }
    }

    /// Sends or queues a frame. Returns false if the queue is full or closed.
    pub fn push_frame(&self, frame: Frame) -> bool {
        let mut deferred =
            Some(std::mem::take(&mut self.lock().deferred)).filter(|deferred| !deferred.is_empty());
        match frame.expected_bytes() {
            ..=DIRECT_WRITE_BYTES_MAX => {
                wire::frame_messages(frame).into_iter().all(|message| match deferred.take() {
                    Some(deferred) => self.push([deferred, message].concat()),
                    None => self.push(message),
                })
            }
            bytes => {
                deferred.is_none_or(|deferred| self.push(deferred))
                    && self.enqueue(QueuedMessage::Large(Box::new(frame)), bytes)
            }
        }
    }

    /// Keeps a small frame until the next one, so that its receiver wakes only once. If that is dropped, so is this one.
    pub fn hold_frame(&self, frame: Frame) {
        self.lock().deferred.extend(wire::frame_messages(frame).concat());
    }

    /// Sends or queues a message. Returns false if the queue is full or closed.
    pub fn push(&self, message: Vec<u8>) -> bool {
        let bytes = message.len();
        self.enqueue(QueuedMessage::Encoded(message), bytes)
    }

    fn enqueue(&self, message: QueuedMessage, bytes: usize) -> bool {
        let mut state = self.lock();
        if state.closed || state.bytes + bytes > self.bytes_max {
            return false;
        }
        let first = state.pending.is_empty();
        if first
            && !state.writing
            && bytes <= DIRECT_WRITE_BYTES_MAX
            && let QueuedMessage::Encoded(message) = &message
            && self.write_directly(&mut state, message)
        {
            return true;
        }
        state.bytes += bytes;
        state.pending.messages.push(message);
        drop(state);
        if first {
            self.notify.notify_one();
        }
        true
    }

    /// Sends a keep-alive message, unless other messages are being sent.
    pub fn send_keep_alive(&self) {
        let mut state = self.lock();
        if state.closed || state.writing || !state.pending.is_empty() {
            return;
        }
        // Ignore an error: the next message reports it.
        self.write_directly(&mut state, &wire::message_of(MessageKind::KeepAlive, &[]));
    }

    /// Waits for messages and takes all of them. Returns `None` once the queue is closed. Only the caller may write
    /// until its next call.
    pub async fn take(&self) -> Option<Pending> {
        loop {
            {
                let mut state = self.lock();
                if state.closed {
                    return None;
                }
                state.writing = !state.pending.is_empty();
                if state.writing {
                    state.bytes = 0;
                    return Some(std::mem::take(&mut state.pending));
                }
            }
            // `Notify` stores a notification that arrives before this call.
            self.notify.notified().await;
        }
    }

    /// Sends what the writer has taken, combined into few writes.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn write(&self, Pending { partial, messages }: Pending) -> io::Result<()> {
        let socket = self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        socket.write_sealed(&partial).await?;
        let encoded = messages.into_iter().flat_map(|message| match message {
            QueuedMessage::Encoded(message) => vec![message],
            QueuedMessage::Large(frame) => wire::frame_messages(*frame),
        });
        let mut buffer = Vec::new();
        for message in encoded {
            if buffer.is_empty() || buffer.len() + message.len() > WRITE_BYTES {
                socket.write_all(&std::mem::replace(&mut buffer, message)).await?;
            } else {
                buffer.extend_from_slice(&message);
            }
        }
        socket.write_all(&buffer).await
    }

    /// Closes the connection and drops all queued messages.
    pub fn close(&self) {
        let mut state = self.lock();
        *state = State { closed: true, ..State::default() };
        drop(state);
        self.notify.notify_one();
    }

    /// Writes as much of a message as the socket accepts without blocking, and leaves the rest to the writer. Returns
    /// false if there is no working socket. The writer handles errors.
    fn write_directly(&self, state: &mut State, message: &[u8]) -> bool {
        let Some(socket) = &self.socket else { return false };
        let Ok(sealed) = socket.channel.seal(message) else { return false };
        let sent = socket.try_write(&sealed).unwrap_or(0);
        if sent < sealed.len() {
            state.bytes += sealed.len() - sent;
            state.pending.partial = sealed[sent..].to_vec();
            self.notify.notify_one();
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Socket {
    fn try_write(&self, sealed: &[u8]) -> io::Result<usize> {
        let sent = self.channel.try_write(sealed)?;
        self.sent_bytes.inc_by(sent as u64);
        Ok(sent)
    }

    async fn write_all(&self, messages: &[u8]) -> io::Result<()> {
        for part in messages.chunks(SEAL_BYTES) {
            self.write_sealed(&self.channel.seal(part)?).await?;
        }
        Ok(())
    }

    async fn write_sealed(&self, mut sealed: &[u8]) -> io::Result<()> {
        while !sealed.is_empty() {
            self.channel.writable().await?;
            match self.try_write(sealed) {
                Ok(sent) => sealed = &sealed[sent..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use hcube_protocol::frame::ForwardedResponse;
    use hcube_protocol::request::StoredBatch;
    use hcube_protocol::{Answer, Error};

    use super::*;
    use crate::peer::links::channel::tests::connected;

    pub fn response(id: u64, bytes: usize) -> Frame {
        let batches = vec![StoredBatch { base_offset: 0, timestamp_ms: 0, batch: vec![0; bytes].into() }];
        let pulled = Answer::Pulled { from: 0, batches, high_watermark: 0, log_start: 0, ends: None };
        let result: Result<_, Error> = Ok(pulled);
        Frame::Response(ForwardedResponse { id, result, path: Vec::new(), format: Default::default() })
    }

    #[tokio::test]
    async fn all_pending_messages_are_taken_at_once() {
        let outbox = Outbox::new(100);
        assert!(outbox.push(vec![1]) && outbox.push(vec![2, 3]));
        assert_eq!(outbox.take().await.unwrap().messages, [vec![1], vec![2, 3]].map(QueuedMessage::Encoded));
    }

    #[tokio::test]
    async fn messages_beyond_the_limit_are_refused() {
        let outbox = Outbox::new(10);
        assert!(outbox.push(vec![0; 8]));
        assert!(!outbox.push(vec![0; 3]));
        assert_eq!(outbox.take().await.unwrap().messages.len(), 1);
        assert!(outbox.push(vec![0; 3]));
    }

    #[tokio::test]
    async fn closing_wakes_the_writer_and_refuses_messages() {
        let outbox = Outbox::new(10);
        let (taken, ()) = tokio::join!(outbox.take(), async { outbox.close() });
        assert_eq!(taken, None);
        assert!(!outbox.push(vec![1]));
    }

    #[tokio::test]
    async fn messages_of_sender_and_writer_arrive_in_order() {
        for encrypted in [false, true] {
            assert_messages_arrive_in_order(encrypted).await;
        }
    }

    async fn assert_messages_arrive_in_order(encrypted: bool) {
        let [(_reader, channel), (mut receiver, _writer)] = connected(encrypted).await;
        let outbox = std::sync::Arc::new(Outbox::over(channel, usize::MAX, Counter::default()));
        let writer = tokio::spawn({
            let outbox = std::sync::Arc::clone(&outbox);
            async move {
                while let Some(pending) = outbox.take().await {
                    outbox.write(pending).await.unwrap();
                }
            }
        });
        // More data than the socket buffer holds, so that sender and writer alternate.
        let count = 2000_u32;
        let pusher = std::thread::spawn({
            let outbox = std::sync::Arc::clone(&outbox);
            move || {
                for number in 0..count {
                    let length = if number % 50 == 0 { 2 * DIRECT_WRITE_BYTES_MAX } else { 10_000 };
                    assert!(outbox.push_frame(response(number.into(), length)));
                    if number % 7 == 0 {
                        outbox.send_keep_alive();
                    }
                }
            }
        });
        let mut next = 0_u32;
        while next < count {
            let (kind, payload) = wire::read(&mut receiver).await.unwrap();
            if kind == MessageKind::Frame {
                let frame = Frame::decode(payload).unwrap();
                assert!(matches!(frame, Frame::Response(response) if response.id == u64::from(next)));
                next += 1;
            }
        }
        pusher.join().unwrap();
        outbox.close();
        writer.await.unwrap();
    }

    #[tokio::test]
    async fn a_deferred_frame_is_sent_once_with_the_next_one() {
        let outbox = Outbox::new(1000);
        let frame = |wall_ms| Frame::Clock { wall_ms };
        let encoded = |wall_ms| wire::frame_messages(frame(wall_ms)).concat();
        outbox.hold_frame(frame(1));
        assert!(outbox.push_frame(frame(2)) && outbox.push_frame(frame(3)));
        let expected = [[encoded(1), encoded(2)].concat(), encoded(3)].map(QueuedMessage::Encoded);
        assert_eq!(outbox.take().await.unwrap().messages, expected);
    }
}
