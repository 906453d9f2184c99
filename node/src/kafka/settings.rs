//! Describes the settings of topics, peers and groups, and changes those of topics.

use hcube_api::Problem;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{StoredSettings, Topic};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    AlterConfigsRequestData, AlterConfigsResponseData, DescribeConfigsRequestData, DescribeConfigsResource,
    DescribeConfigsResourceResult, DescribeConfigsResponseData, DescribeConfigsResult,
    DescribeConfigsSynonym, IncrementalAlterConfigsRequestData, IncrementalAlterConfigsResponseData,
    alter_configs_response, incremental_alter_configs_response,
};

use super::cluster::is_broker;
use super::names::parse_name;
use super::request::KafkaContext;
use super::{broker_settings, error};
use crate::service::topics::check_annotations;
use crate::service::topics::topic_settings::{DescribedSetting, TopicSettings};

/// The resource types of a request.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// What a change does with a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeConfigsRequestData,
) -> DescribeConfigsResponseData {
    let mut results = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let described = settings_of(&context, &resource).await;
        let keys = resource.configuration_keys.unwrap_or_default();
        let is_wanted = |setting: &DescribedSetting| {
            keys.is_empty() || keys.iter().any(|key| key.as_str() == setting.name)
        };
        let kind = resource.resource_type;
        let encode = |setting: DescribedSetting| {
            let synonyms = if request.include_synonyms { synonyms(kind, &setting) } else { Vec::new() };
            let text = request.include_documentation.then(|| documentation(kind, &setting));
            DescribeConfigsResourceResult::default()
                .with_name(KafkaString::from_static(setting.name))
                .with_config_type(setting.kind.code())
                .with_config_source(setting.source())
                .with_value(Some(setting.value.into()))
                .with_read_only(kind != TOPIC)
                .with_synonyms(synonyms)
                .with_documentation(text.map(KafkaString::from_static))
        };
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        let configs = described.and_then(|settings| {
            let configs: Vec<_> = settings.into_iter().filter(is_wanted).map(encode).collect();
            let synonyms: usize = configs.iter().map(|config| size_of_val(&config.synonyms[..])).sum();
            context.broker.memory.add(size_of_val(&configs[..]) + synonyms).map(|()| configs)
        });
        results.push(match configs {
            Ok(configs) => result.with_configs(configs),
            Err(problem) => {
                result.with_error_code(error::code(&problem)).with_error_message(error::message(&problem))
            }
        });
    }
    DescribeConfigsResponseData::default().with_results(results)
}

/// The values of a setting by precedence: its own, and the default of the brokers.
fn synonyms(kind: i8, setting: &DescribedSetting) -> Vec<DescribeConfigsSynonym> {
    let own = (kind != TOPIC || !setting.is_default).then_some(setting);
    let default = broker_settings::default_of(setting).filter(|_| kind == TOPIC);
    let encode = |setting: &DescribedSetting| {
        DescribeConfigsSynonym::default()
            .with_name(KafkaString::from_static(setting.name))
            .with_value(Some(setting.value.clone().into()))
            .with_source(setting.source())
    };
    own.into_iter().chain(&default).map(encode).collect()
}

fn documentation(kind: i8, setting: &DescribedSetting) -> &'static str {
    match kind {
        TOPIC if setting.has_effect() => "Has its effect; see the page on Kafka clients in hcube's manual.",
        TOPIC => "Has no effect: hcube only stores and reports it.",
        _ => "Kafka clients cannot change it.",
    }
}

