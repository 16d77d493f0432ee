//! AlterConfigs: replaces all dynamic configs of a resource.
//!
//! Keys missing from the request are deleted. They are looked up after a metadata barrier, so a key
//! just set through another broker is deleted too.

use std::collections::BTreeSet;

use ottla_metadata::{AlterConfigOp, Command, ConfigAlteration, Image};
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, alter_configs_request::AlterConfigsResource,
        alter_configs_response::AlterConfigsResourceResponse,
    },
};

use super::{
    CountErrors,
    config_changes::{alter, resource_of, set, value},
    controller_call::{Refusal, named_twice, refuse},
    count,
};
use crate::{context::RequestContext, error_code};

pub(super) async fn handle(
    cx: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let twice = named_twice(request.resources.iter().map(key));
    let reached = reach_present(cx).await;
    let image = cx.image();
    let checked: Vec<Result<ConfigAlteration, Refusal>> = request
        .resources
        .iter()
        .map(|resource| match &reached {
            _ if twice.contains(&key(resource)) => {
                refuse(ErrorCode::InvalidRequest, "the resource is named twice")
            }
            Ok(()) => replacement(cx, &image, resource),
            Err(refusal) => Err(refusal.clone()),
        })
        .collect();
    let altered = alter(cx, checked, request.validate_only).await;
    let rows = request
        .resources
        .iter()
        .zip(altered)
        .map(|(resource, answer)| {
            let row = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            match answer {
                Ok(()) => row,
                Err((code, message)) => row
                    .with_error_code(code.code())
                    .with_error_message(Some(message.into())),
            }
        });
    AlterConfigsResponse::default().with_responses(rows.collect())
}

fn key(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, resource.resource_name.as_str())
}

/// Waits until this broker's image has all that was committed before: a key that another broker
/// has just set must go too.
async fn reach_present(cx: &RequestContext) -> Result<(), Refusal> {
    let nothing = Command::AlterConfigs {
        alterations: Vec::new(),
        validate_only: true,
    };
    let deadline = cx.default_deadline();
    let (index, _) = cx
        .broker()
        .execute(nothing, deadline)
        .await
        .map_err(|error| (error_code::controller(&error), error.to_string()))?;
    if cx.broker().wait_for_image(index, deadline).await {
        Ok(())
    } else {
        refuse(ErrorCode::RequestTimedOut, "the metadata is behind")
    }
}

/// Returns the operations that replace a resource's current configs with the requested ones.
fn replacement(
    cx: &RequestContext,
    image: &Image,
    asked: &AlterConfigsResource,
) -> Result<ConfigAlteration, Refusal> {
    let names = || asked.configs.iter().map(|config| config.name.as_str());
    if !named_twice(names()).is_empty() {
        return refuse(ErrorCode::InvalidRequest, "a key is named twice");
    }
    let resource = resource_of(cx, asked.resource_type, &asked.resource_name)?;
    let mut ops = Vec::with_capacity(asked.configs.len());
    for config in &asked.configs {
        let name = config.name.as_str();
        let value = value(name, config.value.as_ref())?;
        ops.push((name.to_owned(), set(&resource, name, value)?));
    }
    let named: BTreeSet<&str> = names().collect();
    let known = image.configs_of(&resource).into_iter().flatten();
    let gone = known.filter(|(name, _)| !named.contains(name.as_str()));
    ops.extend(gone.map(|(name, _)| (name.clone(), AlterConfigOp::Delete)));
    Ok(ConfigAlteration { resource, ops })
}

impl CountErrors for AlterConfigsResponse {
    fn count_errors(&self) -> usize {
        count(self.responses.iter().map(|response| response.error_code))
    }
}
