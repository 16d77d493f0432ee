//! The server side of SASL.

use std::{fmt, sync::Arc, time::Duration};

use ottla_types::ScramUsers;

use crate::{
    error::{AuthError, SettingError, check_authorization_id},
    jaas,
    oauth::{self, Validator},
    plain::Passwords,
    principal::{Login, Principal},
    properties::Properties,
    protocol::Mechanism,
    scram::{Directory, ServerFirst},
};

/// Upper bound of a session lifetime, which keeps deadlines from overflowing.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The SASL mechanisms that one listener enables, and the means to verify credentials for each.
#[derive(Default)]
pub struct SaslServer {
    /// Each mechanism with its `connections.max.reauth.ms`.
    mechanisms: Vec<(Mechanism, Option<Duration>)>,
    passwords: Passwords,
    directory: Directory,
    validator: Option<Validator>,
    message_bytes_max: usize,
    failure_delay: Duration,
}

/// The server's response to one SASL message.
#[derive(Debug)]
pub enum Step {
    /// Send these bytes and wait for the client's next message.
    Challenge(Vec<u8>),
    /// Send these bytes; the client is authenticated.
    Done(Vec<u8>, Login),
}

impl SaslServer {
    pub(crate) fn new(properties: &Properties) -> Result<SaslServer, SettingError> {
        const ENABLED: &str = "sasl.enabled.mechanisms";
        let mut server = SaslServer {
            directory: Directory::new(properties)?,
            message_bytes_max: properties.parse("sasl.server.max.receive.size", "65536")?,
            failure_delay: Duration::from_millis(
                properties.parse("connection.failed.authentication.delay.ms", "100")?,
            ),
            ..SaslServer::default()
        };
        let names = Some(properties.list(ENABLED)).filter(|names| !names.is_empty());
        for name in names.unwrap_or_else(|| vec!["GSSAPI"]) {
            let mechanism = name
                .parse()
                .map_err(|reason| properties.error(ENABLED, reason))?;
            server.enable(&properties.for_mechanism(mechanism), mechanism)?;
        }
        Ok(server)
    }

    fn enable(
        &mut self,
        properties: &Properties,
        mechanism: Mechanism,
    ) -> Result<(), SettingError> {
        properties.check_class(
            "sasl.server.callback.handler.class",
            &[
                "PlainServerCallbackHandler",
                "ScramServerCallbackHandler",
                "OAuthBearerValidatorCallbackHandler",
            ],
        )?;
        match mechanism {
            Mechanism::Plain => {
                let reason = "PLAIN needs at least one JAAS option user_<name>=\"<password>\"";
                self.passwords = Passwords::from_options(&jaas::plain_users(properties)?)
                    .ok_or_else(|| properties.error(jaas::CONFIG_KEY, reason))?;
            }
            Mechanism::Scram(_) => {
                let options = jaas::options(properties, mechanism)?;
                let own = options.get("username").zip(options.get("password"));
                let own = own.map(|(name, password)| (name.to_owned(), password.into()));
                self.directory.own_passwords.extend(own);
            }
            Mechanism::OAuthBearer => {
                let options = jaas::options(properties, mechanism)?;
                self.validator = Some(Validator::new(properties, &options)?);
            }
        }
        let lifetime = Duration::from_millis(properties.parse("connections.max.reauth.ms", "0")?);
        self.mechanisms.push((
            mechanism,
            (!lifetime.is_zero()).then_some(lifetime.min(LIFETIME_MAX)),
        ));
        Ok(())
    }

    pub fn mechanisms(&self) -> impl Iterator<Item = Mechanism> {
        self.mechanisms.iter().map(|(mechanism, _)| *mechanism)
    }

    /// Returns `sasl.server.max.receive.size`, the size limit of a request before login.
    pub fn message_bytes_max(&self) -> usize {
        self.message_bytes_max
    }

    /// Returns the time to wait before reporting a failed login (KIP-306).
    pub fn failure_delay(&self) -> Duration {
        self.failure_delay
    }

    /// Starts an exchange, or returns `None` if the mechanism is not enabled.
    #[must_use]
    pub fn start(self: &Arc<Self>, mechanism: Mechanism) -> Option<ServerExchange> {
        let (_, lifetime_max) = *self
            .mechanisms
            .iter()
            .find(|(enabled, _)| *enabled == mechanism)?;
        Some(ServerExchange {
            server: Arc::clone(self),
            mechanism,
            lifetime_max,
            state: State::Started,
        })
    }

    /// Verifies a clear-text password against the users of all enabled mechanisms. SCRAM takes
    /// milliseconds of CPU time, so call this on a blocking thread.
    ///
    /// # Errors
    /// No enabled mechanism accepts the password. An unknown user gets the same error as a wrong
    /// password.
    pub fn verify_password(
        &self,
        user: &str,
        password: &str,
        users: &ScramUsers,
    ) -> Result<Login, AuthError> {
        let matched = self
            .mechanisms
            .iter()
            .find(|(mechanism, _)| match mechanism {
                Mechanism::Plain => self.passwords.verify(user, password),
                Mechanism::Scram(mechanism) => {
                    self.directory.verify(users, user, password, *mechanism)
                }
                Mechanism::OAuthBearer => false,
            });
        let (_, lifetime) = *matched.ok_or_else(|| AuthError::invalid_credentials(user))?;
        Ok(Login {
            principal: Principal::user(user),
            lifetime,
            scram: None,
        })
    }

