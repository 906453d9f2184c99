//! Finds, creates and deletes topics.

use std::sync::Arc;

use hcube_api::topics::{Partitioner, Partitions, PatchTopic};
use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::topic::Name;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{StoredSettings, Topic};
use kacrab_protocol::generated::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreatePartitionsRequestData,
    CreatePartitionsResponseData, CreatePartitionsTopic, CreatePartitionsTopicResult,
    CreateTopicsRequestData, CreateTopicsResponseData, DeletableTopicResult, DeleteTopicsRequestData,
    DeleteTopicsResponseData,
};
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::error::{self, KafkaError};
use super::names::{TopicKey, is_reserved, parse_name, uuid};
use super::replicas::{self, invalid_assignment};
use super::request::KafkaContext;
use crate::service::topics::topic_settings::{TopicSettings, set_partitioner};
use crate::service::topics::{ChangedTopic, check_annotations, declared_replicas};

/// Creates a topic on its first use, as Kafka does.
pub(super) async fn create_on_first_use(context: &KafkaContext, name: &Name) -> Result<Arc<Topic>, Problem> {
    let created = create_with(context, name, partitions(context, -1)?, StoredSettings::default(), None).await;
    context.audit("CreateTopics", &name.to_string().into(), created.as_ref().map(|_| ()));
    Ok(Arc::new(created?.topic))
}

/// Most Kafka clients use murmur2, so hcube's own follow them in the topics that those create.
async fn create_with(
    context: &KafkaContext,
    name: &Name,
    partitions: Partitions,
    mut settings: StoredSettings,
    factor: Option<u8>,
) -> Result<ChangedTopic, Problem> {
    context.quotas.check_mutation()?;
    if context.broker.handle.meta().feature_level >= feature::COMPACTION {
        set_partitioner(&mut settings.annotations, Partitioner::Murmur2);
        factor.into_iter().for_each(|factor| declared_replicas::declare(&mut settings.annotations, factor));
    }
    let created = context.broker.create_stored_topic(name, partitions, String::new(), settings).await?;
    if created.is_new {
        context.quotas.count_mutation(partitions.get());
    }
    Ok(created)
}

pub(super) async fn create(
    context: KafkaContext,
    request: CreateTopicsRequestData,
) -> CreateTopicsResponseData {
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let result = create_topic(&context, &topic, request.validate_only).await;
        if !request.validate_only {
            context.audit("CreateTopics", &topic.name, result.as_ref().map(|_| ()));
        }
        results.push(match result {
            Ok(created) => created.with_name(topic.name),
            Err(problem) => CreatableTopicResult::default()
                .with_name(topic.name)
                .with_error_code(error::settings_code(&problem))
                .with_error_message(error::message(&problem)),
        });
    }
    CreateTopicsResponseData::default().with_topics(results)
}

/// The number of partitions that a client wants. -1 stands for the default.
fn partitions(context: &KafkaContext, count: i32) -> Result<Partitions, Problem> {
    let count = if count == -1 { context.service.config.kafka_partitions.into() } else { count };
    let count = u16::try_from(count).ok().and_then(|count| Partitions::try_from(count).ok());
    count.ok_or_else(|| Problem::invalid("a topic has 1 to 1,024 partitions").with("setting", "partitions"))
}

/// The number of partitions and the declared replication factor. Of an assignment, only these count: hcube places replicas itself.
fn layout(topic: &CreatableTopic) -> Result<(i32, Option<u8>), Problem> {
    if topic.assignments.is_empty() {
        let factor = (topic.replication_factor != -1)
            .then(|| declared_replicas::parse_factor(topic.replication_factor));
        return Ok((topic.num_partitions, factor.transpose()?));
    }
    let factor = replicas::factor_of(topic.assignments.iter().map(|partition| &partition.broker_ids))?;
    let mut indexes: Vec<i32> = topic.assignments.iter().map(|partition| partition.partition_index).collect();
    indexes.sort_unstable();
    let count = i32::try_from(indexes.len()).unwrap_or(i32::MAX);
    if !indexes.into_iter().eq(0..count) {
        return Err(invalid_assignment("number the partitions from 0, without gaps"));
    }
    if ![-1, count].contains(&topic.num_partitions)
        || ![-1, factor.into()].contains(&topic.replication_factor)
    {
        return Err(Problem::invalid(
            "with an assignment, send -1 as the number of partitions and of replicas",
        ));
    }
    Ok((count, Some(factor)))
}

