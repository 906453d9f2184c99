//! `hcube get`, `hcube set` and `hcube unset`.

use std::io::Read as _;

use hcube_api::Code;
use hcube_api::keys::{KeyRequest, KeysQuery};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Format, Output, one_line};
use hcube_cli_common::printer::Printer;
use hcube_cli_common::signals;
use hcube_client::{Client, Message, Name, WatchEvent};
use hcube_core::access::TopicPattern;
use hcube_core::limits::MESSAGE_BYTES_MAX;
use serde_json::json;

use crate::messages::keys::args::{GetArgs, SetArgs, UnsetArgs};
use crate::topics::transaction::report_waiting;

pub mod args;

/// Runs `hcube get`.
pub async fn get(args: GetArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let client = &connect(connection).await?;
    let GetArgs { topic, key, prefix, watch, partition } = args;
    let printer = KeyPrinter {
        printer: Printer::new(&[TopicPattern::Exact(topic.clone())], output),
        topic: &topic,
        has_key: key.is_none(),
        output,
    };
    let mut query = KeysQuery::default();
    query.prefix = prefix.unwrap_or_default().into();
    query.limit = 10_000;
    match key {
        Some(key) if !watch => {
            let request = key_request(key, partition)?;
            match client.get(&topic, &request).await.map_err(|error| explain(error, &topic))? {
                Some(message) => printer.print(&message),
                None => {
                    Err(ExitError::not_found(format!("{topic}: {}", request.without_value().detail)).into())
                }
            }
        }
        key if watch => {
            query.key = key.map(Into::into);
            tokio::select! {
                ended = follow(client, query, &printer) => ended,
                () = signals::interrupted() => Ok(()),
            }
        }
        _ => loop {
            let page = client.list_keys(&topic, &query).await.map_err(|error| explain(error, &topic))?;
            page.messages.iter().try_for_each(|message| printer.print(message))?;
            query.from = page.next;
            if query.from.is_none() {
                report_waiting(client, [&topic], output).await;
                return Ok(());
            }
        },
    }
}

async fn follow(client: &Client, query: KeysQuery, printer: &KeyPrinter<'_>) -> anyhow::Result<()> {
    let (mut watch, output) = (client.watch(printer.topic, query), printer.output);
    loop {
        let (event, text) = match watch.next().await.map_err(|error| explain(error, printer.topic))? {
            WatchEvent::Message(message) => {
                printer.print(&message)?;
                output.flush()?;
                continue;
            }
            WatchEvent::CaughtUp => {
                report_waiting(client, [printer.topic], output).await;
                ("caught-up", "caught up; waiting for changes")
            }
            _ => ("reset", "deletions may have been missed; all keys follow again"),
        };
        if output.is_json() {
            output.json(&json!({ "event": event }))?;
        } else {
            output.info(text);
        }
        output.flush()?;
    }
}

fn key_request(key: String, partition: Option<u16>) -> anyhow::Result<KeyRequest> {
    // It is part of a URL.
    const BYTES_MAX: usize = 16_000;
    let bytes = key.len();
    anyhow::ensure!(
        bytes <= BYTES_MAX,
        "the key has {bytes} bytes, and at most {BYTES_MAX} can be named; list it with `hcube get TOPIC --prefix`, or delete it by \
         publishing an empty value with the header hcube-null-value"
    );
    let mut request = KeyRequest::new(key);
    request.partition = partition;
    Ok(request)
}

/// Runs `hcube set`.
pub async fn set(args: SetArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let SetArgs { topic, key, value, partition } = args;
    let request = key_request(key.clone(), partition)?;
    let mut value = value.into_bytes();
    if value == b"-" {
        value.clear();
        std::io::stdin().take(MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut value)?;
        anyhow::ensure!(
            value.len() <= MESSAGE_BYTES_MAX,
            "the value has more than {MESSAGE_BYTES_MAX} bytes, which no topic accepts"
        );
    }
    let ack = connect(connection)
        .await?
        .set_key(&topic, &request, value)
        .await
        .map_err(|error| explain(error, &topic))?;
    output.info(format_args!("{} set", one_line(&key)));
    if output.is_json() { output.json(&ack) } else { Ok(()) }
}

/// Runs `hcube unset`.
pub async fn unset(args: UnsetArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let client = connect(connection).await?;
    let UnsetArgs { topic, keys, partition } = args;
    for key in keys {
        let request = key_request(key.clone(), partition)?;
        let ack = client.delete_key(&topic, &request).await.map_err(|error| explain(error, &topic))?;
        output.info(format_args!("{} deleted", one_line(&key)));
        if output.is_json() {
            output.json(&ack)?;
        }
    }
    Ok(())
}

fn explain(error: hcube_client::Error, topic: &Name) -> anyhow::Error {
    match error.code() {
        Some(Code::NotFound) => anyhow::Error::new(error).context("the peers have an earlier version, which cannot read by key"),
        Some(Code::MethodNotAllowed) => {
            anyhow::Error::new(error).context("the peers have an earlier version; use `hcube publish TOPIC VALUE --key KEY`")
        }
        Some(Code::UnknownTopic) if ["topics", "topic", "groups", "peers", "pods"].contains(&topic.as_str()) => {
            anyhow::Error::new(error).context("this command reads keys; use `hcube topic list`, `hcube group list` or `hcube cluster status`")
        }
        _ => error.into(),
    }
}

/// The first search of a large topic takes a while, but the error for unreachable peers must come early.
async fn connect(connection: &Connection) -> anyhow::Result<Client> {
    connection.client()?.health().await?;
    connection.patient_client()
}

/// Prints messages, as text with their key before them.
struct KeyPrinter<'p> {
    printer: Printer<'p>,
    topic: &'p Name,
    has_key: bool,
    output: &'p Output,
}

impl KeyPrinter<'_> {
    fn print(&self, message: &Message) -> anyhow::Result<()> {
        if self.has_key && self.output.format() == Format::Table {
            let key = String::from_utf8_lossy(message.record.key.as_deref().unwrap_or_default());
            // Without a separator, a deleted key differs from one with an empty value.
            if message.record.has_null_value() && !self.output.is_terminal() {
                return self.output.line(one_line(&key).as_bytes());
            }
            self.output.write(format!("{}\t", one_line(&key)).as_bytes())?;
        }
        self.printer.print(self.topic, std::slice::from_ref(message)).map(drop)
    }
}
