//! Generates the reference of the HTTP API from its OpenAPI document.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hcube_api::error::Code;
use hcube_api::openapi::{Port, Route, document, routes};
use serde_json::Value;

const CLIENT: &str = "\
# Endpoints

The [HTTP API](../http-api.md) in detail. This page is generated from [openapi.json](../openapi.json), from which other
tools generate clients. Every peer serves all endpoints, at its client port.
";

const ADMINISTRATION: &str = "\
# Administration API

For tools that set up hypercubes or change their members, such as `hcube server`, `hcube cluster` and the operator. Every peer
serves these endpoints at its administration port, 8200 by default, to requests with the administration token. [Servers by
HTTP](../servers-http.md) has examples. This page is generated.
";

const TYPES: &str = "\
# Types

The JSON objects in requests and responses of the [endpoints](http.md) and of the [administration API](admin.md). This page is
generated.
";

/// The page with all endpoints of a port.
pub fn endpoints_page(port: Port) -> String {
    let document = document(port);
    let endpoints: Vec<_> = routes().into_iter().filter(|endpoint| endpoint.port == port).collect();
    let has = |endpoint: &Route, code: &Code| endpoint.codes().contains(code);
    let versioned = endpoints.iter().filter(|endpoint| endpoint.path.starts_with("/v1/"));
    let is_common = |code: &&Code| versioned.clone().all(|endpoint| has(endpoint, code));
    let common: Vec<Code> = Code::ALL.iter().filter(is_common).copied().collect();
    let mut page = match port {
        Port::Client => CLIENT.to_owned(),
        Port::Admin => ADMINISTRATION.to_owned(),
    };
    push(&mut page, format_args!("\nAll of them can respond with these errors: {}.\n", links(&common)));
    let mut tag = "";
    for endpoint in &endpoints {
        if endpoint.tag != tag {
            tag = endpoint.tag;
            push(&mut page, format_args!("\n## {}\n", capitalized(tag)));
        }
        let method = endpoint.method.as_str();
        let operation = &document["paths"][endpoint.path][method.to_lowercase()];
        push(&mut page, format_args!("\n### {}\n`{method} {}`\n", endpoint.summary, endpoint.path));
        if !endpoint.description.is_empty() {
            push(&mut page, format_args!("\n{}\n", endpoint.description));
        }
        page.push('\n');
        for parameter in array(&operation["parameters"]) {
            let required = if parameter["required"] == true { "" } else { ", optional" };
            let (name, location) = (text(&parameter["name"]), text(&parameter["in"]));
            push(&mut page, format_args!("- `{name}` ({location}{required}): {}\n", line(parameter)));
        }
        write_content(&mut page, "Body", &operation["requestBody"]["content"]);
        for (status, response) in
            object(&operation["responses"]).filter(|(status, _)| status.starts_with('2'))
        {
            push(&mut page, format_args!("- **{status}**: {}\n", line(response)));
            write_content(&mut page, "Response", &response["content"]);
        }
        let codes: Vec<Code> = endpoint.codes().into_iter().filter(|code| !common.contains(code)).collect();
        if !codes.is_empty() {
            push(&mut page, format_args!("- *Errors*: {}\n", links(&codes)));
        }
    }
    page
}

/// The page with the types in requests and responses of both ports.
pub fn types_page() -> String {
    let documents = [Port::Client, Port::Admin].map(document);
    let schemas = documents.iter().flat_map(|document| object(&document["components"]["schemas"]));
    let schemas: BTreeMap<_, _> = schemas.filter(|(name, _)| *name != "Code").collect();
    let mut page = TYPES.to_owned();
    for (name, schema) in schemas {
        push(&mut page, format_args!("\n## {name}\n"));
        write_schema(&mut page, schema);
    }
    page
}

fn links(codes: &[Code]) -> String {
    codes.iter().map(|code| format!("[`{code}`](errors.md#{code})")).collect::<Vec<_>>().join(", ")
}

fn push(page: &mut String, text: std::fmt::Arguments<'_>) {
    page.write_fmt(text).expect("writing to a string cannot fail");
}

fn capitalized(text: &str) -> String {
    let (first, rest) = text.split_at(text.len().min(1));
    first.to_uppercase() + rest
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn array(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn object(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The description in one line.
fn line(value: &Value) -> String {
    text(&value["description"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn write_content(page: &mut String, label: &str, content: &Value) {
    for (media, content) in object(content) {
        push(page, format_args!("- {label} `{media}`: {}\n", type_of(&content["schema"])));
    }
}

/// The type in words, with a link if it has a section of its own.
fn type_of(schema: &Value) -> String {
    if let Some(name) = text(&schema["$ref"]).rsplit('/').next().filter(|name| !name.is_empty()) {
        let link = if name == "Code" { "errors.md" } else { &format!("types.md#{}", name.to_lowercase()) };
        return format!("[{name}]({link})");
    }
    let alternatives: Vec<String> =
        ["anyOf", "oneOf", "allOf"].iter().flat_map(|kind| array(&schema[*kind])).map(type_of).collect();
    if !alternatives.is_empty() {
        return alternatives.join(" or ");
    }
    if !schema["const"].is_null() {
        return format!("`{}`", schema["const"]);
    }
    if let Some(values) = schema["enum"].as_array() {
        return values.iter().map(|value| format!("`{value}`")).collect::<Vec<_>>().join(" or ");
    }
    let names = match &schema["type"] {
        Value::Array(names) => names.iter().map(text).collect(),
        name => vec![text(name)],
    };
    let name = |name: &str| match name {
        "array" => format!("list of {}", type_of(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("object with values of type {}", type_of(&schema["additionalProperties"]))
        }
        "string" if schema["format"] == "binary" => "bytes".to_owned(),
        "" => "any value".to_owned(),
        other => other.to_owned(),
    };
    names.into_iter().map(name).collect::<Vec<_>>().join(" or ")
}

fn write_schema(page: &mut String, schema: &Value) {
    let description = text(&schema["description"]);
    if !description.is_empty() {
        push(page, format_args!("{description}\n"));
    }
    let required: Vec<&str> = array(&schema["required"]).map(text).collect();
    let mut properties = object(&schema["properties"]).peekable();
    page.push('\n');
    if properties.peek().is_none() {
        let constants = array(&schema["oneOf"]).filter(|one| one["const"].is_string());
        let constants: Vec<String> =
            constants.map(|one| format!("- `{}`: {}\n", text(&one["const"]), line(one))).collect();
        let other = || format!("Type: {}\n", type_of(schema));
        return page.push_str(&if constants.is_empty() { other() } else { constants.concat() });
    }
    for (name, property) in properties {
        let optional = if required.contains(&name.as_str()) { "" } else { ", optional" };
        push(page, format_args!("- `{name}` ({}{optional}): {}\n", type_of(property), line(property)));
    }
}
