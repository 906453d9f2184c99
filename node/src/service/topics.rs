//! Finds, creates, changes and deletes topics, and checks that the client may do so. No request gets a topic in another way.

pub(crate) mod declared_replicas;
pub(crate) mod topic_settings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_api::topics::{MessageBytes, NewTopic, Partitions, TopicPatch};
use hcube_api::{Code, Problem};
use hcube_core::access::TargetTopic;
use hcube_core::feature;
use hcube_core::ids::{TopicId, Vertex};
use hcube_core::setting_names::{
    CLEANUP_POLICY, COMPACTED, IMPLIED_TOMBSTONES, KEYS_AT_HOME, LAG_MAX, LAG_MIN, MESSAGE_BYTES,
    PARTITIONER, TOMBSTONE_RETENTION, TOMBSTONES_STAY,
};
use hcube_core::topic::{KAFKA_GROUPS, Name};
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::settings::CompactionRules;
use hcube_metadata::{Annotations, StoredSettings, Topic, TopicUpdate};
use hcube_protocol::Error;
use hcube_protocol::request::{Ask, TopicInfo, ask};

use self::topic_settings::{TopicSettings, set_partitioner};
use super::broker::{BrokerClient, BrokerReply, FailedRequest};
use super::error::{RequestKind, may_be_stale_topic, needs_level, not_ready, unknown_topic};

/// A topic after a change, which this peer has applied.
#[derive(Debug)]
pub(crate) struct ChangedTopic {
    pub topic: Topic,
    /// Whether the request has created the topic.
    pub is_new: bool,
    pub path: Vec<Vertex>,
}

impl BrokerClient {
    /// Finds a topic by name, and checks that the client may use it. A name without a local entry is looked up at the
    /// metadata leader: the topic may have been created through another peer a moment ago.
    ///
    /// # Errors
    /// `unknown-topic`, `forbidden`, or the problem of the request to the metadata leader.
    pub async fn topic(&self, name: &Name, access: AccessAction) -> Result<Arc<Topic>, Problem> {
        let meta = self.handle.meta();
        match meta.topic(name) {
            Some(topic) => {
                self.caller.check(&meta, access, name)?;
                Ok(Arc::clone(topic))
            }
            None => self.fetch_topic(name, access).await,
        }
    }

    /// Fetches a topic from the metadata leader, and checks that the client may use it.
    ///
    /// # Errors
    /// Those of [`Self::topic`].
    pub async fn fetch_topic(&self, name: &Name, access: AccessAction) -> Result<Arc<Topic>, Problem> {
        let found = self.request(ask::FindTopic { name: name.clone() }).await;

        match found.map(|found| found.answer) {
            Ok(info) => {
                let topic = Arc::new(Topic::from(info));
                self.authorize(access, Resource::Topic(TargetTopic { name, owner: Some(&topic.owner) }))?;
                Ok(topic)
            }
            Err(problem) if problem.code == Code::UnknownTopic => {
                // Clients without rights must not find out which topics exist.
                self.authorize(access, Resource::Topic(TargetTopic { name, owner: None }))?;
                Err(unknown_topic(name))
            }
            Err(problem) => Err(problem),
        }
    }

    /// Looks up a topic and runs an operation on it. Repeats the operation if this peer had old metadata of the topic.
    ///
    /// If the topic was deleted and created again, the operation fails with `unknown-topic`, or with `invalid-cursor` for a
    /// cursor of the new topic. If it has received partitions, the error is `unknown-partition` or `invalid-cursor`. A batch
    /// that was stored in part is not repeated.
    ///
    /// # Errors
    /// Those of [`Self::topic`] and of the operation.
    pub async fn with_topic<T, F>(
        &self,
        name: &Name,
        access: AccessAction,
        operation: impl Fn(Arc<Topic>) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let topic = self.topic(name, access).await?;
        let before = (topic.id, topic.version);
        let problem = match operation(topic).await {
            Err(problem) if may_be_stale_topic(&problem) => problem,
            result => return result,
        };
        match self.fetch_topic(name, access).await {
            Ok(current) if (current.id, current.version) != before => operation(current).await,
            _ if problem.code != Code::UnknownTopic => Err(problem),
            Ok(_) => Err(unknown_topic(name)),
            Err(error) => Err(error),
        }
    }