    /// Verifies a bearer token. The login lasts until the token expires, at most
    /// `connections.max.reauth.ms`.
    ///
    /// # Errors
    /// OAUTHBEARER is not enabled, or the token fails validation.
    pub fn verify_token(&self, token: &str) -> Result<Login, AuthError> {
        let disabled = || AuthError::new("OAUTHBEARER is not enabled");
        let mut login = self.validator().ok_or_else(disabled)?.validate(token)?;
        let mut mechanisms = self.mechanisms.iter();
        let limit = mechanisms.find(|(mechanism, _)| *mechanism == Mechanism::OAuthBearer);
        let limit = limit.and_then(|(_, limit)| *limit).unwrap_or(LIFETIME_MAX);
        login.lifetime = login.lifetime.map(|token| token.min(limit));
        Ok(login)
    }

    /// Returns whether a login's SCRAM credential is neither deleted nor changed. The password with
    /// which this node itself logs in stays valid after a change, because the nodes get the new one
    /// only in a rolling restart. The first call after a change can take milliseconds of CPU time.
    pub fn is_current(&self, login: &mut Login, users: &ScramUsers) -> bool {
        let name = login.principal.name();
        login
            .scram
            .as_mut()
            .is_none_or(|proof| self.directory.is_current(users, name, proof))
    }

    /// Returns whether a login was verified only against `ottla.scram.initial.users` and not
    /// against the cluster metadata, so that its credential may have been revoked. This node's own
    /// user is exempt. The call can take milliseconds of CPU time.
    pub fn is_unconfirmed(&self, login: &Login) -> bool {
        let proof = login.scram.as_ref().filter(|proof| !proof.is_stored);
        proof.is_some_and(|proof| !self.directory.is_own(login.principal.name(), proof))
    }

    pub(crate) fn validator(&self) -> Option<&Validator> {
        self.validator.as_ref()
    }
}

impl fmt::Debug for SaslServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.mechanisms()).finish()
    }
}

/// One login attempt. After a success or a failure, every further step fails.
pub struct ServerExchange {
    server: Arc<SaslServer>,
    mechanism: Mechanism,
    lifetime_max: Option<Duration>,
    state: State,
}

enum State {
    Started,
    Challenged(Box<ServerFirst>),
    Finished,
}

impl ServerExchange {
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Waits for a JWKS refresh if `message` has a token with an unknown key id. Calling this
    /// before [`Self::step`] keeps the first login after a key rotation from failing.
    pub async fn prepare(&self, message: &[u8]) {
        if let (Mechanism::OAuthBearer, Some(validator)) = (self.mechanism, self.server.validator())
            && let Some((_, token)) = str::from_utf8(message).ok().and_then(oauth::parse_message)
        {
            validator.await_key(token).await;
        }
    }

    /// Handles the client's next message. `users` are the SCRAM users in the cluster metadata.
    ///
    /// # Errors
    /// The message is too large or malformed, the credentials are invalid, or the exchange has
    /// already ended. Any error ends the exchange.
    pub fn step(&mut self, message: &[u8], users: &ScramUsers) -> Result<Step, AuthError> {
        let state = std::mem::replace(&mut self.state, State::Finished);
        if message.len() > self.server.message_bytes_max {
            return Err(AuthError::new(
                "the message exceeds sasl.server.max.receive.size",
            ));
        }
        let message =
            str::from_utf8(message).map_err(|_| AuthError::new("the SASL message is not UTF-8"))?;
        let mut lifetime = self.lifetime_max;
        let mut scram = None;
        let (response, principal) = match (state, self.mechanism) {
            (State::Started, Mechanism::Plain) => (
                String::new(),
                Principal::user(self.server.passwords.authenticate(message)?),
            ),
            (State::Started, Mechanism::OAuthBearer) => {
                let (authorization_id, token) = oauth::parse_message(message)
                    .ok_or_else(|| AuthError::new("malformed OAUTHBEARER message"))?;
                let login = self.server.verify_token(token)?;
                check_authorization_id(authorization_id, login.principal.name())?;
                lifetime = login.lifetime;
                (String::new(), login.principal)
            }
            (State::Started, Mechanism::Scram(mechanism)) => {
                let (state, challenge) =
                    ServerFirst::new(mechanism, message, &self.server.directory, users)?;
                self.state = State::Challenged(Box::new(state));
                return Ok(Step::Challenge(challenge.into_bytes()));
            }
            (State::Challenged(state), _) => {
                let response = state.finish(message)?;
                scram = Some(Box::new(state.proof(&self.server.directory, users)?));
                (response, Principal::user(&state.user))
            }
            (State::Finished, _) => return Err(AuthError::new("the SASL exchange has ended")),
        };
        Ok(Step::Done(
            response.into_bytes(),
            Login {
                principal,
                lifetime,
                scram,
            },
        ))
    }
}
