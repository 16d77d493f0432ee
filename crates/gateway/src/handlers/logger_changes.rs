//! Applies BROKER_LOGGER changes from IncrementalAlterConfigs locally, without the controller
//! (KIP-412).

use ottla_wire::{ErrorCode, messages::incremental_alter_configs_request::AlterConfigsResource};

use super::{
    config_changes::{own_id, value},
    configs::{APPEND, DELETE, SET, SUBTRACT},
    controller_call::{Refusal, refuse},
};
use crate::{
    context::RequestContext,
    loggers::{LogLevel, Loggers, ROOT_LOGGER},
};

/// Validates log level changes and applies them unless `validate_only` is set.
pub(super) fn alter(
    cx: &RequestContext,
    asked: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), Refusal> {
    own_id(cx, &asked.resource_name)?;
    let loggers = &cx.config().loggers;
    let changes = checked(loggers.as_ref(), asked)?;
    if validate_only || changes.is_empty() {
        return Ok(());
    }
    tracing::info!(?changes, "log levels change");
    loggers
        .change(&changes)
        .map_err(|reason| (ErrorCode::InvalidConfig, reason))
}

fn checked(
    loggers: &dyn Loggers,
    asked: &AlterConfigsResource,
) -> Result<Vec<(String, Option<LogLevel>)>, Refusal> {
    let mut changes = Vec::with_capacity(asked.configs.len());
    for config in &asked.configs {
        let name = config.name.as_str();
        let exists = loggers.exists(name);
        let level = match config.config_operation {
            SET | DELETE if !exists => {
                return refuse(
                    ErrorCode::InvalidConfig,
                    format!("there is no logger {name}"),
                );
            }
            SET => {
                let level = value(name, config.value.as_ref())?;
                let level = level.parse::<LogLevel>();
                Some(
                    level
                        .map_err(|error| (ErrorCode::InvalidConfig, format!("{name}: {error}")))?,
                )
            }
            DELETE if name == ROOT_LOGGER => {
                return refuse(ErrorCode::InvalidRequest, "the root logger keeps a level");
            }
            DELETE => None,
            APPEND | SUBTRACT => {
                return refuse(
                    ErrorCode::InvalidRequest,
                    format!("{name}: a level is no list"),
                );
            }
            other => {
                return refuse(
                    ErrorCode::InvalidRequest,
                    format!("{name}: unknown operation {other}"),
                );
            }
        };
        changes.push((name.to_owned(), level));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use ottla_wire::{StrBytes, messages::incremental_alter_configs_request::AlterableConfig};

    use super::*;
    use crate::loggers::FixedLoggers;

    fn change(name: &str, op: i8, level: Option<&str>) -> Result<(), ErrorCode> {
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_string(name.to_owned()))
            .with_config_operation(op)
            .with_value(level.map(|level| StrBytes::from_string(level.to_owned())));
        let asked = AlterConfigsResource::default().with_configs(vec![config]);
        checked(&FixedLoggers, &asked)
            .map(|_| ())
            .map_err(|(code, _)| code)
    }

    #[test]
    fn what_kafka_refuses_about_loggers_is_refused_with_its_codes() {
        use ErrorCode::{InvalidConfig, InvalidRequest};
        assert_eq!(change("root", SET, Some("DEBUG")), Ok(()));
        assert_eq!(change("root", SET, Some("LOUD")), Err(InvalidConfig));
        assert_eq!(change("root", SET, None), Err(InvalidRequest));
        assert_eq!(change("nobody", SET, Some("DEBUG")), Err(InvalidConfig));
        assert_eq!(change("nobody", DELETE, None), Err(InvalidConfig));
        assert_eq!(change("root", DELETE, None), Err(InvalidRequest));
        for list_op in [APPEND, SUBTRACT, 9] {
            assert_eq!(change("root", list_op, Some("INFO")), Err(InvalidRequest));
        }
    }
}
