//! Fetches and merges the brokers' event histories, for `ottla cluster events`
//! (crates/broker/events/src/lib.rs).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use ottla_types::{BrokerId, EventClass, EventKind};
use ottla_wire::messages::{
    DescribeEventsRequest, DescribeEventsResponse, describe_events_response::ClusterEvent,
};

use super::{Admin, AdminError, route::check_response};
use crate::{cluster::ConnectionKind, error::RequestError};

/// How long to wait for each broker's events. It is short, because operators need the history most
/// during an outage, when some brokers do not respond.
const TIMEOUT: Duration = Duration::from_secs(3);
/// ISR changes with the same message within this time are shown as one event, because the replicas
/// of a restarted broker rejoin their ISRs in many small steps.
const COMBINE_MS: u64 = 10_000;
const NAMED_TOPICS_MAX: usize = 3;

/// A filter for [`Admin::describe_events`]. An empty field matches every event.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// The time of the earliest event to return, in Unix milliseconds.
    pub since_ms: i64,
    /// The kinds of events to return.
    pub kinds: Vec<EventKind>,
    /// A node that the event is about.
    pub node: Option<i32>,
    /// A topic that the event names.
    pub topic: String,
    /// The group that the event is about.
    pub group: String,
    /// The number of newest events to return for each combination of kind, severity and principal.
    pub limit: usize,
}

/// The events that the reachable brokers remember.
#[derive(Clone, Debug, Default)]
pub struct EventHistory {
    /// The events, oldest first. An event that several brokers saw appears once.
    pub events: Vec<ClusterEvent>,
    /// The brokers whose events are missing, with the reason.
    pub unreachable: BTreeMap<BrokerId, String>,
    /// Whether there are older events than the limit allows.
    pub is_limited: bool,
    /// Brokers may have evicted events up to this time, in Unix milliseconds. `None` if no event in
    /// the requested period was evicted.
    pub trimmed_ms: Option<i64>,
    /// Whether a matching event may be missing, because it affected too many topics to list them
    /// all.
    pub has_unnamed_topics: bool,
}

impl Admin {
    /// Asks every broker once for the events that the caller may describe. Needs no quorum.
    ///
    /// # Errors
    /// No broker returned its history.
    pub fn describe_events<'a>(
        &'a self,
        filter: &'a EventFilter,
    ) -> BoxFuture<'a, Result<EventHistory, AdminError>> {
        let request = DescribeEventsRequest::default()
            .with_since_ms(filter.since_ms)
            .with_limit(i32::try_from(filter.limit.saturating_add(1)).unwrap_or(i32::MAX))
            .with_kinds(filter.kinds.iter().map(|kind| kind.name().into()).collect())
            .with_node(filter.node.unwrap_or(-1))
            .with_topic(filter.topic.clone().into())
            .with_group(filter.group.clone().into());
        Box::pin(async move {
            let timeout = self.timeout.min(TIMEOUT);
            // If the metadata refresh fails, ask the brokers in the cached metadata.
            let _ = self.cluster.refresh(Instant::now() + timeout / 3).await;
            let brokers = self.brokers(self.deadline()).await?;
            let request = &request;
            let deadline = Instant::now() + timeout;
            let ask = |broker| async move {
                let call = self
                    .cluster
                    .call(broker, ConnectionKind::Control, deadline, |_| {
                        request.clone()
                    });
                let response = call.await?;
                check_response(response.error_code, response.error_message.as_ref())?;
                Ok(response)
            };
            let responses = join_all(brokers.iter().copied().map(ask)).await;
            if responses.iter().all(Result::is_err)
                && let Some(Err(error)) = responses.first()
            {
                return Err(AdminError::clone(error));
            }
            Ok(merge(filter, brokers.into_iter().zip(responses).collect()))
        })
    }
}

