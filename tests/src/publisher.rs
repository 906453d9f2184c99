//! An idempotent publisher over plain HTTP. It repeats each message with the same producer id and sequence until a
//! peer acknowledges it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use reqwest::blocking::Client;
use serde_json::{Value, json};

use crate::http::{self, HttpResponse};

/// Time limit for one acknowledgement. Some tests stop all peers for part of it.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Pause before a retry.
const PAUSE: Duration = Duration::from_millis(50);

/// A registered publisher for one partition.
#[derive(Debug)]
pub struct HttpPublisher {
    client: Client,
    endpoints: Vec<String>,
    /// Index of the endpoint for the next request.
    next_endpoint: usize,
    pub id: String,
    pub epoch: u64,
    topic: String,
    partition: u16,
    /// Sequence of the next message.
    pub sequence: u64,
    /// Number of retries so far.
    pub retries: u64,
    /// Set when the test has failed, to stop retrying.
    pub test_failed: Arc<AtomicBool>,
}

/// An acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimedAck {
    pub offset: u64,
    /// Whether an earlier attempt had already stored the message.
    pub duplicate: bool,
    /// Time from the first attempt to the acknowledgement.
    pub latency: Duration,
}

impl HttpPublisher {
    /// Registers a publisher, anonymous without a name.
    pub fn register(endpoints: &[String], name: Option<&str>, topic: &str, partition: u16) -> Self {
        let client = http::client();
        let body = name.map_or_else(|| json!({}), |name| json!({ "name": name })).to_string();
        let began = Instant::now();
        let registered: Value = 'registered: loop {
            for endpoint in endpoints {
                let request = client.post(format!("{endpoint}/v1/publishers"));
                let request = request.header("content-type", "application/json").body(body.clone());
                match HttpResponse::of(&client, request) {
                    Ok(response) if response.status == 200 => break 'registered response.json(),
                    Ok(response) if response.status >= 500 => {}
                    Ok(response) => panic!("cannot register a publisher: {response}"),
                    Err(error) => assert!(began.elapsed() < TIMEOUT, "{error}"),
                }
            }
            assert!(began.elapsed() < TIMEOUT, "no peer registered the publisher");
            std::thread::sleep(PAUSE);
        };
        let id = registered["producer_id"].as_str().expect("a publisher has a producer_id").to_owned();
        let epoch = registered["epoch"].as_u64().expect("a publisher has an epoch");
        let (endpoints, topic) = (endpoints.to_vec(), topic.to_owned());
        Self {
            client,
            endpoints,
            next_endpoint: 0,
            id,
            epoch,
            topic,
            partition,
            sequence: 0,
            retries: 0,
            test_failed: Arc::default(),
        }
    }

    /// Publishes the next message, retrying until it is acknowledged.
    pub fn publish(&mut self, value: &str) -> TimedAck {
        let began = Instant::now();
        loop {
            let endpoint = self.next_endpoint % self.endpoints.len();
            self.next_endpoint += 1;
            let last = match self.request(endpoint, self.sequence, value) {
                Ok(response) if response.status == 200 => {
                    self.sequence += 1;
                    let ack = response.json();
                    assert_eq!(ack["partition"], self.partition, "{response}");
                    return TimedAck {
                        offset: ack["offset"].as_u64().expect("an acknowledgement has an offset"),
                        duplicate: ack["duplicate"]
                            .as_bool()
                            .expect("an acknowledgement has a duplicate flag"),
                        latency: began.elapsed(),
                    };
                }
                Ok(response) if [429, 503, 504].contains(&response.status) => response.to_string(),
                Ok(response) => panic!("{} #{}: refused for good: {response}", self.id, self.sequence),
                // The peer may have stored the message before the connection broke.
                Err(error) => error,
            };
            self.retries += 1;
            assert!(!self.test_failed.load(Ordering::Relaxed), "gave up on {value}; last: {last}");
            assert!(began.elapsed() < TIMEOUT, "not acknowledged within {TIMEOUT:?}: {value}; last: {last}");
            std::thread::sleep(PAUSE);
        }
    }

    /// Sends one publish request without retries.
    pub fn request(&self, endpoint: usize, sequence: u64, value: &str) -> Result<HttpResponse, String> {
        let url = format!("{}/v1/topics/{}/messages", self.endpoints[endpoint], self.topic);
        let request = self.client.post(url).body(value.to_owned()).header("content-type", "text/plain");
        let request = request
            .header("hcube-producer-id", &self.id)
            .header("hcube-producer-epoch", self.epoch)
            .header("hcube-sequence", sequence)
            .header("hcube-partition", self.partition);
        HttpResponse::of(&self.client, request)
    }
}
