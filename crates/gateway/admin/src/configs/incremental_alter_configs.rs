//! IncrementalAlterConfigs: changes individual dynamic configs (KIP-339).

use ottla_broker::ClusterConfigs;
use ottla_config::{
    BrokerScope, Kind, Update, broker_key, check_broker_config_removal, group_key,
    is_subscription_list, topic_key,
};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, error_code, reject},
};
use ottla_metadata::{AlterConfigOp, ConfigResource, Image};
use ottla_wire::{
    ErrorCode,
    messages::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        incremental_alter_configs_request::AlterableConfig,
    },
};

use super::{
    APPEND, DELETE, SET, SUBTRACT,
    config_changes::{alter, alteration, check, set, value},
    logger_changes, resource,
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let image = cx.image();
    let validate_only = request.validate_only;
    let rows = alter(cx, &request.resources, validate_only, |requested| {
        if requested.resource_type == resource::BROKER_LOGGER {
            return logger_changes::alter(cx, requested, validate_only).map(|()| None);
        }
        alteration(cx, requested, |resource, config| {
            op(cx, &image, resource, config)
        })
        .map(Some)
    });
    IncrementalAlterConfigsResponse::default().with_responses(rows.await)
}

fn op(
    cx: &RequestContext,
    image: &Image,
    resource: &ConfigResource,
    config: &AlterableConfig,
) -> Result<AlterConfigOp, Rejection> {
    let name = config.name.as_str();
    let value = || value(name, config.value.as_ref());
    match config.config_operation {
        SET => set(cx, resource, name, value()?),
        DELETE => delete(resource, name),
        APPEND | SUBTRACT => {
            let value = value()?;
            let Some(base) = list_base_of(cx, image, resource, name) else {
                return reject(ErrorCode::InvalidConfig, format!("{name}: not a list"));
            };
            let is_broker = matches!(
                resource,
                ConfigResource::Broker(_) | ConfigResource::ClusterDefault
            );
            if is_broker && cx.config().server.update_of(name) == Update::Restart {
                let reason = format!("{name}: change it in the static configuration and restart");
                return reject(ErrorCode::InvalidRequest, reason);
            }
            if config.config_operation == SUBTRACT {
                return Ok(AlterConfigOp::Subtract { base, value });
            }
            check(cx, resource, name, &value)?;
            Ok(AlterConfigOp::Append { base, value })
        }
        other => reject(
            ErrorCode::InvalidRequest,
            format!("{name}: unknown operation {other}"),
        ),
    }
}

/// Returns the operation that deletes a config. As in Kafka, the key may be unset or unknown.
fn delete(resource: &ConfigResource, name: &str) -> Result<AlterConfigOp, Rejection> {
    let scope = match resource {
        ConfigResource::Topic(_) | ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => {
            return Ok(AlterConfigOp::Delete);
        }
        ConfigResource::Broker(_) => BrokerScope::One,
        ConfigResource::ClusterDefault
        | ConfigResource::BrokerFile(_)
        | ConfigResource::ControllerFile => BrokerScope::All,
    };
    check_broker_config_removal(name, scope)
        .map_err(|error| Rejection::new(error_code::alter_broker(&error), error))?;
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
            topic_key(name).filter(|key| key.kind == Kind::List)?;
            let inherited = ClusterConfigs::new(image, &cx.config().server).safety_default(name);
            Some(inherited.unwrap_or_default())
        }
        ConfigResource::ClientMetrics(_) => is_subscription_list(name).then(String::new),
        ConfigResource::Group(_) => group_key(name)
            .filter(|key| key.kind == Kind::List)
            .map(|_| String::new()),
        ConfigResource::Broker(_)
        | ConfigResource::ClusterDefault
        | ConfigResource::BrokerFile(_)
        | ConfigResource::ControllerFile => {
            let key = broker_key(name).filter(|key| key.kind == Kind::List)?;
            // Start from the enforced value. Starting from the built-in default would, for example,
            // add `delete` to a `log.cleanup.policy` that the config files set to `compact`.
            let enforced = ClusterConfigs::new(image, &cx.config().server).safety_default(name);
            Some(enforced.unwrap_or_else(|| key.default_text().unwrap_or_default().to_owned()))
        }
    }
}
