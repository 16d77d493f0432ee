//! `group list`.

use clap::Args;
use ottla_client::GroupType;
use serde::Serialize;

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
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
}

pub(crate) async fn run(session: &Session, arguments: &ListArguments) -> Outcome {
    let is_wanted = |filter: &[String], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let warning = session.warn_if_offline("__consumer_offsets");
    let groups = tokio::join!(session.admin.list_groups(), warning).0?;
    let rows: Vec<Row> = groups
        .into_iter()
        .filter(|(name, group)| {
            any_matches(&arguments.groups, name)
                && is_wanted(&arguments.states, group.state.name())
                && is_wanted(&arguments.types, group.kind.name())
        })
        .map(|(group, listing)| Row {
            group,
            state: listing.state.to_string(),
            r#type: listing.kind.to_string(),
            protocol_type: listing.protocol_type,
        })
        .collect();
    let is_empty = rows.is_empty();
    if session.format == Format::Json {
        print_json(&rows)?;
    } else {
        let mut columns = Columns::new(&["GROUP", "STATE", "TYPE", "PROTOCOL"]);
        for row in rows {
            columns.row([row.group, row.state, row.r#type, row.protocol_type]);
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
