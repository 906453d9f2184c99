//! Types of the endpoint table.

use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::error::Code;

/// The port that serves an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// Port for publishers, subscribers and monitoring.
    Client,
    /// Administration port. Requests need the bearer token.
    Admin,
}

/// Operation of an endpoint. The server has one handler for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// `GET /v1/topics`
    ListTopics,
    /// `PUT /v1/topics/{topic}`
    CreateTopic,
    /// `GET /v1/topics/{topic}`
    DescribeTopic,
    /// `PATCH /v1/topics/{topic}`
    AlterTopic,
    /// `GET /v1/topics/{topic}/size`
    MeasureTopic,
    /// `POST /v1/topics/{topic}/purge`
    PurgeTopic,
    /// `DELETE /v1/topics/{topic}`
    DeleteTopic,
    /// `POST /v1/topics/{topic}/messages`
    Publish,
    /// `GET /v1/publish`, see [`crate::stream`].
    PublishStream,
    /// `GET /v1/topics/{topic}/messages`, or a subscription, depending on `Accept`.
    Pull,
    /// `POST /v1/publishers`
    RegisterPublisher,
    /// `DELETE /v1/publishers/{publisher}`
    RemovePublisher,
    /// `GET /v1/topics/{topic}/groups`
    ListGroups,
    /// `PUT /v1/topics/{topic}/groups/{group}`
    PutGroup,
    /// `GET /v1/topics/{topic}/groups/{group}`
    DescribeGroup,
    /// `DELETE /v1/topics/{topic}/groups/{group}`
    DeleteGroup,
    /// `POST /v1/topics/{topic}/groups/{group}/pull`
    PullGroup,
    /// `POST /v1/topics/{topic}/groups/{group}/acks`
    AcknowledgeGroup,
    /// `GET /v1/topics/{topic}/groups/{group}/deliveries`
    ListDeliveries,
    /// `GET /v1/topics/{topic}/groups/{group}/dead`
    ListDead,
    /// `POST /v1/topics/{topic}/groups/{group}/dead/retry`
    RetryDead,
    /// `POST /v1/topics/{topic}/groups/{group}/dead/discard`
    DiscardDead,
    /// `POST /v1/topics/{topic}/groups/{group}/reset`
    ResetGroup,
    /// `GET /v1/kafka-groups`
    ListKafkaGroups,
    /// `GET /v1/topics/{topic}/kafka-groups/{group}`
    DescribeKafkaGroup,
    /// `POST /v1/topics/{topic}/kafka-groups/{group}/reset`
    ResetKafkaGroup,
    /// `DELETE /v1/topics/{topic}/kafka-groups/{group}`
    DeleteKafkaGroup,
    /// `GET /v1/kafka-commits`
    ListKafkaCommits,
    /// `POST /v1/topics/{topic}/kafka-commits`
    StoreKafkaCommits,
    /// `GET /v1/topics/{topic}/keys`
    ListKeys,
    /// `GET /v1/topics/{topic}/keys/{key}`
    GetKey,
    /// `DELETE /v1/topics/{topic}/keys/{key}`
    DeleteKey,
    /// `POST /v1/publish`
    PublishAtomically,
    /// `GET /v1/transactions`
    ListTransactions,
    /// `GET /v1/cluster`
    DescribeCluster,
    /// `GET /v1/cluster/route/{topic}`
    FindRoute,
    /// `GET /v1/cluster/disks`
    ListDisks,
    /// `GET /v1/cluster/load`
    MeasureLoad,
    /// `GET /v1/cluster/plan`
    PlanCluster,
    /// `GET /v1/access` on the client port
    CheckAccess,
    /// `POST /v1/oauth/token`
    ExchangeToken,
    /// `GET /healthz`
    Health,
    /// `GET /readyz`
    Ready,
    /// `GET /metrics`
    Metrics,
    /// `GET /openapi.json`
    OpenApi,
    /// `POST /v1/bootstrap`
    Bootstrap,
    /// `GET /v1/identity`
    Identity,
    /// `POST /v1/join`
    Join,
    /// `GET /v1/members`
    ListMembers,
    /// `POST /v1/members`
    AddMember,
    /// `POST /v1/members/{node_id}/drain`
    DrainMember,
    /// `POST /v1/members/{node_id}/cancel-drain`
    CancelDrain,
    /// `DELETE /v1/members/{node_id}`
    RemoveMember,
    /// `PATCH /v1/cluster`
    AlterCluster,
    /// `POST /v1/unsafe-recover`
    UnsafeRecover,
    /// `PUT /v1/topics/{topic}/read-replicas`
    SetReadReplicas,
    /// `GET /v1/balancing`
    DescribeBalancing,
    /// `PUT /v1/balancing`
    SetBalancing,
    /// `GET /v1/access` on the administration port
    ListAccess,
    /// `PUT /v1/access`
    SetAccessPolicy,
    /// `PUT /v1/access/tokens/{token}`
    PutToken,
    /// `DELETE /v1/access/tokens/{token}`
    RemoveToken,
    /// `POST /v1/access/block`
    Block,
    /// `POST /v1/access/unblock`
    Unblock,
    /// `GET /v1/peer/connections`
    ListConnections,
    /// `GET /v1/peer/settings`
    DescribeSettings,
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

/// An endpoint.
#[derive(Clone)]
pub struct Endpoint {
    /// Operation of the endpoint.
    pub operation: Operation,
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

impl Operation {
    /// Whether clients need no token: probes, metrics and the OpenAPI document.
    #[must_use]
    pub fn is_public(self) -> bool {
        matches!(self, Self::Health | Self::Ready | Self::Metrics | Self::OpenApi)
    }
}

impl Endpoint {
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
            Port::Client if self.operation.is_public() => &[],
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