async fn settings_of(
    context: &KafkaContext,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedSetting>, Problem> {
    context.broker.memory.check()?;
    check_right(context, AccessAction::DescribeConfigs, resource.resource_type, &resource.resource_name)?;
    match resource.resource_type {
        TOPIC => {
            let name = parse_name(&resource.resource_name)?;
            let (_, stored) =
                context.broker.topic_with_settings(&name, AccessAction::DescribeConfigs).await?;
            Ok(TopicSettings::new(stored).describe().collect())
        }
        BROKER => {
            let id = resource.resource_name.as_str();
            if !id.is_empty() && !id.parse().is_ok_and(|id| is_broker(context, id)) {
                return Err(Problem::invalid(format!("there is no broker \"{id:.80}\"")));
            }
            Ok(broker_settings::describe(context, id))
        }
        GROUP => Ok(broker_settings::of_groups()),
        _ => Err(Problem::invalid("only topics, brokers and groups have settings")),
    }
}

/// Changes some settings of topics.
pub(super) async fn alter(
    context: KafkaContext,
    request: IncrementalAlterConfigsRequestData,
) -> IncrementalAlterConfigsResponseData {
    let mut responses = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let edit = |settings: &mut TopicSettings| {
            resource.configs.iter().try_for_each(|config| {
                let name = config.name.as_str();
                match (config.config_operation, config.value.as_ref().map(KafkaString::as_str)) {
                    (SET, value @ Some(_)) => settings.set(name, value),
                    (DELETE, _) => settings.set(name, None),
                    (APPEND, Some(items)) => settings.edit_list(name, items, ""),
                    (SUBTRACT, Some(items)) => settings.edit_list(name, "", items),
                    _ => Err(Problem::invalid(format!(
                        "the change of {name} lacks a value or a known operation"
                    ))),
                }
            })
        };
        // Brokers and groups have only defaults. Kafka's tool for reassignments removes their throttles when it ends.
        let is_done = matches!(resource.resource_type, BROKER | GROUP)
            && resource.configs.iter().all(|config| config.config_operation == DELETE);
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let problem = if is_done {
            check_right(&context, AccessAction::AlterConfigs, kind, name).err()
        } else {
            change(&context, kind, name, request.validate_only, edit).await.err()
        };
        responses.push(
            incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name)
                .with_error_code(problem.as_ref().map_or(error::NONE, error::settings_code))
                .with_error_message(problem.as_ref().and_then(error::message)),
        );
    }
    IncrementalAlterConfigsResponseData::default().with_responses(responses)
}

/// Replaces all settings of topics.
pub(super) async fn replace(
    context: KafkaContext,
    request: AlterConfigsRequestData,
) -> AlterConfigsResponseData {
    let mut responses = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let edit = |settings: &mut TopicSettings| {
            settings.clear();
            resource.configs.iter().try_for_each(|config| {
                settings.set(config.name.as_str(), config.value.as_ref().map(KafkaString::as_str))
            })
        };
        let problem =
            change(&context, resource.resource_type, &resource.resource_name, request.validate_only, edit)
                .await
                .err();
        responses.push(
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name)
                .with_error_code(problem.as_ref().map_or(error::NONE, error::settings_code))
                .with_error_message(problem.as_ref().and_then(error::message)),
        );
    }
    AlterConfigsResponseData::default().with_responses(responses)
}

async fn change(
    context: &KafkaContext,
    resource_type: i8,
    topic: &KafkaString,
    validate_only: bool,
    edit: impl Fn(&mut TopicSettings) -> Result<(), Problem>,
) -> Result<(), Problem> {
    check_right(context, AccessAction::AlterConfigs, resource_type, topic)?;
    if resource_type != TOPIC {
        return Err(Problem::invalid("only the settings of topics can be changed"));
    }
    let name = parse_name(topic)?;
    let edit = |_: &Topic, stored: StoredSettings| {
        let mut settings = TopicSettings::new(stored);
        edit(&mut settings).map(|()| settings.stored())
    };
    if validate_only {
        let (topic, stored) = context.broker.topic_with_settings(&name, AccessAction::AlterConfigs).await?;
        let level = context.broker.handle.meta().feature_level;
        return check_annotations(&name, &edit(&topic, stored)?.annotations, level);
    }
    let result = context.broker.update_topic(&name, 0, edit).await.map(drop);
    context.audit("AlterConfigs", topic, result.as_ref().copied());
    result
}

/// Topics are checked when they are looked up.
fn check_right(
    context: &KafkaContext,
    action: AccessAction,
    resource_type: i8,
    name: &KafkaString,
) -> Result<(), Problem> {
    match resource_type {
        BROKER => context.broker.authorize(action, Resource::Cluster),
        GROUP => context.broker.kafka_group(name.as_str(), action).map(drop),
        _ => Ok(()),
    }
}
