//! The syntax of the route table, which makes every API declare its authorization rule.
//!
//! A row is `Api versions => handler [rule];`. The handler is a module with a `handle` function, or
//! an [`Admit`] function for an API with its own codec. A rule is `open`, or a list of:
//!
//! * `Alter Cluster` or `Read Group(group_id)`: checked before the handler runs. A denied request
//!   gets the response of its `Deny` implementation.
//! * `each Read Topic`, last: the handler passes each item to `RequestContext::authorize_item`,
//!   because Kafka reports these errors per item.
//!
//! `no_throttle_field` after the rule marks a response without `throttle_time_ms`.

use bytes::BytesMut;

use ottla_wire::{Api, DecodeError, Request, Versions, decode_request};

use crate::{
    connection::Call,
    context::{ItemRule, RequestContext},
    outbox::File,
};

/// One served API: its versions, its per-item authorization rule and its entry point.
pub(crate) struct Route {
    pub(crate) api: Api,
    pub(super) versions: Versions,
    pub(super) item_rule: Option<&'static ItemRule>,
    pub(super) admit: Admit,
}

/// Decodes a request body and returns the work that produces its response.
type Admit = fn(RequestContext, BytesMut) -> Result<Call<File>, DecodeError>;

/// Decodes the request type that a handler takes.
pub(super) fn decode_for<R: Request, T>(
    _handler: impl AsyncFn(&RequestContext, R) -> T,
    version: i16,
    body: BytesMut,
) -> Result<R, DecodeError> {
    decode_request(version, body.freeze())
}

macro_rules! routes {
    ($($api:ident $min:literal..=$max:literal => $module:ident $(::$admit:ident)?
        [$($rule:tt)+] $($flag:ident)?;)*) => {
        &[$(Route {
            api: Api::$api,
            versions: Versions { min: $min, max: $max },
            item_rule: routes!(@items $($rule)+),
            admit: routes!(@admit $module $($admit)? [$($rule)+] $($flag)?),
        }),*]
    };

    (@admit $module:ident $admit:ident [each $($rule:tt)+]) => { $module::$admit };
    (@admit $module:ident [$($rule:tt)+] $($flag:ident)?) => {
        |cx, body| {
            // Decode eagerly, so that a malformed request closes the connection immediately.
            let request = route::decode_for($module::handle, cx.version(), body)?;
            Ok(Call::Admitted(Box::pin(async move {
                let response = routes!(@handle cx request $module $($rule)+);
                cx.respond(&routes!(@throttle cx response $($flag)?))
            })))
        }
    };

    (@handle $cx:ident $request:ident $module:ident $(open)? $(each $($rule:tt)+)?) => {
        $module::handle(&$cx, $request).await
    };
    (@handle $cx:ident $request:ident $module:ident
        $operation:ident $kind:ident $(($field:ident))? $(, $($rest:tt)+)?) => {
        match $cx.authorize(Operation::$operation, routes!(@resource $request $kind $($field)?)) {
            Ok(()) => routes!(@handle $cx $request $module $($($rest)+)?),
            Err(code) => denied::Deny::deny($request, $cx.version(), code),
        }
    };

    (@resource $request:ident Cluster) => { Resource::CLUSTER };
    (@resource $request:ident $kind:ident $field:ident) => {
        Resource { kind: ResourceType::$kind, name: &$request.$field }
    };

    (@items $(open)?) => { None };
    (@items each $operation:ident $($kind:ident)|+) => {
        Some(&ItemRule { operation: Operation::$operation, kinds: &[$(ResourceType::$kind),+] })
    };
    (@items $operation:ident $kind:ident $(($field:ident))? $(, $($rest:tt)+)?) => {
        routes!(@items $($($rest)+)?)
    };

    (@throttle $cx:ident $response:ident) => {
        $response.with_throttle_time_ms($cx.apply_throttle())
    };
    (@throttle $cx:ident $response:ident no_throttle_field) => {{
        $cx.apply_throttle();
        $response
    }};
}

pub(super) use routes;
