//! The time that one member has spent in a group, as one connection shows it.

use std::collections::VecDeque;

use ottla_coordinator::GroupError;
use ottla_types::MonotonicMs;

const OWN_REBALANCES_MAX: usize = 8;

/// A request of a group's member that has been answered.
#[derive(Clone, Copy, Debug)]
pub enum MemberEvent<'a> {
    /// A join was accepted. A member of a classic group joins every generation.
    Joined {
        instance_id: Option<&'a str>,
        /// Consumers send their `max.poll.interval.ms`.
        rebalance_timeout_ms: u64,
        is_classic: bool,
    },
    /// A join was refused, because another member has this `group.instance.id`.
    InstanceIdInUse(&'a str),
    /// A heartbeat, with its error.
    Heartbeat(Option<&'a GroupError>),
    /// A member of a consumer or share group has changed its topics.
    SubscriptionChanged,
    /// An accepted commit, with the wrapping sum of its offsets.
    Committed(i64),
    /// The member has left. Java's classic consumer says why (KIP-800).
    Left { is_poll_timeout: bool },
}

/// The first request of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beginning {
    Joined,
    /// Another member had the instance id, so this one never was in the group.
    Refused,
    /// The member has joined earlier, through another connection or on another coordinator.
    Resumed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leave {
    pub(crate) at: MonotonicMs,
    pub(crate) is_poll_timeout: bool,
}

/// The accepted offset commits of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Commits {
    pub(crate) count: u64,
    pub(crate) last_at: MonotonicMs,
    /// The number of commits with other offsets than the previous commit, and the time of the last.
    /// Java repeats its offsets in every poll; librdkafka commits only what has changed.
    pub(crate) changes: u64,
    pub(crate) changed_at: MonotonicMs,
    offset_sum: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberSession {
    pub(crate) group_id: String,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    /// Known only if the member has joined through this connection.
    pub(crate) rebalance_timeout_ms: Option<u64>,
    pub(crate) beginning: Beginning,
    pub(crate) began_at: MonotonicMs,
    /// The time of the last request, accepted or not.
    pub(crate) seen_at: MonotonicMs,
    pub(crate) commits: Option<Commits>,
    pub(crate) leave: Option<Leave>,
    /// Whether a heartbeat was refused because another process has taken the instance id.
    pub(crate) is_fenced: bool,
    /// The last times at which the member itself started a rebalance, oldest first.
    pub(crate) own_rebalances: VecDeque<MonotonicMs>,
    /// Whether the coordinator has told the member to rejoin since it last joined.
    must_rejoin: bool,
}

impl MemberSession {
    /// Starts a session. Returns `None` for a request that does not show that the member exists.
    pub(super) fn begin(
        now: MonotonicMs,
        group_id: &str,
        member_id: &str,
        event: MemberEvent<'_>,
    ) -> Option<MemberSession> {
        let (beginning, instance_id) = match event {
            MemberEvent::Joined { instance_id, .. } => (Beginning::Joined, instance_id),
            MemberEvent::InstanceIdInUse(id) => (Beginning::Refused, Some(id)),
            MemberEvent::Heartbeat(None | Some(GroupError::RebalanceInProgress))
            | MemberEvent::SubscriptionChanged
            | MemberEvent::Committed(_) => (Beginning::Resumed, None),
            MemberEvent::Heartbeat(Some(_)) | MemberEvent::Left { .. } => return None,
        };
        let mut session = MemberSession {
            group_id: group_id.to_owned(),
            member_id: member_id.to_owned(),
            instance_id: instance_id.map(str::to_owned),
            rebalance_timeout_ms: None,
            beginning,
            began_at: now,
            seen_at: now,
            commits: None,
            leave: None,
            is_fenced: false,
            own_rebalances: VecDeque::new(),
            must_rejoin: true,
        };
        session.apply(now, event);
        Some(session)
    }

    /// Adds a request to the session. Returns `false` if the request starts another session: a
    /// member of a consumer group keeps its id when it leaves and joins again (KIP-1082).
    pub(super) fn update(&mut self, now: MonotonicMs, event: MemberEvent<'_>) -> bool {
        let is_new = matches!(event, MemberEvent::Joined { is_classic, .. } if !is_classic);
        if !is_new {
            self.apply(now, event);
        }
        !is_new
    }

    fn apply(&mut self, now: MonotonicMs, event: MemberEvent<'_>) {
        self.seen_at = now;
        match event {
            MemberEvent::Joined {
                rebalance_timeout_ms,
                ..
            } => {
                self.rebalance_timeout_ms = Some(rebalance_timeout_ms).filter(|ms| *ms > 0);
                if !std::mem::take(&mut self.must_rejoin) {
                    self.add_own_rebalance(now);
                }
            }
            MemberEvent::Heartbeat(Some(GroupError::RebalanceInProgress)) => {
                self.must_rejoin = true;
            }
            MemberEvent::Heartbeat(Some(GroupError::FencedInstanceId)) => self.is_fenced = true,
            MemberEvent::Heartbeat(_) | MemberEvent::InstanceIdInUse(_) => {}
            MemberEvent::SubscriptionChanged => self.add_own_rebalance(now),
            MemberEvent::Committed(offset_sum) => self.add_commit(now, offset_sum),
            MemberEvent::Left { is_poll_timeout } => {
                self.leave.get_or_insert(Leave {
                    at: now,
                    is_poll_timeout,
                });
            }
        }
    }

    fn add_own_rebalance(&mut self, now: MonotonicMs) {
        if self.own_rebalances.len() == OWN_REBALANCES_MAX {
            self.own_rebalances.pop_front();
        }
        self.own_rebalances.push_back(now);
    }

    fn add_commit(&mut self, now: MonotonicMs, offset_sum: i64) {
        let commits = self.commits.get_or_insert(Commits {
            count: 0,
            last_at: now,
            changes: 1,
            changed_at: now,
            offset_sum,
        });
        commits.count += 1;
        commits.last_at = now;
        if std::mem::replace(&mut commits.offset_sum, offset_sum) != offset_sum {
            commits.changes += 1;
            commits.changed_at = now;
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let instance_bytes = self.instance_id.as_ref().map_or(0, String::len);
        512 + self.group_id.len() + self.member_id.len() + instance_bytes
    }
}
