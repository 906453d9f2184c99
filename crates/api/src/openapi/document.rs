//! Generates the OpenAPI 3.1 documents from the table of endpoints.

use std::collections::BTreeMap;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::endpoint::{Parameter, ParameterLocation, Port, Route, SchemaOf};
use super::operation::OperationId;
use super::table::routes;
use crate::error::{self, Code, Problem};

/// Returns the OpenAPI document of a port. It is the same for all peers of a version.
#[must_use]
pub fn document(port: Port) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    generator.subschema_for::<Problem>();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for endpoint in routes().iter().filter(|endpoint| endpoint.port == port) {
        let operation = operation(endpoint, &mut generator);
        let method = endpoint.method.as_str().to_ascii_lowercase();
        paths.entry(endpoint.path).or_default().insert(method, operation);
    }
    let mut components = json!({
        "schemas": generator.take_definitions(true),
    });
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": title(port),
            "description": description(port),
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
    });
    components["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    document["security"] = match port {
        // Peers without TLS do not authenticate their clients.
        Port::Client => json!([{ "token": [] }, {}]),
        Port::Admin => json!([{ "token": [] }]),
    };
    document["components"] = components;
    document
}

fn title(port: Port) -> &'static str {
    match port {
        Port::Client => "hcube",
        Port::Admin => "hcube administration",
    }
}

fn description(port: Port) -> &'static str {
    match port {
        Port::Client => {
            "Publishes and reads messages, and manages topics, publishers and consumer groups. Every peer serves every \
             request: it forwards the request to the leader if necessary. All error responses are problem documents \
             (RFC 9457); `code` is the machine-readable cause."
        }
        Port::Admin => {
            "Creates a hypercube, changes its members and recovers it after data loss. Every request needs the bearer \
             token of the peer."
        }
    }
}

fn operation(endpoint: &Route, generator: &mut SchemaGenerator) -> Value {
    let mut operation = json!({
        "operationId": operation_id(endpoint.operation),
        "tags": [endpoint.tag],
        "summary": endpoint.summary,
        "responses": responses(endpoint, generator),
    });
    if !endpoint.description.is_empty() {
        operation["description"] = endpoint.description.into();
    }
    if !endpoint.parameters.is_empty() {
        operation["parameters"] = endpoint.parameters.iter().map(|one| parameter(one, generator)).collect();
    }
    if let Some(request) = &endpoint.request {
        operation["requestBody"] =
            json!({ "content": content(&request.content, generator), "required": !request.optional });
    }
    operation
}

/// Converts `CreateTopic` to `createTopic`, the usual style for generated clients.
fn operation_id(operation: OperationId) -> String {
    let name = format!("{operation:?}");
    name[..1].to_ascii_lowercase() + &name[1..]
}

fn parameter(parameter: &Parameter, generator: &mut SchemaGenerator) -> Value {
    let location = match parameter.location {
        ParameterLocation::Path => "path",
        ParameterLocation::Query => "query",
        ParameterLocation::Header => "header",
    };
    json!({
        "name": parameter.name,
        "in": location,
        "required": parameter.required,
        "description": parameter.doc,
        "schema": (parameter.schema)(generator),
    })
}