fn merge(
    filter: &EventFilter,
    responses: BTreeMap<BrokerId, Result<DescribeEventsResponse, AdminError>>,
) -> EventHistory {
    let mut history = EventHistory::default();
    let asked = BTreeSet::from_iter(responses.keys().copied());
    for (broker, response) in responses {
        match response {
            Ok(response) => {
                let registered = response.brokers.into_iter().map(BrokerId);
                let fenced = registered.filter(|id| !asked.contains(id));
                history
                    .unreachable
                    .extend(fenced.map(|id| (id, "it is down or fenced".to_owned())));
                let trimmed = Some(response.trimmed_ms).filter(|ms| *ms >= filter.since_ms.max(1));
                history.trimmed_ms = history.trimmed_ms.max(trimmed);
                history.has_unnamed_topics |= response.unnamed_topics;
                history.events.extend(response.events);
            }
            Err(AdminError::Request(RequestError::UnsupportedVersion { .. })) => {
                let reason = "it runs an older version of Ottla".to_owned();
                history.unreachable.insert(broker, reason);
            }
            Err(error) => drop(history.unreachable.insert(broker, error.to_string())),
        }
    }
    // Several brokers report the same event. Keep the earliest report, preferring brokers that were
    // connected to the controller when the event happened.
    let events = &mut history.events;
    let mut seen = BTreeSet::new();
    events.sort_by_key(|event| (event.late, event.time_ms));
    events.retain(|event| seen.insert(event.id.to_string()));
    events.sort_by_key(|event| event.time_ms);
    let ranks = ranks(
        events
            .iter()
            .map(|event| (&*event.kind, &*event.severity, &*event.principal)),
    );
    history.is_limited = ranks.iter().any(|rank| *rank >= filter.limit);
    let mut ranks = ranks.into_iter();
    events.retain(|_| ranks.next().is_some_and(|rank| rank < filter.limit));
    history
}

/// Reduces `events` to at most `limit`, and returns whether any were dropped.
///
/// Drops events from the [`EventClass`] that has the most, so that a flood of rebalances cannot
/// hide a broker failure. Within a class, drops the oldest event of the principal that has the most
/// (guarantee `tenant-fairness`).
pub fn limit_events(events: &mut Vec<ClusterEvent>, limit: usize) -> bool {
    let by_principal = ranks(events.iter().map(|event| (class(event), &*event.principal)));
    // Sort the indexes of the events so that the first events to drop come first.
    let mut order = Vec::from_iter(0..events.len());
    order.sort_unstable_by_key(|at| (Reverse(by_principal[*at]), *at));
    let by_class = ranks(order.iter().map(|at| class(&events[*at])));
    let mut order = Vec::from_iter(by_class.into_iter().map(Reverse).zip(order));
    order.sort_unstable();
    order.truncate(events.len().saturating_sub(limit));
    let dropped = BTreeSet::from_iter(order.iter().map(|(_, at)| *at));
    let mut indexes = 0..;
    events.retain(|_| indexes.next().is_some_and(|at| !dropped.contains(&at)));
    !dropped.is_empty()
}

/// Returns the class of an event. For an unknown event kind, returns the kind's name as `Err`, so
/// that each unknown kind counts as a separate class.
fn class(event: &ClusterEvent) -> Result<EventClass, &str> {
    let kind: EventKind = event.kind.parse().map_err(|_| &*event.kind)?;
    Ok(kind.class(event.severity.parse().ok()))
}

/// Returns, for each key, the number of equal keys after it: `[a, b, a]` gives `[1, 0, 0]`.
fn ranks<K: Ord>(keys: impl DoubleEndedIterator<Item = K>) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    let mut ranks = Vec::new();
    for key in keys.rev() {
        let count = counts.entry(key).or_insert(0);
        ranks.push(*count);
        *count += 1;
    }
    ranks.reverse();
    ranks
}

impl EventHistory {
    /// Returns a sentence for each reason why events may be missing, except the limit. `show_time`
    /// formats Unix milliseconds.
    pub fn gaps(&self, show_time: fn(i64) -> String) -> Vec<String> {
        let brokers = self.unreachable.iter().map(|(broker, reason)| {
            format!("The events that only broker {broker} saw are missing: {reason}.")
        });
        let trimmed = self.trimmed_ms.map(show_time);
        let trimmed = trimmed.map(|time| format!("Some events up to {time} have been evicted."));
        let unnamed = "Elections or ISR changes of very many topics may be missing, because such an \
                       event does not name them all.";
        let unnamed = self.has_unnamed_topics.then(|| unnamed.to_owned());
        brokers.chain(trimmed).chain(unnamed).collect()
    }
}

