//! The rights of a client as Kafka's authorized operations: a bit for each one.

use hcube_core::access::Verb;
use kacrab_protocol::KafkaString;

use super::names::parse_name;
use super::request::KafkaContext;
use crate::service::access::caller::TopicAccess;

/// A client that does not ask for its rights gets this number.
pub(super) const NO_OPERATIONS: i32 = i32::MIN;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

pub(super) fn of_cluster(context: &KafkaContext, is_requested: bool) -> i32 {
    let of_all = DESCRIBE | DESCRIBE_CONFIGS | IDEMPOTENT_WRITE;
    let has_all_rights = context.service.access_control.is_none() || context.broker.caller.is_administrator();
    match (is_requested, has_all_rights) {
        (false, _) => NO_OPERATIONS,
        (true, false) => of_all,
        (true, true) => of_all | CREATE | ALTER | CLUSTER_ACTION | ALTER_CONFIGS,
    }
}

pub(super) fn of_topic(context: &KafkaContext, name: Option<&KafkaString>) -> i32 {
    let Some(Ok(name)) = name.map(parse_name) else { return 0 };
    let meta = context.broker.handle.meta();
    let rights = [
        (TopicAccess::Describe, DESCRIBE | DESCRIBE_CONFIGS),
        (TopicAccess::Use(Verb::Subscribe), READ),
        (TopicAccess::Use(Verb::Publish), WRITE),
        (TopicAccess::Use(Verb::Create), CREATE | ALTER | ALTER_CONFIGS),
        (TopicAccess::Use(Verb::Delete), DELETE),
    ];
    let has = |access| context.broker.caller.check(&meta.access, access, meta.target_topic(&name)).is_ok();
    rights.into_iter().filter(|(access, _)| has(*access)).map(|(_, operations)| operations).sum()
}
