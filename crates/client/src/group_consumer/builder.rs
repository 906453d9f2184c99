//! Configuration of the consumer of a group.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::Code;
use hcube_api::groups::GroupPatch;
use hcube_api::messages::PullQuery;
use hcube_core::topic::Name;
use tokio::sync::mpsc;

use super::GroupConsumer;
use super::shared::GroupShared;
use super::task::GroupTask;
use crate::client::{Client, CreatedGroup};
use crate::error::Error;

/// Number of leases that are received ahead, or requested.
const CHUNKS_BUFFERED: usize = 2;

/// Configures a [`GroupConsumer`]; see [`Client::group_consumer`].
#[derive(Debug, Clone)]
#[must_use]
pub struct GroupConsumerBuilder {
    client: Client,
    topic: Name,
    group: Name,
    follow: bool,
    limit: u32,
}

impl Client {
    /// Configures a consumer of a group. To choose the settings of the group, create it with [`Client::put_group`].
    pub fn group_consumer(&self, topic: &Name, group: &Name) -> GroupConsumerBuilder {
        let (client, topic, group) = (self.clone(), topic.clone(), group.clone());
        GroupConsumerBuilder { client, topic, group, follow: true, limit: PullQuery::LIMIT_MAX }
    }
}

impl GroupConsumerBuilder {
    /// Sets whether to wait for new messages. Defaults to true. Otherwise the consumer ends when the group has no message
    /// for it.
    pub fn follow(mut self, follow: bool) -> Self {
        self.follow = follow;
        self
    }

    /// Sets the maximum number of messages that are received together, 1 to 10,000. Defaults to 10,000.
    pub fn limit(mut self, messages: u32) -> Self {
        self.limit = messages.clamp(1, PullQuery::LIMIT_MAX);
        self
    }

    /// Creates the group with the default settings if it does not exist.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn build(self) -> Result<GroupConsumer, Error> {
        let Self { client, topic, group: name, follow, limit } = self;
        let CreatedGroup { group, is_new } = match client.describe_group(&topic, &name).await {
            Ok(group) => CreatedGroup { group, is_new: false },
            Err(error) if error.code() == Some(Code::UnknownGroup) => {
                client.declare_group(&topic, &name, &GroupPatch::default()).await?
            }
            Err(error) => return Err(error),
        };
        client.know_members().await;
        let (sender, chunks) = mpsc::channel(CHUNKS_BUFFERED);
        let shared = Arc::new(GroupShared::new(limit));
        let lease_time = Duration::from_millis(group.lease_ms.into());
        let task = GroupTask::new(client, &group, follow, Arc::clone(&shared), sender);
        let task = tokio::spawn(task.run(lease_time));
        Ok(GroupConsumer { group, is_new_group: is_new, shared, chunks, task, current: None, ended: None })
    }
}
