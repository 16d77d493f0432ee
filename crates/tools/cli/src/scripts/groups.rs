//! `kafka-consumer-groups`.

mod delete;
mod describe;
mod lookup;
mod reset;
mod reset_file;

use std::time::Duration;

use super::{
    connection::Settings,
    error::{Error, Result},
    java::{say, split, table},
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::session::Session;

pub(super) const SCRIPT: Script = Script {
    name: "kafka-consumer-groups",
    about: "List, describe or delete consumer groups, or reset or delete their offsets.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
command-config <FILE> | Client properties, such as those for TLS and SASL.
timeout <MS> | The timeout of each call; by default default.api.timeout.ms.
list | List the groups.
describe | Describe groups.
delete | Delete groups without members, and their offsets.
reset-offsets | Show or change the offsets of groups without members.
delete-offsets | Delete a group's offsets for topics.
group <GROUP>... | A group.
all-groups | All consumer groups.
topic <TOPIC>... | A topic, or some of its partitions as TOPIC:0,1,2.
all-topics | Reset all partitions with a committed offset.
offsets | Describe offsets and lag, which is the default.
members | Describe the members.
state [STATES] | Describe the state. With --list, show it, and list only groups in these states.
type [TYPES] | With --list, show the type, and list only groups of these types.
verbose | With --describe, show additional columns, such as epochs.
dry-run | Only show the new offsets, which is the default.
execute | Commit the new offsets.
export | Print the new offsets as CSV.
to-earliest | Reset to the earliest offset.
to-latest | Reset to the latest offset.
to-current | Keep the committed offset.
to-offset <OFFSET> | Reset to this offset.
to-datetime <TIME> | Reset to a time such as 2026-01-31T10:00:00.000, by default in UTC.
by-duration <DURATION> | Reset to a time in the past, such as PT1H30M.
shift-by <N> | Move the committed offset, backwards if negative.
from-file <FILE> | Reset to the offsets in a file that --export printed.
validate-regex <REGEX> | Not supported.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: Some(|error| lookup::failure_text(&error.to_string())),
};

const STATES: [&str; 7] = [
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

async fn run(options: &Options) -> Result {
    let action = check(options)?;
    let mut settings = Settings::for_admin(options)?;
    if let Some(millis) = options.number::<u32>("timeout")? {
        settings.api_timeout = Duration::from_millis(millis.into());
    }
    let session = settings.connect().await?;
    if action == "list" {
        return list(options, &session).await;
    }
    let mut groups = Vec::from_iter(options.values("group").into_iter().map(str::to_owned));
    if options.has("all-groups") {
        groups.extend(lookup::consumer_groups(&session).await?.into_keys());
    }
    groups.sort();
    groups.dedup();
    match (action, &groups[..]) {
        ("describe", _) => describe::run(options, &session, &groups).await,
        ("reset-offsets", _) => reset::run(options, &session, &groups).await,
        ("delete", _) => delete::groups(&session, &groups).await,
        (_, [group]) => delete::offsets(options, &session, group).await,
        _ => Err(Error::usage("Option --delete-offsets takes one --group")),
    }
}

/// Checks the combination of options, and returns the action.
fn check(options: &Options) -> Result<&'static str> {
    let action = options.one_of(&[
        "list",
        "describe",
        "delete",
        "reset-offsets",
        "delete-offsets",
    ])?;
    options.only_with(
        &["describe", "delete", "reset-offsets"],
        &["group", "all-groups"],
    )?;
    options.only_with(&["delete-offsets"], &["group"])?;
    options.only_with(&["delete-offsets"], &["topic"])?;
    options.only_with(&["topic"], &["reset-offsets", "delete-offsets"])?;
    options.only_with(&["members", "offsets", "verbose"], &["describe"])?;
    options.only_with(&["state"], &["describe", "list"])?;
    options.only_with(&["type"], &["list"])?;
    // Refuse `--delete --dry-run`. Kafka's tool ignores `--dry-run` there, and really deletes.
    options.only_with(&["dry-run", "export"], &["reset-offsets"])?;
    options.only_with(&reset::TARGETS, &["reset-offsets"])?;
    options.forbid("group", &["all-groups", "list"])?;
    options.forbid("members", &["offsets", "state"])?;
    options.forbid("offsets", &["state"])?;
    options.forbid("dry-run", &["execute"])?;
    if action == "describe" && options.value("state").is_some() {
        return Err(Error::usage(
            "Option [describe] does not take a value for [state]",
        ));
    }
    Ok(action)
}

async fn list(options: &Options, session: &Session) -> Result {
    let states = chosen(options, "state", &STATES)?;
    let types = chosen(options, "type", &TYPES)?;
    let mut rows = Vec::new();
    for (name, listing) in lookup::consumer_groups(session).await? {
        let state = listing.state.to_string();
        let kind = listing.kind.to_string();
        let kind = spelled(&TYPES, &kind).unwrap_or("Unknown");
        if (states.is_empty() || states.contains(&state.as_str()))
            && (types.is_empty() || types.contains(&kind))
        {
            let mut row = vec![name];
            row.extend(options.has("type").then(|| kind.to_owned()));
            row.extend(options.has("state").then_some(state));
            rows.push(row);
        }
    }
    if !options.has("type") && !options.has("state") {
        return rows.iter().try_for_each(|row| say(&row.concat()));
    }
    let longest = rows
        .iter()
        .map(|row| row[0].chars().count())
        .fold(15, usize::max);
    let mut columns = vec![("GROUP", longest + 10)];
    columns.extend(options.has("type").then_some(("TYPE", 20)));
    columns.extend(options.has("state").then_some(("STATE", 20)));
    say(&table(&columns, &[], &rows))
}

/// Returns the values of a comma-separated option, each of which must be `valid`.
fn chosen(options: &Options, option: &str, valid: &[&'static str]) -> Result<Vec<&'static str>> {
    let Some(list) = options.value(option).filter(|list| !list.is_empty()) else {
        return Ok(Vec::new());
    };
    let invalid = || {
        Error::Usage(format!(
            "Invalid {option} list '{list}'. Valid are: {}",
            valid.join(", ")
        ))
    };
    let names = split(list, ',').into_iter();
    names
        .map(|name| spelled(valid, name.trim()).ok_or_else(invalid))
        .collect()
}

fn spelled(valid: &[&'static str], name: &str) -> Option<&'static str> {
    valid
        .iter()
        .copied()
        .find(|valid| valid.eq_ignore_ascii_case(name))
}
