//! Requests about the rights of this client and of others.

use hcube_api::access::AccessDecision;
use hcube_api::accounts::{AccessStatus, RightQuery};
use hcube_api::paths;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

impl Client {
    /// Like [`Self::check_access`], for any kind of resource and identity.
    ///
    /// # Errors
    /// `invalid-argument`; `forbidden` for another identity without administrative rights; see [`Error`].
    pub async fn check_right(&self, query: &RightQuery) -> Result<AccessDecision, Error> {
        self.execute(&ApiRequest::get(format!("{}?{}", paths::ACCESS, query.to_query()))).await?.json()
    }

    /// Returns the identity of this client, and when the tokens expire that it may see.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn access_status(&self) -> Result<AccessStatus, Error> {
        self.execute(&ApiRequest::get(paths::ACCESS_STATUS)).await?.json()
    }
}
