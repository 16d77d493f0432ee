//! Errors with the codes of Confluent's REST API.

use std::fmt::Display;

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::json;

use ottla_client::{AdminError, ErrorCode};
use ottla_schema::SchemaError;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// Replaces the details of an error that could name the fields of a schema that the client may not
/// see.
pub(crate) const HIDDEN: &str = "the details need DESCRIBE for every subject that is referred to";

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A failed registry operation. As a response it is `{"error_code": N, "message": "..."}`.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// An HTTP status, optionally followed by two more digits.
    pub(crate) code: u16,
    message: String,
}

#[derive(Clone, Copy)]
pub(crate) enum Code {
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotSet = 40408,
    ModeNotSet = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRules = 42210,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
}

impl Code {
    pub(crate) fn with(self, message: impl Display) -> Error {
        Error {
            code: self as u16,
            message: message.to_string(),
        }
    }
}

impl Error {
    /// Creates an error whose code is a plain HTTP status.
    pub fn http(status: StatusCode, message: impl Display) -> Error {
        Error {
            code: status.as_u16(),
            message: message.to_string(),
        }
    }

    /// Replaces a message that may quote a schema which the client may not see.
    pub(crate) fn masked(self) -> Error {
        let message = format!("The schema is invalid: {HIDDEN}.");
        Error { message, ..self }
    }

    pub(crate) fn subject_not_found(subject: &str) -> Error {
        Code::SubjectNotFound.with(format!("Subject '{subject}' not found."))
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Error {
        match error {
            SchemaError::Invalid(_) => Code::InvalidSchema.with(error),
            SchemaError::TooLarge(_) => Code::TooLarge.with(error),
        }
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        let code = match &error {
            AdminError::Rejected(error) if error.code == ErrorCode::MessageTooLarge => {
                Code::TooLarge
            }
            AdminError::TimedOut(_) => Code::Timeout,
            AdminError::Rejected(_) | AdminError::Request(_) => Code::Store,
        };
        code.with(format!("Cannot use the schema registry's topic: {error}"))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(if self.code < 1000 {
            self.code
        } else {
            self.code / 100
        });
        let body = json!({"error_code": self.code, "message": format!("{:.8192}", self.message)});
        (
            status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            [(CONTENT_TYPE, MEDIA_TYPE)],
            body.to_string(),
        )
            .into_response()
    }
}
