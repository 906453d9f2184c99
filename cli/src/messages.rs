//! The commands that publish and read messages.

pub mod ack;
pub mod args;
pub mod keys;
pub mod leaderless;
pub mod publish;
pub mod publisher;
pub mod pull;
pub mod stored;
pub mod subscribe;
pub mod work;