fn content(content: &[(&'static str, SchemaOf)], generator: &mut SchemaGenerator) -> Value {
    let entry = |(media_type, schema): &(&str, SchemaOf)| {
        ((*media_type).to_owned(), json!({ "schema": schema(generator) }))
    };
    Value::Object(content.iter().map(entry).collect())
}

/// Returns the successful responses and one response per HTTP status of the problems.
fn responses(endpoint: &Route, generator: &mut SchemaGenerator) -> Value {
    let mut responses = Map::new();
    for reply in &endpoint.responses {
        let mut response = json!({ "description": reply.doc });
        if !reply.content.is_empty() {
            response["content"] = content(&reply.content, generator);
        }
        if !reply.headers.is_empty() {
            let header = |(name, doc): &(&str, &str)| {
                ((*name).to_owned(), json!({ "description": doc, "schema": { "type": "string" } }))
            };
            response["headers"] = Value::Object(reply.headers.iter().map(header).collect());
        }
        responses.insert(reply.status.to_string(), response);
    }
    let mut by_status: BTreeMap<u16, Vec<Code>> = BTreeMap::new();
    for code in endpoint.codes() {
        by_status.entry(code.status().as_u16()).or_default().push(code);
    }
    for (status, codes) in by_status {
        responses.insert(status.to_string(), problem_response(&codes));
    }
    Value::Object(responses)
}

/// The schema is the same everywhere. A schema with only these codes would become a class of its own in generated clients.
fn problem_response(codes: &[Code]) -> Value {
    let lines: Vec<String> = codes.iter().map(|code| format!("`{code}`: {}", code.doc())).collect();
    json!({
        "description": lines.join("\n\n"),
        "content": { error::MEDIA_TYPE: { "schema": { "$ref": "#/components/schemas/Problem" } } },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::query::unknown_parameter;

    fn references(value: &Value, found: &mut Vec<String>) {
        match value {
            Value::Object(members) => {
                for (name, member) in members {
                    match member {
                        Value::String(target) if name == "$ref" => found.push(target.clone()),
                        other => references(other, found),
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| references(item, found)),
            _ => {}
        }
    }

    #[test]
    fn all_references_resolve() {
        for port in [Port::Client, Port::Admin] {
            let document = document(port);
            let mut found = Vec::new();
            references(&document, &mut found);
            assert!(!found.is_empty());
            for target in found {
                let pointer = target.strip_prefix('#').unwrap();
                assert!(document.pointer(pointer).is_some(), "{target}");
            }
        }
    }

    #[test]
    fn all_codes_are_documented_and_used_by_an_endpoint() {
        let used: BTreeSet<Code> = routes().iter().flat_map(Route::codes).collect();
        assert_eq!(used, Code::ALL.iter().copied().collect());
        let document = document(Port::Client);
        let schema = document.pointer("/components/schemas/Code/enum").unwrap();
        assert_eq!(schema.as_array().unwrap().len(), Code::ALL.len());
    }

    #[test]
    fn operations_are_unique_and_path_parameters_declared() {
        let mut operations = BTreeSet::new();
        for endpoint in routes() {
            assert!(operations.insert(endpoint.operation), "duplicate operation {:?}", endpoint.operation);
            assert!(!endpoint.responses.is_empty());
            let declared: String = endpoint
                .parameters
                .iter()
                .filter(|parameter| parameter.location == ParameterLocation::Path)
                .map(|parameter| format!("{{{}}}", parameter.name))
                .collect();
            let in_path: String =
                endpoint.path.split('/').filter(|segment| segment.starts_with('{')).collect();
            assert_eq!(declared, in_path, "{}", endpoint.path);
            let path = |parameter: &&Parameter| parameter.location == ParameterLocation::Path;
            assert!(endpoint.parameters.iter().filter(path).all(|parameter| parameter.required));
        }
    }

    #[test]
    fn all_documented_parameters_of_a_pull_exist() {
        let pull = routes().into_iter().find(|endpoint| endpoint.operation == OperationId::Pull).unwrap();
        for parameter in
            pull.parameters.iter().filter(|parameter| parameter.location == ParameterLocation::Query)
        {
            let refused = crate::messages::PullQuery::parse(&format!("{}=%00", parameter.name)).unwrap_err();
            assert_ne!(refused, unknown_parameter(parameter.name));
        }
    }

    fn schemas<'a>(value: &'a Value, found: &mut Vec<&'a Value>) {
        match value {
            Value::Object(members) => {
                found.extend(members.get("schema"));
                members.values().for_each(|member| schemas(member, found));
            }
            Value::Array(items) => items.iter().for_each(|item| schemas(item, found)),
            _ => {}
        }
    }

    /// Both openapi-python-client and openapi-generator refuse documents with the schema `true`.
    #[test]
    fn generators_of_clients_support_all_schemas_and_can_publish() {
        for port in [Port::Client, Port::Admin] {
            let document = document(port);
            let mut found = Vec::new();
            schemas(&document, &mut found);
            assert!(!found.is_empty() && found.iter().all(|schema| schema.is_object()));
        }
        let publish = &document(Port::Client)["paths"][crate::paths::MESSAGES]["post"];
        assert!(publish["requestBody"]["content"][crate::media::OCTET_STREAM].is_object(), "{publish}");
    }

    /// `HCUBE_BLESS=1 tests/run --stage unit -- openapi` writes the file.
    #[test]
    fn the_committed_document_is_current() {
        let path = "../../docs/openapi.json";
        let current = format!("{:#}\n", document(Port::Client));
        if std::env::var_os("HCUBE_BLESS").is_some() {
            std::fs::write(path, &current).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|committed| committed == current);
        assert!(
            is_current,
            "docs/openapi.json differs; to update it: HCUBE_BLESS=1 tests/run --stage unit -- openapi"
        );
    }

    #[test]
    fn documents_are_deterministic_and_only_administration_always_requires_a_token() {
        assert_eq!(document(Port::Client).to_string(), document(Port::Client).to_string());
        assert_eq!(document(Port::Client)["security"], json!([{ "token": [] }, {}]));
        assert_eq!(document(Port::Admin)["security"], json!([{ "token": [] }]));
    }

    #[test]
    fn descriptions_contain_no_rust_syntax() {
        for port in [Port::Client, Port::Admin] {
            let text = document(port).to_string();
            for rust in ["[`", "::", "Some("] {
                assert!(!text.contains(rust), "the document contains {rust:?}");
            }
        }
    }

    #[test]
    fn all_documented_parameters_of_a_plan_exist() {
        let mut endpoints = routes().into_iter();
        let plan = endpoints.find(|endpoint| endpoint.operation == OperationId::PlanCluster).unwrap();
        for parameter in &plan.parameters {
            let refused = crate::cluster::PlanQuery::parse(&format!("{}=x", parameter.name)).unwrap_err();
            assert_ne!(refused, unknown_parameter(parameter.name));
        }
    }

    #[test]
    fn request_schemas_reject_additional_properties() {
        let client =
            ["CreateTopic", "PatchTopic", "IncomingMessage", "RegisterPublisher", "PutGroup", "PullGroup"];
        let admin = ["Bootstrap", "AddMember", "ClusterRef", "PatchCluster", "SetReadReplicas"];
        let access = ["PolicyDefinition", "TokenDefinition", "TokenRights", "BlockTarget"];
        for (port, names) in
            [(Port::Client, &client[..]), (Port::Admin, &admin[..]), (Port::Admin, &access[..])]
        {
            let document = document(port);
            for name in names {
                let pointer = format!("/components/schemas/{name}/additionalProperties");
                assert_eq!(document.pointer(&pointer), Some(&Value::Bool(false)), "{name}");
            }
        }
    }
}
