//! Async client of hcube, a replicated publish/subscribe system.
//!
//! - [`Client`] has a method for each request of the HTTP API. It sends requests to any available peer and retries them.
//! - [`Producer`] publishes messages in batches and stores each of them once, even if peers fail.
//! - [`Consumer`] reads messages in order, without gaps or duplicates, even if peers fail.
//! - [`GroupConsumer`] shares the messages of a topic with other consumers, and acknowledges each one.
//! - [`Admin`] is a client of the administration port.
//!
//! ```no_run
//! use hcube_client::api::messages::Start;
//! use hcube_client::api::topics::CreateTopic;
//! use hcube_client::{Client, Name, Record};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_env()?;
//! let quakes: Name = "quakes".parse()?;
//! client.create_topic(&quakes, &CreateTopic::default()).await?;
//!
//! let producer = client.producer(&quakes).build().await?;
//! let record = Record { key: Some("alaska".into()), value: "magnitude 4.5".into(), ..Record::default() };
//! let ack = producer.send(record).await?;
//! assert!(!ack.duplicate);
//! producer.close().await?;
//!
//! let mut consumer = client.consumer(&quakes).from(Start::Earliest).follow(false).build().await?;
//! while let Some(message) = consumer.next().await? {
//!     assert_eq!(message.record.value, "magnitude 4.5");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! This program runs without changes on a laptop with `hcube local up`, and in a pod. There, [`Client::from_env`] finds
//! address, CA and token in the volume that `hcube k8s volume` prints. Both are read again when Kubernetes renews them.

#![warn(missing_docs)]

mod address;
mod admin;
mod attempts;
mod builder;
mod client;
mod config;
mod consumer;
mod endpoints;
mod environment;
mod error;
mod group_consumer;
mod http;
mod liveness;
mod producer;
mod request;
mod stream;
mod token;
mod watch;
mod watched_file;

pub use address::parse_endpoint;
pub use admin::{AddedMember, Admin, advance_restore};
pub use builder::ClientBuilder;
pub use client::{Client, CreatedGroup, CreatedTopic, LeasedBatch, Published, Pulled};
pub use consumer::{Consumer, ConsumerBuilder, Transport};
pub use environment::ConnectionSettings;
pub use error::{Error, root_cause};
/// Types of the HTTP API: bodies, queries, cursors and problems.
pub use group_consumer::{GroupConsumer, GroupConsumerBuilder, GroupMessage};
pub use hcube_api as api;
pub use hcube_api::messages::{Message, PublishAck};
pub use hcube_core::record::Record;
pub use hcube_core::topic::Name;
pub use producer::{BatchFailure, Delivery, FlushError, Producer, ProducerBuilder, SendError};
pub use reqwest::Url;
pub use token::RenewableToken;
pub use watch::{Watch, WatchEvent};
pub use watched_file::RenewableCa;
