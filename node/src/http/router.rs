//! The axum routers of both ports, with a route for every path in the table of [`routes`].
//!
//! A route finds the operation of a request. If there is none, it passes the problem to the port's handler, which checks host
//! and token first. Without the token, a client cannot find out which paths exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{Extension, RawPathParams, Request};
use axum::routing::any;
use hcube_api::openapi::{OperationId, Port, routes};
use hcube_api::{Code, Problem};
use hcube_core::ids::NodeId;
use hcube_core::topic::alias_of;
use http::Method;

use super::body::Response;
use super::context::{CloseConnection, ConnectionContext, MatchedEndpoint};
use super::error::ServeError;
use super::response;
use super::{AppState, admin, client_api, origin};

/// The client port.
pub(crate) fn client(app: Arc<AppState>) -> Router {
    let allowed = app.service.config.allowed_origins.clone();
    let router = router(Port::Client, move |connection, endpoint, request| {
        let app = Arc::clone(&app);
        async move { client_api::serve(&app, &connection, endpoint, request).await }
    });
    if allowed.is_empty() { router } else { router.layer(origin::cors(&allowed)) }
}

/// The administration port.
pub(crate) fn admin(app: Arc<AppState>) -> Router {
    router(Port::Admin, move |connection, endpoint, request| {
        let app = Arc::clone(&app);
        async move { admin::serve(&app, &connection, endpoint, request).await }
    })
}

/// The operations of one path, by method.
type PathOperations = Vec<(Method, OperationId)>;
type PathParameters = Result<RawPathParams, RawPathParamsRejection>;

fn router<H, F>(port: Port, handler: H) -> Router
where
    H: Fn(ConnectionContext, Result<MatchedEndpoint, Problem>, Request) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<Response, ServeError>> + Send,
{
    let mut paths = BTreeMap::<&str, PathOperations>::new();
    for endpoint in routes().into_iter().filter(|endpoint| endpoint.port == port) {
        paths.entry(endpoint.path).or_default().push((endpoint.method, endpoint.operation));
    }
    let mut router = Router::new();
    for (path, operations) in paths {
        let (handler, operations) = (handler.clone(), Arc::new(operations));
        let serve = move |Extension(connection), parameters: PathParameters, request: Request| async move {
            let endpoint = match_endpoint(&operations, request.method(), parameters);
            into_axum(handler(connection, endpoint, request).await)
        };
        router = router.route(path, any(serve));
    }
    router.fallback(move |Extension(connection), request: Request| async move {
        let path: String = request.uri().path().chars().take(100).collect();
        let problem = Problem::new(Code::NotFound, format!("no endpoint has the path {path:?}"));
        into_axum(handler(connection, Err(problem), request).await)
    })
}

/// Selects the operation by the method, and parses the parameters in the path.
fn match_endpoint(
    operations: &PathOperations,
    method: &Method,
    parameters: PathParameters,
) -> Result<MatchedEndpoint, Problem> {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    let Some((_, operation)) = operations.iter().find(|(supported, _)| supported == method) else {
        return Err(method_not_allowed(operations));
    };
    let mut endpoint = MatchedEndpoint { operation: *operation, names: Vec::new(), node: None };
    let parameters = parameters
        .map_err(|_not_utf8| Problem::new(Code::InvalidName, "a name in the path is not valid UTF-8"))?;
    // The name of such a group is any text.
    let is_kafka_group = matches!(
        operation,
        OperationId::DescribeKafkaGroup | OperationId::ResetKafkaGroup | OperationId::DeleteKafkaGroup
    );
    for (parameter, value) in &parameters {
        if parameter == "node_id" {
            // `parse` would also accept a sign.
            let digits = Some(value).filter(|value| value.bytes().all(|byte| byte.is_ascii_digit()));
            let number = digits.and_then(|digits| digits.parse().ok());
            let invalid = || Problem::invalid("the node ID in the path is not a number");
            endpoint.node = Some(NodeId(number.ok_or_else(invalid)?));
        } else if parameter == "group" && is_kafka_group {
            endpoint.names.push(alias_of(value));
        } else if parameter != "key" {
            // A key is any text. Its handler decodes it.
            endpoint.names.push(value.parse()?);
        }
    }
    Ok(endpoint)
}

fn method_not_allowed(operations: &PathOperations) -> Problem {
    let mut allowed = Vec::new();
    for (method, _) in operations {
        allowed.push(method.as_str());
        if method == Method::GET {
            allowed.push("HEAD");
        }
    }
    let allowed = allowed.join(", ");
    Problem::new(Code::MethodNotAllowed, format!("this path supports {allowed}")).with("allow", allowed)
}

