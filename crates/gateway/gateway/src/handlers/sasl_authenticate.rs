//! SaslAuthenticate on a connection that needs no login. `login.rs` handles all other cases.

use ottla_wire::{
    ErrorCode,
    messages::{SaslAuthenticateRequest, SaslAuthenticateResponse},
};

use crate::context::RequestContext;

pub(super) async fn handle(
    _: &RequestContext,
    _: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::IllegalSaslState.code())
        .with_error_message(Some(
            "no SASL exchange is in progress on this connection".into(),
        ))
}
