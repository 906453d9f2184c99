//! Refuses the parts of a request that its operation would ignore: queries, bodies, conditions and headers of hcube.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use hcube_api::openapi::{OperationId, ParameterLocation, routes};
use hcube_api::{Problem, headers};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use http::request::Parts;

/// Some libraries send `{}` or `null` instead of no body.
const EMPTY_BODY_BYTES: u64 = 4;

/// Headers that any request may have. Programs pass on those of responses, and send some to all endpoints.
const ACCEPTED: [&str; 15] = [
    headers::ACK,
    headers::ATTEMPT,
    headers::DELETED_OFFSETS,
    headers::HEADER_ORDER,
    headers::HIGH_WATERMARK,
    headers::HOLES,
    headers::ILL,
    headers::LEASE,
    headers::LOST,
    headers::NEXT,
    headers::OFFSET,
    headers::PARTITIONS,
    headers::PATH,
    headers::TIMESTAMP,
    headers::ZONE,
];

/// Whether each operation has parameters in its query, and whether it has a body.
static INPUTS: LazyLock<HashMap<OperationId, (bool, bool)>> = LazyLock::new(|| {
    let inputs = routes().into_iter().map(|route| {
        let has_query =
            route.parameters.iter().any(|parameter| parameter.location == ParameterLocation::Query);
        (route.operation, (has_query, route.request.is_some()))
    });
    inputs.collect()
});

/// The names in the queries of all operations.
static PARAMETERS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let parameters = routes().into_iter().flat_map(|route| route.parameters);
    parameters
        .filter(|parameter| parameter.location == ParameterLocation::Query)
        .map(|parameter| parameter.name)
        .collect()
});

/// Checks a request. An operation with parameters checks its query itself.
///
/// # Errors
/// `invalid-argument`.
pub(super) fn check(operation: OperationId, parts: &Parts) -> Result<(), Problem> {
    let (has_query, has_body) = INPUTS[&operation];
    let is_change = !parts.method.is_safe();
    // Programs add parameters such as `_=17` to reads, to pass caches. Only those of other operations look like a filter.
    let matters = |pair: &&str| {
        !pair.is_empty()
            && (is_change || pair.split('=').next().is_some_and(|name| PARAMETERS.contains(name)))
    };
    if let Some(pair) =
        parts.uri.query().filter(|_| !has_query).and_then(|query| query.split('&').find(matters))
    {
        let place = if has_body { "; its fields belong in the body" } else { "" };
        return Err(Problem::invalid(format!(
            "this endpoint has no parameters, so remove \"{pair:.100}\"{place}"
        )));
    }
    let length = || parts.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse::<u64>().ok();
    if is_change && !has_body && length() > Some(EMPTY_BODY_BYTES) {
        return Err(Problem::invalid("this endpoint has no body; remove it"));
    }
    for name in parts.headers.keys() {
        // A complete response is right for each cache.
        if name == IF_MATCH || name == IF_UNMODIFIED_SINCE || is_change && name == IF_NONE_MATCH {
            let detail =
                format!("hcube has no conditional requests, so nothing was done; remove the header {name}");
            return Err(Problem::invalid(detail));
        }
        if name == CONTENT_RANGE && is_change {
            return Err(Problem::invalid(
                "hcube cannot change a part of a value; send all of it, without Content-Range",
            ));
        }
        if name.as_str().starts_with("hcube-") {
            check_header(operation, name.as_str())?;
        }
    }
    Ok(())
}

fn check_header(operation: OperationId, name: &str) -> Result<(), Problem> {
    use OperationId as O;
    let selects = [headers::KEY, headers::PARTITION].contains(&name);
    let is_for_publish = selects
        || [headers::PRODUCER_ID, headers::PRODUCER_EPOCH, headers::SEQUENCE].contains(&name)
        || name.starts_with(headers::HEADER_PREFIX);
    let next_step = match operation {
        _ if ACCEPTED.contains(&name) => return Ok(()),
        _ if !is_for_publish => {
            let detail = format!(
                "unknown header {name:.100}; remove it, or store it with a message as Hcube-Header-NAME"
            );
            return Err(Problem::invalid(detail));
        }
        O::PublishAtomically => "use the parameters publisher and sequence, and the fields of each line",
        O::DeleteKey => "remove it, or publish the null value as a message",
        O::Pull | O::GetKey | O::ListKeys if selects => "use the parameter partition, or a path with the key",
        O::PullGroup if selects => "a group receives all messages of its topic",
        _ => return Ok(()),
    };
    Err(Problem::invalid(format!("the header {name:.100} has no effect on this endpoint; {next_step}")))
}
