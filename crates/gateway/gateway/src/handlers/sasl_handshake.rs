//! SaslHandshake on a connection that needs no login. `login.rs` handles all other cases.

use ottla_wire::{
    ErrorCode,
    messages::{SaslHandshakeRequest, SaslHandshakeResponse},
};

use crate::context::RequestContext;

pub(super) async fn handle(_: &RequestContext, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
}
