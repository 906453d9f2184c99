//! Turns files, pipes and backups into messages, and publishes them.
//!
//! This code runs for each message. It is a crate of its own, because the profile `release` does not optimize the command.

mod args;
mod dropped;
mod encoding;
mod exact_message;
mod guess;
mod input;
mod json;
mod keys;
mod layout;
mod peek;
mod publisher;
mod quotes;
mod reader;
mod spread;
mod table;
mod topic_rules;

pub use args::{InputFormat, PublishArgs};
pub use exact_message::ExactMessage;
pub use input::Input;
pub use publisher::publish;
pub use topic_rules::TopicRules;
