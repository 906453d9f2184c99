//! `hcube publish --atomic`: the whole input in one request.

use std::collections::BTreeSet;

use anyhow::bail;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hcube_api::media::PublishFormat;
use hcube_api::messages::{Headers, ParsedMessage, PublishLimits};
use hcube_api::transactions::AtomicQuery;
use hcube_cli_common::connection::{Connection, RETRY_TIMEOUT};
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, counted, grouped, message_count, print_info};
use hcube_cli_common::signals;
use hcube_client::{Error, Name};
use hcube_input::{Input, PublishArgs};
use serde::Serialize;

use super::report_input;

const NOTHING: &str = "nothing was published";

/// Runs the command.
pub async fn run(args: &PublishArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    // The publish is retried for long, but the error for unreachable peers must come early.
    connection.builder()?.retry_timeout(args.timeout.min(RETRY_TIMEOUT)).build()?.health().await?;
    let client = connection.builder()?.retry_timeout(args.timeout).build()?;
    let body = read(args, output).map_err(|error| error.context(NOTHING))?;
    let messages = message_count(body.lines.len() as u64);
    if body.lines.is_empty() {
        output.info(format_args!("{messages} committed"));
        return Ok(());
    }
    let publisher = match &args.publisher {
        Some(name) => name.clone(),
        None => format!("cli-{:032x}", rand::random::<u128>()).parse()?,
    };
    let sequence = args.sequence.unwrap_or(0);
    let unknown = |reason: &str| {
        anyhow::Error::new(ExitError::unacknowledged(format!(
            "{reason}\nall messages are committed, or none; to store them exactly once, repeat the command with \
             `--publisher {publisher} --sequence {sequence}`"
        )))
    };
    let mut query = AtomicQuery::default();
    query.topic = Some(args.topic.clone());
    query.sequence = Some((publisher.clone(), sequence));
    let published = tokio::select! {
        published = client.publish_atomic_lines(&query, body.bytes.into()) => published,
        () = signals::interrupted() => return Err(unknown("interrupted")),
    };
    let ack = match published {
        Ok(ack) => ack,
        Err(error) if error.maybe_executed() => return Err(unknown(&error.to_string())),
        Err(error) => return Err(anyhow::Error::new(at_input_line(error, &body.lines)).context(NOTHING)),
    };
    // With a random name, a duplicate can only be a retry of this command.
    if ack.duplicate && args.publisher.is_some() {
        output.info(format_args!(
            "duplicate: {publisher} has already committed sequence {sequence} or a later one, so nothing was stored again"
        ));
    } else {
        output.info(format_args!("{messages} committed to {}", counted(body.topics.len() as u64, "topic")));
    }
    if output.is_json() { output.json(&ack) } else { Ok(()) }
}

fn read(args: &PublishArgs, output: &Output) -> anyhow::Result<RequestBody> {
    let mut input = Input::open(args, Box::new(|notice: &str| print_info(notice)))?;
    report_input(args, &input, output);
    let mut body = RequestBody::default();
    while let Some(message) = input.next_message()? {
        let topic = input.topic(message.line)?.filter(|topic| *topic != args.topic);
        body.add(topic.as_ref(), message, PublishLimits::default())?;
        body.topics.insert(topic.unwrap_or_else(|| args.topic.clone()));
    }
    Ok(body)
}

/// Replaces the line of the request in an error with that of the input.
fn at_input_line(error: Error, lines: &[u64]) -> Error {
    let replaced = error.problem().and_then(|problem| {
        let line = lines.get(usize::try_from(problem.line?).ok()?.checked_sub(1)?)?;
        Some(problem.clone().at_line(*line).into())
    });
    replaced.unwrap_or(error)
}

#[derive(Default)]
struct RequestBody {
    /// NDJSON.
    bytes: Vec<u8>,
    /// The line of each message in the input.
    lines: Vec<u64>,
    topics: BTreeSet<Name>,
}

#[derive(Serialize)]
struct RequestLine<'m> {
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'m Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'m str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Headers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'m str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl RequestBody {
    /// Fails if the message does not fit into the request.
    fn add(
        &mut self,
        topic: Option<&Name>,
        message: ParsedMessage,
        limits: PublishLimits,
    ) -> anyhow::Result<()> {
        let ParsedMessage { line, partition, record } = message;
        let (key, key_base64) = record.key.as_deref().map_or((None, None), text_or_base64);
        let (value, value_base64) = text_or_base64(&record.value);
        let headers = (!record.headers.is_empty()).then_some(Headers(record.headers));
        let json = RequestLine { topic, partition, key, key_base64, headers, value, value_base64 };
        serde_json::to_writer(&mut self.bytes, &json)?;
        self.bytes.push(b'\n');
        self.lines.push(line);
        let bytes_max = limits.body_bytes(PublishFormat::Ndjson);
        let limit = if self.lines.len() > limits.messages {
            message_count(limits.messages as u64)
        } else if self.bytes.len() > bytes_max {
            format!("{} bytes of NDJSON", grouped(bytes_max as u64))
        } else {
            return Ok(());
        };
        bail!(
            "an atomic publish has at most {limit}, which line {line} exceeds; split the input, or leave out --atomic"
        )
    }
}

fn text_or_base64(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use hcube_api::Problem;
    use hcube_client::Record;

    use super::*;

    fn plain(line: u64, value: Vec<u8>) -> ParsedMessage {
        let record = Record { key: None, headers: Vec::new(), value: value.into() };
        ParsedMessage { line, partition: None, record }
    }

    #[test]
    fn the_peer_parses_the_same_messages() {
        let record = Record {
            key: Some(b"\xff"[..].into()),
            headers: vec![("h".into(), "1".into()), ("h".into(), b"\xff"[..].into())],
            value: b"\x00\xff"[..].into(),
        };
        let messages: [(Name, _); 2] = [
            ("a".parse().unwrap(), ParsedMessage { line: 1, partition: Some(2), record }),
            ("b".parse().unwrap(), plain(2, "{ \"two\":\n\"lines\" }".into())),
        ];
        let mut body = RequestBody::default();
        for (topic, message) in messages.clone() {
            body.add(Some(&topic), message, PublishLimits::default()).unwrap();
        }
        assert_eq!(AtomicQuery::default().messages(&body.bytes, PublishLimits::default()).unwrap(), messages);
    }

    #[test]
    fn the_limits_are_those_of_a_request() {
        let limits = PublishLimits { messages: 2, ..PublishLimits::default() };
        let fits = |sizes: &[usize]| {
            let mut body = RequestBody::default();
            sizes.iter().all(|bytes| body.add(None, plain(1, vec![b'x'; *bytes]), limits).is_ok())
        };
        let largest = limits.body_bytes(PublishFormat::Ndjson) - "{\"value\":\"\"}\n".len();
        assert!(fits(&[1, 1]) && fits(&[largest]));
        assert!(!fits(&[1, 1, 1]) && !fits(&[largest + 1]));
    }

    #[test]
    fn errors_name_the_line_of_the_input() {
        let error = at_input_line(Problem::invalid("").at_line(2).into(), &[3, 7]);
        assert_eq!(error.problem().unwrap().line, Some(7));
    }
}
