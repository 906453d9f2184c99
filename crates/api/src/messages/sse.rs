//! Encoder and decoder of server-sent events (WHATWG HTML, section 9.2).
//!
//! A subscription sends:
//!
//! ```text
//! event: message      data: a message as JSON        id: the cursor after it
//! event: problem      data: a problem as JSON; the subscription ends
//! event: caught-up    data: {}; a watch has sent all that was stored when it began
//! : comment           keep-alive, so that both ends detect a dead connection
//! ```
//!
//! The stream begins with the cursor of its start as an ID without data. Clients that reconnect before the first message send
//! it as `Last-Event-ID`.
//!
//! If several messages are sent together, only some have an ID. A client keeps the last ID it received.

use super::message::Message;
use crate::cursor::Cursor;
use crate::error::Problem;
use crate::json;

/// Event name of a message.
pub const MESSAGE: &str = "message";
/// Event name of the problem that ends a subscription.
pub const PROBLEM: &str = "problem";
/// Event name that a watch sends once.
pub const CAUGHT_UP: &str = "caught-up";
/// Comment that a subscription sends while it has no messages. Without an empty line after it, because some clients, such as
/// httpx-sse, deliver an event without data there.
pub const KEEP_ALIVE: &[u8] = b":\n";
/// A stream may begin with a byte order mark.
const MARK: char = '\u{feff}';
/// Maximum size of one event. The headers of a message grow at most sixfold in JSON.
const EVENT_BYTES_MAX: usize = 6 * hcube_core::limits::LARGE_BATCH_BYTES_MAX;

/// Returns the begin of a stream, which sets the ID and delivers no event.
///
/// Clients that do not know the byte order mark ignore the ID. Those are the ones that would deliver an event without data.
#[must_use]
pub fn start(cursor: &Cursor) -> String {
    format!("{MARK}id: {cursor}\n\n")
}

/// Appends the event of one message.
pub fn write_message(out: &mut Vec<u8>, message: &Message, next: Option<&Cursor>) {
    if let Some(cursor) = next {
        out.extend_from_slice(format!("id: {cursor}\n").as_bytes());
    }
    write_event(out, MESSAGE, &json::to_vec(message));
}

/// Appends the event of a watch that has caught up.
pub fn write_caught_up(out: &mut Vec<u8>, next: &Cursor) {
    out.extend_from_slice(format!("id: {next}\n").as_bytes());
    write_event(out, CAUGHT_UP, b"{}");
}

/// Appends the event that ends a subscription.
pub fn write_problem(out: &mut Vec<u8>, problem: &Problem) {
    write_event(out, PROBLEM, &problem.to_json());
}

/// `data` is JSON without line breaks, so it fits one line.
fn write_event(out: &mut Vec<u8>, event: &str, data: &[u8]) {
    out.extend_from_slice(b"event: ");
    out.extend_from_slice(event.as_bytes());
    out.extend_from_slice(b"\ndata: ");
    out.extend_from_slice(data);
    out.extend_from_slice(b"\n\n");
}

/// A received event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerSentEvent {
    /// Name of the event; [`MESSAGE`] if it has none.
    pub event: String,
    /// Data of the event. Several lines are joined by line feeds.
    pub data: String,
    /// The last ID received, with this event or an earlier one.
    pub id: Option<String>,
}

/// Why a stream of events cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EventStreamError {
    /// An event exceeds the size limit.
    #[error("an event has more than {EVENT_BYTES_MAX} bytes")]
    TooLarge,
    /// The stream is not UTF-8.
    #[error("the event stream is not UTF-8")]
    NotText,
}

/// Incremental decoder of server-sent events. Lines may end in LF or CR LF.
#[derive(Debug, Default)]
pub struct EventDecoder {
    has_begun: bool,
    line: Vec<u8>,
    event: String,
    data: Option<String>,
    id: Option<String>,
}

