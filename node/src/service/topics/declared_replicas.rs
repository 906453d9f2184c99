//! A topic reports the replication factor that a client has declared. Tools such as Terraform would otherwise replace the topic.

use hcube_api::Problem;
use hcube_core::ids::TopicId;
use hcube_core::setting_names::DECLARED_REPLICAS;
use hcube_metadata::{Annotations, Meta};

/// Keeps the metadata of a partition small.
const FACTOR_MAX: u8 = 16;

/// # Errors
/// The problem that Kafka clients get as `INVALID_REPLICATION_FACTOR`.
pub(crate) fn parse_factor(factor: impl TryInto<u8> + ToString) -> Result<u8, Problem> {
    let text = factor.to_string();
    factor.try_into().ok().filter(|factor| (1..=FACTOR_MAX).contains(factor)).ok_or_else(|| {
        Problem::invalid(format!("the replication factor is {text}; use 1 to {FACTOR_MAX}, or the default"))
            .with("setting", "replicas")
    })
}

pub(crate) fn declare(annotations: &mut Annotations, factor: u8) {
    annotations.insert(DECLARED_REPLICAS.to_owned(), factor.to_string());
}

pub(crate) fn declared(meta: &Meta, topic: TopicId) -> Option<u8> {
    meta.annotations(topic).get(DECLARED_REPLICAS)?.parse().ok()
}
