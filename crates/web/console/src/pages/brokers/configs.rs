//! One broker's effective configs, which the broker itself describes to the user.

use askama::Template;
use axum::{
    extract::{Path, Query},
    response::Response,
};

use ottla_access::{Operation, Resource};
use ottla_client::{BrokerId, ConfigEntry, ConfigResource};

use super::find;
use crate::{
    context::Context,
    error::{PageError, render},
    pages::{
        params::Params,
        sorting::{Column, MAIN, Sorted},
        sources,
        topic_settings::readable,
    },
};

/// The [`ConfigEntry::source`] of a value that is not set anywhere.
const DEFAULT_SOURCE: i8 = 5;

#[derive(Template)]
#[template(path = "broker_configs.html")]
struct Configs<'a> {
    cx: &'a Context,
    params: &'a Params,
    id: BrokerId,
    /// Why the configs are unknown.
    problem: Option<String>,
    rows: Vec<(String, ConfigEntry)>,
    table: Sorted,
}

const COLUMNS: &[Column<(String, ConfigEntry)>] = &[
    Column::Text("name", |(name, _)| Some(name.clone())),
    Column::Ordinal("source", |(_, entry)| Some(entry.source.into())),
];

pub(in crate::pages) async fn show(
    cx: Context,
    Path(id): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page"])?;
    let image = cx.image();
    let id = find(&image, &id)?;
    cx.require(Operation::DescribeConfigs, Resource::CLUSTER)?;
    let mut rows = Vec::new();
    let mut problem = None;
    if image.brokers[&id].fenced {
        problem = Some(format!("Broker {id} is down."));
    } else {
        let admin = sources::reader(&cx);
        let resources = [ConfigResource::Broker(id)];
        match admin.describe_configs_of(&resources, None, true).await {
            Ok(described) => {
                for configs in described.into_values() {
                    rows.extend(configs?);
                }
            }
            Err(error) => problem = Some(format!("Broker {id} did not respond: {error}.")),
        }
    }
    let matches = params.matcher();
    rows.retain(|(name, _)| matches(name));
    rows.sort_by_key(|(_, entry)| entry.source == DEFAULT_SOURCE);
    render(&Configs {
        cx: &cx,
        params: &params,
        id,
        problem,
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        rows,
    })
}

fn source(entry: &ConfigEntry) -> &'static str {
    match entry.source {
        2 => "dynamic, this broker",
        3 => "dynamic, all brokers",
        4 => "static",
        DEFAULT_SOURCE => "default",
        _ => "unknown",
    }
}
