//! Kubernetes quantities such as `10Gi`, `500m` or `2`.

use std::cmp::Ordering;
use std::fmt;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

/// A Kubernetes quantity. It keeps its original text. Use [`compare`](Amount::compare) to compare values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Amount(pub String);

/// Each suffix with its multiplier and divisor.
const SUFFIXES: &[(&str, i128, i128)] = &[
    ("Ki", 1 << 10, 1),
    ("Mi", 1 << 20, 1),
    ("Gi", 1 << 30, 1),
    ("Ti", 1 << 40, 1),
    ("Pi", 1 << 50, 1),
    ("Ei", 1 << 60, 1),
    ("n", 1, 1_000_000_000),
    ("u", 1, 1_000_000),
    ("m", 1, 1_000),
    ("k", 1_000, 1),
    ("M", 1_000_000, 1),
    ("G", 1_000_000_000, 1),
    ("T", 1_000_000_000_000, 1),
    ("P", 1_000_000_000_000_000, 1),
    ("E", 1_000_000_000_000_000_000, 1),
];

/// One unit in nanos, the smallest unit of a quantity.
const UNIT: i128 = 1_000_000_000;

impl Amount {
    /// Returns the value in nanos (10⁻⁹), or `None` if the text is not a valid quantity or too large.
    pub fn nanos(&self) -> Option<i128> {
        let text = self.0.trim();
        let (digits, times, over) = match SUFFIXES.iter().find(|(suffix, ..)| text.ends_with(suffix)) {
            Some((suffix, times, over)) => (text.strip_suffix(suffix)?, *times, *over),
            None => (text, 1, 1),
        };
        let (digits, exponent) = match digits.split_once(['e', 'E']) {
            Some((digits, exponent)) => (digits, exponent.parse::<u32>().ok()?),
            None => (digits, 0),
        };
        let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
        let numeric = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if (whole.is_empty() && part.is_empty()) || !numeric(whole) || !numeric(part) || part.len() > 9 {
            return None;
        }
        let whole: i128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        let part: i128 = format!("{part:0<9}").parse().ok()?;
        let value = whole.checked_mul(UNIT)?.checked_add(part)?;
        value.checked_mul(10_i128.checked_pow(exponent)?)?.checked_mul(times).map(|value| value / over)
    }

    /// Returns the value in whole units, rounded up. For storage, the unit is a byte.
    pub fn units(&self) -> Option<u64> {
        let nanos = self.nanos()?;
        u64::try_from((nanos + UNIT - 1) / UNIT).ok()
    }

    /// Compares two values. Returns `None` if one of them is not a valid quantity.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        Some(self.nanos()?.cmp(&other.nanos()?))
    }
}

/// A Kubernetes quantity of bytes. Its schema refuses the suffixes `n`, `u` and `m`, which stand for fractions of a byte:
/// people who write `100m` mean `100Mi`. Objects that were stored by older versions may still have them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByteAmount(pub Amount);

impl ByteAmount {
    /// Returns the number of bytes, rounded up.
    ///
    /// # Errors
    /// The text is no quantity, a fraction of a byte, or too large. Contains the cause and what to write instead.
    pub fn bytes(&self) -> Result<u64, String> {
        let text = self.0.0.trim();
        if let Some(number) = text.strip_suffix(['n', 'u', 'm']) {
            return Err(format!(
                "{text} is a fraction of a byte in Kubernetes; use {number}Mi for mebibytes"
            ));
        }
        let is_fraction = self.0.nanos().is_some_and(|nanos| (1..UNIT).contains(&nanos));
        let bytes = self.0.units().filter(|_| !is_fraction);
        bytes.ok_or_else(|| format!("{text:?} is not a size such as 10Gi"))
    }
}

impl From<&str> for ByteAmount {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl JsonSchema for ByteAmount {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ByteAmount".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "pattern": r"^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[kMGTPE])?$",
        })
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for Amount {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<&Amount> for Quantity {
    fn from(amount: &Amount) -> Self {
        Self(amount.0.clone())
    }
}

impl From<&Quantity> for Amount {
    fn from(quantity: &Quantity) -> Self {
        Self(quantity.0.clone())
    }
}

impl<'de> Deserialize<'de> for Amount {
    /// Accepts numbers too, because users write `cpu: 1` as well as `cpu: "1"`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Input {
            Number(i64),
            Text(String),
        }
        Ok(match Input::deserialize(deserializer)? {
            Input::Number(number) => Self(number.to_string()),
            Input::Text(text) => Self(text),
        })
    }
}

impl JsonSchema for Amount {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Amount".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "pattern": r"^(\d+(\.\d*)?|\.\d+)([eE]\d+|[KMGTPE]i|[numkMGTPE])?$",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_parsed_like_in_kubernetes() {
        for (text, bytes) in [
            ("0", 0),
            ("1024", 1024),
            ("1Ki", 1024),
            ("1.5Gi", 3 << 29),
            (".5k", 500),
            ("10G", 10_000_000_000),
            ("1e3", 1000),
            ("1E", 1_000_000_000_000_000_000),
            ("1500m", 2),
        ] {
            assert_eq!(Amount::from(text).units(), Some(bytes), "{text}");
        }
        for invalid in ["", "-1", "Gi", "1 Gi", "1gi", "a", "1.2.3", "99999999999999999999999999999999Ei"] {
            assert_eq!(Amount::from(invalid).units(), None, "{invalid}");
        }
    }

    #[test]
    fn amounts_compare_by_value() {
        let compare = |one: &str, two: &str| Amount::from(one).compare(&Amount::from(two));
        assert_eq!(compare("1Gi", "1024Mi"), Some(Ordering::Equal));
        assert_eq!(compare("1G", "1Gi"), Some(Ordering::Less));
        assert_eq!(compare("50m", "0.05"), Some(Ordering::Equal));
        assert_eq!(compare("x", "1"), None);
    }

    #[test]
    fn fractions_of_a_byte_are_refused() {
        let bytes = |text: &str| ByteAmount::from(text).bytes();
        assert_eq!((bytes("100Mi"), bytes("100M"), bytes("5")), (Ok(100 << 20), Ok(100_000_000), Ok(5)));
        assert_eq!(bytes("0"), Ok(0), "a quota that allows nothing");
        assert!(bytes("100m").is_err_and(|error| error.contains("100Mi")));
        for wrong in ["100u", "5n", "0.1", "", "much", "99999999Ei"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn number_is_a_valid_amount() {
        let amounts: Vec<Amount> = serde_json::from_str(r#"[2, "2Gi"]"#).unwrap();
        assert_eq!(amounts, [Amount::from("2"), Amount::from("2Gi")]);
    }
}
