//! Builds HTTP responses from results and problems.

use hcube_api::error::MEDIA_TYPE;
use hcube_api::headers;
use hcube_api::label::Label;
use hcube_api::{Code, Problem, json, media};
use hcube_core::ids::Vertex;
use http::header::{ACCEPT_ENCODING, ALLOW, CONNECTION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use super::body::{Body, Response};

pub(super) fn with_body(status: StatusCode, media_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(super) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    with_body(status, media::JSON, json_line(body))
}

/// A body in JSON. It ends its line, for those who read it in a terminal.
pub(super) fn json_line(body: &impl Serialize) -> Vec<u8> {
    let mut line = json::to_vec(body);
    line.push(b'\n');
    line
}

pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::default());
    *response.status_mut() = status;
    response
}

pub(super) fn problem(problem: &Problem) -> Response {
    let mut response = with_body(problem.status_code(), MEDIA_TYPE, json_line(problem));
    if let Some(seconds) = problem.retry_after_seconds() {
        set(&mut response, RETRY_AFTER, seconds);
    }
    if problem.code == Code::Unauthorized {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if problem.code == Code::NotReady {
        // Behind a load balancer, only a new connection reaches another peer.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    let member = |name: &str| problem.extra.get(name).and_then(|value| value.as_str());
    if let (Code::MethodNotAllowed, Some(allow)) = (problem.code, member("allow")) {
        set(&mut response, ALLOW, allow);
    }
    if let (Code::UnsupportedMediaType, Some(accepted)) = (problem.code, member("accept_encoding")) {
        set(&mut response, ACCEPT_ENCODING, accepted);
    }
    response
}

/// Sets a header. The value must be visible ASCII, as in all of hcube's own headers.
pub(super) fn set(response: &mut Response, name: HeaderName, value: impl ToString) {
    if let Ok(value) = HeaderValue::try_from(value.to_string()) {
        response.headers_mut().insert(name, value);
    }
}

/// Sets the header with the path that the request took.
pub(super) fn set_path(response: &mut Response, path: &[Vertex], dimension: u8) {
    let hops = path.iter().map(|vertex| Label::new(*vertex, dimension)).collect();
    // The header is optional: a path that is too long for it is left out.
    if let Ok(path) = headers::RoutePath::new(hops) {
        set(response, HeaderName::from_static(headers::PATH), path);
    }
}

/// Tells the client that some offsets may have no message.
pub(super) fn declare_holes(response: &mut Response) {
    set(response, HeaderName::from_static(hcube_api::headers::HOLES), "possible");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_set_their_headers() {
        let overloaded = problem(&Problem::new(Code::Overloaded, "").retry_after_ms(1));
        assert_eq!(
            (overloaded.status().as_u16(), &overloaded.headers()[RETRY_AFTER]),
            (503, &"1".parse().unwrap())
        );
        let wrong_method = problem(&Problem::new(Code::MethodNotAllowed, "").with("allow", "GET, HEAD"));
        assert_eq!(wrong_method.headers()[ALLOW], "GET, HEAD");
        assert_eq!(problem(&Problem::new(Code::Unauthorized, "")).headers()[WWW_AUTHENTICATE], "Bearer");
        assert_eq!(problem(&Problem::new(Code::NotReady, "")).headers()[CONNECTION], "close");
    }

    #[test]
    fn paths_are_written_as_labels() {
        let mut response = empty(StatusCode::OK);
        set_path(&mut response, &[Vertex(5), Vertex(4)], 3);
        assert_eq!(response.headers()[headers::PATH], "101>100");
        set_path(&mut response, &[], 3);
        assert_eq!(response.headers()[headers::PATH], "101>100");
    }
}
