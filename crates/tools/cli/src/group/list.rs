//! `group list`.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::GroupType;
use serde::Serialize;

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print_json},
    pattern::{Pattern, any_matches},
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla group list\n  \
    ottla group list --group 'billing-*' --state empty")]
pub(crate) struct ListArguments {
    /// List only groups matching this name, glob or '/regex/'
    #[arg(long = "group", value_name = "PATTERN")]
    groups: Vec<Pattern>,
    /// List only groups in this state, such as stable or empty (repeatable)
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// List only groups of this type (repeatable)
    #[arg(long = "type", value_name = "TYPE", value_parser = GroupType::NAMES)]
    types: Vec<String>,
}

#[derive(Serialize)]
struct Row {
    group: String,
    state: String,
    r#type: String,
    protocol_type: String,
    /// These are from the coordinator's last sample, and missing for a group that is newer.
    members: Option<i32>,
    /// `None` unless the lag of every partition is known.
    lag: Option<i64>,
    status: Option<String>,
    cause: Option<String>,
}

pub(crate) async fn run(session: &Session, arguments: &ListArguments) -> Outcome {
    let is_wanted = |filter: &[String], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let warning = session.warn_if_offline("__consumer_offsets");
    let admin = &session.admin;
    let (groups, samples, ()) =
        tokio::join!(admin.list_groups(), admin.diagnose_groups(None), warning);
    let samples = samples.map(|response| response.groups).unwrap_or_default();
    let samples = BTreeMap::from_iter(samples.iter().map(|row| (row.group_id.as_str(), row)));
    let rows: Vec<Row> = groups?
        .into_iter()
        .filter(|(name, group)| {
            any_matches(&arguments.groups, name)
                && is_wanted(&arguments.states, group.state.name())
                && is_wanted(&arguments.types, group.kind.name())
        })
        .map(|(group, listing)| {
            let sample = samples.get(group.as_str());
            Row {
                group,
                state: listing.state.to_string(),
                r#type: listing.kind.to_string(),
                protocol_type: listing.protocol_type,
                members: sample.map(|row| row.members),
                lag: sample.filter(|row| row.is_lag_complete).map(|row| row.lag),
                status: sample.map(|row| row.status.to_string()),
                cause: sample.and_then(|row| Some(row.cause.as_ref()?.to_string())),
            }
        })
        .collect();
    let is_empty = rows.is_empty();
    if session.format == Format::Json {
        print_json(&rows)?;
    } else {
        let mut columns = Columns::new(&[
            "GROUP",
            "STATE",
            "TYPE",
            "PROTOCOL",
            "MEMBERS#",
            "LAG#",
            "DIAGNOSIS",
        ]);
        for row in rows {
            let cause = row.cause.map(|cause| format!(" ({cause})"));
            columns.row([
                row.group,
                row.state,
                row.r#type,
                row.protocol_type,
                or_dash(row.members),
                or_dash(row.lag),
                row.status.unwrap_or_else(|| "unknown".to_owned()) + &cause.unwrap_or_default(),
            ]);
        }
        columns.print()?;
    }
    let has_filter =
        !arguments.groups.is_empty() || !arguments.states.is_empty() || !arguments.types.is_empty();
    if is_empty && has_filter {
        return Err(Failure::not_found("no group matches"));
    }
    Ok(())
}
