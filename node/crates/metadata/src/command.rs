//! Commands in the log of the metadata shard, and their results.

use std::sync::Arc;

use bytes::Bytes;
use hcube_core::access::{
    AccessChange, AccessTooLarge, OwnedTopics, QuotaReached, SCOPE_SEPARATOR, read_owner,
};
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::consumer_group::{ConsumerGroup, GroupSettings};
use hcube_core::ids::{ConsumerGroupId, TopicId};
use hcube_core::limits;
use hcube_core::topic::{Name, Retention, read_name, read_retention, write_retention};

use super::annotations::{Annotations, encoded_bytes, read_annotations, write_annotations};
use super::archived::{read_postcard, write_postcard};
use super::change::{Change, ChangeError, Changed};
use super::{LossChange, Meta, StoredSettings, Topic, TopicUpdate};
use crate::GroupEdit;
use crate::access::AccountChange;
use crate::archive::ArchiveChange;
use crate::history::HistoryPoint;

/// A command that changes the metadata. Encoded as a tag byte and the fields in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetaCommand {
    /// Tag 1: Creates a topic.
    CreateTopic(Topic),
    /// Tag 2: Changes the retention of a topic, or adds partitions.
    AlterTopic {
        /// Topic name.
        name: Name,
        /// Changes the topic only if it has this id.
        id: TopicId,
        /// The new retention.
        retention: Retention,
        /// The new number of partitions. A lower one than before has no effect.
        partitions: u16,
    },
    /// Tag 3: Deletes a topic.
    DeleteTopic {
        /// Topic name.
        name: Name,
        /// Deletes the topic only if it has this id.
        id: TopicId,
    },
    /// Tag 4: Changes members or placement.
    Change(Change),
    /// Tag 5: Changes the access rules.
    Access(AccessChange),
    /// Tag 6: Creates a consumer group, or changes its settings.
    PutGroup {
        /// Name of the topic.
        topic: Name,
        /// Changes the topic only if it has this id.
        id: TopicId,
        /// Name of the group.
        name: Name,
        /// The settings. `None` creates the group with the default settings, but does not change an existing one.
        settings: Option<GroupSettings>,
    },
    /// Tag 7: Deletes a consumer group.
    DeleteGroup {
        /// Name of the topic.
        topic: Name,
        /// Changes the topic only if it has this id.
        id: TopicId,
        /// Id of the group.
        group: ConsumerGroupId,
    },
    /// Tag 8: Creates a topic with annotations, or replaces its retention and annotations. Needs
    /// [`feature::ANNOTATIONS`](hcube_core::feature::ANNOTATIONS).
    PutTopic {
        /// Of an existing topic, only name, id and retention count.
        topic: Topic,
        /// Whether to create the topic. An existing one is then left as it is.
        is_new: bool,
        /// All annotations of the topic.
        annotations: Annotations,
    },
    /// Tag 9. Needs [`feature::TOPIC_UPDATES`](hcube_core::feature::TOPIC_UPDATES).
    UpdateTopic(TopicUpdate),
    /// Tag 10. Needs its [`AccountChange::level`].
    Accounts(AccountChange),
    /// Tag 11. Needs [`feature::ARCHIVE`](hcube_core::feature::ARCHIVE).
    Archive(ArchiveChange),
    /// Tag 12. Needs [`feature::LOSSES`](hcube_core::feature::LOSSES).
    Losses(LossChange),
    /// Tag 13: A [check](crate::history) with its random number. Needs [`feature::HISTORIES`](hcube_core::feature::HISTORIES).
    Check(u64),
    /// Tag 14. Needs [`feature::GROUP_EDITS`](hcube_core::feature::GROUP_EDITS).
    EditGroup(GroupEdit),
}

/// Effect of a successful [`MetaCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The topic that was created, altered or deleted, or whose groups were changed. Repeated commands return it too.
    Topic(Arc<Topic>),
    /// Members or placement were changed, or already had the requested state.
    Changed(Changed),
    /// The access rules have this version and include the change.
    Access {
        /// See [`Access::version`](hcube_core::access::Access::version).
        version: u64,
    },
}

/// Result of a [`MetaCommand`].
pub type CommandResult = Result<Effect, CommandError>;

