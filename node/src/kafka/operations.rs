//! The rights of a client as Kafka's authorized operations: a bit for each one.

use hcube_core::access::AclOperation;
use hcube_metadata::access::{AccessAction, Resource};
use kacrab_protocol::KafkaString;

use super::names::parse_name;
use super::request::KafkaContext;

/// A client that does not ask for its rights gets this number.
pub(super) const NO_OPERATIONS: i32 = i32::MIN;

/// Each type of resource has these operations, and `further` ones.
fn bits(further: &[AccessAction], is_allowed: impl Fn(AccessAction) -> bool) -> i32 {
    let actions = [AccessAction::Describe, AccessAction::DescribeConfigs, AccessAction::AlterConfigs]
        .iter()
        .chain(further)
        .copied();
    actions
        .filter(|action| is_allowed(*action))
        .filter_map(AccessAction::operation)
        .map(|operation| 1 << operation as i32)
        .sum()
}

pub(super) fn of_cluster(context: &KafkaContext, is_requested: bool) -> i32 {
    let is_allowed = |action| context.broker.authorize(action, Resource::Cluster).is_ok();
    match is_requested {
        false => NO_OPERATIONS,
        true if !is_allowed(AccessAction::Describe) => 0,
        true => {
            // No request needs ClusterAction. Tools expect administrators to have it.
            let cluster_action =
                i32::from(is_allowed(AccessAction::Alter)) << AclOperation::ClusterAction as i32;
            cluster_action
                | bits(
                    &[AccessAction::Create, AccessAction::Alter, AccessAction::IdempotentWrite],
                    is_allowed,
                )
        }
    }
}

pub(super) fn of_topic(context: &KafkaContext, name: Option<&KafkaString>) -> i32 {
    let Some(Ok(name)) = name.map(parse_name) else { return 0 };
    let meta = context.broker.handle.meta();
    let further = [
        AccessAction::Read,
        AccessAction::Write,
        AccessAction::Create,
        AccessAction::Delete,
        AccessAction::Alter,
    ];
    bits(&further, |action| context.broker.caller.check(&meta, action, &name).is_ok())
}

pub(super) fn of_group(context: &KafkaContext, name: &KafkaString, is_requested: bool) -> i32 {
    let is_allowed = |action| context.broker.kafka_group(name.as_str(), action).is_ok();
    if is_requested { bits(&[AccessAction::Read, AccessAction::Delete], is_allowed) } else { NO_OPERATIONS }
}
