//! Validation and execution shared by AlterConfigs and IncrementalAlterConfigs.
//!
//! The gateway validates values and the controller applies them. Each resource succeeds or fails
//! independently, and the changes to one resource are atomic.

use ottla_config::{BrokerScope, check_broker_config, check_topic_config};
use ottla_metadata::{AlterConfigOp, Command, ConfigAlteration, ConfigResource, Outcome};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
};

use super::{
    configs::resource,
    controller_call::{Call, Refusal, execute, missing_result, named_twice, refuse},
};
use crate::{context::RequestContext, error_code, topic_names};

/// Parses a resource type and name, rejecting resources that this broker cannot alter.
fn resource_of(cx: &RequestContext, kind: i8, name: &str) -> Result<ConfigResource, Refusal> {
    match kind {
        resource::TOPIC if name.is_empty() => {
            refuse(ErrorCode::InvalidRequest, "topics have no common default")
        }
        resource::TOPIC => {
            if let Err(reason) = topic_names::check(name) {
                return refuse(ErrorCode::InvalidTopicException, reason);
            }
            // The controller checks that the topic exists, because this broker's metadata may be
            // stale.
            Ok(ConfigResource::Topic(name.to_owned()))
        }
        resource::BROKER if name.is_empty() => Ok(ConfigResource::ClusterDefault),
        resource::BROKER => own_id(cx, name).map(ConfigResource::Broker),
        other => refuse(
            ErrorCode::InvalidRequest,
            format!("resource type {other} is not served"),
        ),
    }
}

/// Checks that a resource name is this broker's id. Only the broker itself knows its static config.
pub(super) fn own_id(cx: &RequestContext, name: &str) -> Result<BrokerId, Refusal> {
    let own = cx.broker().broker_id();
    match broker_id(name) {
        Some(id) if id == own.get() => Ok(own),
        Some(_) => refuse(
            ErrorCode::InvalidRequest,
            format!("this is broker {own}: ask broker {name} itself"),
        ),
        None => refuse(ErrorCode::InvalidRequest, "the name of a broker is its id"),
    }
}

/// Parses a canonical broker id. Forms such as `01` and `+1` would evade duplicate detection.
fn broker_id(name: &str) -> Option<i32> {
    let id: i32 = name.parse().ok()?;
    (id.to_string() == name).then_some(id)
}

/// Returns a config value, or INVALID_REQUEST if it is null.
pub(super) fn value<V: ToString>(key: &str, value: Option<&V>) -> Result<String, Refusal> {
    match value {
        Some(value) => Ok(value.to_string()),
        None => refuse(ErrorCode::InvalidRequest, format!("{key}: null value")),
    }
}

/// Validates a config key and value for the given resource.
pub(super) fn check(resource: &ConfigResource, key: &str, value: &str) -> Result<(), Refusal> {
    let scope = match resource {
        ConfigResource::Topic(_) => {
            return check_topic_config(key, value)
                .map_err(|error| (ErrorCode::InvalidConfig, error.to_string()));
        }
        ConfigResource::Broker(_) => BrokerScope::One,
        ConfigResource::ClusterDefault
        | ConfigResource::ControllerFile
        | ConfigResource::Group(_) => BrokerScope::All,
    };
    check_broker_config(key, value, scope)
        .map_err(|error| (error_code::alter_broker(&error), error.to_string()))
}

/// Validates a config value and returns the operation that sets it.
pub(super) fn set(
    resource: &ConfigResource,
    key: &str,
    value: String,
) -> Result<AlterConfigOp, Refusal> {
    check(resource, key, &value)?;
    Ok(AlterConfigOp::Set(value))
}

/// Converts one resource of the request to a controller alteration, calling `operation` per key.
pub(super) fn alteration(
    cx: &RequestContext,
    asked: &AlterConfigsResource,
    operation: impl Fn(&ConfigResource, &AlterableConfig) -> Result<AlterConfigOp, Refusal>,
) -> Result<ConfigAlteration, Refusal> {
    let resource = resource_of(cx, asked.resource_type, &asked.resource_name)?;
    let mut ops = Vec::with_capacity(asked.configs.len());
    for config in &asked.configs {
        ops.push((config.name.to_string(), operation(&resource, config)?));
    }
    Ok(ConfigAlteration { resource, ops })
}

/// Rejects duplicates, sends the valid changes to the controller and returns one result per resource.
/// `plan` returns a resource's alteration, or `None` if it applied the change locally.
pub(super) async fn alter(
    cx: &RequestContext,
    resources: &[AlterConfigsResource],
    validate_only: bool,
    plan: impl Fn(&AlterConfigsResource) -> Result<Option<ConfigAlteration>, Refusal>,
) -> Vec<AlterConfigsResourceResponse> {
    let key = |entry: &AlterConfigsResource| (entry.resource_type, entry.resource_name.clone());
    let twice = named_twice(resources.iter().map(key));
    let plans = Vec::from_iter(resources.iter().map(|resource| {
        if twice.contains(&key(resource)) {
            return refuse(ErrorCode::InvalidRequest, "duplicate resource in request");
        }
        if !named_twice(resource.configs.iter().map(|config| &config.name)).is_empty() {
            return refuse(ErrorCode::InvalidRequest, "duplicate config key in request");
        }
        plan(resource)
    }));
    let alterations: Vec<_> = plans.iter().flatten().flatten().cloned().collect();
    let call = Call {
        items: alterations.len(),
        deadline: cx.default_deadline(),
        validate_only,
        command: Command::AlterConfigs {
            alterations,
            validate_only,
        },
    };
    let altered = execute(cx, call, |outcome| match outcome {
        Outcome::AlteredConfigs(results) => Ok(results),
        other => Err(other),
    })
    .await;
    let mut altered = altered.into_iter();
    let rows = resources.iter().zip(plans).map(|(resource, plan)| {
        let row = AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let result = match plan {
            Ok(Some(_)) => altered.next().unwrap_or_else(missing_result),
            local => local.map(drop),
        };
        match result {
            Ok(()) => row,
            Err((code, message)) => row
                .with_error_code(code.code())
                .with_error_message(Some(message.into())),
        }
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_has_one_name() {
        assert_eq!(broker_id("1"), Some(1));
        for name in ["01", "+1", "-0", " 1", "one", ""] {
            assert_eq!(broker_id(name), None, "{name}");
        }
    }
}
