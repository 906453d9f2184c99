//! JSON encoding of bytes and of message headers.
//!
//! JSON has no type for bytes. UTF-8 is written as a string, anything else as base64 in a separate field.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use hcube_core::limits;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Encodes with padding; decodes with or without.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns a string if the bytes are UTF-8, else base64. Large text is base64 as well if that is shorter than its escapes.
pub(crate) fn split(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= limits::MESSAGE_BYTES_DEFAULT || escape_bytes(bytes) <= text.len() / 3 => {
            (Some(text), None)
        }
        _ => (None, Some(BASE64.encode(bytes))),
    }
}

/// The bytes that JSON adds to a text.
fn escape_bytes(text: &[u8]) -> usize {
    let added = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    text.iter().map(added).sum()
}

/// Decodes base64. White space is ignored, because many programs wrap the lines. The error message contains the name of the
/// field.
pub(crate) fn from_base64(text: &str, field: &str) -> Result<Bytes, String> {
    let decoded = if text.bytes().any(|byte| byte.is_ascii_whitespace()) {
        BASE64.decode(text.split_ascii_whitespace().collect::<String>())
    } else {
        BASE64.decode(text)
    };
    decoded.map(Bytes::from).map_err(|error| format!("{field} is not base64: {error}"))
}

/// Headers of a message, in order. Names may repeat.
///
/// The JSON form is an object. A value is a string, or `{"base64": "…"}` if it is not UTF-8. A repeated name
/// has an array of such values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Headers(pub Vec<(String, Bytes)>);

/// One header value as JSON.
fn to_json(bytes: &[u8]) -> Value {
    match split(bytes) {
        (Some(text), _) => text.into(),
        (None, base64) => serde_json::json!({ "base64": base64 }),
    }
}

/// Parses the values of one name. Derived structs would also accept arrays in place of objects.
fn from_json(name: &str, json: &Value) -> Result<Vec<Bytes>, String> {
    let one = |json: &Value| match json {
        Value::String(text) => Ok(Bytes::from(text.clone())),
        Value::Object(object) => match object.get("base64") {
            Some(Value::String(text)) if object.len() == 1 => from_base64(text, &format!("header {name:?}")),
            _ => Err(format!("header {name:?}: an object must have the single member base64")),
        },
        _ => Err(format!("header {name:?} must be a string, {{\"base64\": \"...\"}} or an array of those")),
    };
    match json {
        Value::Array(values) => values.iter().map(one).collect(),
        value => Ok(vec![one(value)?]),
    }
}

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_headers(&self.0, serializer)
    }
}

/// Serializes borrowed headers in the same form as [`Headers`].
pub(crate) fn serialize_headers<S: Serializer>(
    headers: &[(String, Bytes)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut grouped: Vec<(&str, Vec<Value>)> = Vec::new();
    let mut indexes: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, value) in headers {
        let at = *indexes.entry(name).or_insert(grouped.len());
        if at == grouped.len() {
            grouped.push((name, Vec::new()));
        }
        grouped[at].1.push(to_json(value));
    }
    let mut map = serializer.serialize_map(Some(grouped.len()))?;
    for (name, values) in &grouped {
        match &values[..] {
            [only] => map.serialize_entry(name, only)?,
            several => map.serialize_entry(name, several)?,
        }
    }
    map.end()
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of header names and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers, A::Error> {
        use serde::de::Error as _;
        let mut headers = Vec::new();
        let mut name_bytes = 0;
        while let Some((name, json)) = map.next_entry::<String, Value>()? {
            let values = from_json(&name, &json).map_err(A::Error::custom)?;
            // Each value gets a copy of the name.
            name_bytes += name.len() * values.len();
            if name_bytes > limits::MESSAGE_BYTES_MAX || headers.len() + values.len() > limits::HEADERS_MAX {
                return Err(A::Error::custom(format!(
                    "a message has at most {} headers and {} bytes",
                    limits::HEADERS_MAX,
                    limits::MESSAGE_BYTES_MAX
                )));
            }
            headers.extend(values.into_iter().map(|value| (name.clone(), value)));
        }
        Ok(Headers(headers))
    }
}

impl JsonSchema for Headers {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Headers".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let one = serde_json::json!([{ "type": "string" }, generator.subschema_for::<HeaderBytesSchema>()]);
        json_schema!({
            "type": "object",
            "description": "Header names and values. A value is a string, {\"base64\": …} if it is not UTF-8, \
                            or an array of those if the name is repeated.",
            "additionalProperties": {
                "anyOf": [one[0], one[1], { "type": "array", "items": { "anyOf": one } }],
            },
        })
    }
}

/// Schema of a header value that is not UTF-8. Generated clients name a class after it.
struct HeaderBytesSchema;

impl JsonSchema for HeaderBytesSchema {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "HeaderBytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "properties": { "base64": { "type": "string", "contentEncoding": "base64" } },
            "required": ["base64"],
            "additionalProperties": false,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn headers_round_trip_with_repeated_names_grouped(
            headers in prop::collection::vec(("[a-c]", prop::collection::vec(any::<u8>(), 0..6)), 0..8)
        ) {
            let headers = Headers(headers.into_iter().map(|(name, value)| (name, value.into())).collect());
            let text = serde_json::to_string(&headers).unwrap();
            let read: Headers = serde_json::from_str(&text).unwrap();
            for name in ["a", "b", "c"] {
                let values = |headers: &Headers| -> Vec<Bytes> {
                    headers.0.iter().filter(|(n, _)| n == name).map(|(_, value)| value.clone()).collect()
                };
                prop_assert_eq!(values(&read), values(&headers));
            }
            // Once grouped, the order is stable.
            prop_assert_eq!(serde_json::to_string(&read).unwrap(), text);
        }
    }

    #[test]
    fn json_has_the_documented_form() {
        let headers: Headers = serde_json::from_str(r#"{"a":"1","b":{"base64":"/w"},"a":["2"]}"#).unwrap();
        assert_eq!(headers.0.len(), 3);
        assert_eq!(serde_json::to_string(&headers).unwrap(), r#"{"a":["1","2"],"b":{"base64":"/w=="}}"#);
        for wrong in [
            r#"{"a":1}"#,
            r#"{"a":{"base64":"?"}}"#,
            r#"{"a":{"base65":""}}"#,
            "[]",
            r#"{"a":[["eA=="]]}"#,
            r#"{"a":null}"#,
        ] {
            assert!(serde_json::from_str::<Headers>(wrong).is_err(), "{wrong}");
        }
    }
}
