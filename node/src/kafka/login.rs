//! Logs a client in with SASL, and admits its requests with that token or as that user.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use hcube_api::{Code, Problem};
use hcube_core::access::{ScramMechanism, UserName};
use kacrab_protocol::generated::{
    ErrorCode, SaslAuthenticateRequestData, SaslAuthenticateResponseData, SaslHandshakeRequestData,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::frame::refused;
use super::request::KafkaRequest;
use super::sasl::{Mechanism, handshake, offered};
use super::scram::ScramExchange;
use crate::service::Service;
use crate::service::access::admission::{ClientConnection, SenderProof, Senders, Session, not_administrator};
use crate::service::access::caller::Caller;
use crate::service::access::ending::is_refusal;
use crate::service::error::not_ready;

/// A request waits this long while the peer is not ready or overloaded, before the connection is closed.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The same while the client exceeds a limit, which another peer would not change. Clients give a request up after this time.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(30);
/// A login with an unknown token waits this long for new access rules. The token may have been created a moment ago, through
/// another peer. Each refused password waits as long, so that the time does not reveal which users exist.
const NEW_TOKEN_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest session that a client is given. Timers of Node.js overflow after 24 days, and then fire at once.
const SESSION_MAX: Duration = Duration::from_hours(24);

/// The login of a connection.
pub(super) struct KafkaLogin<'c> {
    service: &'c Service,
    client: &'c ClientConnection,
    state: Mutex<LoginState>,
    /// The mechanism and the identity of the first successful login.
    first: OnceLock<(Mechanism, String)>,
}

#[derive(Default)]
struct LoginState {
    mechanism: Option<Mechanism>,
    /// Whether the next frame is the message of the mechanism, without a request around it.
    expects_message: bool,
    /// A login between its two rounds.
    exchange: Option<Box<ScramExchange>>,
    token: Vec<u8>,
    user: Option<Arc<Caller>>,
}

/// The response to a message of the mechanism, and the sender if the login is complete.
type LoginStep = (Bytes, Option<Arc<Caller>>);

impl<'c> KafkaLogin<'c> {
    /// `user` is the sender of requests before any login.
    pub fn new(service: &'c Service, client: &'c ClientConnection, user: Option<UserName>) -> Self {
        let user = user.map(|name| Arc::new(Caller::user(name, None)));
        Self {
            service,
            client,
            state: Mutex::new(LoginState { user, ..LoginState::default() }),
            first: OnceLock::new(),
        }
    }

    /// Serves `SaslHandshake`.
    pub fn choose_mechanism(&self, request: &mut KafkaRequest) -> kacrab_protocol::Result<Bytes> {
        let offered = offered(self.client.senders, self.service.access_control.is_some());
        let (mechanism, response) =
            handshake(&SaslHandshakeRequestData::read(&mut request.body, request.version)?, offered);
        let mut state = self.state();
        state.mechanism = mechanism;
        state.exchange = None;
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
        let mut request = KafkaRequest::bare_login(message.clone());
        let (response, caller) = self.step(&mut request, &message).await.map_err(refused)?;
        self.state().expects_message = caller.is_none();
        let length = u32::try_from(response.len()).map_err(io::Error::other)?;
        Ok([&length.to_be_bytes()[..], &response].concat().into())
    }