fn into_axum(result: Result<Response, ServeError>) -> axum::response::Response {
    match result {
        Ok(response) => response.map(axum::body::Body::new),
        Err(ServeError::Problem(problem)) => response::problem(&problem).map(axum::body::Body::new),
        Err(ServeError::Disconnect) => {
            let mut response = axum::response::Response::default();
            response.extensions_mut().insert(CloseConnection);
            response
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use hcube_api::paths;
    use hcube_core::ids::ClusterId;
    use hcube_core::topic::Name;
    use hyper::service::Service as _;
    use hyper_util::service::TowerToHyperService;
    use proptest::prelude::*;

    use super::*;
    use crate::service::Config;
    use crate::service::access::admission::{ClientConnection, Senders};
    use crate::service::limits::PortLimits;

    /// Sends a request through the router of a port, and returns what its handler receives.
    async fn route(port: Port, method: Method, path: &str) -> Result<MatchedEndpoint, Problem> {
        let received = Arc::new(Mutex::new(None));
        let sender = Arc::clone(&received);
        let router = router(port, move |_connection, endpoint, _request| {
            *sender.lock().unwrap() = Some(endpoint);
            async { Ok(Response::default()) }
        });
        let mut request = Request::new(axum::body::Body::empty());
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().unwrap();
        let local = std::net::Ipv4Addr::LOCALHOST.into();
        let client = ClientConnection {
            state: Arc::default(),
            limits: Arc::new(PortLimits::new(&Config::default())),
            senders: Senders::Clients,
            remote: local,
        };
        let connection = ConnectionContext { local, lacks_tls: false, client, stream: Arc::default() };
        request.extensions_mut().insert(connection);
        TowerToHyperService::new(router).call(request).await.unwrap();
        received.lock().unwrap().take().unwrap()
    }

    async fn client(method: Method, path: &str) -> Result<MatchedEndpoint, Code> {
        route(Port::Client, method, path).await.map_err(|problem| problem.code)
    }

    async fn admin(method: Method, path: &str) -> Result<MatchedEndpoint, Code> {
        route(Port::Admin, method, path).await.map_err(|problem| problem.code)
    }

    #[tokio::test]
    async fn every_endpoint_has_a_route() {
        for endpoint in routes() {
            let path = endpoint.path.replace("{topic}", "a-b").replace("{group}", "c.d");
            let path = path.replace("{publisher}", "e_f").replace("{node_id}", "7").replace("{token}", "ci");
            let found = route(endpoint.port, endpoint.method, &path).await.unwrap();
            assert_eq!(found.operation, endpoint.operation);
            let parameters = found.names.len() + usize::from(found.node == Some(NodeId(7)));
            // The handler decodes a key.
            assert_eq!(parameters, endpoint.path.replace("{key}", "").matches('{').count());
        }
    }

    #[tokio::test]
    async fn the_paths_of_clients_have_routes() {
        let (a, b): (Name, Name) = ("a.b".parse().unwrap(), "c-d".parse().unwrap());
        let pull = client(Method::POST, &paths::group(&a, &b, "/pull")).await.unwrap();
        assert_eq!((pull.operation, pull.names), (OperationId::PullGroup, vec![a.clone(), b]));
        for (method, path, operation) in [
            (Method::GET, paths::topic(&a), OperationId::DescribeTopic),
            (Method::POST, paths::messages(&a), OperationId::Publish),
            (Method::GET, paths::route(&a, 3), OperationId::FindRoute),
        ] {
            assert_eq!(client(method, &path).await.unwrap().operation, operation);
        }
        for (method, path, operation) in [
            (Method::PUT, paths::read_replicas(&a), OperationId::SetReadReplicas),
            (Method::POST, paths::drain(NodeId(7)), OperationId::DrainMember),
            (Method::POST, paths::cancel_drain(NodeId(7)), OperationId::CancelDrain),
            (Method::DELETE, paths::member(NodeId(7), ClusterId(1)), OperationId::RemoveMember),
        ] {
            assert_eq!(admin(method, &path).await.unwrap().operation, operation);
        }
    }

    #[tokio::test]
    async fn names_in_paths_are_decoded_and_validated() {
        let found = client(Method::GET, "/v1/topics/a%2Db").await.unwrap();
        assert_eq!(found.names[0].as_str(), "a-b");
        for invalid in ["a%2Fb", "%ff", ".."] {
            assert_eq!(client(Method::GET, &format!("/v1/topics/{invalid}")).await, Err(Code::InvalidName));
        }
        for unknown in ["/v1/topics/a/b", "/v1/topics/", "/v1/topics/a/"] {
            assert_eq!(client(Method::GET, unknown).await, Err(Code::NotFound), "{unknown}");
        }
    }

    #[tokio::test]
    async fn node_ids_in_paths_are_numbers() {
        let found = admin(Method::DELETE, "/v1/members/18446744073709551615").await.unwrap();
        assert_eq!(found.node, Some(NodeId(u64::MAX)));
        for wrong in ["x", "-1", "+1", "1.5", "18446744073709551616"] {
            let refused = admin(Method::DELETE, &format!("/v1/members/{wrong}")).await;
            assert_eq!(refused, Err(Code::InvalidArgument), "{wrong}");
        }
        assert_eq!(admin(Method::DELETE, "/v1/members/").await, Err(Code::NotFound));
    }

    #[tokio::test]
    async fn unsupported_methods_return_the_supported_ones() {
        let refused = route(Port::Client, Method::POST, "/v1/topics/a").await.unwrap_err();
        assert_eq!(refused.code, Code::MethodNotAllowed);
        assert_eq!(refused.extra["allow"], "PUT, GET, HEAD, PATCH, DELETE");
        assert_eq!(client(Method::HEAD, "/healthz").await.unwrap().operation, OperationId::Health);
    }

    #[tokio::test]
    async fn each_port_has_only_its_own_routes() {
        assert_eq!(client(Method::GET, "/v1/identity").await, Err(Code::NotFound));
        assert_eq!(admin(Method::GET, "/v1/topics").await, Err(Code::NotFound));
    }

    proptest! {
        #[test]
        fn random_paths_never_panic(path in "(/|v1|topics|messages|%2|%ff|groups|[a-z]){0,10}") {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let _ = runtime.block_on(client(Method::GET, &format!("/{path}")));
        }
    }
}