    /// Creates a topic, or finds the one with this name and these settings.
    ///
    /// # Errors
    /// `topic-exists`, `forbidden`, `limit-reached`, or those of the request to the metadata leader.
    pub async fn create_topic(
        &self,
        name: &Name,
        settings: impl Into<NewTopic>,
    ) -> Result<ChangedTopic, Problem> {
        let NewTopic {
            partitions,
            retention,
            owner,
            max_message_bytes,
            settings,
            partitioner,
            declared_replicas: factor,
            ..
        } = settings.into();
        let mut stored = StoredSettings { retention: retention.into(), annotations: Annotations::new() };
        set_message_bytes(&mut stored.annotations, max_message_bytes);
        set_partitioner(&mut stored.annotations, partitioner.unwrap_or_default());
        if let Some(factor) = factor {
            declared_replicas::declare(&mut stored.annotations, declared_replicas::parse_factor(factor)?);
        }
        let given = || settings.iter().map(|(name, value)| (name, Some(value.as_str())));
        let stored = TopicSettings::change(stored, given())?;
        let changed = self.create_stored_topic(name, partitions, owner, stored).await?;
        if changed.is_new {
            return Ok(changed);
        }
        let meta = self.handle.meta();
        let limit = meta.typed_settings(changed.topic.id).message_bytes_limit();
        if max_message_bytes.is_some_and(|wanted| wanted.get() != limit) {
            let detail = format!("topic {name} exists, and its messages may have {limit} bytes");
            return Err(Problem::new(Code::TopicExists, detail).with("max_message_bytes", limit));
        }
        let existing = meta.typed_settings(changed.topic.id).partitioner;
        if partitioner.is_some_and(|wanted| wanted != existing) {
            return Err(Problem::new(
                Code::TopicExists,
                format!("topic {name} exists with the partitioner {existing}"),
            ));
        }
        if factor.is_some() && factor != declared_replicas::declared(&meta, changed.topic.id) {
            let detail = format!("topic {name} exists with another declared replication factor");
            return Err(Problem::new(Code::TopicExists, detail));
        }
        let existing = meta.stored_settings(&changed.topic);
        let wanted = TopicSettings::new(TopicSettings::change(existing.clone(), given())?);
        let existing = TopicSettings::new(existing);
        let other = existing
            .describe()
            .find(|one| wanted.describe().any(|wanted| wanted.name == one.name && wanted.value != one.value));
        match other {
            Some(other) => {
                let detail = format!("topic {name} exists with {}={}", other.name, other.value);
                Err(Problem::new(Code::TopicExists, detail).with("setting", other.name))
            }
            None => Ok(changed),
        }
    }

    /// Like [`Self::create_topic`]. Only a new topic gets the annotations.
    ///
    /// # Errors
    /// Those of [`Self::create_topic`]; `invalid-argument` if the feature level has no annotations.
    pub async fn create_stored_topic(
        &self,
        name: &Name,
        partitions: Partitions,
        owner: String,
        StoredSettings { retention, mut annotations }: StoredSettings,
    ) -> Result<ChangedTopic, Problem> {
        let meta = self.handle.meta();
        let default_owner = self.caller.check(&meta, AccessAction::Create, name)?;
        let owner = if owner.is_empty() { default_owner } else { self.caller.choose_owner(&meta, owner)? };
        check_annotations(name, &annotations, meta.feature_level)?;
        if annotations.contains_key(COMPACTED) && meta.feature_level >= feature::SCATTERED_KEYS {
            annotations.insert(KEYS_AT_HOME.to_owned(), "true".to_owned());
        }
        let id = TopicId(rand::random());
        let topic = TopicInfo {
            id,
            name: name.clone(),
            partitions: partitions.get(),
            retention,
            version: 0,
            owner,
            groups: Vec::new(),
        };
        let changed = self.put_topic(topic, true, annotations).await?;
        Ok(ChangedTopic { is_new: changed.topic.id == id, ..changed })
    }

