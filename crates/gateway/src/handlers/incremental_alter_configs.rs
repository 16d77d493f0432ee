//! IncrementalAlterConfigs: changes individual dynamic configs (KIP-339).

use ottla_config::{BrokerScope, Kind, broker_key, check_broker_config_removal, list_base};
use ottla_metadata::{AlterConfigOp, ConfigAlteration, ConfigResource, Image};
use ottla_wire::{
    ErrorCode,
    messages::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
};

use super::{
    CountErrors,
    config_changes::{alter, check, resource_of, set, value},
    configs::resource,
    controller_call::{Refusal, named_twice, refuse},
    count, logger_changes,
};
use crate::{config_layers::DynamicLayers, context::RequestContext, error_code};

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

pub(super) async fn handle(
    cx: &RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let image = cx.image();
    let twice = named_twice(request.resources.iter().map(key));
    // Loggers are this process's own; all else is the cluster's.
    let (mut of_loggers, mut of_cluster) = (Vec::new(), Vec::new());
    for resource in &request.resources {
        let once = !twice.contains(&key(resource));
        let twice = "the resource is named twice";
        match (is_logger(resource), once) {
            (true, true) => {
                of_loggers.push(logger_changes::alter(cx, resource, request.validate_only));
            }
            (true, false) => of_loggers.push(refuse(ErrorCode::InvalidRequest, twice)),
            (false, true) => of_cluster.push(alteration(cx, &image, resource)),
            (false, false) => of_cluster.push(refuse(ErrorCode::InvalidRequest, twice)),
        }
    }
    let altered = alter(cx, of_cluster, request.validate_only).await;
    let (mut of_loggers, mut altered) = (of_loggers.into_iter(), altered.into_iter());
    let answers = request.resources.iter().map(|resource| {
        let answer = if is_logger(resource) {
            of_loggers.next()
        } else {
            altered.next()
        };
        answer.unwrap_or_else(|| refuse(ErrorCode::UnknownServerError, "no answer"))
    });
    let rows = request
        .resources
        .iter()
        .zip(answers)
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
    IncrementalAlterConfigsResponse::default().with_responses(rows.collect())
}

fn is_logger(asked: &AlterConfigsResource) -> bool {
    asked.resource_type == resource::BROKER_LOGGER
}

fn key(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, resource.resource_name.as_str())
}

fn alteration(
    cx: &RequestContext,
    image: &Image,
    asked: &AlterConfigsResource,
) -> Result<ConfigAlteration, Refusal> {
    let names = asked.configs.iter().map(|config| config.name.as_str());
    if !named_twice(names).is_empty() {
        return refuse(ErrorCode::InvalidRequest, "a key is named twice");
    }
    let resource = resource_of(cx, asked.resource_type, &asked.resource_name)?;
    let mut ops = Vec::with_capacity(asked.configs.len());
    for config in &asked.configs {
        ops.push((config.name.to_string(), op(cx, image, &resource, config)?));
    }
    Ok(ConfigAlteration { resource, ops })
}

fn op(
    cx: &RequestContext,
    image: &Image,
    resource: &ConfigResource,
    config: &AlterableConfig,
) -> Result<AlterConfigOp, Refusal> {
    let name = config.name.as_str();
    let value = || value(name, config.value.as_ref());
    match config.config_operation {
        SET => set(resource, name, value()?),
        DELETE => delete(resource, name),
        APPEND | SUBTRACT => {
            let value = value()?;
            let Some(base) = list_base_of(cx, image, resource, name) else {
                return refuse(ErrorCode::InvalidConfig, format!("{name}: not a list"));
            };
            if config.config_operation == SUBTRACT {
                return Ok(AlterConfigOp::Subtract { base, value });
            }
            check(resource, name, &value)?;
            Ok(AlterConfigOp::Append { base, value })
        }
        other => refuse(
            ErrorCode::InvalidRequest,
            format!("{name}: unknown operation {other}"),
        ),
    }
}

/// Returns the operation that deletes a config. As in Kafka, the key may be unset or unknown.
fn delete(resource: &ConfigResource, name: &str) -> Result<AlterConfigOp, Refusal> {
    let scope = match resource {
        ConfigResource::Topic(_) => return Ok(AlterConfigOp::Delete),
        ConfigResource::Broker(_) => BrokerScope::One,
        ConfigResource::ClusterDefault
        | ConfigResource::ControllerFile
        | ConfigResource::Group(_) => BrokerScope::All,
    };
    check_broker_config_removal(name, scope)
        .map_err(|error| (error_code::alter_broker(&error), error.to_string()))?;
    Ok(AlterConfigOp::Delete)
}

/// Returns the default value that APPEND and SUBTRACT start from, or `None` if the key is not a
/// list.
fn list_base_of(
    cx: &RequestContext,
    image: &Image,
    resource: &ConfigResource,
    name: &str,
) -> Option<String> {
    match resource {
        ConfigResource::Topic(_) => {
            let layers = DynamicLayers::of(image, cx.broker().broker_id());
            list_base(name, layers.broker, layers.cluster, &cx.config().server)
        }
        ConfigResource::Broker(_)
        | ConfigResource::ClusterDefault
        | ConfigResource::ControllerFile
        | ConfigResource::Group(_) => {
            let key = broker_key(name).filter(|key| key.kind == Kind::List)?;
            Some(key.default_text().unwrap_or_default().to_owned())
        }
    }
}

impl CountErrors for IncrementalAlterConfigsResponse {
    fn count_errors(&self) -> usize {
        count(self.responses.iter().map(|response| response.error_code))
    }
}
