//! Types of the endpoint table.

use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::operation::{Operation, OperationId};
use crate::error::Code;

/// The port that serves an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// Port for publishers, subscribers and monitoring.
    Client,
    /// Administration port. Requests need the bearer token.
    Admin,
}

/// Location of a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterLocation {
    /// Path.
    Path,
    /// Query string.
    Query,
    /// HTTP header.
    Header,
}

/// Parameter of a request.
#[derive(Clone)]
pub struct Parameter {
    /// Name of the parameter.
    pub name: &'static str,
    /// Location of the parameter.
    pub location: ParameterLocation,
    /// Whether the parameter is required. Path parameters always are.
    pub required: bool,
    /// Description of the parameter.
    pub doc: &'static str,
    /// Schema of the value.
    pub schema: SchemaOf,
}

/// Body of a request.
#[derive(Clone)]
pub struct RequestContent {
    /// Supported media types with their schemas.
    pub content: Vec<(&'static str, SchemaOf)>,
    /// Whether the body may be empty.
    pub optional: bool,
}

/// Successful response.
#[derive(Clone)]
pub struct SuccessResponse {
    /// HTTP status.
    pub status: u16,
    /// Description of the response.
    pub doc: &'static str,
    /// Media types with their schemas; empty if the response has no body.
    pub content: Vec<(&'static str, SchemaOf)>,
    /// Names and descriptions of the headers.
    pub headers: Vec<(&'static str, &'static str)>,
}

/// An endpoint of this version.
pub type Route = Endpoint<OperationId>;

/// An endpoint, with this type of operation.
#[derive(Clone)]
pub struct Endpoint<O = Operation> {
    /// Operation of the endpoint.
    pub operation: O,
    /// Port that serves the endpoint.
    pub port: Port,
    /// HTTP method.
    pub method: Method,
    /// Path template from [`crate::paths`], with parameters in braces.
    pub path: &'static str,
    /// Group of endpoints in documentation and generated clients.
    pub tag: &'static str,
    /// Short description.
    pub summary: &'static str,
    /// Further description, in Markdown; usually empty.
    pub description: &'static str,
    /// Parameters in path, query and headers.
    pub parameters: Vec<Parameter>,
    /// Request body, if the endpoint has one.
    pub request: Option<RequestContent>,
    /// Successful responses.
    pub responses: Vec<SuccessResponse>,
    /// Problem codes in addition to those that all endpoints of the port share.
    pub problems: Vec<Code>,
}

/// Creates the schema of a type and registers referenced types in the generator.
pub type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// Returns the function that creates the schema of `T`.
pub(super) fn of<T: JsonSchema>() -> SchemaOf {
    |generator| generator.subschema_for::<T>()
}

impl<O: Copy + Into<OperationId>> Endpoint<O> {
    /// Returns all problem codes of the endpoint, sorted.
    #[must_use]
    pub fn codes(&self) -> Vec<Code> {
        let everywhere = [
            Code::NotFound,
            Code::MethodNotAllowed,
            Code::UnknownHost,
            Code::TlsRequired,
            Code::TooManyRequests,
            Code::Overloaded,
            Code::Internal,
        ];
        let authentication: &[Code] = match self.port {
            Port::Admin => &[Code::Unauthorized],
            Port::Client if self.operation.into().is_public() => &[],
            Port::Client => &[Code::Unauthorized, Code::Forbidden],
        };
        let changes_state = self.port == Port::Client && !self.method.is_safe();
        let browser: &[Code] = if changes_state { &[Code::CrossOrigin] } else { &[] };
        let further = everywhere.iter().chain(authentication).chain(browser);
        let mut codes: Vec<Code> = self.problems.iter().chain(further).copied().collect();
        codes.sort_unstable();
        codes.dedup();
        codes
    }
}
