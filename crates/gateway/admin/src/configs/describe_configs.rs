//! DescribeConfigs: returns the configs of topics, groups and brokers, with their sources.

use std::collections::BTreeSet;

use ottla_broker::ClusterConfigs;
use ottla_config::{ConfigEntry, ConfigSource, describe_cluster_default, describe_subscription};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, config_layers, denial, error_code, lookup},
};
use ottla_metadata::{ConfigResource, Image};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::{
            DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
        },
    },
};

use super::{
    config_changes::{acl_resource, check_local_broker},
    kind, resource, source,
};
use crate::state::Admin;

/// Maximum number of groups in one request. Any name is a group with default configs, so without a
/// limit a small request could produce a huge response.
const GROUPS_MAX: usize = 10_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = cx.image();
    // Skip duplicate resources, so that a small request cannot produce a huge response.
    let mut seen = BTreeSet::new();
    let resources = request
        .resources
        .iter()
        .filter(|resource| seen.insert((resource.resource_type, resource.resource_name.as_str())));
    let mut groups = 0;
    let results = resources.map(|resource| {
        let row = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        groups += usize::from(resource.resource_type == resource::GROUP);
        let found = if resource.resource_type == resource::GROUP && groups > GROUPS_MAX {
            let reason = format!("a request may describe {GROUPS_MAX} groups");
            Err(Rejection::new(ErrorCode::InvalidRequest, reason))
        } else {
            entries(cx, &image, resource)
        };
        match found {
            Ok(entries) => row.with_configs(rows(entries, resource, &request)),
            Err(Rejection { code, message }) => row
                .with_error_code(code.code())
                .with_error_message(Some(message.into())),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn entries(
    cx: &RequestContext,
    image: &Image,
    requested: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, Rejection> {
    let name = requested.resource_name.as_str();
    cx.authorize_item(acl_resource(requested.resource_type, name))
        .map_err(denial)?;
    match requested.resource_type {
        resource::TOPIC => topic(cx, image, name),
        resource::BROKER if name.is_empty() => {
            let set = image.configs_of(&ConfigResource::ClusterDefault);
            Ok(set.map(describe_cluster_default).unwrap_or_default())
        }
        resource::BROKER => broker(cx, image, name),
        resource::BROKER_LOGGER => loggers(cx, name),
        resource::GROUP | resource::CLIENT_METRICS if name.is_empty() => Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "the resource has no name",
        )),
        resource::GROUP => {
            Ok(config_layers::group_settings(image, &cx.config().server, name).describe())
        }
        resource::CLIENT_METRICS => {
            let resource = ConfigResource::ClientMetrics(name.to_owned());
            Ok(describe_subscription(image.configs_of(&resource)))
        }
        other => Err(Rejection::new(
            ErrorCode::InvalidRequest,
            format!("resource type {other} is not served"),
        )),
    }
}

fn topic(cx: &RequestContext, image: &Image, name: &str) -> Result<Vec<ConfigEntry>, Rejection> {
    ottla_types::validate_topic_name(name)
        .map_err(|error| Rejection::new(error_code::topic_name(error), error))?;
    let topic =
        lookup::topic_by_name(image, name).map_err(|code| Rejection::new(code, "no such topic"))?;
    let factor = topic
        .partitions
        .values()
        .next()
        .map_or(1, |state| state.replication_factor());
    let overrides = image.topic_configs(name);
    Ok(
        ClusterConfigs::new(image, &cx.config().server)
            .describe_topic(overrides.as_deref(), factor),
    )
}

fn loggers(cx: &RequestContext, name: &str) -> Result<Vec<ConfigEntry>, Rejection> {
    check_local_broker(cx, name)?;
    let levels = Admin::of(cx).loggers.levels();
    let entries = levels.into_iter().map(|(name, level)| ConfigEntry {
        name,
        value: Some(level.to_string()),
        source: ConfigSource::DynamicBrokerLogger,
        synonyms: Vec::new(),
        kind: None,
        read_only: false,
        sensitive: false,
        doc: "",
    });
    Ok(entries.collect())
}

/// Returns this broker's configs. A request for another broker's configs is rejected.
fn broker(cx: &RequestContext, image: &Image, name: &str) -> Result<Vec<ConfigEntry>, Rejection> {
    check_local_broker(cx, name)?;
    let server = &cx.config().server;
    let mut entries = ClusterConfigs::new(image, server).describe_broker();
    for entry in &mut entries {
        if let Some(value) = config_layers::inherited(image, server, &entry.name) {
            entry.value = Some(value.to_owned());
            entry.synonyms = Vec::new();
        }
    }
    Ok(entries)
}

fn rows(
    entries: Vec<ConfigEntry>,
    requested: &DescribeConfigsResource,
    request: &DescribeConfigsRequest,
) -> Vec<DescribeConfigsResourceResult> {
    let keys = requested
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty());
    let wanted = entries
        .into_iter()
        .filter(|entry| keys.is_none_or(|keys| keys.iter().any(|key| key.as_str() == entry.name)));
    wanted.map(|entry| row(entry, request)).collect()
}

fn row(entry: ConfigEntry, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonyms = entry
        .synonyms
        .into_iter()
        .filter(|_| request.include_synonyms);
    let synonyms = synonyms.map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(synonym.name.into())
            .with_value(synonym.value.map(Into::into))
            .with_source(source(synonym.source))
    });
    let documentation = request.include_documentation.then(|| entry.doc.into());
    DescribeConfigsResourceResult::default()
        .with_name(entry.name.into())
        .with_value(entry.value.map(Into::into))
        .with_read_only(entry.read_only)
        .with_is_default(entry.source == ConfigSource::Default)
        .with_config_source(source(entry.source))
        .with_is_sensitive(entry.sensitive)
        .with_synonyms(synonyms.collect())
        .with_config_type(kind(entry.kind))
        .with_documentation(documentation)
}