    /// Fetches a topic like [`Self::fetch_topic`], together with its settings.
    ///
    /// # Errors
    /// Those of [`Self::fetch_topic`]; `not-ready` if this peer is behind.
    pub async fn topic_with_settings(
        &self,
        name: &Name,
        access: AccessAction,
    ) -> Result<(Arc<Topic>, StoredSettings), Problem> {
        let topic = self.fetch_topic(name, access).await?;
        self.wait_applied(|meta| meta.topics_version() >= topic.version).await;
        let meta = self.handle.meta();
        if meta.topics_version() < topic.version {
            return Err(not_ready("this peer does not have the settings of the topic yet"));
        }
        let settings = meta.stored_settings(&topic);
        Ok((topic, settings))
    }

    /// Changes the settings of a topic, and adds partitions up to this number. If another client changes the settings at the same
    /// time, `edit` is called again with the new ones.
    ///
    /// # Errors
    /// Those of `edit` and of [`Self::topic_with_settings`]; `limit-reached`; `invalid-argument` if the feature level has no
    /// annotations.
    pub async fn update_topic(
        &self,
        name: &Name,
        partitions: u16,
        edit: impl Fn(&Topic, StoredSettings) -> Result<StoredSettings, Problem>,
    ) -> Result<ChangedTopic, Problem> {
        let deadline = Instant::now() + Duration::from_millis(self.timeout_ms.into());
        let action = if partitions > 0 { AccessAction::Alter } else { AccessAction::AlterConfigs };
        loop {
            let (topic, before) = self.topic_with_settings(name, action).await?;
            let mut after = edit(&topic, before.clone())?;
            if partitions > topic.partitions
                || after.annotations.get(PARTITIONER) != before.annotations.get(PARTITIONER)
            {
                after.annotations.remove(KEYS_AT_HOME);
                if before.annotations.contains_key(COMPACTED)
                    && partitions.max(topic.partitions) > 1
                    && !after.annotations.contains_key(TOMBSTONE_RETENTION)
                {
                    after.annotations.insert(TOMBSTONE_RETENTION.to_owned(), TOMBSTONES_STAY.to_owned());
                    after.annotations.insert(IMPLIED_TOMBSTONES.to_owned(), "true".to_owned());
                }
            }
            check_annotations(name, &after.annotations, self.handle.meta().feature_level)?;
            let update = TopicUpdate { name: name.clone(), id: topic.id, partitions, before, after };
            let changed = if self.handle.meta().feature_level >= feature::TOPIC_UPDATES {
                self.change_topic(Box::new(update)).await
            } else {
                self.update_unchecked(&topic, update).await
            };
            match changed {
                Err(failed) if failed.cause() == Some(&Error::Conflict) && Instant::now() < deadline => {}
                changed => return changed.map_err(|failed| with_name(failed.problem, name)),
            }
        }
    }

    /// Makes an update with the requests of older peers. It overwrites one that is made at the same time.
    async fn update_unchecked(
        &self,
        topic: &Arc<Topic>,
        update: TopicUpdate,
    ) -> Result<ChangedTopic, FailedRequest> {
        let TopicUpdate { name, id, partitions, before, after: StoredSettings { retention, annotations } } =
            update;
        if annotations != before.annotations {
            let topic = TopicInfo { retention, groups: Vec::new(), ..TopicInfo::from(topic) };
            self.put_topic(topic, false, annotations).await?;
        }
        self.change_topic(ask::AlterTopic { name, id, retention, partitions }).await
    }

    /// Sends a change, and waits until this peer has applied it.
    async fn change_topic(
        &self,
        request: impl Ask<Answer = TopicInfo>,
    ) -> Result<ChangedTopic, FailedRequest> {
        let changed = changed_topic(self.try_request(request, RequestKind::Other, self.timeout_ms).await?);
        let topic = &changed.topic;
        // An older request changes the retention without a new version.
        self.wait_applied(|meta| {
            let is_outdated =
                |known: &Arc<Topic>| known.version == topic.version && known.retention != topic.retention;
            meta.topics_version() >= topic.version && !meta.topic_by_id(topic.id).is_some_and(is_outdated)
        })
        .await;
        Ok(changed)
    }

