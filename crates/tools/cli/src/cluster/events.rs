//! `ottla cluster events`: the merged history of all brokers.

use std::{collections::BTreeMap, time::Duration};

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use serde_json::{Value, json};

use ottla_client::{
    ClusterEvent, EventFilter, EventHistory, EventKind, limit_events, summarize_events,
};

use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    output::{json_line, print, print_json},
    session::Session,
    signals::Signals,
    text::one_line,
    time::{parse_timestamp_or_age, show_timestamp},
};

/// Minimum number of events to request even with a small `--limit`, because many similar events may
/// be summarized in one line.
const READ_MIN: usize = 1_000;
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// An ordinary poll of `--follow` asks for events from this long before the newest known event.
const FOLLOW_WINDOW_MS: i64 = 120_000;
/// One in this many polls of `--follow` reads the whole event history instead of only recent
/// events.
const FULL_READ_POLLS: u32 = 10;
/// Maximum number of event ids that `--follow` remembers. It is far more than a broker stores, so
/// an event that a broker still returns is not printed twice.
const SEEN_MAX: usize = 200_000;

#[derive(Debug, Args)]
#[command(after_help = "\
The command merges the events of all brokers that respond, so it works without a controller quorum. If a
broker does not respond, the exit code is 4. A time that starts with `<` is an upper bound: it is when a
disconnected broker learned of the event.

Examples:
  ottla cluster events --since 10m
  ottla cluster events --kind node,quorum --follow
  ottla cluster events --group billing -o json")]
pub(super) struct EventsArguments {
    /// Show events from this time or age on, such as 2026-01-31T10:00 or 10m
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age)]
    since: Option<i64>,
    /// Show only these kinds of events
    #[arg(long, value_delimiter = ',', value_parser = kind_parser())]
    kind: Vec<EventKind>,
    /// Show only events about this node
    #[arg(long, value_name = "ID", alias = "broker", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Show only events about this topic
    #[arg(long, conflicts_with = "group")]
    topic: Option<String>,
    /// Show only events about this group
    #[arg(long)]
    group: Option<String>,
    /// Show at most this many events; the oldest events of the most frequent kinds are left out
    /// first
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
    /// Keep printing new events; with -o json, one object per line
    #[arg(short, long)]
    follow: bool,
}

fn kind_parser() -> impl TypedValueParser<Value = EventKind> {
    PossibleValuesParser::new(EventKind::NAMES).try_map(|name| name.parse::<EventKind>())
}

pub(super) async fn run(session: &Session, arguments: EventsArguments) -> Outcome {
    let filter = EventFilter {
        since_ms: arguments.since.unwrap_or(0),
        kinds: arguments.kind,
        node: arguments.node,
        topic: arguments.topic.unwrap_or_default(),
        group: arguments.group.unwrap_or_default(),
        // `--follow` reads all events. An old event that a limit had left out could be returned by
        // a later poll, and would then be printed as new.
        limit: if arguments.follow {
            usize::MAX
        } else {
            arguments.limit.max(READ_MIN)
        },
    };
    let history = session.admin.describe_events(&filter).await?;
    let mut events = summarize_events(history.events.clone());
    let is_limited = limit_events(&mut events, arguments.limit) || history.is_limited;
    let gaps = history.gaps(show_timestamp);
    if session.format == Format::Json && !arguments.follow {
        let events = Vec::from_iter(events.iter().map(to_json));
        print_json(&json!({"events": events, "has_older": is_limited, "gaps": gaps}))?;
    } else {
        if session.format == Format::Table {
            print(&line("TIME", "SEVERITY", "KIND", "EVENT"))?;
        }
        print_lines(session.format, &events)?;
        if is_limited && !arguments.follow {
            eprintln!(
                "note: older events of the most frequent kinds are left out; raise --limit to see them"
            );
        }
    }
    gaps.iter().for_each(|gap| warn(gap));
    if arguments.follow {
        let mut signals = Signals::new()?;
        tokio::select! {
            outcome = follow(session, filter, history) => outcome,
            () = signals.next() => Ok(()),
        }
    } else if history.unreachable.is_empty() {
        Ok(())
    } else {
        Err(Failure::already_reported(Exit::Partial))
    }
}

