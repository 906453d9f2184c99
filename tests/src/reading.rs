//! Reads a whole topic through one peer, page by page.

use std::time::{Duration, Instant};

use reqwest::blocking::Client;
use serde_json::Value;

use crate::history::{Acked, Reading, StoredMessage};
use crate::http::HttpResponse;

/// Retries while the result lacks acknowledged messages.
const REPETITIONS: u32 = 50;
/// Pause before a retry.
const PAUSE: Duration = Duration::from_millis(100);
/// Time limit for a replica to catch up.
const TIMEOUT: Duration = Duration::from_secs(60);

/// All messages of a partition as unmodified NDJSON. With `replica`, they are read from the replica at that vertex.
pub fn raw(
    client: &Client,
    endpoint: &str,
    topic: &str,
    partition: u16,
    replica: Option<&str>,
) -> Result<Vec<u8>, String> {
    let own = replica.map(|label| format!("&replica={label}")).unwrap_or_default();
    let (mut all, mut from) = (Vec::new(), "earliest".to_owned());
    loop {
        let url = format!(
            "{endpoint}/v1/topics/{topic}/messages?partition={partition}&from={from}&limit=10000&max_bytes=8388608{own}"
        );
        let response = HttpResponse::of(client, client.get(url).header("accept", "application/x-ndjson"))?;
        if response.status != 200 {
            return Err(response.to_string());
        }
        if response.body.is_empty() {
            return Ok(all);
        }
        all.extend_from_slice(&response.body);
        from = response.header("hcube-next").ok_or_else(|| format!("no Hcube-Next: {response}"))?.to_owned();
    }
}

/// All messages of a topic.
pub fn whole(client: &Client, endpoint: &str, topic: &str, partitions: u16) -> Result<Reading, String> {
    let read = |partition| {
        raw(client, endpoint, topic, partition, None).map(|bytes| (partition, parse(partition, &bytes)))
    };
    (0..partitions).map(read).collect()
}

/// All messages of a topic, read until they include every acknowledged offset: the replica that responds may lag
/// behind.
pub fn complete(
    client: &Client,
    endpoint: &str,
    topic: &str,
    partitions: u16,
    acked: &[Acked],
) -> Result<Reading, String> {
    let mut ends = vec![0; usize::from(partitions)];
    for Acked { partition, offset, .. } in acked {
        let end = &mut ends[usize::from(*partition)];
        *end = (offset + 1).max(*end);
    }
    let reached =
        |reading: &Reading| (0..).zip(&ends).all(|(number, end)| reading[&number].len() >= size(*end));
    let mut last = whole(client, endpoint, topic, partitions);
    for _ in 0..REPETITIONS {
        if last.as_ref().is_ok_and(reached) {
            break;
        }
        std::thread::sleep(PAUSE);
        last = whole(client, endpoint, topic, partitions);
    }
    last
}

/// Waits until one replica has the acknowledged messages of its partition, and no others. The offsets may have holes.
#[track_caller]
pub fn wait_exactly(
    client: &Client,
    endpoint: &str,
    topic: &str,
    partition: u16,
    replica: &str,
    acked: &[Acked],
) {
    let expected: Vec<_> = acked.iter().filter(|message| message.partition == partition).cloned().collect();
    let as_acked = |StoredMessage { offset, value, .. }| Acked { partition, offset, value };
    let began = Instant::now();
    loop {
        let stored = raw(client, endpoint, topic, partition, Some(replica))
            .map(|bytes| parse(partition, &bytes).into_iter().map(as_acked).collect::<Vec<_>>());
        if stored.as_ref() == Ok(&expected) {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "replica {replica} of {topic} has {stored:?}, not {expected:?}");
        std::thread::sleep(PAUSE);
    }
}

fn size(end: u64) -> usize {
    usize::try_from(end).unwrap_or(usize::MAX)
}

/// Parses the messages of one partition.
#[track_caller]
fn parse(partition: u16, ndjson: &[u8]) -> Vec<StoredMessage> {
    let text = String::from_utf8_lossy(ndjson);
    let message = |line: &str| {
        let json: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(json["partition"], partition, "{line}");
        let text = |name: &str| json[name].as_str().map(str::to_owned);
        StoredMessage {
            offset: json["offset"].as_u64().unwrap_or_else(|| panic!("no offset: {line}")),
            value: text("value").unwrap_or_else(|| panic!("no value: {line}")),
            key: text("key"),
        }
    };
    text.lines().map(message).collect()
}
