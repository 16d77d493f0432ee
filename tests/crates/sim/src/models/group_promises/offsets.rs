//! Checks that acknowledged offset commits persist until they expire or their topic is deleted.

use ottla_invariants::Violation;
use ottla_types::TopicId;

use super::{GroupPosition, Groups};

#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    offset: i64,
    /// The topic id. A recreated topic does not inherit committed offsets (guarantee
    /// `epoch-fencing`).
    topic: Option<TopicId>,
    /// Ordinals of the first and last commit record for this partition among the group's commit
    /// records.
    first: u64,
    last: u64,
    /// The highest offset acknowledged by OffsetCommit or returned by OffsetFetch.
    promised: Option<i64>,
    /// Whether the offset was removed although it had not expired and its topic still existed.
    removed_early: bool,
}

impl Groups {
    /// Returns the minimum offset that an OffsetFetch sent now must return (guarantee
    /// `committed-offsets-survive`).
    #[must_use]
    pub(crate) fn promised(&self, group: &str, partition: i32) -> Option<i64> {
        let stored = self.groups.get(group)?.offsets.get(&partition)?;
        stored.promised.filter(|_| !self.is_hidden(stored))
    }

    /// Returns whether an offset is stored for a topic that exists or can be undeleted.
    pub(crate) fn has_offset(&self, group: &str, partition: i32) -> bool {
        let stored = self
            .groups
            .get(group)
            .and_then(|known| known.offsets.get(&partition));
        stored.is_some_and(|stored| !self.is_deleted(stored))
    }

    /// Records a topic deletion, which invalidates the topic's committed offsets (guarantee
    /// `epoch-fencing`).
    pub(crate) fn topic_deleted(&mut self, topic: TopicId) {
        self.deleted.insert(topic);
    }

    fn is_hidden(&self, stored: &Stored) -> bool {
        self.is_deleted(stored)
            || (self.soft_deleted.is_some() && stored.topic == self.soft_deleted)
    }

    fn is_deleted(&self, stored: &Stored) -> bool {
        stored
            .topic
            .is_some_and(|topic| self.deleted.contains(&topic))
    }

    /// Records an offset commit that was persisted in `__consumer_offsets`.
    pub(crate) fn offset_logged(
        &mut self,
        group: &str,
        partition: i32,
        topic: Option<TopicId>,
        offset: i64,
    ) {
        let known = self.group(group);
        known.records += 1;
        let mut stored = Stored {
            offset,
            topic,
            first: known.records,
            last: known.records,
            promised: None,
            removed_early: false,
        };
        match known.offsets.remove(&partition) {
            Some(before) if before.topic == topic => {
                stored.first = before.first;
                stored.promised = before.promised;
            }
            Some(before) => known.removed.push((partition, before)),
            None => {}
        }
        known.offsets.insert(partition, stored);
    }

    /// Checks a persisted offset tombstone. The topic must be deleted, or the group must have been
    /// empty for the retention period (guarantee `no-early-expiry`).
    ///
    /// Offsets that no client has seen are exempt: a timed-out commit may still reach the log just
    /// before the tombstone of its predecessor.
    pub(crate) fn offset_removed(
        &mut self,
        group: &str,
        partition: i32,
        now_ms: u64,
        retention_ms: u64,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        let alive_ms = known.alive_ms;
        let Some(mut stored) = known.offsets.remove(&partition) else {
            return; // The offset was already removed.
        };
        let idle = now_ms.saturating_sub(alive_ms);
        stored.removed_early = idle < retention_ms && !self.is_deleted(&stored);
        self.group(group).removed.push((partition, stored));
        if stored.removed_early && stored.promised.is_some() {
            violations.push(Violation::new(
                "no-early-expiry",
                format!("{group}-{partition}: offset removed {idle} ms after the group was active"),
            ));
        }
    }

    /// Checks that an acknowledged offset commit is persisted (guarantee
    /// `committed-offsets-survive`), or was at some point after the request. `at_request` is the
    /// [`Groups::position`] from when the request was sent.
    pub(crate) fn committed(
        &mut self,
        group: &str,
        at_request: GroupPosition,
        (partition, offset): (i32, i64),
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        if let Some(stored) = known.offsets.get_mut(&partition)
            && stored.offset >= offset
        {
            stored.promised = stored.promised.max(Some(offset));
            return;
        }
        let is_match = |removed: &&(i32, Stored)| {
            removed.0 == partition
                && removed.1.offset >= offset
                && removed.1.last > at_request.records
        };
        let mut matching = known.removed.iter().filter(is_match).peekable();
        if matching.peek().is_none() {
            let stored = known.offsets.get(&partition).map(|stored| stored.offset);
            violations.push(Violation::new(
                "committed-offsets-survive",
                format!("{group}-{partition}: {offset} was acknowledged, stored is {stored:?}"),
            ));
        } else if matching.all(|(_, removed)| removed.removed_early) {
            violations.push(Violation::new(
                "no-early-expiry",
                format!("{group}-{partition}: {offset} was acknowledged after it was removed"),
            ));
        }
    }

