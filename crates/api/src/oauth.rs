//! The token endpoint of OAuth 2.0 for JWT assertions (RFC 7523). It returns the token that it receives.
//!
//! librdkafka cannot read an access token from a file, but it can read an assertion from one and exchange it. So its clients use
//! the changing token of their pod without code of their own.

use schemars::JsonSchema;
use serde::Serialize;

/// Media type of the request.
pub const FORM: &str = "application/x-www-form-urlencoded";

/// Body of `POST /v1/oauth/token`. Other fields are ignored.
#[derive(JsonSchema)]
#[non_exhaustive]
pub struct OauthRequest {
    /// A token that the hypercube accepts.
    pub assertion: String,
}

impl OauthRequest {
    /// Parses a form. A missing assertion is empty.
    #[must_use]
    pub fn parse(form: &[u8]) -> Self {
        let assertion = form_urlencoded::parse(form).find(|(name, _)| name == "assertion");
        Self { assertion: assertion.map(|(_, value)| value.trim().to_owned()).unwrap_or_default() }
    }
}

/// Response to `POST /v1/oauth/token`.
#[derive(Serialize, JsonSchema)]
#[non_exhaustive]
pub struct OauthToken {
    /// The assertion.
    pub access_token: String,
    /// Always `Bearer`.
    pub token_type: String,
}

impl From<OauthRequest> for OauthToken {
    fn from(request: OauthRequest) -> Self {
        Self { access_token: request.assertion, token_type: "Bearer".to_owned() }
    }
}
