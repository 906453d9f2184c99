//! Tests with real peers in this process. They are one program, because each one would compile the peer's futures again.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helpers")]

mod client;
mod harness;
mod http;
mod nodes;
mod wait;
