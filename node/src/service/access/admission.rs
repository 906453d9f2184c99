//! Admits requests. All protocols and ports use the same checks, in this order:
//!
//! 1. **Connection**: it has room for another request in flight ([`crate::service::limits`]).
//! 2. **Member**: the peer belongs to a hypercube and is not shutting down ([`crate::service::cluster::ready`]). Administrators are admitted
//!    anyway, because they create the hypercube.
//! 3. **Sender**: the token or the login is valid ([`super::caller`]). From then on, the connection is not closed in favour of others.
//! 4. **Permit**: the port and the sender's tenant have room for another request.
//! 5. **Memory** for the response ([`crate::service::limits::memory`]), so that a rejected request has no effect.
//! 6. **Rate** of the tenant ([`crate::service::limits::rates`]).
//!
//! Whether the sender may use a topic is checked where the topic is looked up ([`crate::service::topics`]). Each request
//! ends with [`Service::finish`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use hcube_api::admin::is_invitation;
use hcube_api::keys::has_reason;
use hcube_api::{Code, Problem};
use hcube_core::access::Identity;
use hcube_core::feature;
use sha2::{Digest as _, Sha256};

use super::caller::{Caller, since_1970_ms};
use super::connection::ConnectionState;
use crate::Handle;
use crate::service::Service;
use crate::service::broker::BrokerClient;
use crate::service::cluster::ready::check_member;
use crate::service::error::needs_level;
use crate::service::limits::memory::Reservation;
use crate::service::limits::{ConnectionRequest, PortLimits, RequestPermit};

/// Bytes that are reserved for a response before the request is processed.
const RESPONSE_BYTES_MIN: usize = 1024;

/// Whose requests a port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Senders {
    /// Clients with a token, or anyone if the peer has no TLS.
    Clients,
    /// The holders of the administration token and of invitations.
    Administrators,
    /// Kafka's users with certificates.
    Certified,
    /// Kafka's users without TLS. They must never send a token.
    Plaintext,
}

/// How the sender of a request is known.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SenderProof<'p> {
    Token(&'p [u8]),
    /// The connection belongs to a user.
    User(&'p Arc<Caller>),
}

/// The connection of a client. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ClientConnection {
    pub state: Arc<ConnectionState>,
    /// The limits of the port.
    pub limits: Arc<PortLimits>,
    pub senders: Senders,
    /// Address of the client, or of a proxy before it.
    pub remote: IpAddr,
}

/// An admitted request and its sender.
#[derive(Debug)]
pub(crate) struct Session {
    pub caller: Arc<Caller>,
    /// An error if the peer does not serve a hypercube. Only administrators are admitted then.
    pub broker: Result<BrokerClient, Problem>,
    pub resources: RequestResources,
}

/// What a request uses until its response is sent.
#[derive(Debug)]
pub(crate) struct RequestResources {
    pub connection: ConnectionRequest,
    pub port: RequestPermit,
    /// Memory for the response.
    pub memory: Reservation,
}

impl Service {
    /// Admits a request with this token. See the [module](self) for the checks.
    ///
    /// # Errors
    /// `too-many-requests`, `not-ready`, `unauthorized`, `forbidden`, `overloaded`.
    pub async fn admit(&self, token: &[u8], connection: &ClientConnection) -> Result<Session, Problem> {
        self.admit_sender(SenderProof::Token(token), connection).await
    }

