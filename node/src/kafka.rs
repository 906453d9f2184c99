//! Kafka's protocol, for the clients and tools that people have. It is served at the client port, beside HTTP: the first byte
//! of a connection distinguishes them.
//!
//! Any peer serves any request and forwards it, so metadata names a leader only to save a hop, and no client is ever sent to
//! another peer. All peers use the leader epoch -1, because there is nothing to truncate: readers see committed records only.

mod acls;
mod broker_settings;
mod client_bugs;
mod cluster;
mod connection;
mod decoded_size;
mod dispatch;
mod entries;
mod error;
mod fetch;
mod frame;
mod groups;
mod log_dirs;
mod login;
mod names;
mod offsets;
mod operations;
mod outcome;
mod produce;
mod quotas;
mod read_replica;
mod reassignments;
mod redirect;
mod replicas;
mod request;
mod sasl;
mod scram;
mod settings;
mod topics;
mod transactions;
mod users;
mod validate;

pub(crate) use connection::KafkaConnection;
