//! AlterConfigs: replaces all dynamic configs of a resource.
//!
//! Keys missing from the request are deleted. They are looked up after a metadata barrier, so a key
//! just set through another broker is deleted too.

use std::collections::BTreeSet;

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, error_code},
};
use ottla_metadata::{AlterConfigOp, ConfigAlteration, Image};
use ottla_wire::messages::{
    AlterConfigsRequest, AlterConfigsResponse,
    alter_configs_response::AlterConfigsResourceResponse,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};

use super::config_changes::{acl_resource, alter, alteration, set, value};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = Vec::from_iter(request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter().map(|config| {
            AlterableConfig::default()
                .with_name(config.name)
                .with_value(config.value)
        });
        AlterConfigsResource::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_configs(configs.collect())
    }));
    // A barrier is a write to the metadata log, which an unauthorized client must not cause.
    let is_allowed = |item: &AlterConfigsResource| {
        cx.allows_item(acl_resource(item.resource_type, &item.resource_name))
    };
    let barrier = if resources.iter().any(is_allowed) {
        cx.barrier(cx.default_deadline()).await
    } else {
        Ok(())
    };
    let image = cx.image();
    let rows = alter(
        cx,
        &resources,
        request.validate_only,
        |resource| match &barrier {
            Ok(()) => replacement(cx, &image, resource).map(Some),
            Err(error) => Err(Rejection::new(error_code::controller(error), error)),
        },
    );
    let rows = rows.await.into_iter().map(|row| {
        AlterConfigsResourceResponse::default()
            .with_resource_type(row.resource_type)
            .with_resource_name(row.resource_name)
            .with_error_code(row.error_code)
            .with_error_message(row.error_message)
    });
    AlterConfigsResponse::default().with_responses(rows.collect())
}

/// Returns the operations that replace a resource's current configs with the requested configs.
fn replacement(
    cx: &RequestContext,
    image: &Image,
    requested: &AlterConfigsResource,
) -> Result<ConfigAlteration, Rejection> {
    let ConfigAlteration { resource, mut ops } = alteration(cx, requested, |resource, config| {
        let name = config.name.as_str();
        set(cx, resource, name, value(name, config.value.as_ref())?)
    })?;
    let kept = BTreeSet::from_iter(requested.configs.iter().map(|config| config.name.as_str()));
    let current = image.configs_of(&resource).into_iter().flatten();
    let removed = current.filter(|(name, _)| !kept.contains(name.as_str()));
    ops.extend(removed.map(|(name, _)| (name.clone(), AlterConfigOp::Delete)));
    Ok(ConfigAlteration { resource, ops })
}