    /// Checks an OffsetFetch response (guarantee `committed-offsets-survive`). `at_request` and
    /// `before` are the results of [`Groups::position`] and [`Groups::promised`] from when the
    /// request was sent.
    pub(crate) fn offset_fetched(
        &mut self,
        group: &str,
        partition: i32,
        (at_request, before): (GroupPosition, Option<i64>),
        offset: Option<i64>,
        violations: &mut Vec<Violation>,
    ) {
        let stored = self.group(group).offsets.get(&partition).copied();
        // Skip an offset that expired, or whose topic was deleted, during the request.
        let same = stored.filter(|stored| stored.first <= at_request.records);
        let Some(mut stored) = same.filter(|stored| !self.is_hidden(stored)) else {
            return;
        };
        if offset < before {
            violations.push(Violation::new(
                "committed-offsets-survive",
                format!("{group}-{partition}: fetched {offset:?}, expected at least {before:?}"),
            ));
        }
        stored.promised = stored.promised.max(offset);
        self.group(group).offsets.insert(partition, stored);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(act: impl FnOnce(&mut Groups, &mut Vec<Violation>)) -> Vec<&'static str> {
        let mut groups = Groups::default();
        let mut violations = Vec::new();
        act(&mut groups, &mut violations);
        violations.iter().map(|violation| violation.id).collect()
    }

    /// Returns a topic id that ends in `digit`.
    fn topic(digit: char) -> Option<TopicId> {
        format!("AAAAAAAAAAAAAAAAAAAAA{digit}").parse().ok()
    }

    #[test]
    fn acknowledged_offset_commits_must_be_stored_and_returned_by_later_fetches() {
        let start = GroupPosition::default();
        assert_eq!(
            ids(|g, f| g.committed("g", start, (0, 5), f)),
            ["committed-offsets-survive"]
        );
        let read = |offset| {
            ids(|g, f| {
                g.offset_logged("g", 0, topic('Q'), 5);
                g.committed("g", start, (0, 5), f);
                let before = (g.position("g"), g.promised("g", 0));
                g.offset_fetched("g", 0, before, offset, f);
            })
        };
        assert!(read(Some(5)).is_empty());
        assert!(read(Some(6)).is_empty());
        assert_eq!(read(Some(4)), ["committed-offsets-survive"]);
        assert_eq!(read(None), ["committed-offsets-survive"]);
    }

    #[test]
    fn only_a_deleted_topics_offsets_may_disappear() {
        let acknowledged = |offset, is_late: bool| {
            ids(|g, f| {
                let early = g.position("g");
                g.offset_logged("g", 0, topic('Q'), 5);
                let late = g.position("g");
                g.topic_deleted(topic('Q').unwrap());
                g.offset_removed("g", 0, 0, 500, f);
                g.committed("g", if is_late { late } else { early }, (0, offset), f);
            })
        };
        assert!(acknowledged(5, false).is_empty());
        assert_eq!(
            acknowledged(6, false),
            ["committed-offsets-survive"],
            "never persisted"
        );
        assert_eq!(
            acknowledged(5, true),
            ["committed-offsets-survive"],
            "persisted before the request"
        );
        let offset_fetched = |deleted, next| {
            ids(|g, f| {
                g.offset_logged("g", 0, topic('Q'), 5);
                g.committed("g", GroupPosition::default(), (0, 5), f);
                let before = (g.position("g"), g.promised("g", 0));
                g.topic_deleted(topic(deleted).unwrap());
                g.offset_fetched("g", 0, before, None, f);
                g.offset_logged("g", 0, topic(next), 1);
                let before = (g.position("g"), g.promised("g", 0));
                g.offset_fetched("g", 0, before, Some(1), f);
            })
        };
        assert!(offset_fetched('Q', 'g').is_empty());
        assert_eq!(
            offset_fetched('w', 'Q'),
            ["committed-offsets-survive", "committed-offsets-survive"]
        );
    }

    #[test]
    fn committed_offsets_must_not_expire_before_their_retention_time() {
        let removed = |now_ms, acknowledged| {
            ids(|g, f| {
                g.offset_logged("g", 0, topic('Q'), 5);
                if acknowledged {
                    g.committed("g", GroupPosition::default(), (0, 5), f);
                }
                g.granted("g", "a", (3, GroupPosition::default()), 1_000, f);
                g.offset_removed("g", 0, now_ms, 500, f);
            })
        };
        assert!(removed(1_500, true).is_empty());
        assert_eq!(removed(1_499, true), ["no-early-expiry"]);
        assert!(removed(1_499, false).is_empty(), "never acknowledged");
        let acked_late = ids(|g, f| {
            let at_request = g.position("g");
            g.offset_logged("g", 0, topic('Q'), 5);
            g.granted("g", "a", (3, GroupPosition::default()), 1_000, f);
            g.offset_removed("g", 0, 1_499, 500, f);
            g.committed("g", at_request, (0, 5), f);
        });
        assert_eq!(acked_late, ["no-early-expiry"]);
    }
}
