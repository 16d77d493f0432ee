//! The failure of a page, which `guard.rs` renders as the error page.

use askama::Template;
use axum::{
    Extension,
    http::StatusCode,
    response::{Html, IntoResponse, Response},
};
use ottla_client::{AdminError, BrokerError, ErrorCode};

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PageError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl PageError {
    pub(crate) fn new(status: StatusCode, message: impl ToString) -> PageError {
        PageError {
            status,
            message: message.to_string(),
        }
    }

    pub(crate) fn bad_request(message: impl ToString) -> PageError {
        PageError::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl ToString) -> PageError {
        PageError::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl ToString) -> PageError {
        PageError::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn unavailable(message: impl ToString) -> PageError {
        PageError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<BrokerError> for PageError {
    fn from(error: BrokerError) -> PageError {
        match error.code {
            ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed => PageError::forbidden(error),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound => {
                PageError::not_found(error)
            }
            code if code.is_retriable() => PageError::unavailable(error),
            _ => PageError::bad_request(error),
        }
    }
}

impl From<AdminError> for PageError {
    fn from(error: AdminError) -> PageError {
        match error {
            AdminError::Rejected(error) => error.into(),
            AdminError::Request(_) | AdminError::TimedOut(_) => {
                PageError::unavailable(format!("The cluster did not respond: {error}"))
            }
        }
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        (self.status, Extension(self)).into_response()
    }
}

pub(crate) fn render(template: &impl Template) -> Result<Response, PageError> {
    match template.render() {
        Ok(page) => Ok(Html(page).into_response()),
        Err(error) => Err(PageError::new(StatusCode::INTERNAL_SERVER_ERROR, error)),
    }
}