async fn create_topic(
    context: &KafkaContext,
    topic: &CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, Problem> {
    let name = parse_name(&topic.name)?;
    if is_reserved(&topic.name) {
        let detail =
            format!("{name} is an internal topic of Kafka, which hcube does not have; choose another name");
        return Err(Problem::new(Code::InvalidName, detail));
    }
    let (count, factor) = layout(topic)?;
    let mut settings = TopicSettings::default();
    for config in &topic.configs {
        settings.set(config.name.as_str(), config.value.as_ref().map(KafkaString::as_str))?;
    }
    let partitions = partitions(context, count)?;
    let meta = context.broker.handle.meta();
    context.broker.caller.check(&meta, AccessAction::Create, &name)?;
    let existing = meta.topic(&name).map(|topic| topic.id);
    let exists = || Problem::new(Code::TopicExists, format!("topic {name} exists"));
    if existing.is_some() {
        return Err(exists());
    }
    let configs = settings.describe().map(|setting| {
        CreatableTopicConfigs::default()
            .with_name(KafkaString::from_static(setting.name))
            .with_config_source(setting.source())
            .with_value(Some(setting.value.into()))
    });
    let mut result = CreatableTopicResult::default()
        .with_num_partitions(partitions.get().into())
        .with_replication_factor(factor.unwrap_or(meta.replication).into())
        .with_configs(Some(configs.collect()));
    let settings = settings.stored();
    check_annotations(&name, &settings.annotations, meta.feature_level)?;
    if !validate_only {
        let created = create_with(context, &name, partitions, settings, factor).await?;
        if !created.is_new {
            return Err(exists());
        }
        result = result.with_topic_id(uuid(created.topic.id));
    }
    Ok(result)
}

pub(super) async fn delete(
    context: KafkaContext,
    request: DeleteTopicsRequestData,
) -> DeleteTopicsResponseData {
    let named = request.topic_names.into_iter().map(|name| TopicKey::new(name, KafkaUuid::ZERO));
    let either =
        request.topics.into_iter().map(|topic| TopicKey::new(topic.name.unwrap_or_default(), topic.topic_id));
    let broker = &context.broker;
    // As in Kafka, a client must be able to see the topic, unless it may delete all.
    let lookup = if broker.authorize(AccessAction::Delete, Resource::Cluster).is_ok() {
        AccessAction::DeleteTopic
    } else {
        AccessAction::Describe
    };
    let mut responses = Vec::new();
    for key in named.chain(either) {
        let result = delete_topic(&context, &key, lookup).await;
        context.audit("DeleteTopics", &key.text, result.as_ref().map(drop));
        let response = match &result {
            Ok(deleted) => DeletableTopicResult::default()
                .with_name(Some(deleted.topic.name.to_string().into()))
                .with_topic_id(uuid(deleted.topic.id)),
            Err(refusal) => DeletableTopicResult::default()
                .with_name(Some(key.text).filter(|text| !text.is_empty()))
                .with_topic_id(key.id)
                .with_error_code(refusal.code(error::code))
                .with_error_message(refusal.message()),
        };
        responses.push(response);
    }
    DeleteTopicsResponseData::default().with_responses(responses)
}

async fn delete_topic(
    context: &KafkaContext,
    key: &TopicKey,
    lookup: AccessAction,
) -> Result<ChangedTopic, KafkaError> {
    if !key.text.is_empty() && !key.id.is_nil() {
        return Err(Problem::invalid("send the name or the ID of a topic, and not both").into());
    }
    let topic = key.find(&context.broker, lookup).await?;
    context.quotas.check_mutation()?;
    let deleted = context.broker.delete_topic(&topic.name).await?;
    context.quotas.count_mutation(topic.partitions);
    Ok(deleted)
}

pub(super) async fn create_partitions(
    context: KafkaContext,
    request: CreatePartitionsRequestData,
) -> CreatePartitionsResponseData {
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let result = add_partitions(&context, &topic, request.validate_only).await;
        if !request.validate_only {
            context.audit("CreatePartitions", &topic.name, result.as_ref().copied());
        }
        let response = CreatePartitionsTopicResult::default().with_name(topic.name);
        results.push(match result {
            Ok(()) => response,
            Err(problem) => response
                .with_error_code(error::settings_code(&problem))
                .with_error_message(error::message(&problem)),
        });
    }
    CreatePartitionsResponseData::default().with_results(results)
}

async fn add_partitions(
    context: &KafkaContext,
    wanted: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), Problem> {
    let name = parse_name(&wanted.name)?;
    let topic = context.broker.fetch_topic(&name, AccessAction::Alter).await?;
    let current = topic.partitions;
    if i32::from(current) >= wanted.count {
        let detail = format!("topic {name} has {current} partitions already");
        return Err(Problem::invalid(detail).with("setting", "partitions"));
    }
    let count = partitions(context, wanted.count)?;
    let added = count.get() - current;
    // Some clients send an empty list for none.
    if let Some(lists) = wanted.assignments.as_ref().filter(|lists| !lists.is_empty()) {
        let factor = replicas::factor_of(lists.iter().map(|list| &list.broker_ids))?;
        let declared = declared_replicas::declared(&context.broker.handle.meta(), topic.id);
        if lists.len() != usize::from(added) || declared.is_some_and(|declared| declared != factor) {
            return Err(invalid_assignment(format!(
                "assign {added} partitions with as many replicas as the others have"
            )));
        }
    }
    if !validate_only {
        context.quotas.check_mutation()?;
        let patch = PatchTopic { partitions: Some(count), ..PatchTopic::default() };
        context.broker.alter_topic(&name, &patch.into()).await?;
        context.quotas.count_mutation(added);
    }
    Ok(())
}
