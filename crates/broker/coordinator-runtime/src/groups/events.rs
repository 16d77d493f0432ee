//! Turns the group coordinator's notices (rebalances, offset resets) into messages for the event
//! history.

use ottla_coordinator::{GroupChange, Notice, OldOffset, Rebalance, RebalanceCause};
use ottla_events::{Event, Events, Kind, Severity, Subject};

/// The room for old offsets in an event. With the count of the rest, they fit in its details.
const OLD_OFFSETS_BYTES_MAX: usize = 960;

pub(super) fn record(events: &Events, notice: Notice) {
    let group = &notice.group_id;
    let mut event = Event::default();
    match &notice.change {
        GroupChange::Rebalance(rebalance) => {
            let (severity, cause) = describe(rebalance);
            event.kind = Kind::Rebalance;
            event.severity = severity;
            event.message = format!("group {group:.200}: {cause}");
        }
        GroupChange::OffsetsRewound(count) => {
            let plural = if *count == 1 { "" } else { "s" };
            event.kind = Kind::Rebalance;
            event.severity = Severity::Warning;
            event.message = format!(
                "group {group:.200}: a member moved {count} committed offset{plural} back, so records may be read again"
            );
        }
        GroupChange::OffsetsReset { count, old } => {
            let plural = if *count == 1 { "" } else { "s" };
            event.kind = Kind::Admin;
            event.principal = notice.tenant.to_string();
            event.message = format!("reset {count} offset{plural} of group {group:.200}");
            add_old_offsets(&mut event, *count, old);
        }
    }
    event.subject = Subject::Group(notice.group_id);
    events.record_for(&notice.tenant, event);
}

/// Lists as many old offsets as fit, such as `orders 0:20 1:none`, and counts the rest. Also names
/// their topics in the event, so that only those who may describe them see the list.
fn add_old_offsets(event: &mut Event, count: usize, old: &[OldOffset]) {
    let mut text = String::new();
    let mut rest = count;
    for old in old {
        let OldOffset {
            topic,
            partition,
            offset,
        } = old;
        let offset = offset.map_or("none".to_owned(), |offset| offset.to_string());
        let same_topic = event
            .partitions
            .last_mut()
            .filter(|(last, ..)| last == topic);
        let entry = match same_topic {
            Some(_) => format!(" {partition}:{offset}"),
            None if text.is_empty() => format!(" {topic} {partition}:{offset}"),
            None => format!(", {topic} {partition}:{offset}"),
        };
        if text.len() + entry.len() > OLD_OFFSETS_BYTES_MAX {
            break;
        }
        match same_topic {
            Some((_, partitions, _)) => *partitions += 1,
            None => event.partitions.push((topic.clone(), 1, partition.get())),
        }
        text += &entry;
        rest -= 1;
    }
    event.details = format!("; old offsets:{text}");
    if rest > 0 {
        event.details += &format!(", and {rest} more");
    }
}

fn describe(rebalance: &Rebalance) -> (Severity, String) {
    use Severity::{Info, Warning};
    let who = match rebalance.others {
        0 => format!("member {:.200}", rebalance.member_id),
        others => format!("member {:.200} and {others} more", rebalance.member_id),
    };
    match rebalance.cause {
        RebalanceCause::Joined => (Info, format!("{who} joined")),
        RebalanceCause::Left => (Info, format!("{who} left")),
        RebalanceCause::SessionTimeout => (Warning, format!("the session of {who} timed out")),
        RebalanceCause::RebalanceTimeout => {
            (Warning, format!("{who} missed the rebalance timeout"))
        }
        RebalanceCause::SubscriptionChanged => (Info, format!("{who} changed its subscription")),
        RebalanceCause::Rejoined => (
            Info,
            format!("{who} joined again, as it does after partitions change or are revoked"),
        ),
        RebalanceCause::TopicsChanged => (
            Info,
            "its topics, their partitions or the assignor's settings changed".to_owned(),
        ),
        RebalanceCause::WriteFailed => (Warning, "its assignment could not be stored".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::PartitionIndex;

    use super::*;

    fn old(topic: &str, partition: i32, offset: Option<i64>) -> OldOffset {
        OldOffset {
            topic: topic.to_owned(),
            partition: PartitionIndex(partition),
            offset,
        }
    }

    #[test]
    fn old_offsets_are_listed_by_topic() {
        let mut event = Event::default();
        let all = [
            old("a", 0, Some(20)),
            old("a", 1, None),
            old("b", 3, Some(7)),
        ];
        add_old_offsets(&mut event, 3, &all);
        assert_eq!(event.details, "; old offsets: a 0:20 1:none, b 3:7");
        assert_eq!(
            event.partitions,
            [("a".to_owned(), 2, 0), ("b".to_owned(), 1, 3)]
        );
    }

    #[test]
    fn a_long_list_ends_after_a_whole_offset_and_counts_the_rest() {
        let mut event = Event::default();
        let all = Vec::from_iter((100..300).map(|number| old("a", number, Some(12_345))));
        add_old_offsets(&mut event, 1_000, &all);
        assert!(event.details.ends_with(" 194:12345, and 905 more"));
        assert!(event.details.len() <= 1_024);
    }
}
