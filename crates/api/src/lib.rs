//! HTTP API of hcube: paths, headers, bodies and problem codes. Server, client and command line share it.
//!
//! Requests are parsed into types that cannot hold invalid values. This crate does no I/O.

#![warn(missing_docs)]

pub mod access;
pub mod accounts;
pub mod acls;
pub mod admin;
pub mod archive;
pub mod cluster;
pub mod cursor;
pub mod cut;
pub mod error;
pub mod groups;
pub mod headers;
pub mod health;
pub mod json;
pub mod kafka_groups;
pub mod keys;
pub mod label;
pub mod load;
pub mod media;
pub mod messages;
pub mod oauth;
pub mod openapi;
pub mod origin;
pub mod paths;
pub mod peer;
pub mod percent;
pub mod publishers;
mod query;
pub mod quotas;
pub mod stream;
pub mod syntax;
pub mod topics;
pub mod transactions;
mod unicode;
pub mod usage;

pub use error::{Code, Problem};
