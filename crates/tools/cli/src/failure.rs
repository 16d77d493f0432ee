//! Command failures: an error message, an optional hint and an exit code.

use std::{fmt, io, process::ExitCode};

use ottla_client::{AdminError, BrokerError, ErrorCode, RequestError, TransactionError};

/// The category of a failure, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Failed,
    Usage,
    /// A run of `ottla chaos` neither passed nor failed, for example because it could not start.
    NoVerdict,
    /// A named resource does not exist, or a filter matched nothing.
    NotFound,
    Partial,
    /// Standard output was closed by its reader, which is not treated as an error.
    BrokenPipe,
    Interrupted,
}

impl Exit {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Exit::BrokenPipe => 0,
            Exit::Failed => 1,
            Exit::Usage | Exit::NoVerdict => 2,
            Exit::NotFound => 3,
            Exit::Partial => 4,
            Exit::Interrupted => 130,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// Error message; empty if the error has already been printed.
    pub(crate) message: String,
    /// A suggestion of what the user can do next.
    pub(crate) hint: Option<String>,
}

pub(crate) type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Failure {
        Failure {
            exit,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn failed(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Failed, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Failure {
        Failure::new(Exit::NotFound, message)
    }

    /// Creates a failure without a message, for errors that have already been printed.
    pub(crate) fn already_reported(exit: Exit) -> Failure {
        Failure::new(exit, "")
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Failure {
        self.hint = Some(hint.into());
        self
    }

    /// Prefixes the message with the resource or action that failed.
    pub(crate) fn context(mut self, subject: impl fmt::Display) -> Failure {
        if !self.message.is_empty() {
            self.message = format!("{subject}: {}", self.message);
        }
        self
    }

    /// Prints the failure, and returns its exit code.
    pub(crate) fn report(&self) -> ExitCode {
        self.print();
        ExitCode::from(self.exit.code())
    }

    /// Prints the message and hint to standard error.
    pub(crate) fn print(&self) {
        if !self.message.is_empty() {
            eprintln!("ottla: {}", self.message);
        }
        if let Some(hint) = &self.hint {
            eprintln!("  {hint}");
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::already_reported(Exit::BrokenPipe);
        }
        Failure::failed(error.to_string())
    }
}

impl From<BrokerError> for Failure {
    fn from(rejection: BrokerError) -> Failure {
        let exit = match rejection.code {
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::GroupIdNotFound
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::ResourceNotFound
            | ErrorCode::BrokerIdNotRegistered => Exit::NotFound,
            _ => Exit::Failed,
        };
        let mut failure = Failure::new(exit, rejection.to_string());
        failure.hint = hint_for(rejection.code).map(str::to_owned);
        failure
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Failure {
        match error {
            AdminError::Rejected(rejection) => rejection.into(),
            AdminError::Request(error) => error.into(),
            AdminError::TimedOut(last) => {
                let last = last.map(|last| format!("; last error: {last}"));
                let message = format!("timed out{}", last.unwrap_or_default());
                Failure::failed(message)
                    .hint("check the cluster with `ottla cluster health`, or raise --timeout")
            }
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let may_have_happened = error.may_have_happened();
        let failure = Failure::failed(error.to_string());
        match error {
            RequestError::UnknownBroker(broker) => {
                Failure::not_found(format!("broker {broker} is not up"))
                    .hint("`ottla cluster describe` shows the live brokers")
            }
            RequestError::UnsupportedVersion { api, address } => Failure::failed(format!(
                "the broker at {address} does not serve {api}"
            ))
            .hint("it may be too old; `ottla cluster api-versions` lists the supported APIs"),
            _ if may_have_happened => {
                failure.hint("the request may still have been applied: check before retrying")
            }
            _ => failure,
        }
    }
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Failure {
        let mut failure = Failure::failed(error.to_string());
        match error {
            TransactionError::InvalidUse(_) => failure.exit = Exit::Usage,
            TransactionError::Abortable(cause) | TransactionError::Fatal(cause) => {
                failure.hint = cause.code().and_then(hint_for).map(str::to_owned);
            }
            TransactionError::TimedOut(_) => {}
        }
        failure
    }
}

/// Returns a hint for the user about a Kafka error code.
const fn hint_for(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::UnknownTopicOrPartition => "`ottla topic list` lists the topics",
        ErrorCode::GroupIdNotFound => "`ottla group list` lists the groups",
        ErrorCode::TransactionalIdNotFound => "`ottla transaction list` lists the ids",
        ErrorCode::ProducerFenced
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidTxnState => {
            "the transaction timed out or was aborted, or another producer uses its id"
        }
        ErrorCode::InvalidTransactionTimeout => {
            "the timeout must be positive and at most the brokers' transaction.max.timeout.ms"
        }
        ErrorCode::TopicAlreadyExists => {
            "inspect it with `ottla topic describe`; `topic create` also has --if-not-exists"
        }
        ErrorCode::InvalidReplicationFactor => {
            "`ottla cluster describe` shows how many brokers are up"
        }
        ErrorCode::NonEmptyGroup | ErrorCode::GroupSubscribedToTopic => {
            "stop the group's consumers first: `ottla group members` shows them"
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => {
            "an administrator can find the reason with `ottla acl check`"
        }
        ErrorCode::SecurityDisabled => "ACLs need authorizer.class.name on every node",
        ErrorCode::OffsetOutOfRange => "`ottla topic offsets` shows which offsets exist",
        ErrorCode::BrokerIdNotRegistered => "`ottla cluster describe` shows the brokers",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(code: ErrorCode) -> Failure {
        BrokerError {
            code,
            message: None,
        }
        .into()
    }

    #[test]
    fn missing_resources_exit_with_code_3() {
        assert_eq!(
            rejected(ErrorCode::UnknownTopicOrPartition).exit.code(),
            3,
            "unknown topic"
        );
        assert_eq!(rejected(ErrorCode::InvalidConfig).exit.code(), 1);
        assert_eq!(Failure::usage("x").exit.code(), 2);
    }

    #[test]
    fn an_offline_broker_is_reported_as_not_found() {
        let unknown = RequestError::UnknownBroker(ottla_client::BrokerId(9));
        let failure = Failure::from(AdminError::Request(unknown));
        assert_eq!(failure.exit.code(), 3);
        assert_eq!(failure.message, "broker 9 is not up");
        assert!(failure.hint.is_some());
    }

    #[test]
    fn a_missing_api_is_named_with_its_broker() {
        let error = RequestError::UnsupportedVersion {
            api: "ElectLeaders",
            address: "h:9092".to_owned(),
        };
        let failure = Failure::from(AdminError::Request(error));
        assert_eq!(
            failure.message,
            "the broker at h:9092 does not serve ElectLeaders"
        );
        assert!(failure.hint.is_some());
    }

    #[test]
    fn a_broken_pipe_exits_successfully() {
        let error = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::from(error).exit.code(), 0);
    }
}
