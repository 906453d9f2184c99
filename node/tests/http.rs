//! Tests of the HTTP ports, with up to five nodes in one process and real HTTP clients.

#![allow(clippy::unwrap_used, reason = "clippy lets tests unwrap, but not the helpers beside them")]

#[path = "http/access.rs"]
mod access;
#[path = "http/availability.rs"]
mod availability;
#[path = "http/bodies.rs"]
mod bodies;
#[path = "http/compaction.rs"]
mod compaction;
#[path = "http/console.rs"]
mod console;
#[path = "http/contract.rs"]
mod contract;
#[path = "http/deleted.rs"]
mod deleted;
#[path = "http/endings.rs"]
mod endings;
#[path = "http/groups.rs"]
mod groups;
#[path = "http/harness.rs"]
mod harness;
#[path = "http/kafka.rs"]
mod kafka;
#[path = "http/kafka_connections.rs"]
mod kafka_connections;
#[path = "http/kafka_fetch.rs"]
mod kafka_fetch;
#[path = "http/kafka_leaders.rs"]
mod kafka_leaders;
#[path = "http/kafka_log.rs"]
mod kafka_log;
#[path = "http/kafka_records.rs"]
mod kafka_records;
#[path = "http/kafka_refusals.rs"]
mod kafka_refusals;
#[path = "http/kafka_settings.rs"]
mod kafka_settings;
#[path = "http/limits.rs"]
mod limits;
#[path = "http/members.rs"]
mod members;
#[path = "http/origins.rs"]
mod origins;
#[path = "http/peer.rs"]
mod peer;
#[path = "http/ports.rs"]
mod ports;
#[path = "http/publish_streams.rs"]
mod publish_streams;
#[path = "http/refusals.rs"]
mod refusals;
#[path = "http/scenarios.rs"]
mod scenarios;
#[path = "http/slow_clients.rs"]
mod slow_clients;
#[path = "http/streams.rs"]
mod streams;
#[path = "http/tenants.rs"]
mod tenants;
#[path = "http/tokens.rs"]
mod tokens;
#[path = "http/transactions.rs"]
mod transactions;
#[path = "http/usage.rs"]
mod usage;
#[path = "http/zones.rs"]
mod zones;
