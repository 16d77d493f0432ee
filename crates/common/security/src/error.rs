//! Errors of security settings and of logins.

/// An invalid or unsupported security setting. The message contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct SettingError {
    /// The config key, including its listener prefix.
    pub key: String,
    pub reason: String,
}

/// A failed login. A server logs it and sends only [`crate::Mechanism::failure_message`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct AuthError {
    /// The unverified user name that the client claimed, if any.
    pub user: Option<String>,
    pub reason: String,
}

impl AuthError {
    /// Creates an error that is not attributed to a user.
    pub fn new(reason: impl Into<String>) -> AuthError {
        AuthError {
            user: None,
            reason: reason.into(),
        }
    }

    pub(crate) fn invalid_credentials(user: &str) -> AuthError {
        AuthError {
            user: Some(user.to_owned()),
            reason: "invalid user name or password".to_owned(),
        }
    }
}

/// Rejects a SASL authorization id that would let `user` act as another user.
pub(crate) fn check_authorization_id(id: &str, user: &str) -> Result<(), AuthError> {
    if id.is_empty() || id == user {
        return Ok(());
    }
    Err(AuthError::new(
        "the authorization id differs from the user name",
    ))
}
