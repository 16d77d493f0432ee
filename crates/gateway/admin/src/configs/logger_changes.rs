//! Applies BROKER_LOGGER changes from IncrementalAlterConfigs locally, without the controller
//! (KIP-412).

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_wire::{ErrorCode, messages::incremental_alter_configs_request::AlterConfigsResource};

use super::{
    APPEND, DELETE, SET, SUBTRACT,
    config_changes::{check_local_broker, value},
};
use crate::{
    audit::audit,
    loggers::{LogLevel, Loggers, ROOT_LOGGER},
    state::Admin,
};

/// Validates log level changes and applies them unless `validate_only` is set.
pub(super) fn alter(
    cx: &RequestContext,
    requested: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), Rejection> {
    check_local_broker(cx, &requested.resource_name)?;
    let loggers = &Admin::of(cx).loggers;
    let changes = checked(loggers.as_ref(), requested)?;
    if validate_only || changes.is_empty() {
        return Ok(());
    }
    let audit = audit(cx, format!("change log levels: {changes:?}"));
    let changed = loggers.change(&changes);
    audit.finish(changed.is_err().then_some(ErrorCode::InvalidConfig));
    changed.map_err(|reason| Rejection::new(ErrorCode::InvalidConfig, reason))
}

fn checked(
    loggers: &dyn Loggers,
    requested: &AlterConfigsResource,
) -> Result<Vec<(String, Option<LogLevel>)>, Rejection> {
    let mut changes = Vec::with_capacity(requested.configs.len());
    for config in &requested.configs {
        let name = config.name.as_str();
        let exists = loggers.exists(name);
        let level = match config.config_operation {
            SET | DELETE if !exists => {
                return reject(ErrorCode::InvalidConfig, format!("unknown logger {name}"));
            }
            SET => {
                let level = value(name, config.value.as_ref())?;
                let level = level.parse::<LogLevel>();
                Some(level.map_err(|error| {
                    Rejection::new(ErrorCode::InvalidConfig, format!("{name}: {error}"))
                })?)
            }
            DELETE if name == ROOT_LOGGER => {
                return reject(ErrorCode::InvalidRequest, "cannot unset the root log level");
            }
            DELETE => None,
            APPEND | SUBTRACT => {
                return reject(
                    ErrorCode::InvalidRequest,
                    format!("{name}: log levels do not support APPEND or SUBTRACT"),
                );
            }
            other => {
                return reject(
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
        let requested = AlterConfigsResource::default().with_configs(vec![config]);
        checked(&FixedLoggers, &requested)
            .map(|_| ())
            .map_err(|rejection| rejection.code)
    }

    #[test]
    fn invalid_logger_changes_get_kafkas_error_codes() {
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