/// Polls for new events and prints them. Keeps polling while the whole cluster is down.
///
/// Most polls ask only for recent events. But a broker that was unreachable or has a wrong clock
/// returns new events with old timestamps, so some polls read the whole history.
async fn follow(session: &Session, mut filter: EventFilter, first: EventHistory) -> Outcome {
    let since_ms = filter.since_ms;
    let mut seen = Seen::default();
    let mut is_down = false;
    let newest = |history: &EventHistory| history.events.last().map(|event| event.time_ms);
    let mut newest_ms = newest(&first);
    seen.keep_new(first.events);
    let mut missing = first.unreachable;
    for is_full in (1..=FULL_READ_POLLS)
        .map(|poll| poll == FULL_READ_POLLS)
        .cycle()
    {
        let window = newest_ms.filter(|_| !is_full);
        filter.since_ms = window.map_or(since_ms, |ms| {
            since_ms.max(ms.saturating_sub(FOLLOW_WINDOW_MS))
        });
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let history = match session.admin.describe_events(&filter).await {
            Ok(history) => history,
            Err(error) => {
                if !std::mem::replace(&mut is_down, true) {
                    warn(&format!("No broker responds: {error}."));
                }
                continue;
            }
        };
        if !history.unreachable.keys().eq(missing.keys()) {
            history
                .gaps(show_timestamp)
                .iter()
                .for_each(|gap| warn(gap));
        }
        let may_have_evicted = history.trimmed_ms > newest_ms;
        newest_ms = newest(&history).or(newest_ms);
        let events = seen.keep_new(history.events);
        if may_have_evicted && events.len() >= READ_MIN {
            warn("Events may have been skipped, because too many arrived at once.");
        }
        print_lines(session.format, &summarize_events(events))?;
        missing = history.unreachable;
        is_down = false;
    }
    Ok(())
}

/// The ids of the events that `--follow` has read, each with the number of the last poll that
/// returned the event.
#[derive(Default)]
struct Seen {
    ids: BTreeMap<String, u64>,
    reads: u64,
}

impl Seen {
    /// Remembers `events`, and returns those that no earlier poll returned.
    fn keep_new(&mut self, mut events: Vec<ClusterEvent>) -> Vec<ClusterEvent> {
        self.reads += 1;
        events.retain(|event| self.ids.insert(event.id.to_string(), self.reads).is_none());
        if self.ids.len() > SEEN_MAX {
            let mut reads = Vec::from_iter(self.ids.values().copied());
            let median = *reads.select_nth_unstable(self.ids.len() / 2).1;
            self.ids.retain(|_, read| *read >= median);
        }
        events
    }
}

fn warn(text: &str) {
    eprintln!("warning: {}", one_line(text));
}

fn print_lines(format: Format, events: &[ClusterEvent]) -> Outcome {
    let lines = events.iter().map(|event| {
        if format == Format::Json {
            return json_line(&to_json(event).to_string());
        }
        let mark = if event.late { "<" } else { "" };
        let time = format!("{mark}{}", show_timestamp(event.time_ms));
        let text = match &*event.principal {
            "" => event.message.to_string(),
            principal => format!("{} (by {principal})", event.message),
        };
        line(&time, &event.severity, &event.kind, &text)
    });
    print(&String::from_iter(lines))
}

/// Formats one table row. Columns have fixed widths, so that rows from later polls line up.
fn line(time: &str, severity: &str, kind: &str, text: &str) -> String {
    one_line(&format!("{time:25}  {severity:8}  {kind:10}  {text}")) + "\n"
}

fn to_json(event: &ClusterEvent) -> Value {
    let optional = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let partitions = event.partitions.iter();
    let partitions =
        partitions.map(|affected| (affected.topic.to_string(), Value::from(affected.count)));
    json!({
        "time": show_timestamp(event.time_ms),
        "time_ms": event.time_ms,
        "late": event.late,
        "severity": &*event.severity,
        "kind": &*event.kind,
        "message": &*event.message,
        "nodes": event.nodes,
        "topic": optional(&event.topic),
        "group": optional(&event.group),
        "principal": optional(&event.principal),
        "partitions": Value::Object(partitions.collect()),
        "other_partitions": event.other_partitions,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follow_evicts_only_the_ids_of_events_that_brokers_no_longer_return() {
        let event = |id: usize| ClusterEvent::default().with_id(id.to_string().into());
        let mut seen = Seen::default();
        let step = SEEN_MAX / 4;
        seen.keep_new(vec![event(0)]);
        for read in 0..6 {
            let ids = (1..=step).map(|id| read * step + id).chain([0]);
            assert_eq!(seen.keep_new(ids.map(event).collect()).len(), step);
            assert!(seen.ids.len() <= SEEN_MAX);
        }
    }
}
