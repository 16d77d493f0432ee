//! Validation and execution shared by AlterConfigs and IncrementalAlterConfigs.
//!
//! The gateway validates values and the controller applies them. Each resource succeeds or fails
//! independently, and the changes to one resource are atomic.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use ottla_access::{Operation, Resource};
use ottla_broker::ClusterConfigs;
use ottla_config::{
    BrokerScope, CORDONED_LOG_DIRS, DEAD_LETTER_TOPIC, Dynamic, RequestedUse, Update,
    check_broker_config, check_group_config, check_subscription_config, check_topic_config,
    dynamic_key,
};
use ottla_gateway::{
    RequestContext,
    translate::{
        Rejection,
        dead_letters::{check_name, record_owner},
        denial, error_code, find_duplicates, reject,
    },
};
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, GROUP_CONFIG_OWNER, Outcome,
};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
};

use super::{resource, tiering};
use crate::controller_call::{Call, execute, missing_result};
use crate::outbound;

pub(super) fn acl_resource(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        resource::TOPIC => Resource::topic(name),
        resource::GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

/// Parses a resource type and name, rejecting resources that this broker cannot alter.
fn parse_resource(cx: &RequestContext, kind: i8, name: &str) -> Result<ConfigResource, Rejection> {
    match kind {
        resource::TOPIC if name.is_empty() => {
            reject(ErrorCode::InvalidRequest, "the topic name is empty")
        }
        resource::TOPIC => {
            if let Err(reason) = ottla_types::validate_topic_name(name) {
                return reject(error_code::topic_name(reason), reason);
            }
            // The controller checks that the topic exists, because this broker's metadata may be
            // stale.
            Ok(ConfigResource::Topic(name.to_owned()))
        }
        resource::BROKER if name.is_empty() => Ok(ConfigResource::ClusterDefault),
        // With `--bootstrap-controller`, Java's admin client sends changes of any broker's configs
        // to the active controller.
        resource::BROKER if cx.is_on_controller() => match broker_id(name) {
            Some(id) => Ok(ConfigResource::Broker(BrokerId(id))),
            None => check_local_broker(cx, name).map(ConfigResource::Broker),
        },
        resource::CLIENT_METRICS if name.is_empty() || name.len() > 255 => reject(
            ErrorCode::InvalidRequest,
            "a subscription's name must have 1 to 255 bytes",
        ),
        resource::CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        resource::BROKER => check_local_broker(cx, name).map(ConfigResource::Broker),
        resource::GROUP => Ok(ConfigResource::Group(name.to_owned())),
        other => reject(
            ErrorCode::InvalidRequest,
            format!("resource type {other} is not served"),
        ),
    }
}

/// Checks that a resource name is this broker's id. Only the broker itself knows its static config.
pub(super) fn check_local_broker(cx: &RequestContext, name: &str) -> Result<BrokerId, Rejection> {
    let own = cx.node_id();
    match broker_id(name) {
        Some(id) if id == own.get() => Ok(own),
        Some(_) => reject(
            ErrorCode::InvalidRequest,
            format!("this is broker {own}: send the request to broker {name}"),
        ),
        None => reject(
            ErrorCode::InvalidRequest,
            "a broker resource name must be a broker id",
        ),
    }
}

/// Parses a canonical broker id. Forms such as `01` and `+1` would evade duplicate detection.
fn broker_id(name: &str) -> Option<i32> {
    let id: i32 = name.parse().ok()?;
    (id.to_string() == name).then_some(id)
}

/// Returns a config value, or INVALID_REQUEST if it is null.
pub(super) fn value<V: ToString>(key: &str, value: Option<&V>) -> Result<String, Rejection> {
    match value {
        Some(value) => Ok(value.to_string()),
        None => reject(ErrorCode::InvalidRequest, format!("{key}: null value")),
    }
}

pub(super) fn check(
    cx: &RequestContext,
    resource: &ConfigResource,
    key: &str,
    value: &str,
) -> Result<(), Rejection> {
    let image = cx.image();
    let scope = match resource {
        ConfigResource::ClientMetrics(_) => {
            return check_subscription_config(key, value)
                .map_err(|error| Rejection::new(error_code::alter_subscription(&error), error));
        }
        ConfigResource::Topic(_) => {
            return check_topic_config(key, value)
                .map_err(|error| Rejection::new(error_code::config(&error), error));
        }
        ConfigResource::Broker(_) => BrokerScope::One,
        ConfigResource::ClusterDefault
        | ConfigResource::BrokerFile(_)
        | ConfigResource::ControllerFile => BrokerScope::All,
        ConfigResource::Group(_) => {
            // Brokers write dead letters on behalf of this client, so it needs WRITE on the topic.
            if key == DEAD_LETTER_TOPIC && !value.trim().is_empty() {
                cx.authorize(Operation::Write, Resource::topic(value.trim()))
                    .map_err(denial)?;
                check_name(&image, &cx.config().server, value.trim()).map_err(|error| {
                    Rejection::new(error_code::dead_letter_topic(&error), error)
                })?;
            }
            return check_group_config(key, value, &cx.config().server)
                .map_err(|error| Rejection::new(error_code::config(&error), error));
        }
    };
    if key == CORDONED_LOG_DIRS && !cx.is_on_controller() {
        check_cordoned(cx, value)?;
    }
    let cluster_default = image.configs_of(&ConfigResource::ClusterDefault);
    check_broker_config(key, value, scope, cluster_default, &cx.config().server)
        .map_err(|error| Rejection::new(error_code::alter_broker(&error), error))?;
    check_not_overruled(cx, resource, key, value)
}

/// Rejects a new value that would have no effect. For durability settings the cluster enforces the
/// safest value of any broker, which may override the new value (guarantee
/// `described-config-is-enforced`).
fn check_not_overruled(
    cx: &RequestContext,
    resource: &ConfigResource,
    key: &str,
    value: &str,
) -> Result<(), Rejection> {
    let image = cx.image();
    let stored = image.configs_of(resource).and_then(|all| all.get(key));
    // Accept an unchanged value, because AlterConfigs must resend every value that it keeps.
    if stored.is_some_and(|stored| stored == value) {
        return Ok(());
    }
    let configs = ClusterConfigs::new(&image, &cx.config().server);
    if *resource == ConfigResource::ClusterDefault
        && let Some(broker) = configs.broker_overruling_default(key, value)
    {
        let reason = format!(
            "{key}: the safest value of all brokers applies, which would be that of broker {broker}: \
             make that the value for all brokers, delete it from broker {broker}, and try again"
        );
        return reject(ErrorCode::InvalidRequest, reason);
    }
    if let ConfigResource::Broker(broker) = *resource
        && let Some(safer) = configs.overruling(broker, key, value)
    {
        let reason = format!(
            "{key}: the safest value of all brokers applies, which would be \"{safer}\": set it \
             per topic, or for all brokers"
        );
        return reject(ErrorCode::InvalidRequest, reason);
    }
    Ok(())
}

fn check_cordoned(cx: &RequestContext, value: &str) -> Result<(), Rejection> {
    let dirs = cx.broker().log_dirs();
    let is_known =
        |entry: &str| entry.is_empty() || dirs.iter().any(|dir| dir.path == Path::new(entry));
    if value.trim() == "*" || value.split(',').map(str::trim).all(is_known) {
        return Ok(());
    }
    let reason = format!("{CORDONED_LOG_DIRS}: must be * or a list of entries of log.dirs");
    reject(ErrorCode::InvalidRequest, reason)
}

pub(super) fn set(
    cx: &RequestContext,
    resource: &ConfigResource,
    key: &str,
    value: String,
) -> Result<AlterConfigOp, Rejection> {
    check(cx, resource, key, &value)?;
    Ok(AlterConfigOp::Set(value))
}

/// Converts one resource of the request to a controller alteration, calling `operation` per key.
pub(super) fn alteration(
    cx: &RequestContext,
    requested: &AlterConfigsResource,
    operation: impl Fn(&ConfigResource, &AlterableConfig) -> Result<AlterConfigOp, Rejection>,
) -> Result<ConfigAlteration, Rejection> {
    let resource = parse_resource(cx, requested.resource_type, &requested.resource_name)?;
    let mut ops = Vec::with_capacity(requested.configs.len());
    for config in &requested.configs {
        let op = operation(&resource, config)?;
        // Do not store a value that equals the broker's static config. The stored copy would
        // override a later change of the config file.
        let repeats_static = matches!(&op, AlterConfigOp::Set(value)
            if matches!(resource, ConfigResource::Broker(_))
                && !cx.is_on_controller()
                && cx.config().server.repeats_static(&config.name, value));
        if !repeats_static {
            ops.push((config.name.to_string(), op));
        }
    }
    Ok(ConfigAlteration { resource, ops })
}

fn is_tls_key(name: &str) -> bool {
    dynamic_key(name).is_some_and(|key| key.name.starts_with("ssl."))
}

/// On a controller, rejects the broker config changes that only that broker can validate, because
/// they depend on its files and listeners.
fn check_remote_broker(
    cx: &RequestContext,
    ConfigAlteration { resource, ops }: &ConfigAlteration,
) -> Result<(), Rejection> {
    if !cx.is_on_controller() || !matches!(resource, ConfigResource::Broker(_)) {
        return Ok(());
    }
    let (deleted, set): (Vec<_>, Vec<_>) = ops
        .iter()
        .partition(|change| change.1 == AlterConfigOp::Delete);
    let needs_broker =
        |name: &str| dynamic_key(name).is_some_and(|key| key.dynamic != Dynamic::ClusterWide);
    if let Some((name, _)) = set.iter().find(|change| needs_broker(&change.0)) {
        let reason = format!("{name}: only the broker can check it: use --bootstrap-server");
        return reject(ErrorCode::InvalidRequest, reason);
    }
    let deleted = BTreeSet::from_iter(
        deleted
            .iter()
            .map(|change| &change.0)
            .filter(|name| is_tls_key(name)),
    );
    if deleted.is_empty() {
        return Ok(());
    }
    cx.authorize_delegation().map_err(denial)?;
    // A mix of dynamic and static TLS settings may not work.
    let image = cx.image();
    let mut stored = image.configs_of(resource).into_iter().flatten();
    match stored.find(|(name, _)| is_tls_key(name) && !deleted.contains(name)) {
        Some((name, _)) => reject(
            ErrorCode::InvalidRequest,
            format!("{name} would remain: delete all TLS configs, or use --bootstrap-server"),
        ),
        None => Ok(()),
    }
}

/// Authorizes a change of TLS settings, and checks that the listeners still work after it.
async fn check_tls(cx: &RequestContext, alteration: &ConfigAlteration) -> Result<(), Rejection> {
    let ConfigAlteration { resource, ops } = alteration;
    let server = &cx.config().server;
    let is_tls = |(name, _): &(String, AlterConfigOp)| server.update_of(name) == Update::Tls;
    let is_local = matches!(resource, ConfigResource::Broker(_)) && !cx.is_on_controller();
    // Authorize even a TLS setting that has no effect now: it is stored, and applies once its
    // listener uses TLS.
    let changed = ops.iter().filter(|(name, _)| is_tls_key(name));
    if !is_local || changed.clone().next().is_none() {
        return Ok(());
    }
    let requested = changed.filter_map(|(name, op)| match op {
        AlterConfigOp::Set(value) => Some((name.as_str(), value.trim())),
        _ => None,
    });
    outbound::authorize(cx, &requested.collect(), RequestedUse::Listener)?;
    if !ops.iter().any(is_tls) {
        return Ok(());
    }
    let current = cx.image().configs_of(resource).cloned().unwrap_or_default();
    let mut configs = current.clone();
    for (name, op) in ops.iter().filter(|op| is_tls(op)) {
        match op {
            AlterConfigOp::Set(value) => configs.insert(name.clone(), value.clone()),
            AlterConfigOp::Delete => configs.remove(name),
            AlterConfigOp::Append { .. } | AlterConfigOp::Subtract { .. } => {
                return reject(
                    ErrorCode::InvalidRequest,
                    format!("{name}: set the whole list"),
                );
            }
        };
    }
    let server = Arc::clone(server);
    match tokio::task::spawn_blocking(move || server.check_tls(&current, &configs)).await {
        Ok(checked) => checked.map_err(|error| Rejection::new(ErrorCode::InvalidRequest, error)),
        Err(_) => reject(ErrorCode::InvalidRequest, "the TLS stores cannot be read"),
    }
}

/// Rejects duplicates, sends the valid changes to the controller and returns one result per
/// resource. `plan` returns a resource's alteration, or `None` if it applied the change locally.
pub(super) async fn alter(
    cx: &RequestContext,
    resources: &[AlterConfigsResource],
    validate_only: bool,
    plan: impl Fn(&AlterConfigsResource) -> Result<Option<ConfigAlteration>, Rejection>,
) -> Vec<AlterConfigsResourceResponse> {
    let key = |entry: &AlterConfigsResource| (entry.resource_type, entry.resource_name.clone());
    let duplicates = find_duplicates(resources.iter().map(key));
    let mut plans = Vec::from_iter(resources.iter().map(|resource| {
        if duplicates.contains(&key(resource)) {
            return reject(ErrorCode::InvalidRequest, "duplicate resource in request");
        }
        if !find_duplicates(resource.configs.iter().map(|config| &config.name)).is_empty() {
            return reject(ErrorCode::InvalidRequest, "duplicate config key in request");
        }
        cx.authorize_item(acl_resource(
            resource.resource_type,
            &resource.resource_name,
        ))
        .map_err(denial)?;
        let planned = plan(resource)?;
        if let Some(alteration) = &planned {
            check_remote_broker(cx, alteration)?;
            tiering::check_alteration(cx, alteration)?;
        }
        Ok(planned)
    }));
    for plan in &mut plans {
        if let Ok(Some(alteration)) = plan
            && let Err(rejection) = check_tls(cx, alteration).await
        {
            *plan = Err(rejection);
        }
    }
    let mut alterations: Vec<_> = plans.iter().flatten().flatten().cloned().collect();
    for alteration in &mut alterations {
        record_owner(&cx.image(), cx.subject(), alteration);
    }
    for ConfigAlteration { resource, ops } in &mut alterations {
        if matches!(resource, ConfigResource::Group(_)) {
            ops.retain(|(key, _)| key != GROUP_CONFIG_OWNER);
            let owner = AlterConfigOp::Set(cx.peer.tenant.to_string());
            ops.push((GROUP_CONFIG_OWNER.to_owned(), owner));
        }
    }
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
        let result = match plan {
            Ok(Some(_)) => altered.next().unwrap_or_else(missing_result),
            local => local.map(drop),
        };
        response_row(resource, result)
    });
    rows.collect()
}

fn response_row(
    resource: &AlterConfigsResource,
    result: Result<(), Rejection>,
) -> AlterConfigsResourceResponse {
    let row = AlterConfigsResourceResponse::default()
        .with_error_message(None)
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone());
    match result {
        Ok(()) => row,
        Err(Rejection { code, message }) => row
            .with_error_code(code.code())
            .with_error_message(Some(message.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_broker_ids_parse() {
        assert_eq!(broker_id("1"), Some(1));
        for name in ["01", "+1", "-0", " 1", "one", ""] {
            assert_eq!(broker_id(name), None, "{name}");
        }
    }
}