    /// Creates or changes a topic, with a request that all peers of the feature level know.
    async fn put_topic(
        &self,
        topic: TopicInfo,
        is_new: bool,
        annotations: Annotations,
    ) -> Result<ChangedTopic, Problem> {
        let meta = self.handle.meta();
        let changed = match annotations.keys().chain(meta.annotations(topic.id).keys()).next() {
            Some(setting) if meta.feature_level < feature::ANNOTATIONS => {
                return Err(needs_level(setting, feature::ANNOTATIONS).with("setting", setting.as_str()));
            }
            Some(_) => self.change_topic(ask::PutTopic { topic: Box::new(topic), is_new, annotations }).await,
            None => {
                let TopicInfo { name, id, partitions, retention, owner, .. } = topic;
                if is_new {
                    self.change_topic(ask::CreateTopic { name, id, partitions, retention, owner }).await
                } else {
                    self.change_topic(ask::AlterTopic { name, id, retention, partitions }).await
                }
            }
        };
        Ok(changed?)
    }

    /// Changes the settings of a topic.
    ///
    /// # Errors
    /// `invalid-argument` for fewer partitions; those of [`Self::fetch_topic`].
    pub async fn alter_topic(&self, name: &Name, patch: &TopicPatch) -> Result<ChangedTopic, Problem> {
        let edit = |current: &Topic, mut settings: StoredSettings| {
            if patch.partitions.is_some_and(|partitions| partitions.get() < current.partitions) {
                let detail = format!(
                    "topic {name} has {} partitions, and their number can only increase; to have fewer, copy the messages to a \
                     new topic",
                    current.partitions
                );
                return Err(Problem::invalid(detail));
            }
            settings.retention = patch.retention.apply(settings.retention.into()).into();
            if let Some(bytes) = patch.max_message_bytes {
                set_message_bytes(&mut settings.annotations, bytes);
            }
            patch
                .partitioner
                .into_iter()
                .for_each(|partitioner| set_partitioner(&mut settings.annotations, partitioner));
            TopicSettings::change(
                settings,
                patch.settings.iter().map(|(name, value)| (name, value.as_deref())),
            )
        };
        self.update_topic(name, patch.partitions.map_or(0, Partitions::get), edit).await
    }

    /// Deletes a topic with all its messages.
    ///
    /// # Errors
    /// Those of [`Self::with_topic`].
    pub async fn delete_topic(&self, name: &Name) -> Result<ChangedTopic, Problem> {
        let delete = |topic: Arc<Topic>| async move {
            self.request(ask::DeleteTopic { name: topic.name.clone(), id: topic.id }).await
        };
        let reply = self.with_topic(name, AccessAction::DeleteTopic, delete).await;
        let changed = changed_topic(reply.map_err(|problem| with_name(problem, name))?);
        let topic = &changed.topic;
        self.wait_applied(|meta| meta.is_topic_gone(topic.id, topic.version)).await;
        Ok(changed)
    }
}

/// Refuses what would lose the offsets of groups, what contradicts itself, and what older peers would ignore.
pub(crate) fn check_annotations(name: &Name, annotations: &Annotations, level: u32) -> Result<(), Problem> {
    if annotations.contains_key(COMPACTED) && name.as_str() == KAFKA_GROUPS {
        let detail = format!("topic {name} cannot be compacted by key; it removes its old entries by itself");
        return Err(Problem::invalid(detail).with("setting", CLEANUP_POLICY));
    }
    if let Some(CompactionRules { lag_min_ms, lag_max_ms, .. }) = CompactionRules::of(annotations)
        && lag_min_ms > lag_max_ms
    {
        let detail =
            format!("{LAG_MIN} is {lag_min_ms}, and must not be more than {LAG_MAX}, which is {lag_max_ms}");
        return Err(Problem::invalid(detail).with("setting", LAG_MIN));
    }
    if annotations.contains_key(PARTITIONER) && level < feature::COMPACTION {
        return Err(needs_level("a partitioner", feature::COMPACTION));
    }
    Ok(())
}

fn set_message_bytes(annotations: &mut Annotations, bytes: Option<MessageBytes>) {
    match bytes {
        Some(bytes) => annotations.insert(MESSAGE_BYTES.to_owned(), bytes.get().to_string()),
        None => annotations.remove(MESSAGE_BYTES),
    };
}

/// Adds the topic's name to an `unknown-topic` problem.
fn with_name(problem: Problem, name: &Name) -> Problem {
    if problem.code == Code::UnknownTopic { unknown_topic(name) } else { problem }
}

fn changed_topic(reply: BrokerReply<TopicInfo>) -> ChangedTopic {
    ChangedTopic { topic: reply.answer.into(), is_new: false, path: reply.path }
}