    /// Serves `SaslAuthenticate`. Returns the response, and whether the connection stays open.
    ///
    /// # Errors
    /// If the login may succeed later or at another peer. Clients give up after an error code, but connect again if the
    /// connection is closed.
    pub async fn authenticate(&self, request: &mut KafkaRequest) -> io::Result<(Bytes, bool)> {
        let body = SaslAuthenticateRequestData::read(&mut request.body, request.version);
        let has_mechanism = self.state().mechanism.is_some();
        let step = self.step(request, &body.map_err(io::Error::other)?.auth_bytes).await;
        let stays_open = step.is_ok();
        let response = SaslAuthenticateResponseData::default();
        let response = match step {
            Ok((message, caller)) => {
                // Clients send a new token before this time has passed.
                let lifetime_ms = caller
                    .and_then(|caller| caller.lifetime())
                    .map_or(0, |lifetime| lifetime.min(SESSION_MAX).as_millis().max(1));
                response
                    .with_auth_bytes(message)
                    .with_session_lifetime_ms(i64::try_from(lifetime_ms).unwrap_or(i64::MAX))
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
        Ok((bytes.map_err(io::Error::other)?, stays_open))
    }

    /// Serves one message. The end of a login goes to the metrics and the audit log.
    async fn step(&self, request: &mut KafkaRequest, message: &[u8]) -> Result<LoginStep, Problem> {
        // A failed login also ends the previous one.
        let LoginState { mechanism, exchange, .. } = std::mem::take(&mut *self.state());
        self.state().mechanism = mechanism;
        let step = match (mechanism, exchange) {
            (None, _) => Err(unauthorized("no SASL mechanism was chosen before")),
            (_, Some(exchange)) => {
                request.outcome.group = exchange.user.to_string().into();
                self.check_password(&exchange, message).await
            }
            (Some(Mechanism::Scram(mechanism)), None) => self.challenge(mechanism, message),
            (Some(mechanism), None) => {
                self.log_in(mechanism, message).await.map(|caller| (Bytes::new(), Some(caller)))
            }
        };
        if let Some(ended) = step.as_ref().map(|(_, caller)| caller.as_deref()).transpose() {
            request.finish_admission(self.service, self.client.remote, ended);
        }
        step
    }

    fn challenge(&self, mechanism: ScramMechanism, message: &[u8]) -> Result<LoginStep, Problem> {
        let meta = self.service.member()?.meta();
        let secret = self.service.node.config().cluster_secret.primary();
        let nonce = format!("{:032x}", rand::random::<u128>());
        let exchange = ScramExchange::begin(mechanism, message, &meta.accounts, secret, &nonce)
.ok_or_else(|| unauthorized("the SCRAM message is invalid; send the name of a user, without channel binding or a delegation token"))?;
        let challenge = exchange.challenge.clone().into();
        self.state().exchange = Some(Box::new(exchange));
        Ok((challenge, None))
    }

    async fn check_password(&self, exchange: &ScramExchange, message: &[u8]) -> Result<LoginStep, Problem> {
        let handle = self.service.member()?;
        let verified = self.verify(exchange, message).await;
        if !matches!(verified, Some(Ok(_))) {
            sleep(NEW_TOKEN_TIMEOUT).await;
        }
        match verified {
            None => Err(Problem::new(Code::TooManyRequests, "too many logins have failed; try again later")),
            _ if exchange.is_outdated(&handle.meta().accounts) => {
                Err(not_ready("the password has just changed"))
            }
            Some(Err(())) if self.service.may_be_behind() => {
                Err(not_ready("this peer may lack the newest passwords"))
            }
            Some(Err(())) => Err(unauthorized(
                "Authentication failed due to invalid credentials: check the user, the password and the mechanism with `hcube user list`",
            )),
            Some(Ok((since, response))) => {
                let user = Caller::user(exchange.user.clone(), Some(since));
                let user = Arc::new(user.expiring(self.service.config.access.reauthentication_ms));
                let session = self.admit_sender(SenderProof::User(&user)).await?;
                self.check_repeated(Mechanism::Scram(exchange.mechanism), &user)?;
                self.state().user = Some(user);
                Ok((response.into(), Some(session.caller)))
            }
        }
    }

    /// Checks the proof when its turn has come. `None` if too many logins wait.
    async fn verify(&self, exchange: &ScramExchange, message: &[u8]) -> Option<Result<(u64, String), ()>> {
        let logins = &self.service.access_control.as_ref()?.failed_logins;
        let turn =
            logins.lock().reserve(self.client.remote, exchange.user.name(), Instant::now().into_std())?;
        if !turn.wait.is_zero() {
            sleep(turn.wait).await;
        }
        Some(exchange.finish(message).inspect(|_| logins.lock().succeeded(&turn)).ok_or(()))
    }

    /// As in Kafka, a connection keeps the mechanism and the identity of its first login.
    fn check_repeated(&self, mechanism: Mechanism, caller: &Caller) -> Result<(), Problem> {
        let login = (mechanism, caller.name());
        let first = self.first.get_or_init(|| login.clone());
        if *first == login {
            return Ok(());
        }
        let (mechanism, name) = first;
        Err(unauthorized(&format!(
            "this connection has logged in as {name} with {}; use a new connection for another login",
            mechanism.name()
        )))
    }

    async fn log_in(&self, mechanism: Mechanism, message: &[u8]) -> Result<Arc<Caller>, Problem> {
        let token = mechanism.token(message).ok_or_else(|| unauthorized("the message has no token"))?;
        let rules = self.service.node.handle().map(|handle| (handle.meta().access.version, handle));
        let session = match (self.admit_sender(SenderProof::Token(token)).await, rules) {
            (Err(problem), Some((version, handle))) if Service::is_unknown_token(&problem) => {
                let changed = handle.wait_for_meta(|meta| meta.access.version != version);
                timeout(NEW_TOKEN_TIMEOUT, changed).await.map_err(|_| problem)?;
                self.admit_sender(SenderProof::Token(token)).await?
            }
            (admitted, _) => admitted?,
        };
        let name = session.caller.name();
        if mechanism.acts_as(message).is_some_and(|other| other != name.as_bytes()) {
            return Err(unauthorized(&format!(
                "{name} cannot act as another identity; send no authorization ID"
            )));
        }
        self.check_repeated(mechanism, &session.caller)?;
        self.state().token = token.to_vec();
        Ok(session.caller)
    }

    /// Admits a request with the token or the user of the login.
    ///
    /// # Errors
    /// Those of [`Service::admit`].
    pub async fn admit(&self) -> Result<Session, Problem> {
        let token = self.state().token.clone();
        let user = self.state().user.clone();
        self.admit_sender(user.as_ref().map_or(SenderProof::Token(&token), SenderProof::User)).await
    }

    /// While the client exceeds a limit, the connection waits, as Kafka's clients expect.
    async fn admit_sender(&self, proof: SenderProof<'_>) -> Result<Session, Problem> {
        let began = Instant::now();
        loop {
            let problem = match self.service.admit_sender(proof, self.client).await {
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

fn unauthorized(detail: &str) -> Problem {
    Problem::new(Code::Unauthorized, detail)
}