/// Error returned if a [`MetaCommand`] was rejected. The metadata is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// A topic with this name exists, but with other properties.
    #[error("the topic exists with other properties")]
    Exists(Arc<Topic>),
    /// No topic has this name, or its id is different.
    #[error("unknown topic")]
    Unknown,
    /// The topic was deleted, and this is a delayed retry of the request that created it.
    #[error("the topic was deleted")]
    Deleted,
    /// The settings of the topic have changed since they were read.
    #[error("another client has changed the topic at the same time; repeat the change")]
    Conflict,
    /// The limit of topics is reached.
    #[error(
        "topic limit reached: a hypercube has at most {} topics, whose names and settings take at most {} MiB",
        limits::TOPICS_MAX, limits::TOPICS_BYTES_MAX >> 20
    )]
    TooMany,
    /// The topic has no group with this id.
    #[error("unknown consumer group")]
    UnknownGroup,
    /// The group exists with another order of delivery.
    #[error("the order of a consumer group cannot change; delete the group first, or use another name")]
    GroupOrder,
    /// The limit of consumer groups is reached.
    #[error(
        "group limit reached: a topic has at most {} consumer groups, {} of them of other namespaces",
        limits::GROUPS_MAX,
        limits::FOREIGN_GROUPS_MAX
    )]
    TooManyGroups,
    /// The owner of the topic has reached its quota.
    #[error(transparent)]
    Quota(#[from] QuotaReached),
    /// The change was rejected.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The access rules would be too large.
    #[error(transparent)]
    AccessTooLarge(#[from] AccessTooLarge),
}

impl Meta {
    /// Applies an entry of the log, and adds it to the history. The data is empty unless the entry is a command.
    ///
    /// # Errors
    /// If the data is no valid command. Nothing has changed then.
    pub fn apply_entry(&mut self, index: u64, term: u64, data: &Bytes) -> Result<CommandResult, DecodeError> {
        let command = (!data.is_empty()).then(|| MetaCommand::decode(data.clone())).transpose()?;
        let state = matches!(command, Some(MetaCommand::Check(_))).then(|| self.encode_for_archive());
        self.history.add(term, HistoryPoint { index, timestamp_ms: 0 }, data, state.as_deref());
        Ok(command.map_or(Ok(Effect::Changed(Changed::Done)), |command| self.apply(command)))
    }

    /// Applies a command. Creating a topic that exists with the same properties succeeds.
    pub fn apply(&mut self, command: MetaCommand) -> CommandResult {
        match command {
            MetaCommand::CreateTopic(topic) => self.create(topic).map(Effect::Topic),
            MetaCommand::AlterTopic { name, id, retention, partitions } => {
                self.alter(&name, id, retention, partitions).map(Effect::Topic)
            }
            MetaCommand::DeleteTopic { name, id } => self.delete(&name, id).map(Effect::Topic),
            MetaCommand::PutTopic { topic, is_new, annotations } => {
                self.put_topic(topic, is_new, annotations).map(Effect::Topic)
            }
            MetaCommand::UpdateTopic(update) => self.update_topic(update).map(Effect::Topic),
            MetaCommand::Change(change) => Ok(Effect::Changed(self.change(change)?)),
            MetaCommand::Archive(change) => {
                let is_applied = Arc::make_mut(&mut self.archive).apply(change);
                is_applied.then_some(Effect::Changed(Changed::Done)).ok_or(CommandError::Conflict)
            }
            MetaCommand::Losses(change) => {
                self.change_losses(change);
                Ok(Effect::Changed(Changed::Done))
            }
            MetaCommand::Check(_) => Ok(Effect::Changed(Changed::Done)),
            MetaCommand::Access(change) => self.apply(MetaCommand::Accounts(change.into())),
            MetaCommand::Accounts(change) => {
                Ok(Effect::Access { version: self.accounts.apply(&mut self.access, change)? })
            }
            MetaCommand::PutGroup { topic, id, name, settings } => {
                self.put_group(&topic, id, name, settings).map(Effect::Topic)
            }
            MetaCommand::EditGroup(edit) => self.edit_group(edit).map(Effect::Topic),
            MetaCommand::DeleteGroup { topic, id, group } => {
                self.delete_group(&topic, id, group).map(Effect::Topic)
            }
        }
    }

    fn alter(
        &mut self,
        name: &Name,
        id: TopicId,
        retention: Retention,
        partitions: u16,
    ) -> Result<Arc<Topic>, CommandError> {
        let mut topic = self.existing(name, id)?.as_ref().clone();
        topic.retention = retention;
        let added = partitions.saturating_sub(topic.partitions);
        if added > 0 {
            let OwnedTopics { topics, partitions: owned } = self.owned_by(&topic.owner);
            let owned = OwnedTopics { topics, partitions: owned + u32::from(added) };
            self.access.quotas.check_owned(&topic.owner, owned)?;
            topic.partitions = partitions;
            // Peers with older metadata wait for this version before they refuse the new partitions.
            self.topics_version += 1;
            topic.version = self.topics_version;
            // Notifies the rebalancer that other slots may need read replicas.
            self.epoch += u64::from(self.read_replicas.contains_key(&id));
        }
        self.remove_topic(name);
        Ok(self.insert_topic(topic))
    }

    fn update_topic(&mut self, update: TopicUpdate) -> Result<Arc<Topic>, CommandError> {
        let TopicUpdate { name, id, partitions, before, after } = update;
        let current = self.existing(&name, id)?.as_ref().clone();
        if self.stored_settings(&current) != before {
            return Err(CommandError::Conflict);
        }
        let StoredSettings { retention, annotations } = after;
        // Both steps can be refused, so the second one is checked first.
        if self.topics_bytes - encoded_bytes(self.annotations(id)) + encoded_bytes(&annotations)
            > limits::TOPICS_BYTES_MAX
        {
            return Err(CommandError::TooMany);
        }
        let mut topic = self.alter(&name, id, retention, partitions)?.as_ref().clone();
        self.annotate(id, annotations);
        self.topics_version += 1;
        topic.version = self.topics_version;
        self.remove_topic(&name);
        Ok(self.insert_topic(topic))
    }

    fn put_topic(
        &mut self,
        topic: Topic,
        is_new: bool,
        annotations: Annotations,
    ) -> Result<Arc<Topic>, CommandError> {
        if is_new && self.topic(&topic.name).is_some() {
            return self.create(topic);
        }
        let added = encoded_bytes(&annotations) + if is_new { topic.encoded_bytes_max() } else { 0 };
        if self.topics_bytes - encoded_bytes(self.annotations(topic.id)) + added > limits::TOPICS_BYTES_MAX {
            return Err(CommandError::TooMany);
        }
        let topic = if is_new {
            self.create(topic)?
        } else {
            let current = self.existing(&topic.name, topic.id)?.as_ref().clone();
            // A peer that has applied the version of a topic also has its annotations.
            let version = self.topics_version + 1;
            self.replace_topic(Topic { retention: topic.retention, version, ..current })?
        };
        self.annotate(topic.id, annotations);
        Ok(topic)
    }

    fn existing(&self, name: &Name, id: TopicId) -> Result<&Arc<Topic>, CommandError> {
        self.topic(name).filter(|topic| topic.id == id).ok_or(CommandError::Unknown)
    }

    fn put_group(
        &mut self,
        topic: &Name,
        id: TopicId,
        name: Name,
        settings: Option<GroupSettings>,
    ) -> Result<Arc<Topic>, CommandError> {
        let current = self.existing(topic, id)?;
        let mut changed = current.as_ref().clone();
        let foreign = changed.groups.iter().filter(|group| is_foreign(&group.name)).count();
        let is_full = changed.groups.len() >= limits::GROUPS_MAX
            || (is_foreign(&name) && foreign >= limits::FOREIGN_GROUPS_MAX);
        match (changed.groups.iter_mut().find(|group| group.name == name), settings) {
            (Some(_), None) => return Ok(current.clone()),
            (Some(group), Some(settings)) if group.settings == settings => return Ok(current.clone()),
            (Some(group), Some(settings)) if group.settings.order != settings.order => {
                return Err(CommandError::GroupOrder);
            }
            (Some(group), Some(settings)) => group.settings = settings,
            (None, _) if is_full => {
                return Err(CommandError::TooManyGroups);
            }
            (None, settings) => {
                let id = ConsumerGroupId(self.topics_version + 1);
                changed.groups.push(ConsumerGroup { id, name, settings: settings.unwrap_or_default() });
            }
        }
        self.replace_topic(changed)
    }

    fn edit_group(&mut self, edit: GroupEdit) -> Result<Arc<Topic>, CommandError> {
        let before = match self.existing(&edit.topic, edit.id)?.group(&edit.name) {
            Some(group) => group.settings.clone(),
            None if edit.may_create => GroupSettings::default(),
            None => return Err(CommandError::UnknownGroup),
        };
        let after = edit.apply(before);
        self.put_group(&edit.topic, edit.id, edit.name, Some(after))
    }

    fn delete_group(
        &mut self,
        topic: &Name,
        id: TopicId,
        group: ConsumerGroupId,
    ) -> Result<Arc<Topic>, CommandError> {
        let current = self.existing(topic, id)?;
        let mut changed = current.as_ref().clone();
        changed.groups.retain(|existing| existing.id != group);
        if changed.groups.len() == current.groups.len() {
            return Err(CommandError::UnknownGroup);
        }
        self.replace_topic(changed)
    }

    /// Replaces a topic whose groups or settings have changed.
    fn replace_topic(&mut self, topic: Topic) -> Result<Arc<Topic>, CommandError> {
        let before = self.topic(&topic.name).map_or(0, |topic| topic.encoded_bytes_max());
        if self.topics_bytes - before + topic.encoded_bytes_max() > limits::TOPICS_BYTES_MAX {
            return Err(CommandError::TooMany);
        }
        self.topics_version += 1;
        self.remove_topic(&topic.name);
        Ok(self.insert_topic(topic))
    }

    fn delete(&mut self, name: &Name, id: TopicId) -> Result<Arc<Topic>, CommandError> {
        let topic = self.existing(name, id)?.clone();
        self.remove_topic(name);
        self.annotate(id, Annotations::new());
        // Notifies the rebalancer that fewer read replicas are needed.
        self.epoch += u64::from(self.read_replicas.remove(&topic.id).is_some());
        self.topics_version += 1;
        self.deleted.push_back(topic.id);
        if self.deleted.len() > limits::DELETED_TOPICS_MAX {
            self.deleted.pop_front();
        }
        Ok(topic)
    }

    fn create(&mut self, topic: Topic) -> Result<Arc<Topic>, CommandError> {
        if let Some(existing) = self.topic(&topic.name) {
            // A retry has the same id. A different request for the same properties also succeeds.
            let same = existing.id == topic.id
                || (existing.partitions, existing.retention, &existing.owner)
                    == (topic.partitions, topic.retention, &topic.owner);
            return if same { Ok(existing.clone()) } else { Err(CommandError::Exists(existing.clone())) };
        }
        if self.deleted.contains(&topic.id) {
            return Err(CommandError::Deleted);
        }
        let bytes = self.topics_bytes + topic.encoded_bytes_max();
        if self.topic_count() >= limits::TOPICS_MAX || bytes > limits::TOPICS_BYTES_MAX {
            return Err(CommandError::TooMany);
        }
        self.access.quotas.check_owned(&topic.owner, self.owned_with(&topic))?;
        self.topics_version += 1;
        Ok(self.insert_topic(Topic { version: self.topics_version, ..topic }))
    }
}

impl MetaCommand {
    /// Encodes the command.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::CreateTopic(topic) => {
                out.u8(1);
                write_topic(&mut out, topic);
            }
            Self::AlterTopic { name, id, retention, partitions } => {
                out.u8(2);
                out.text(name.as_str());
                out.u128(id.0);
                write_retention(&mut out, *retention);
                out.u16(*partitions);
            }
            Self::DeleteTopic { name, id } => {
                out.u8(3);
                out.text(name.as_str());
                out.u128(id.0);
            }
            Self::Change(change) => {
                out.u8(4);
                change.write(&mut out);
            }
            Self::Access(change) => {
                out.u8(5);
                change.write(&mut out);
            }
            Self::PutGroup { topic, id, name, settings } => {
                out.u8(6);
                out.text(topic.as_str());
                out.u128(id.0);
                out.text(name.as_str());
                out.option(settings.as_ref(), |out, settings| settings.write(out));
            }
            Self::DeleteGroup { topic, id, group } => {
                out.u8(7);
                out.text(topic.as_str());
                out.u128(id.0);
                out.u64(group.0);
            }
            Self::PutTopic { topic, is_new, annotations } => {
                out.u8(8);
                write_topic(&mut out, topic);
                out.flag(*is_new);
                write_annotations(&mut out, annotations);
            }
            Self::UpdateTopic(update) => {
                out.u8(9);
                update.write(&mut out);
            }
            Self::Accounts(change) => {
                out.u8(10);
                change.write(&mut out);
            }
            Self::Archive(change) => {
                out.u8(11);
                write_postcard(&mut out, change);
            }
            Self::Losses(change) => {
                out.u8(12);
                write_postcard(&mut out, change);
            }
            Self::Check(number) => {
                out.u8(13);
                out.u64(*number);
            }
            Self::EditGroup(edit) => {
                out.u8(14);
                write_postcard(&mut out, edit);
            }
        }
        out.into()
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// If the bytes are not a valid command.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let command = match reader.u8("metadata command")? {
            1 => Self::CreateTopic(read_topic(&mut reader)?),
            2 => Self::AlterTopic {
                name: read_name(&mut reader)?,
                id: TopicId(reader.u128("topic id")?),
                retention: read_retention(&mut reader)?,
                partitions: reader.u16("partitions")?,
            },
            3 => Self::DeleteTopic { name: read_name(&mut reader)?, id: TopicId(reader.u128("topic id")?) },
            4 => Self::Change(Change::read(&mut reader)?),
            5 => Self::Access(AccessChange::read(&mut reader)?),
            6 => Self::PutGroup {
                topic: read_name(&mut reader)?,
                id: TopicId(reader.u128("topic id")?),
                name: read_name(&mut reader)?,
                settings: reader.option("settings of a group", GroupSettings::read)?,
            },
            7 => Self::DeleteGroup {
                topic: read_name(&mut reader)?,
                id: TopicId(reader.u128("topic id")?),
                group: ConsumerGroupId(reader.u64("group id")?),
            },
            8 => Self::PutTopic {
                topic: read_topic(&mut reader)?,
                is_new: reader.flag("new topic")?,
                annotations: read_annotations(&mut reader)?,
            },
            9 => Self::UpdateTopic(TopicUpdate::read(&mut reader)?),
            10 => Self::Accounts(AccountChange::read(&mut reader)?),
            11 => Self::Archive(read_postcard(&mut reader)?),
            12 => Self::Losses(read_postcard(&mut reader)?),
            13 => Self::Check(reader.u64("check")?),
            14 => {
                let edit: GroupEdit = read_postcard(&mut reader)?;
                // Each setting has limits of its own, so the edit is then valid for every group.
                edit.apply(GroupSettings::default())
                    .check()
                    .map_err(|_| DecodeError::Invalid("settings of a group"))?;
                Self::EditGroup(edit)
            }
            tag => return Err(DecodeError::Unknown { what: "metadata command", value: tag.into() }),
        };
        reader.finish()?;
        Ok(command)
    }
}

pub(super) fn write_topic(out: &mut Vec<u8>, topic: &Topic) {
    out.u128(topic.id.0);
    out.text(topic.name.as_str());
    out.u16(topic.partitions);
    write_retention(out, topic.retention);
    out.u64(topic.version);
    out.text(&topic.owner);
    out.list(topic.groups.iter(), |out, group| group.write(out));
}

pub(super) fn read_topic(reader: &mut Reader) -> Result<Topic, DecodeError> {
    Ok(Topic {
        id: TopicId(reader.u128("topic id")?),
        name: read_name(reader)?,
        partitions: match reader.u16("partitions")? {
            count @ 1..=limits::PARTITIONS_MAX => count,
            _ => return Err(DecodeError::Invalid("partitions")),
        },
        retention: read_retention(reader)?,
        version: reader.u64("topics version")?,
        owner: read_owner(reader)?,
        groups: reader.list("consumer groups", ConsumerGroup::read)?,
    })
}

/// Whether a consumer group belongs to another namespace than its topic. Their names have a scope.
fn is_foreign(group: &Name) -> bool {
    group.as_str().contains(SCOPE_SEPARATOR)
}
