//! The route table, whose syntax makes every API declare its authorization rule (guarantee
//! `access-control`).

use std::any::Any;

use bytes::BytesMut;
use futures::future::BoxFuture;

use ottla_broker::BrokerHandle;
use ottla_wire::{
    Api, DecodeError, Request, Versions, decode_request,
    messages::{CreateTopicsRequest, CreateTopicsResponse},
};

use super::{ItemRule, RequestContext};
use crate::{
    GatewayConfig,
    connection::{Call, Response},
    outbox::File,
};

/// One served API: its versions, its per-item authorization rule and its entry point.
pub struct Route {
    pub(crate) api: Api,
    pub(crate) versions: Versions,
    pub(crate) item_rule: Option<ItemRule>,
    pub(crate) admit: Admit,
}

/// Decodes a request body and returns the work that produces its response.
type Admit = fn(RequestContext, BytesMut) -> Result<Call<File>, DecodeError>;

/// Helpers for the expansion of [`routes!`](crate::routes).
#[doc(hidden)]
impl Route {
    pub const fn new(
        api: Api,
        [min, max]: [i16; 2],
        item_rule: Option<ItemRule>,
        admit: Admit,
    ) -> Route {
        Route {
            api,
            versions: Versions { min, max },
            item_rule,
            admit,
        }
    }

    /// Decodes the request type that a handler takes.
    ///
    /// # Errors
    /// Fails if the body is not a valid request of this version, or if a length or an element count
    /// in it is out of bounds.
    pub fn decode_for<R: Request, T>(
        _handler: impl AsyncFn(&RequestContext, R) -> T,
        version: i16,
        body: BytesMut,
    ) -> Result<R, DecodeError> {
        decode_request(version, body.freeze())
    }

    pub fn admitted(response: BoxFuture<'static, Response<File>>) -> Call<File> {
        Call::Admitted(response)
    }
}

/// The served APIs, sorted by key. Any other API or version closes the connection (guarantee
/// `malformed-input-rejected`).
pub(crate) struct Routes(pub(crate) Vec<&'static Route>);

impl Routes {
    /// Merges the gateway's own routes with those of the admin APIs.
    ///
    /// # Panics
    /// If an API has two routes, or a version that `ottla-wire` cannot decode.
    pub(crate) fn join(own: &'static [Route], mut rows: Vec<&'static Route>) -> Routes {
        rows.extend(own);
        rows.sort_by_key(|route| route.api);
        assert!(rows.is_sorted_by(|a, b| a.api < b.api), "duplicate route");
        for Route { api, versions, .. } in &rows {
            let known = api.versions();
            assert!(
                known.contains(versions.min) && known.contains(versions.max),
                "{api:?}"
            );
        }
        Routes(rows)
    }

    pub(crate) fn find(&self, api: Api) -> Option<&'static Route> {
        self.0.iter().copied().find(|route| route.api == api)
    }
}

/// The administrative half of the protocol, which `ottla-admin` implements.
pub trait Administration: Any + Send + Sync {
    fn routes(&self) -> Vec<&'static Route>;

    /// Runs after the broker is unfenced, before a listener accepts clients. Runs again when feature
    /// level 5 is finalized.
    fn prepare<'a>(
        &'a self,
        broker: &'a BrokerHandle,
        config: &'a GatewayConfig,
    ) -> BoxFuture<'a, ()>;

    /// Creates topics on behalf of the request `cx`, with its client's permissions and quota.
    fn create_topics<'a>(
        &self,
        cx: &'a RequestContext,
        request: CreateTopicsRequest,
    ) -> BoxFuture<'a, CreateTopicsResponse>;

    /// Returns a future that auto-creates the topic `name` (`auto.create.topics.enable`), or `None`
    /// if the creation cannot start now and the client must retry.
    fn auto_create(&self, cx: &RequestContext, name: &str) -> Option<BoxFuture<'static, ()>>;
}

/// Builds a `&[Route]`.
///
/// A row is `Api versions => handler [rule];`. The handler is a module with a `handle` function, or
/// an `admit` function for an API with its own codec. A rule is `open`, or a list of:
///
/// * `Alter Cluster` or `Read Group(group_id)`: checked before the handler runs. A denied request
///   gets the response of its implementation of the calling crate's `denied::Deny`.
/// * `each Read Topic`, last: the handler passes each item to `RequestContext::authorize_item`,
///   because Kafka reports these errors per item.
///
/// `no_throttle_field` after the rule marks a response without `throttle_time_ms`.
#[macro_export]
macro_rules! routes {
    ($($api:ident $min:literal..=$max:literal => $module:ident $(::$admit:ident)?
        [$($rule:tt)+] $($flag:ident)?;)*) => {
        &[$(Route::new(
            Api::$api,
            [$min, $max],
            routes!(@items $($rule)+),
            routes!(@admit $module $($admit)? [$($rule)+] $($flag)?),
        )),*]
    };

    (@admit $module:ident $admit:ident [each $($rule:tt)+]) => { $module::$admit };
    (@admit $module:ident [$($rule:tt)+] $($flag:ident)?) => {
        |cx, body| {
            // Decode eagerly, so that a malformed request closes the connection immediately.
            let request = Route::decode_for($module::handle, cx.version(), body)?;
            Ok(Route::admitted(Box::pin(async move {
                let response = routes!(@handle cx request $module $($rule)+);
                cx.respond(routes!(@throttle cx response $($flag)?))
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
        Some((Operation::$operation, &[$(ResourceType::$kind),+]))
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
