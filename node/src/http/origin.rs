//! Web pages of other origins. Those that the peer allows get the headers of CORS. Changes by all others are refused
//! (cross-site request forgery).
//!
//! Such a page cannot read responses, but without this check it could publish into a hypercube on the visitor's machine.

use std::time::Duration;

use hcube_api::origin::WebOrigin;
use hcube_api::{Code, Problem};
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, Any, CorsLayer};

/// How long a browser may keep the response to a preflight request.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

/// Set by browsers on requests to `https` and `localhost`. Scripts cannot change it.
const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// Lets pages of these origins send all requests and read all responses. They need a token like any client, and cookies are not
/// allowed.
pub(super) fn cors(allowed: &[WebOrigin]) -> CorsLayer {
    let origins = allowed.iter().filter_map(|origin| HeaderValue::from_str(origin.as_str()).ok());
    CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins))
        .allow_methods(AllowMethods::mirror_request())
        // The headers of messages have any names, and `*` would leave out `Authorization`.
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(Any)
        .max_age(PREFLIGHT_MAX_AGE)
}

/// Checks a request that may change state. Only browsers send the two headers, so other clients always pass.
///
/// # Errors
/// `cross-origin`.
pub(super) fn check(
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    allowed: &[WebOrigin],
) -> Result<(), Problem> {
    let is_allowed = |origin: &HeaderValue| allowed.iter().any(|allowed| origin == allowed.as_str());
    if method.is_safe() || headers.get(header::ORIGIN).is_some_and(is_allowed) {
        return Ok(());
    }
    let is_own = match (headers.get(SEC_FETCH_SITE), headers.get(header::ORIGIN)) {
        // `none` is a request that the user started, for example from the address bar.
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(origin)) => {
            let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
            let host = uri.authority().map(|authority| authority.as_str()).or(host);
            origin.zip(host).is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
        }
        (None, None) => true,
    };
    if is_own {
        Ok(())
    } else {
        let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
        let detail = format!(
            "a web page of the origin {:?} may not change anything; to allow it, add it to HCUBE_ALLOWED_ORIGINS of the peers",
            origin.get(..100).unwrap_or(origin)
        );
        Err(Problem::new(Code::CrossOrigin, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(method: Method, headers: &[(&'static str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        check(&method, &Uri::from_static("/v1/topics/a/messages"), &headers.collect(), &[]).is_ok()
    }

    #[test]
    fn only_pages_of_other_origins_are_refused() {
        let host = ("host", "localhost:8000");
        for own in [
            &[host][..],
            &[host, ("origin", "http://localhost:8000")],
            &[host, ("origin", "http://LOCALHOST:8000")],
            &[host, ("sec-fetch-site", "same-origin"), ("origin", "https://proxy.example")],
            &[host, ("sec-fetch-site", "none")],
        ] {
            assert!(is_accepted(Method::POST, own), "{own:?}");
        }
        for foreign in [
            &[host, ("origin", "https://evil.example")][..],
            &[host, ("origin", "http://localhost:3000")],
            &[host, ("origin", "null")],
            &[("origin", "http://localhost:8000")],
            &[host, ("sec-fetch-site", "cross-site")],
            &[host, ("sec-fetch-site", "same-site"), ("origin", "http://localhost:8000")],
        ] {
            assert!(!is_accepted(Method::POST, foreign), "{foreign:?}");
            assert!(!is_accepted(Method::DELETE, foreign), "{foreign:?}");
            assert!(is_accepted(Method::GET, foreign), "{foreign:?}");
        }
    }
}