/// Prepares events for display: merges similar ISR changes that happened close together, and
/// appends the affected partitions to each event's message.
pub fn summarize_events(events: Vec<ClusterEvent>) -> Vec<ClusterEvent> {
    let is_isr_change = |event: &ClusterEvent| event.kind.parse() == Ok(EventKind::Isr);
    let mut combined: Vec<ClusterEvent> = Vec::new();
    for event in events {
        let mut run = combined.iter_mut().rev().take_while(|earlier| {
            is_isr_change(earlier)
                && is_isr_change(&event)
                && earlier.severity == event.severity
                && earlier.time_ms.abs_diff(event.time_ms) <= COMBINE_MS
        });
        let Some(first) = run.find(|earlier| earlier.message == event.message) else {
            combined.push(event);
            continue;
        };
        first.other_partitions = first
            .other_partitions
            .saturating_add(event.other_partitions);
        for added in event.partitions {
            match first
                .partitions
                .iter_mut()
                .find(|known| known.topic == added.topic)
            {
                Some(known) => known.count = known.count.saturating_add(added.count),
                None => first.partitions.push(added),
            }
        }
    }
    combined.iter_mut().for_each(name_partitions);
    combined
}

fn name_partitions(event: &mut ClusterEvent) {
    event
        .partitions
        .sort_by_key(|affected| affected.topic.starts_with('_'));
    let mut names = Vec::new();
    let mut others = i64::from(event.other_partitions);
    for partitions in &event.partitions {
        match partitions.count {
            count if names.len() == NAMED_TOPICS_MAX => others += i64::from(count),
            1 => names.push(format!("{}-{}", partitions.topic, partitions.example)),
            count => names.push(format!("{count} partitions of {}", partitions.topic)),
        }
    }
    if others > 0 {
        let plural = if others == 1 { "" } else { "s" };
        names.push(format!("{others} partition{plural} of other topics"));
    }
    if !names.is_empty() {
        event.message = format!("{}: {}", event.message, names.join(", ")).into();
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::describe_events_response::EventPartitions;

    use super::*;

    #[test]
    fn reports_of_one_event_are_deduplicated_and_isr_changes_are_combined() {
        let event = |id: &'static str, time_ms, late| {
            let orders = EventPartitions::default().with_topic("orders".into());
            ClusterEvent::default()
                .with_id(id.into())
                .with_kind("isr".into())
                .with_message("joined".into())
                .with_partitions(vec![orders.with_count(1)])
                .with_time_ms(time_ms)
                .with_late(late)
        };
        let response = |events| {
            let response = DescribeEventsResponse::default().with_brokers(vec![1, 2, 3]);
            Ok(response.with_events(events))
        };
        let late = vec![event("a", 90_000, true), event("c", 90_000, true)];
        let timely = vec![event("a", 5, false), event("b", 9, false)];
        let responses = [
            (BrokerId(1), response(late)),
            (BrokerId(2), response(timely)),
        ];
        let filter = EventFilter {
            limit: 3,
            ..EventFilter::default()
        };
        let history = merge(&filter, responses.into());
        assert!(!history.is_limited && history.unreachable.keys().eq(&[BrokerId(3)]));
        let events = summarize_events(history.events);
        let rows = Vec::from_iter(
            events
                .iter()
                .map(|event| (event.time_ms, event.late, &*event.message)),
        );
        let expected = [
            (5, false, "joined: 2 partitions of orders"),
            (90_000, true, "joined: orders-0"),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn the_limit_drops_events_of_the_most_frequent_class_first() {
        let kinds = ["node", "leader", "admin"]
            .into_iter()
            .chain(["rebalance"; 20]);
        let events = kinds.zip(0..).map(|(kind, time_ms)| {
            let event = ClusterEvent::default().with_id(format!("{time_ms}").into());
            event.with_kind(kind.into()).with_time_ms(time_ms)
        });
        let response = DescribeEventsResponse::default().with_events(events.collect());
        let filter = EventFilter {
            limit: 10,
            ..EventFilter::default()
        };
        let mut history = merge(&filter, [(BrokerId(1), Ok(response))].into());
        assert!(history.is_limited && history.events.len() == 13);
        for (limit, expected) in [(5, &[0, 1, 2, 21, 22][..]), (1, &[22])] {
            assert!(limit_events(&mut history.events, limit));
            assert_eq!(
                Vec::from_iter(history.events.iter().map(|event| event.time_ms)),
                expected
            );
        }
        assert!(!limit_events(&mut history.events, 1));
    }
}
