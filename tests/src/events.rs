//! A client for subscriptions by server-sent events.

use std::io::{BufRead, BufReader};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::http;

#[derive(Debug, Clone)]
pub struct SseEvent {
    pub name: String,
    /// The last id received, for `Last-Event-ID`.
    pub id: String,
    pub data: Value,
}

impl SseEvent {
    /// The value of a text message.
    #[track_caller]
    pub fn value(&self) -> &str {
        assert_eq!(self.name, "message", "{self:?}");
        self.data["value"].as_str().unwrap_or_else(|| panic!("no text: {self:?}"))
    }
}

/// An event stream, read by a thread that ends with the connection.
#[derive(Debug)]
pub struct Events(Receiver<SseEvent>);

impl Events {
    /// Subscribes, and resumes after `last_id` if there is one.
    pub fn open(url: &str, last_id: Option<&str>) -> Self {
        let client = http::builder().timeout(None).build().expect("these settings are valid");
        let mut request = client.get(url).header("accept", "text/event-stream");
        if let Some(id) = last_id {
            request = request.header("last-event-id", id);
        }
        let response = request.send().unwrap_or_else(|error| panic!("{url}: {error:?}"));
        let status = response.status().as_u16();
        if status != 200 {
            let body = response.text().unwrap_or_default();
            panic!("{url} (last id {last_id:?}): {status} {body}");
        }
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let (sender, receiver) = channel();
        std::thread::spawn(move || {
            let mut event = SseEvent { name: String::new(), id: String::new(), data: Value::Null };
            // The thread ends when the peer closes the stream or when `Events` is dropped.
            for line in BufReader::new(response).lines().map_while(Result::ok) {
                match line.split_once(": ") {
                    Some(("event", name)) => event.name = name.to_owned(),
                    Some(("id", id)) => event.id = id.to_owned(),
                    Some(("data", data)) => event.data = serde_json::from_str(data).unwrap_or_default(),
                    _ if line.is_empty() && !event.data.is_null() => {
                        let done = SseEvent {
                            data: event.data.take(),
                            name: std::mem::take(&mut event.name),
                            id: event.id.clone(),
                        };
                        if sender.send(done).is_err() {
                            return;
                        }
                    }
                    _ => {}
                }
            }
        });
        Self(receiver)
    }

    /// The next event, or `None` at the end of the stream. Panics on timeout.
    #[track_caller]
    pub fn next(&self, timeout: Duration) -> Option<SseEvent> {
        match self.0.recv_timeout(timeout) {
            Ok(event) => Some(event),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("no event within {timeout:?}"),
        }
    }

    /// The next `count` messages.
    #[track_caller]
    pub fn take(&self, count: usize, timeout: Duration) -> Vec<SseEvent> {
        let deadline = Instant::now() + timeout;
        let mut events = Vec::new();
        while events.len() < count {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.next(left) {
                Some(event) => events.push(event),
                None => panic!("the stream ended after {} of {count} events", events.len()),
            }
        }
        events
    }

    /// All events until the stream ends.
    #[track_caller]
    pub fn rest(&self, timeout: Duration) -> Vec<SseEvent> {
        let deadline = Instant::now() + timeout;
        std::iter::from_fn(|| self.next(deadline.saturating_duration_since(Instant::now()))).collect()
    }
}
