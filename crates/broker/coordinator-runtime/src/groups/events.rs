//! Turns the group coordinator's notices (rebalances, offset resets) into messages for the event
//! history.

use ottla_coordinator::{GroupChange, Notice, Rebalance, RebalanceCause};
use ottla_events::{Event, Events, Kind, Severity, Subject};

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
        GroupChange::OffsetsReset(count) => {
            let plural = if *count == 1 { "" } else { "s" };
            event.kind = Kind::Admin;
            event.principal = notice.tenant.to_string();
            event.message = format!("reset {count} offset{plural} of group {group:.200}");
        }
    }
    event.subject = Subject::Group(notice.group_id);
    events.record_for(&notice.tenant, event);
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
