//! Logs a client in with SASL, and admits its requests with that token.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hcube_api::{Code, Problem};
use kacrab_protocol::generated::{
    ErrorCode, SaslAuthenticateRequestData, SaslAuthenticateResponseData, SaslHandshakeRequestData,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::frame::refused;
use super::request::KafkaRequest;
use super::sasl::{Mechanism, handshake};
use crate::service::Service;
use crate::service::access::admission::{ClientConnection, Senders, Session, not_administrator};
use crate::service::access::caller::Caller;
use crate::service::access::ending::is_refusal;

/// A request waits this long while the peer is not ready or overloaded, before the connection is closed.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The same while the client exceeds a limit, which another peer would not change. Clients give a request up after this time.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(30);
/// A login with an unknown token waits this long for new access rules. The token may have been created a moment ago, through
/// another peer.
const NEW_TOKEN_TIMEOUT: Duration = Duration::from_millis(500);

/// The login of a connection.
pub(super) struct KafkaLogin<'c> {
    service: &'c Service,
    client: &'c ClientConnection,
    state: Mutex<LoginState>,
}

#[derive(Default)]
struct LoginState {
    mechanism: Option<Mechanism>,
    /// Whether the next frame is the message of the mechanism, without a request around it.
    expects_message: bool,
    token: Vec<u8>,
}

impl<'c> KafkaLogin<'c> {
    pub fn new(service: &'c Service, client: &'c ClientConnection) -> Self {
        Self { service, client, state: Mutex::default() }
    }

    /// Serves `SaslHandshake`.
    pub fn choose_mechanism(&self, request: &mut KafkaRequest) -> kacrab_protocol::Result<Bytes> {
        let (mechanism, response) =
            handshake(&SaslHandshakeRequestData::read(&mut request.body, request.version)?);
        let mut state = self.state();
        state.mechanism = mechanism;
        state.expects_message = mechanism.is_some() && request.version == 0;
        if mechanism.is_none() {
            request.outcome.fail(Code::Unauthorized.status().as_u16());
        }
        request.response(|out, version| response.write(out, version))
    }

    /// Whether this frame is the bare message that follows version 0 of `SaslHandshake`.
    pub fn takes_bare_message(&self) -> bool {
        std::mem::take(&mut self.state().expects_message)
    }

    /// Serves a bare message. This form of the login has no error codes: Kafka closes the connection instead.
    ///
    /// # Errors
    /// If the login fails.
    pub async fn authenticate_bare(&self, message: Bytes) -> io::Result<Bytes> {
        let mut request = KafkaRequest::bare_login(message);
        let caller = self.log_in(&request.body).await;
        request.finish_admission(self.service, self.client.remote, caller.as_deref());
        // An empty frame.
        caller.map(|_| Bytes::from_static(&[0; 4])).map_err(refused)
    }

    /// Serves `SaslAuthenticate`. Returns the response, and whether the client is logged in.
    ///
    /// # Errors
    /// If the login may succeed later or at another peer. Clients give up after an error code, but connect again if the
    /// connection is closed.
    pub async fn authenticate(&self, request: &mut KafkaRequest) -> io::Result<(Bytes, bool)> {
        let body = SaslAuthenticateRequestData::read(&mut request.body, request.version);
        let has_mechanism = self.state().mechanism.is_some();
        let caller = self.log_in(&body.map_err(io::Error::other)?.auth_bytes).await;
        request.finish_admission(self.service, self.client.remote, caller.as_deref());
        let is_logged_in = caller.is_ok();
        let response = SaslAuthenticateResponseData::default();
        let response = match caller {
            Ok(caller) => {
                // Clients send a new token before this time has passed.
                let lifetime_ms = caller.lifetime().map_or(0, |lifetime| lifetime.as_millis());
                response.with_session_lifetime_ms(i64::try_from(lifetime_ms).unwrap_or(i64::MAX))
            }
            Err(problem) if !is_refusal(problem.status) || self.service.may_accept_later(&problem).await => {
                return Err(refused(problem));
            }
            Err(problem) => {
                let code = if has_mechanism {
                    ErrorCode::SaslAuthenticationFailed
                } else {
                    ErrorCode::IllegalSaslState
                };
                response
                    .with_error_code(code.into())
                    .with_error_message(Some(problem.detail.to_string().into()))
            }
        };
        let bytes = request.response(|out, version| response.write(out, version));
        Ok((bytes.map_err(io::Error::other)?, is_logged_in))
    }

    async fn log_in(&self, message: &[u8]) -> Result<Arc<Caller>, Problem> {
        let unauthorized = |detail| Problem::new(Code::Unauthorized, detail);
        // A failed login also ends the previous one.
        self.state().token.clear();
        let mechanism = self.state().mechanism;
        let mechanism = mechanism.ok_or_else(|| unauthorized("no SASL mechanism was chosen before"))?;
        let token = mechanism.token(message).ok_or_else(|| unauthorized("the message has no token"))?;
        let rules = self.service.node.handle().map(|handle| (handle.meta().access.version, handle));
        let session = match (self.admit_token(token).await, rules) {
            (Err(problem), Some((version, handle))) if Service::is_unknown_token(&problem) => {
                let changed = handle.wait_for_meta(|meta| meta.access.version != version);
                timeout(NEW_TOKEN_TIMEOUT, changed).await.map_err(|_| problem)?;
                self.admit_token(token).await?
            }
            (admitted, _) => admitted?,
        };
        self.state().token = token.to_vec();
        Ok(session.caller)
    }

    /// Admits a request with the token of the login.
    ///
    /// # Errors
    /// Those of [`Service::admit`].
    pub async fn admit(&self) -> Result<Session, Problem> {
        let token = self.state().token.clone();
        self.admit_token(&token).await
    }

    /// While the client exceeds a limit, the connection waits, as Kafka's clients expect.
    async fn admit_token(&self, token: &[u8]) -> Result<Session, Problem> {
        let began = Instant::now();
        loop {
            let problem = match self.service.admit(token, self.client).await {
                // An invitation only lets a server join.
                Ok(session)
                    if self.client.senders == Senders::Administrators
                        && !session.caller.is_administrator() =>
                {
                    return Err(not_administrator());
                }
                Ok(session) => return Ok(session),
                Err(problem) => problem,
            };
            let wait_max = match problem.code {
                Code::TooManyRequests => QUOTA_TIMEOUT,
                Code::Overloaded | Code::NotReady => ADMISSION_TIMEOUT,
                _ => return Err(problem),
            };
            let delay = problem.retry_after_ms.map(Duration::from_millis);
            let delay = delay.filter(|delay| began.elapsed() + *delay <= wait_max).ok_or(problem)?;
            sleep(delay).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, LoginState> {
        self.state.lock()
    }
}