    /// Like [`Self::admit`], also for users.
    pub async fn admit_sender(
        &self,
        proof: SenderProof<'_>,
        connection: &ClientConnection,
    ) -> Result<Session, Problem> {
        let ClientConnection { state, limits, senders, .. } = connection;
        let connection_request = limits.connection_request(state)?;
        let member = self.member();
        let handle = || member.as_ref().map_err(Problem::clone);
        let caller = match (proof, senders) {
            (SenderProof::Token(token), Senders::Clients) => Arc::new(self.client(token, handle()?).await?),
            (SenderProof::Token(token), Senders::Administrators) => Arc::new(self.administrator(token)?),
            (SenderProof::Token(_), Senders::Certified | Senders::Plaintext) => {
                return Err(Problem::new(Code::Unauthorized, "this port takes no tokens; log in as a user"));
            }
            (SenderProof::User(_), Senders::Administrators) => return Err(not_administrator()),
            (SenderProof::User(user), _) => {
                let meta = handle()?.meta();
                // Older peers cannot read the requests of users.
                if meta.feature_level < feature::ACCOUNTS {
                    return Err(needs_level("a user", feature::ACCOUNTS));
                }
                user.check_connect(&meta).map(|()| Arc::clone(user))?
            }
        };
        state.identify(&caller);
        let port = limits.request(caller.tenant())?;
        let mut memory = limits.response_memory.reserve(state);
        memory.grow(RESPONSE_BYTES_MIN)?;
        let timeout_ms = self.config.timeout_ms;
        let broker = member.map(|handle| BrokerClient::new(handle, timeout_ms, Arc::clone(&caller)));
        if let Ok(broker) = &broker {
            limits.rates.admit_request(broker)?;
        }
        let resources = RequestResources { connection: connection_request, port, memory };
        Ok(Session { caller, broker, resources })
    }

    /// Whether a problem is about a static token that the access rules of this peer do not have.
    pub fn is_unknown_token(problem: &Problem) -> bool {
        has_reason(problem, "unknown-token")
    }

    /// Whether this peer may lack changes of the access rules.
    pub fn may_be_behind(&self) -> bool {
        let Ok(handle) = self.member() else { return true };
        let broker = BrokerClient::new(handle, 0, Arc::new(Caller::anyone()));
        crate::service::cluster::ready::check(self).is_err() || broker.is_isolated()
    }

    /// Whether a refused token may be valid, because this peer's access rules, signing keys or clock may be behind.
    pub async fn may_accept_later(&self, problem: &Problem) -> bool {
        if Self::is_unknown_token(problem) {
            return self.may_be_behind();
        }
        match &self.access_control {
            Some(control) if has_reason(problem, "unknown-key") => {
                control.authenticator.lacks_an_issuer().await
            }
            _ => has_reason(problem, "not-yet-valid"),
        }
    }

    /// Finds the client with this token.
    async fn client(&self, token: &[u8], handle: &Handle) -> Result<Caller, Problem> {
        let Some(control) = &self.access_control else { return Ok(Caller::anyone()) };
        control.identify(token, &self.node.config().admin_token, &handle.meta()).await
    }

    /// Accepts the administration token and invitations.
    fn administrator(&self, token: &[u8]) -> Result<Caller, Problem> {
        if self.node.config().admin_token.matches(token) {
            return Ok(Caller::administrator());
        }
        let meta = self.node.handle().ok_or_else(not_administrator)?.meta();
        let hash: [u8; 32] = Sha256::digest(token).into();
        let found = meta.access.token_by_hash(&hash).filter(|(name, token)| is_invitation(name, token));
        let (name, token) = found.ok_or_else(not_administrator)?;
        let is_blocked = meta.access.is_blocked(&Identity::Token { name: name.clone() });
        if is_blocked || token.expires_at_ms.is_none_or(|end| end <= since_1970_ms(SystemTime::now())) {
            let detail = "the invitation has expired or was revoked";
            return Err(Problem::new(Code::Unauthorized, detail).with("reason", "expired"));
        }
        Ok(Caller::invited(name.clone()))
    }
}

/// The problem of a request that needs the administration token.
pub(crate) fn not_administrator() -> Problem {
    let detail = "the administration token is missing or wrong: send `Authorization: Bearer TOKEN`";
    Problem::new(Code::Unauthorized, detail)
}

impl ClientConnection {
    /// Admits a batch of a stream, whose sender is known. The batch uses the result until it is acknowledged.
    ///
    /// The stream itself is the request in flight of its connection, and follows the tenant's rate by reading later.
    ///
    /// # Errors
    /// `not-ready`, `too-many-requests`, `overloaded`.
    pub fn admit_batch(
        &self,
        broker: &BrokerClient,
        bytes: usize,
    ) -> Result<(RequestPermit, Reservation), Problem> {
        check_member(&broker.handle)?;
        let permit = self.limits.request(broker.caller.tenant())?;
        let mut memory = self.request_memory();
        memory.grow(bytes)?;
        Ok((permit, memory))
    }

    /// An empty reservation for the body of a request.
    pub fn request_memory(&self) -> Reservation {
        self.limits.request_memory.reserve(&self.state)
    }
}
