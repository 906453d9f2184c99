//! Tests of the client with real peers in this process, behind proxies that inject faults.

mod admin;
mod consumer;
mod groups;
mod producer;
mod proxies;
mod requests;
mod tokens;
mod zones;
