//! Takes the key of a message from its value: from a field, or from the text before a delimiter.

use std::collections::BTreeMap;

use anyhow::bail;
use bytes::Bytes;
use hcube_api::messages::ParsedMessage;
use hcube_api::syntax::json_fault;
use serde_json::value::RawValue;

use crate::args::PublishArgs;

/// Names that a message lists.
const NAMES_MAX: usize = 12;

/// The fields of an object. Numbers stay as they were written.
type Object<'j> = BTreeMap<String, &'j RawValue>;

/// Sets the keys of messages.
#[derive(Debug)]
pub struct KeyFinder {
    source: Option<KeySource>,
    /// The key of messages that have no other one.
    default: Option<String>,
    /// Whether the only notice was returned, or there will be none.
    is_quiet: bool,
}

#[derive(Debug)]
enum KeySource {
    Field(String),
    Delimiter(Bytes),
}

impl KeyFinder {
    pub fn new(args: &PublishArgs) -> Self {
        let field = args.key_field.clone().map(KeySource::Field);
        let source = field.or_else(|| args.key_delimiter.clone().map(KeySource::Delimiter));
        Self { source, default: args.key.clone(), is_quiet: false }
    }

    /// Sets the key. Returns a notice for the first message that users would expect otherwise.
    pub fn apply(&mut self, message: &mut ParsedMessage) -> anyhow::Result<Option<String>> {
        let (line, record) = (message.line, &mut message.record);
        let has_default = self.default.is_some();
        let lacks = match &self.source {
            None => None,
            Some(KeySource::Delimiter(delimiter)) => {
                match record.value.windows(delimiter.len()).position(|window| window == &delimiter[..]) {
                    Some(at) => {
                        record.key = (at > 0).then(|| record.value.slice(..at));
                        record.value = record.value.slice(at + delimiter.len()..);
                        (at == 0).then(|| "has nothing before the delimiter".to_owned())
                    }
                    None => Some(format!("has no {:?}", String::from_utf8_lossy(delimiter))),
                }
            }
            Some(KeySource::Field(name)) => match field(&record.value, name, has_default) {
                Ok(Some(key)) if key.is_empty() => Some(format!("has nothing in {name:?}")),
                Ok(Some(key)) => {
                    record.key = Some(key);
                    None
                }
                Ok(None) => Some(format!("has null in {name:?}")),
                Err(error) => return Err(error.context(format!("line {line}"))),
            },
        };
        record.key = record.key.take().or_else(|| self.default.clone().map(Bytes::from));
        if self.is_quiet {
            return Ok(None);
        }
        let notice = match (&self.source, &self.default) {
            (None, Some(key)) => {
                self.is_quiet = true;
                matches!(field(&record.value, key, false), Ok(Some(_))).then(|| {
                    format!("all messages get the same key {key:?}; to take each key from that field, use --key-field")
                })
            }
            _ => lacks.filter(|_| record.key.is_none()).map(|lacks| {
                format!("line {line} {lacks}; such messages have no key, unless --key gives them one")
            }),
        };
        self.is_quiet |= notice.is_some();
        Ok(notice)
    }
}

/// The text of a field. `None` if it is null, or if it is missing and `may_lack` is set.
fn field(value: &[u8], name: &str, may_lack: bool) -> anyhow::Result<Option<Bytes>> {
    let object: Object<'_> = match serde_json::from_slice(value) {
        Ok(object) => object,
        Err(error) if error.is_data() => bail!(
            "the value is no JSON object, so it has no field {name:?}; select the kind of the input with --format, or use \
             --key-delimiter for lines"
        ),
        Err(error) => {
            bail!("the value has no field {name:?}, because it is not JSON: {}", json_fault(value, &error))
        }
    };
    match find(&object, name).map(RawValue::get) {
        None if may_lack => Ok(None),
        None => bail!(
            "there is no field {name:?}, only {}; correct --key-field, or add --key for messages without this field",
            names(object.keys())
        ),
        Some("null") => Ok(None),
        Some(json) if json.starts_with(['{', '[']) => {
            bail!("the field {name:?} is an object or an array; select a text or a number, such as {name}.id")
        }
        Some(json) if json.starts_with('"') => Ok(Some(serde_json::from_str::<String>(json)?.into())),
        Some(json) => Ok(Some(json.to_owned().into())),
    }
}

/// Finds a field by its name. Otherwise, dots lead into inner objects, and a first dot is allowed as in jq.
fn find<'j>(object: &Object<'j>, name: &str) -> Option<&'j RawValue> {
    let inner = |at: usize| match object.get(&name[..at]) {
        Some(inner) => find(&serde_json::from_str(inner.get()).ok()?, &name[at + 1..]),
        None if at == 0 => find(object, &name[1..]),
        None => None,
    };
    object.get(name).copied().or_else(|| name.match_indices('.').find_map(|(at, _)| inner(at)))
}

/// Lists the first names of columns or fields.
pub fn names<'n>(names: impl ExactSizeIterator<Item = &'n String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let shown = names.take(NAMES_MAX).map(|name| format!("{:?}", name.chars().take(40).collect::<String>()));
    match (shown.collect::<Vec<_>>().join(", "), more) {
        (shown, _) if shown.is_empty() => "an empty object".to_owned(),
        (shown, 0) => shown,
        (shown, more) => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_the_text_of_their_field() {
        let value = r#"{"id": 9007199254740993, "price": 1.10, "name": "K\u00f6ln", "empty": "", "none": null,
            "a.b": "flat", "a": {"b": "inner", "c": {"d": true}}}"#;
        for (name, key) in [
            ("id", Some("9007199254740993")),
            (".price", Some("1.10")),
            ("name", Some("Köln")),
            ("empty", Some("")),
            ("none", None),
            ("a.b", Some("flat")),
            ("a.c.d", Some("true")),
        ] {
            assert_eq!(field(value.as_bytes(), name, false).unwrap(), key.map(Bytes::from), "{name}");
        }
        for wrong in ["a", "ID", "id.x", ""] {
            assert!(field(value.as_bytes(), wrong, false).is_err(), "{wrong}");
        }
        assert_eq!(field(value.as_bytes(), "ID", true).unwrap(), None);
        assert!(field(b"[1]", "id", true).is_err() && field(b"text", "id", true).is_err());
    }
}
