//! How a script fails, with the exception names and messages that Kafka's tools print.

use std::fmt;

use ottla_client::{AdminError, BrokerError, ErrorCode, RequestError};

use crate::failure::{Exit, Failure};

pub(super) type Result<T = (), E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub(super) enum Error {
    /// The command line is invalid.
    Usage(String),
    Failed(Exception),
    /// The failure needs no further message, and only determines the exit code.
    Reported(Exit),
}

impl Error {
    pub(super) fn usage(message: impl Into<String>) -> Error {
        Error::Usage(message.into())
    }

    pub(super) fn failed(message: impl Into<String>) -> Error {
        Error::Failed(Exception {
            class: None,
            message: message.into(),
        })
    }

    /// Creates the failure that the Java client throws for `code`.
    pub(super) fn of_code(code: ErrorCode, message: String) -> Error {
        let message = Some(message);
        BrokerError { code, message }.into()
    }
}

/// A failure that displays as the first line of a Java stack trace.
#[derive(Debug)]
pub(super) struct Exception {
    /// The class in `org.apache.kafka.common.errors`, without `Exception`.
    class: Option<String>,
    pub(super) message: String,
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(class) = &self.class {
            write!(f, "org.apache.kafka.common.errors.{class}Exception: ")?;
        }
        f.write_str(&self.message)
    }
}

impl From<AdminError> for Exception {
    fn from(error: AdminError) -> Exception {
        let (class, message) = match error {
            AdminError::Rejected(BrokerError { code, message }) => {
                let (class, default) = describe(code);
                (Some(class), message.unwrap_or_else(|| default.to_owned()))
            }
            AdminError::TimedOut(last) => {
                let last = last.map(|last| format!(" Last error: {last}"));
                let message = format!(
                    "Timed out waiting for a broker.{}",
                    last.unwrap_or_default()
                );
                (Some("Timeout".to_owned()), message)
            }
            AdminError::Request(error @ RequestError::Authentication { .. }) => {
                (Some("Authentication".to_owned()), error.to_string())
            }
            AdminError::Request(error) if error.may_have_happened() => {
                (None, format!("{error}; the request may have been applied"))
            }
            AdminError::Request(error) => (None, error.to_string()),
        };
        Exception { class, message }
    }
}

/// Returns the name of the Java client's exception class for `code`, and the message that Java
/// prints if the broker sent no message.
fn describe(code: ErrorCode) -> (String, &'static str) {
    let name = format!("{code:?}");
    let class = match code {
        ErrorCode::TopicAlreadyExists => "TopicExists",
        ErrorCode::InvalidConfig => "InvalidConfiguration",
        ErrorCode::InvalidTopicException => "InvalidTopic",
        ErrorCode::NonEmptyGroup => "GroupNotEmpty",
        ErrorCode::RequestTimedOut => "Timeout",
        ErrorCode::UnknownServerError => "UnknownServer",
        _ => name.trim_end_matches("Failed"),
    };
    let message = match code {
        ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ErrorCode::GroupIdNotFound => "The group id does not exist.",
        ErrorCode::NonEmptyGroup => "The group is not empty.",
        ErrorCode::GroupSubscribedToTopic => {
            "Deleting offsets of a topic is forbidden while the consumer group is actively \
             subscribed to it."
        }
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        ErrorCode::ClusterAuthorizationFailed => "Cluster authorization failed.",
        _ => code.name(),
    };
    (class.to_owned(), message)
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        Error::Failed(error.into())
    }
}

impl From<BrokerError> for Error {
    fn from(error: BrokerError) -> Error {
        AdminError::Rejected(error).into()
    }
}

/// The conversion drops the failure's hint, because hints name options that Kafka's scripts lack.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure.exit {
            Exit::BrokenPipe | Exit::Interrupted => Error::Reported(failure.exit),
            _ if failure.message.is_empty() => Error::Reported(Exit::Failed),
            _ => Error::failed(failure.message),
        }
    }
}
