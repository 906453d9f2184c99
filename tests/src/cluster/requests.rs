//! HTTP requests to the peers of a [`LocalCluster`].

use std::collections::BTreeMap;

use reqwest::Method;
use reqwest::blocking::RequestBuilder;
use serde_json::{Value, json};

use super::LocalCluster;
use crate::history::{Acked, Reading, check};
use crate::http::HttpResponse;
use crate::reading;
use crate::wait::{eventually, seconds};

impl LocalCluster {
    pub fn request(&self, method: Method, vertex: u16, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.endpoint(vertex)))
    }

    #[track_caller]
    pub fn send(&self, request: RequestBuilder) -> HttpResponse {
        HttpResponse::of(&self.client, request).unwrap_or_else(|error| panic!("no response: {error}"))
    }

    #[track_caller]
    pub fn get(&self, vertex: u16, path: &str) -> HttpResponse {
        self.send(self.request(Method::GET, vertex, path))
    }

    #[track_caller]
    pub fn send_json(&self, method: Method, vertex: u16, path: &str, body: &Value) -> HttpResponse {
        let request = self.request(method, vertex, path).header("content-type", "application/json");
        self.send(request.body(body.to_string()))
    }

    /// Publishes one message, or several as `application/x-ndjson`.
    #[track_caller]
    pub fn post(
        &self,
        vertex: u16,
        topic: &str,
        content_type: &str,
        body: impl Into<Vec<u8>>,
    ) -> HttpResponse {
        let request = self.request(Method::POST, vertex, &format!("/v1/topics/{topic}/messages"));
        self.send(request.header("content-type", content_type).body(body.into()))
    }

    /// Creates a topic and waits until each of its partitions has a leader.
    #[track_caller]
    pub fn create_topic(&self, topic: &str, partitions: u16) {
        let body = json!({ "partitions": partitions });
        let _ = self.send_json(Method::PUT, 0, &format!("/v1/topics/{topic}"), &body).expect(201);
        for partition in 0..partitions {
            let _ = self.leader(topic, partition);
        }
    }

    /// The description of a topic by one peer.
    #[track_caller]
    pub fn describe(&self, vertex: u16, topic: &str) -> Value {
        eventually(&format!("a description of {topic}"), seconds(30), || {
            let request = self.request(Method::GET, vertex, &format!("/v1/topics/{topic}"));
            HttpResponse::of(&self.client, request)
                .ok()
                .filter(|response| response.status == 200)
                .map(|response| response.json())
        })
    }

    /// Waits until a partition has a leader and returns its vertex.
    #[track_caller]
    pub fn leader(&self, topic: &str, partition: u16) -> u16 {
        eventually(&format!("a leader of {topic}/{partition}"), seconds(30), || {
            let leader = &self.describe(0, topic)["partitions"][usize::from(partition)]["leader"];
            leader.as_str().map(|label| self.vertex(label))
        })
    }

    /// The leader of a partition according to one peer, `None` while that peer knows no leader.
    pub fn leader_seen_by(&self, vertex: u16, topic: &str, partition: u16) -> Option<u16> {
        let request =
            self.request(Method::GET, vertex, &format!("/v1/cluster/route/{topic}?partition={partition}"));
        let response =
            HttpResponse::of(&self.client, request).ok().filter(|response| response.status == 200)?;
        response.json()["leader"].as_str().map(|label| self.vertex(label))
    }

    /// The vertices with replicas of a partition.
    #[track_caller]
    pub fn replicas(&self, topic: &str, partition: u16) -> Vec<u16> {
        self.replicas_seen_by(0, topic, partition)
    }

    /// The vertices with replicas of a partition, according to one peer.
    #[track_caller]
    pub fn replicas_seen_by(&self, vertex: u16, topic: &str, partition: u16) -> Vec<u16> {
        let described = self.describe(vertex, topic);
        let replicas = described["partitions"][usize::from(partition)]["replicas"].as_array().cloned();
        let replicas = replicas.unwrap_or_else(|| panic!("no replicas: {described}"));
        let label = |replica: &Value| replica["label"].as_str().map(|label| self.vertex(label));
        replicas
            .iter()
            .map(|replica| label(replica).unwrap_or_else(|| panic!("no label: {described}")))
            .collect()
    }

    /// All messages of a partition as unmodified NDJSON, read through one peer, optionally from a given replica.
    #[track_caller]
    pub fn read_raw(&self, vertex: u16, topic: &str, partition: u16, replica: Option<u16>) -> Vec<u8> {
        let label = replica.map(|replica| self.label(replica));
        let read = reading::raw(&self.client, &self.endpoint(vertex), topic, partition, label.as_deref());
        read.unwrap_or_else(|error| panic!("{error}"))
    }

    /// All messages of a topic, read through one peer.
    #[track_caller]
    pub fn read(&self, vertex: u16, topic: &str, partitions: u16) -> Reading {
        let read = reading::whole(&self.client, &self.endpoint(vertex), topic, partitions);
        read.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Reads a topic through several peers and compares each result with the acknowledged messages. Then waits until
    /// all replicas of each partition are identical. Returns the messages.
    #[track_caller]
    pub fn check(&self, topic: &str, partitions: u16, acked: &[Acked], through: &[u16]) -> Reading {
        let mut readings = BTreeMap::new();
        for &vertex in through {
            let endpoint = self.endpoint(vertex);
            let reading = reading::complete(&self.client, &endpoint, topic, partitions, acked);
            let reading = reading.unwrap_or_else(|error| panic!("{error}"));
            check(&format!("{topic} through {}", self.label(vertex)), acked, &reading);
            readings.insert(vertex, reading);
        }
        self.wait_replicas_equal(topic, partitions);
        readings.into_values().next_back().unwrap_or_else(|| panic!("`through` names no peer"))
    }

    /// Waits until all replicas of each partition hold the same bytes.
    #[track_caller]
    pub fn wait_replicas_equal(&self, topic: &str, partitions: u16) {
        for partition in 0..partitions {
            let replicas = self.replicas(topic, partition);
            eventually(
                &format!("equal replicas of {topic}/{partition} at {replicas:?}"),
                seconds(30),
                || {
                    // Each replica is read through another peer, which also tests the forwarding of such reads.
                    let through = |replica: u16| (replica + 1) % self.shape.peers;
                    let copy =
                        |replica: u16| self.read_raw(through(replica), topic, partition, Some(replica));
                    let copies: Vec<Vec<u8>> = replicas.iter().map(|replica| copy(*replica)).collect();
                    copies.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
                },
            );
        }
    }
}
