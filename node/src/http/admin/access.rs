//! Changes the access rules. Each change is one command in the log of the metadata.

use hcube_api::access::{AccessPolicy, AccessRules, BlockIdentity, PutToken};
use hcube_api::{Problem, json};
use hcube_core::access::AccessChange;
use hcube_core::topic::Name;
use http::StatusCode;

use super::members::AdminService;
use crate::http::body::Response;
use crate::http::response;

impl AdminService<'_> {
    /// `GET /v1/access`
    pub fn access_rules(&self) -> Response {
        response::json(StatusCode::OK, &AccessRules::from(&*self.broker.handle.meta().access))
    }

    /// `PUT /v1/access`
    pub async fn set_access_policy(&self, body: &[u8]) -> Result<Response, Problem> {
        self.change_access(json::from_slice::<AccessPolicy>(body)?.into()).await
    }

    /// `PUT /v1/access/tokens/{token}`
    pub async fn put_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let token = json::from_slice::<PutToken>(body)?.into();
        self.change_access(AccessChange::PutToken { name: name.clone(), token }).await
    }

    /// `DELETE /v1/access/tokens/{token}`
    pub async fn remove_token(&self, name: &Name) -> Result<Response, Problem> {
        self.change_access(AccessChange::RemoveToken { name: name.clone() }).await
    }

    /// `POST /v1/access/block`
    pub async fn block(&self, body: &[u8]) -> Result<Response, Problem> {
        let BlockIdentity { identity } = json::from_slice(body)?;
        self.change_access(AccessChange::Block { identity }).await
    }

    /// `POST /v1/access/unblock`
    pub async fn unblock(&self, body: &[u8]) -> Result<Response, Problem> {
        let BlockIdentity { identity } = json::from_slice(body)?;
        self.change_access(AccessChange::Unblock { identity }).await
    }

    async fn change_access(&self, change: AccessChange) -> Result<Response, Problem> {
        let version = self.broker.request(change).await?.answer.version;
        self.broker.wait_applied(|meta| meta.access.version >= version).await;
        Ok(self.access_rules())
    }
}
