//! Kafka's four quotas of users, as both protocols change and describe them. Pure.

use hcube_api::Problem;
use hcube_api::quotas::UserQuotas;
use hcube_core::access::{ALL_USERS, ClientQuotaKey, UserName};
use hcube_metadata::access::{ClientQuotaChange, ClientQuotas};
use serde_json::Number;

/// Kafka's tools hold a rate of bytes in a signed integer.
const BYTES_MAX: f64 = 9_223_372_036_854_775_808.0;

/// The changes for one user, or for the default of users. A value of `None` removes a quota.
///
/// # Errors
/// `invalid-argument`.
pub(crate) fn changes<'n>(
    user: Option<&UserName>,
    values: impl IntoIterator<Item = (&'n str, Option<f64>)>,
) -> Result<Vec<ClientQuotaChange>, Problem> {
    let mut changes: Vec<ClientQuotaChange> = Vec::new();
    for (name, value) in values {
        let key =
            ClientQuotaKey::VALUES.iter().copied().find(|key| key.as_str() == name).ok_or_else(|| {
                let known: Vec<_> = ClientQuotaKey::VALUES.iter().map(|key| key.as_str()).collect();
                Problem::invalid(format!("users have no quota \"{name:.80}\"; use {}", known.join(", ")))
            })?;
        if changes.iter().any(|other| other.key == key) {
            return Err(Problem::invalid(format!("the request changes {key} twice")));
        }
        let bits = value.map(|value| check_value(key, value).map(f64::to_bits)).transpose()?;
        changes.push(ClientQuotaChange { user: user.cloned(), key, bits });
    }
    Ok(changes)
}

fn check_value(key: ClientQuotaKey, value: f64) -> Result<f64, Problem> {
    let is_bytes = matches!(key, ClientQuotaKey::ProducerBytes | ClientQuotaKey::ConsumerBytes);
    if value.is_finite() && value > 0.0 && (!is_bytes || (value.fract() == 0.0 && value <= BYTES_MAX)) {
        return Ok(value);
    }
    let kind = if is_bytes { "whole number above 0 and at most 2^63" } else { "number above 0" };
    Err(Problem::invalid(format!("{key} must be a {kind}, not {value}")))
}

pub(crate) fn described(quotas: &ClientQuotas) -> UserQuotas<Number> {
    let users = quotas.iter().map(|(user, values)| {
        let values = values.filter_map(|(key, value)| Some((key.as_str().to_owned(), number(value)?)));
        (user.map_or(ALL_USERS, UserName::principal).to_owned(), values.collect())
    });
    users.collect()
}

/// A whole number has no decimal point, so that it returns as it was sent.
fn number(value: f64) -> Option<Number> {
    value.to_string().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_of_bytes_is_a_whole_number_that_kafka_can_hold() {
        let is_valid = |value| check_value(ClientQuotaKey::ProducerBytes, value).is_ok();
        assert_eq!([1.0, BYTES_MAX, 0.0, 1.5, 1e30].map(is_valid), [true, true, false, false, false]);
    }
}
