//! The admin service: the operations for which Kafka has no API.
//!
//! To add one, define its messages in `wire/admin.in`, write an
//! `async fn(&RequestContext, Request) -> Result<Response, Rejection>`, and add a row.
//!
//! These are additional APIs in Kafka's protocol, so TLS, SASL, ACLs, quotas, bounds checks and the
//! audit log apply without further code. gRPC would give clients in other languages, but needs a
//! second decoder with its own limits; scripts use `ottla -o json`. ApiVersions lists these keys
//! only to `ottla-client`, because other tools print keys that they do not know.

use ottla_access::{Operation, Resource, ResourceType};
use ottla_gateway::{
    Route, routes,
    translate::{Rejection, denial},
};
use ottla_wire::{Api, ErrorCode};

use crate::{
    clients::describe_clients,
    cluster::{balancer, events, health, mirrors, scrub},
    groups::diagnose_groups,
    topics::{restore, strays, undelete},
};

/// Like [`routes!`], for handlers that succeed or fail as a whole. A rule is a permission on the
/// cluster, an `each` rule, both, or `open`.
macro_rules! operations {
    ($($api:ident $min:literal..=$max:literal => $handler:path [$($rule:tt)+];)*) => {
        &[$(Route::new(Api::$api, [$min, $max], routes!(@items $($rule)+), |cx, body| {
            let request = Route::decode_for($handler, cx.version(), body)?;
            Ok(Route::admitted(Box::pin(async move {
                let result = async {
                    operations!(@authorize cx $($rule)+);
                    $handler(&cx, request).await
                };
                let (response, code, message) = match result.await {
                    Ok(response) => (response, ErrorCode::None, None),
                    Err(Rejection { code, message }) => {
                        (Default::default(), code, Some(message.into()))
                    }
                };
                let response = response.with_error_code(code.code()).with_error_message(message);
                cx.respond(response.with_throttle_time_ms(cx.apply_throttle()))
            })))
        })),*]
    };

    (@authorize $cx:ident open) => {};
    (@authorize $cx:ident each $($rule:tt)+) => {};
    (@authorize $cx:ident $operation:ident Cluster $(, each $($rule:tt)+)?) => {
        $cx.authorize(Operation::$operation, Resource::CLUSTER).map_err(denial)?
    };
}

pub(crate) static OPERATIONS: &[Route] = operations! {
    ListStrays 0..=0 => strays::list [Describe Cluster];
    PurgeStrays 0..=0 => strays::purge [Alter Cluster];
    ImportStrays 0..=0 => strays::import [Alter Cluster, each Create Topic | Cluster];
    ListDeletedTopics 0..=0 => undelete::list [each Create Topic];
    CheckDeletedTopic 0..=0 => undelete::check [each Create Topic | Cluster];
    UndeleteTopic 0..=0 => undelete::undelete [each Create Topic | Cluster];
    PurgeTopic 0..=0 => undelete::purge [each Delete Topic | Cluster];
    RestoreTopic 0..=0 => restore::restore [Alter Cluster];
    AlterMirror 0..=1 => mirrors::alter [Alter Cluster];
    DescribeMirrors 0..=0 => mirrors::describe [Describe Cluster, each Describe Topic];
    StartScrub 0..=0 => scrub::start [Alter Cluster];
    DescribeScrub 0..=0 => scrub::describe [Describe Cluster];
    DescribeBalancer 0..=0 => balancer::describe [Describe Cluster, each Describe Topic];
    StartBalancer 0..=0 => balancer::start [Alter Cluster];
    AlterBrokerFlag 0..=0 => balancer::alter_flag [Alter Cluster];
    AlterReplicationFactor 0..=0 => balancer::alter_factor [Alter Cluster];
    AdoptTopics 0..=0 => balancer::adopt [Alter Cluster];
    DescribeEvents 0..=0 => events::describe [each Describe Topic | Group | Cluster];
    DescribeHealth 0..=1 => health::describe [open];
    DescribeClients 0..=1 => describe_clients::describe [each Describe Cluster | Topic];
    DiagnoseGroups 0..=0 => diagnose_groups::diagnose [each Describe Group | Topic];
};
