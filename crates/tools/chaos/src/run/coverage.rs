//! Says what a run has checked of the cluster and the clients, and which faults it has not tried.

use super::plan::{Faults, Plan};
use crate::{
    audit::baseline,
    clock::seconds,
    fault::{Action, Disturbance, Fault, KINDS, Target},
    finding::FindingKind,
    history::History,
    observed::Observed,
    outcome::Outcome,
    property::Property,
    schedule::Choice,
};

/// The faults that hit an instance of the application. They are listed here because
/// [`Choice::defaults`] aims `kill`, `stop` and `freeze` only at nodes.
const INSTANCE_FAULTS: [&str; 5] = [
    "kill:app:before-write",
    "kill:app:before-commit",
    "kill:app:after-commit",
    "stop:app",
    "freeze:app",
];

/// What the clients did in a run.
struct Roles {
    writes_plainly: bool,
    writes_in_transactions: bool,
    reads: bool,
    /// Whether a consumer got transactional records without `read_committed`.
    reads_uncommitted: bool,
    has_group: bool,
}

impl Roles {
    fn of(history: &History) -> Roles {
        let writes = || {
            history
                .partitions
                .values()
                .flat_map(|traffic| &traffic.attempts)
        };
        Roles {
            writes_plainly: writes().any(|sent| !sent.is_transactional),
            writes_in_transactions: writes().any(|sent| sent.is_transactional),
            reads: history
                .clients
                .iter()
                .any(|peer| peer.last_delivery_ms.is_some()),
            reads_uncommitted: history
                .partitions
                .values()
                .flat_map(|traffic| &traffic.deliveries)
                .any(|delivery| delivery.may_be_aborted),
            has_group: history.clients.iter().any(|peer| !peer.groups.is_empty()),
        }
    }

    fn writes(&self) -> bool {
        self.writes_plainly || self.writes_in_transactions
    }
}

/// Returns the properties that are checked from the requests and the logs, except those that do not
/// apply to the clients of this run.
pub(super) fn of_clients(history: &History, observed: &Observed) -> Vec<Property> {
    let roles = Roles::of(history);
    let obstacle = if !observed.gaps.is_empty() {
        Some("the evidence is incomplete")
    } else if observed.unchecked_records > 0 {
        Some("a part of the log was removed")
    } else {
        None
    };
    [
        (
            roles.writes(),
            "every acknowledged record is stored",
            FindingKind::Lost,
        ),
        (
            roles.writes(),
            "no retry of a client library stores a record twice",
            FindingKind::Duplicated,
        ),
        (
            roles.writes(),
            "no retry of a client library changes the order",
            FindingKind::Reordered,
        ),
        (
            roles.has_group,
            "no group commits past a record that it never fetched",
            FindingKind::Skipped,
        ),
        (
            roles.reads_uncommitted,
            "no consumer gets aborted records",
            FindingKind::AbortedDelivered,
        ),
        (
            roles.writes_in_transactions,
            "no transaction hangs",
            FindingKind::HangingTransaction,
        ),
    ]
    .into_iter()
    .filter(|(applies, ..)| *applies)
    .map(|(_, claim, kind)| Property::new(claim, &[kind]).unless(obstacle))
    .collect()
}

/// Returns the properties of the cluster. Call this after [`Outcome::decide`].
pub(super) fn of_cluster(outcome: &Outcome) -> Vec<Property> {
    let has_recovered = outcome
        .faults
        .iter()
        .all(|fault| fault.recovered_ms.is_some());
    let recovery = Property::new("the cluster survives and recovers from each fault", &[])
        .unless(outcome.faults.is_empty().then_some("there was none"))
        .unless((!has_recovered).then_some("a recovery was not seen"))
        .failed_if(!outcome.failures.is_empty());
    let probes = || outcome.faults.iter().flat_map(|fault| &fault.progress);
    let stalls = Vec::from_iter(outcome.faults.iter().filter_map(|fault| fault.stall()));
    let writes = probes()
        .map(|probe| probe.longest_wait_ms)
        .max()
        .map(|longest_ms| {
            Property::new("the cluster takes writes while one node has a fault", &[])
                .unless((!stalls.is_empty()).then_some("the machine was starved"))
                .with_extent(format!(
                    "{} of {} faults; the longest wait was {}",
                    probes().count(),
                    outcome.faults.len(),
                    seconds(longest_ms)
                ))
                .failed_if(stalls.iter().any(|stall| outcome.failures.contains(stall)))
        });
    [recovery].into_iter().chain(writes).collect()
}

/// Returns the properties of an application that the run has not checked at all.
pub(super) fn unchecked(plan: &Plan, history: &History, outcome: &Outcome) -> Vec<Property> {
    let roles = Roles::of(history);
    let checks = &plan.checks;
    let compares_output = !checks.expectations.is_empty() || checks.has_baseline;
    let has_compared_baseline = outcome
        .properties
        .iter()
        .any(|property| property.claim == baseline::CLAIM);
    let is_alone = plan
        .command
        .as_ref()
        .is_some_and(|command| command.instances == 1);
    [
        (
            checks.has_baseline && !has_compared_baseline,
            baseline::CLAIM,
            "they could not be compared",
        ),
        (
            roles.reads && roles.writes() && !compares_output,
            "each input has its output, in order",
            "add --expect",
        ),
        (
            checks.command.is_none(),
            "side effects are right, and no record stays unsent",
            "add --check",
        ),
        (
            roles.reads && is_alone,
            "instances hand their partitions over",
            "add --instances 2",
        ),
    ]
    .into_iter()
    .filter(|(applies, ..)| *applies && !plan.is_built_in())
    .map(|(_, claim, reason)| Property::new(claim, &[]).unless(Some(reason)))
    .collect()
}

/// Returns the faults that could hit these clients and were not injected, as `--faults` names them.
pub(super) fn untried_faults(plan: &Plan, history: &History, outcome: &Outcome) -> Vec<String> {
    let roles = Roles::of(history);
    let applies = |fault: &Fault| match fault.kind.action {
        Action::Disturb(_) if plan.is_built_in() => false,
        Action::Disturb(Disturbance::AbortableError) => roles.writes_in_transactions,
        Action::Disturb(Disturbance::Rejection) => roles.writes_plainly,
        Action::Disturb(Disturbance::Rebalance) => roles.has_group,
        Action::Disturb(Disturbance::Poison) => roles.reads,
        Action::Disturb(Disturbance::LostAck | Disturbance::RetriableError) => true,
        _ => !matches!(fault.target, Target::Application(_)) || plan.command.is_some(),
    };
    let mut choices = Vec::from_iter(
        INSTANCE_FAULTS
            .iter()
            .flat_map(|text| Choice::parse(text, KINDS)),
    );
    choices.extend(Choice::defaults(plan.nodes.kinds().iter()));
    if let Faults::Seeded { choices: named, .. } = &plan.faults {
        choices.retain(|choice| !named.contains(choice));
        choices.extend(named.iter().cloned());
    }
    choices.retain(|choice| {
        choice.example().faults.iter().all(applies)
            && !outcome.played().any(|fault| choice.covers(fault))
    });
    choices.sort_by_key(|choice| choice.example().application_fault().is_none());
    choices.iter().map(Choice::to_string).collect()
}
