//! Tests of the client with real peers in this process, behind proxies that inject faults.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helper functions")]

mod admin;
mod client;
mod consumer;
mod groups;
#[allow(dead_code, reason = "the tests of the peers use the rest")]
#[path = "../../../../node/tests/http/harness.rs"]
mod harness;
mod producer;
mod proxies;
mod tokens;
mod zones;