impl EventDecoder {
    /// Adds received bytes and returns the events that they complete.
    ///
    /// # Errors
    /// [`EventStreamError`]. The decoder cannot be used afterwards.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<ServerSentEvent>, EventStreamError> {
        let mut events = Vec::new();
        let mut pieces = bytes.split(|byte| *byte == b'\n').peekable();
        while let Some(piece) = pieces.next() {
            let buffered = self.line.len() + self.data.as_ref().map_or(0, String::len);
            if buffered + piece.len() > EVENT_BYTES_MAX {
                return Err(EventStreamError::TooLarge);
            }
            self.line.extend_from_slice(piece);
            if pieces.peek().is_some() {
                let line = String::from_utf8(std::mem::take(&mut self.line))
                    .map_err(|_| EventStreamError::NotText)?;
                let line = line.strip_suffix('\r').unwrap_or(&line);
                let is_first = !std::mem::replace(&mut self.has_begun, true);
                events.extend(self.take_line(line.strip_prefix(MARK).filter(|_| is_first).unwrap_or(line)));
            }
        }
        Ok(events)
    }

    fn take_line(&mut self, line: &str) -> Option<ServerSentEvent> {
        if line.is_empty() {
            let name = std::mem::take(&mut self.event);
            let event = if name.is_empty() { MESSAGE.to_owned() } else { name };
            return self.data.take().map(|data| ServerSentEvent { event, data, id: self.id.clone() });
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => self.event = value.to_owned(),
            "id" if !value.contains('\0') => self.id = Some(value.to_owned()),
            "data" => match &mut self.data {
                Some(data) => {
                    data.push('\n');
                    data.push_str(value);
                }
                None => self.data = Some(value.to_owned()),
            },
            // The standard requires that comments and unknown fields are ignored.
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_core::record::Record;
    use proptest::prelude::*;

    use super::*;
    use crate::error::Code;

    fn written() -> (Vec<u8>, Message, Cursor) {
        let record = Record { value: "two\nlines".into(), ..Record::default() };
        let message = Message { partition: 0, offset: 4, timestamp_ms: 1, record };
        let mut cursor = Cursor::new(TopicId(9));
        cursor.set(0, 5);
        let mut out = KEEP_ALIVE.to_vec();
        write_message(&mut out, &message, Some(&cursor));
        write_message(&mut out, &message, None);
        write_problem(&mut out, &Problem::new(Code::UnknownTopic, "deleted"));
        (out, message, cursor)
    }

    proptest! {
        #[test]
        fn events_round_trip_in_any_pieces(size in 1usize..50) {
            let (out, message, cursor) = written();
            let mut decoder = EventDecoder::default();
            let events: Vec<ServerSentEvent> =
                out.chunks(size).flat_map(|piece| decoder.push(piece).unwrap()).collect();
            prop_assert_eq!(events.len(), 3);
            for event in &events[..2] {
                prop_assert_eq!(event.event.as_str(), MESSAGE);
                prop_assert_eq!(event.id.as_ref().unwrap().parse::<Cursor>(), Ok(cursor.clone()));
                prop_assert_eq!(&serde_json::from_str::<Message>(&event.data).unwrap(), &message);
            }
            prop_assert_eq!(events[2].event.as_str(), PROBLEM);
            prop_assert_eq!(serde_json::from_str::<Problem>(&events[2].data).unwrap().code, Code::UnknownTopic);
        }

        #[test]
        fn random_streams_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100), text in "(data|id|event|:| |\n|\r|x){0,30}") {
            let _ = EventDecoder::default().push(&bytes);
            let _ = EventDecoder::default().push(text.as_bytes());
        }
    }

    #[test]
    fn the_start_sets_the_id_of_later_events() {
        let (_, _, cursor) = written();
        let mut decoder = EventDecoder::default();
        assert_eq!(decoder.push(start(&cursor).as_bytes()), Ok(vec![]));
        assert_eq!(decoder.push(KEEP_ALIVE), Ok(vec![]));
        let events = decoder.push(b"data: a\n\n").unwrap();
        assert_eq!(events[0].id, Some(cursor.to_string()));
    }

    #[test]
    fn optional_spaces_and_carriage_returns_are_accepted() {
        let mut decoder = EventDecoder::default();
        let events = decoder.push(b"retry: 5\r\ndata:a\r\ndata: b\r\n\r\n\n").unwrap();
        assert_eq!(events, [ServerSentEvent { event: "message".into(), data: "a\nb".into(), id: None }]);
    }

    #[test]
    fn oversized_events_are_refused() {
        let mut decoder = EventDecoder::default();
        let piece = vec![b'x'; EVENT_BYTES_MAX / 2 + 1];
        assert_eq!(decoder.push(&piece), Ok(vec![]));
        assert_eq!(decoder.push(&piece), Err(EventStreamError::TooLarge));
    }
}
