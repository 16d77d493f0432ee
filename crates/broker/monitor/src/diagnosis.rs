//! Decides why a group does not consume (docs/internals/coordinators.md#diagnosis-of-groups). No
//! I/O: the monitor gathers the [`Evidence`].
//!
//! A rule returns a diagnosis only if the evidence rules out the harmless explanations that we know
//! of. If no rule does, `progress.rs` says whether the group is known to be healthy.
//!
//! # Invariants
//! * Missing evidence never leads to a cause, and never to `ok`.
//! * A client that is not in the group, and does not own it, cannot hide another cause.

mod clients;
mod evidence;
mod history;
mod lag;
mod measured;
mod members;
mod offsets;
mod progress;
mod refusals;
mod sessions;
mod stalls;
mod text;
mod uncommitted;

use ottla_stats::Diagnosis;
use ottla_types::GroupStatus;

pub(crate) use self::{
    clients::Clients,
    evidence::{Evidence, Surroundings},
    history::History,
    measured::{Group, Partition},
    uncommitted::unconsumed,
};

/// These groups have no consumers. The rules would blame them for the errors of any other command,
/// which has the same client id.
const PLACE_PREFIXES: [&str; 3] = [
    ottla_types::REPLAY_GROUP_PREFIX,
    "ottla-resend-",
    "ottla-import-",
];

/// The rules in the order of precedence. A cause comes before the causes that it can look like: a
/// consumer that is evicted in every poll also rebalances, and also starts at the same record.
const RULES: &[fn(&Evidence<'_>) -> Option<Diagnosis>] = &[
    refusals::access_denied,
    members::duplicate_instance_id,
    refusals::join_refused,
    refusals::missing_topic,
    offsets::offline_partition,
    offsets::out_of_range,
    members::evictions,
    members::crash_loop,
    members::endless_rebalances,
    members::blocked_rebalance,
    members::silent_member,
    refusals::fetch_refused,
    lag::throttle,
    offsets::open_transaction,
    stalls::retry_loop,
    stalls::stalled_member,
    stalls::unassigned_partition,
    lag::growing_lag,
    offsets::started_at_latest,
    members::idle_members,
    refusals::stranger_denied,
];

/// Returns the first cause for which the group is stuck, or else the first warning, or else whether
/// it is healthy. Returns `None` for a group that does not exist and that no client tries to join.
pub(crate) fn diagnose(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    if PLACE_PREFIXES
        .iter()
        .any(|prefix| evidence.group_id.starts_with(prefix))
    {
        let summary = "The group only holds the place of a replay or an import.";
        return evidence
            .group
            .map(|_| Diagnosis::new(GroupStatus::Idle, summary.to_owned()));
    }
    let mut warning = None;
    for found in RULES.iter().filter_map(|rule| rule(evidence)) {
        if found.status == GroupStatus::Stuck {
            return Some(found);
        }
        warning.get_or_insert(found);
    }
    warning.or_else(|| Some(progress::describe(evidence, evidence.group?)))
}

#[cfg(test)]
mod tests;
