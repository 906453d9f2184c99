//! Parses and serializes JSON bodies, and defines the schemas of types from `hcube_core`.

use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::{Code, Problem};
use crate::syntax::{at_position, json_fault};
use crate::unicode;

/// Parses a request body.
///
/// # Errors
/// `invalid-json` if the body is not JSON, `invalid-argument` if it does not match the schema.
pub fn from_slice<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = &*unicode::to_utf8(body)?;
    match serde_json::from_slice(body) {
        Ok(read) => expect_object(body).map(|()| read),
        Err(error) => Err(explain::<T>(&error, body).unwrap_or_else(|| problem(&error))),
    }
}

/// The problem of a body that is not a `T`, with the name of the field. It is parsed again, because naming fields takes time.
fn explain<T: DeserializeOwned>(error: &serde_json::Error, body: &[u8]) -> Option<Problem> {
    // The first error in the text decides. But serde_json reports a missing field as a syntax error.
    if !error.is_data()
        && let Err(error) = serde_json::from_slice::<IgnoredAny>(body)
    {
        let (fault, line, column) = (json_fault(body, &error), error.line(), error.column());
        return Some(Problem::new(
            Code::InvalidJson,
            at_position(&fault, &format!("line {line} column {column}")),
        ));
    }
    if let Err(problem) = expect_object(body) {
        return Some(problem);
    }
    let error =
        serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(body)).err()?;
    let (field, reason) = (error.path().to_string(), error.inner().to_string());
    // These errors name the field already.
    let is_named = reason.contains(" field `");
    Some(Problem::invalid(if is_named || field == "." { reason } else { format!("{field}: {reason}") }))
}

/// Checks that the text is a JSON object. Derived deserializers would also accept an array of the fields.
///
/// # Errors
/// `invalid-argument`.
pub(crate) fn expect_object(json: &[u8]) -> Result<(), Problem> {
    if json.trim_ascii_start().starts_with(b"{") {
        Ok(())
    } else {
        Err(Problem::invalid("the body must be a JSON object"))
    }
}

/// Deserializes a nested struct from an object, but not from an array. For `deserialize_with`.
pub(crate) fn object<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    struct ObjectVisitor<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
            T::deserialize(MapAccessDeserializer::new(map))
        }
    }

    deserializer.deserialize_map(ObjectVisitor(PhantomData))
}

/// Parses an optional request body; an empty one results in the default value.
///
/// # Errors
/// See [`from_slice`].
pub fn from_slice_or_default<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, Problem> {
    if body.trim_ascii().is_empty() { Ok(T::default()) } else { from_slice(body) }
}

/// Serializes a body.
#[must_use]
pub fn to_vec<T: Serialize>(body: &T) -> Vec<u8> {
    serde_json::to_vec(body).expect("the types of this crate serialize without errors")
}

/// Converts a JSON error into the problem that the client receives.
pub(crate) fn problem(error: &serde_json::Error) -> Problem {
    let code = if error.is_data() { Code::InvalidArgument } else { Code::InvalidJson };
    Problem::new(code, error.to_string())
}

/// Schema of a `hcube_core::topic::Name`.
pub(crate) struct NameSchema;

impl JsonSchema for NameSchema {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Name".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "description": "1 to 255 characters from A-Z a-z 0-9 . _ -, but not . or ..",
            "pattern": "^[A-Za-z0-9._-]{1,255}$",
            "not": { "enum": [".", ".."] },
        })
    }
}

/// Schema of the 128-bit identifiers in `hcube_core`.
pub(crate) struct UuidSchema;

impl JsonSchema for UuidSchema {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Uuid".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "description": "128 bits as 32 hexadecimal digits; hyphens are allowed in requests.",
            "pattern": "^[0-9a-fA-F-]{32,}$",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::CreateTopic;

    #[test]
    fn malformed_and_invalid_bodies_have_different_codes() {
        let code = |text: &str| from_slice::<CreateTopic>(text.as_bytes()).unwrap_err().code;
        assert_eq!(code("{"), Code::InvalidJson);
        assert_eq!(code("{} x"), Code::InvalidJson);
        assert_eq!(code("{\"partitons\": 3}"), Code::InvalidArgument);
        assert_eq!(code("{\"partitions\": 0}"), Code::InvalidArgument);
        assert_eq!(code("[3]"), Code::InvalidArgument);
        assert_eq!(code(&"[".repeat(100_000)), Code::InvalidArgument);
        assert_eq!(code("{\"partitions\": 0"), Code::InvalidArgument);
        assert_eq!(code("{\"partitions\": 1"), Code::InvalidJson);
        assert_eq!(code("{\"retention\": [1, 2]}"), Code::InvalidArgument);
        assert_eq!(from_slice_or_default::<CreateTopic>(b" \n").unwrap(), CreateTopic::default());
    }

    #[test]
    fn problems_name_the_field() {
        let detail = |text: &str| from_slice::<CreateTopic>(text.as_bytes()).unwrap_err().detail;
        assert!(detail("{\"partitions\": null}").starts_with("partitions: "));
        assert!(detail("{\"retention\": {\"age_ms\": \"1d\"}}").starts_with("retention.age_ms: "));
        assert_eq!(detail("{\"partitons\": 3}").matches("partitons").count(), 1);
        assert!(!detail("\"text\"").contains("struct"));
    }

    #[test]
    fn bodies_may_begin_with_a_byte_order_mark() {
        let read: CreateTopic = from_slice("\u{feff}{\"partitions\": 3}".as_bytes()).unwrap();
        assert_eq!(u16::from(read.partitions), 3);
    }
}
