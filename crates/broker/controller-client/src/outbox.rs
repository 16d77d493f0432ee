//! Queues partition reports and batches them into controller commands, without I/O or a clock.
//!
//! Each [`Subject`] has at most one request in flight. Reports that arrive meanwhile share the
//! next.
//!
//! # Invariants
//! * An ISR proposal is sent at most once and gets exactly one result. Without a clear decision the
//!   result is `Unknown`, and the partition proposes again (guarantee `isr-completeness`).
//! * A decision is released only after the image that includes it, so that the partition has seen
//!   every config change committed before it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    time::Duration,
};

use tracing::{debug, info, warn};

use ottla_metadata::{
    AlterPartition, AlterPartitionError, Command, Comparison, LogReport, Outcome, PartitionRecord,
};
use ottla_replication::{IsrProposal, IsrResponse};
use ottla_tasks::AdaptiveTimeout;
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, PartitionId};

/// The minimum timeout of a request. It applies once to the controller's response, and again to the
/// arrival of the image that includes the result.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(8);
/// The delay before log reports are resent after a failed request.
const LOG_RETRY_BACKOFF_MS: u64 = 200;
const PROPOSALS_MAX: usize = 4_096;

/// What a local replica tells the controller about its partition.
#[derive(Clone, Debug)]
pub enum Report {
    /// A leader's ISR change (KIP-497). The result arrives through [`crate::Host::on_isr_result`].
    Isr(PartitionId, IsrProposal),
    /// The log end of a leaderless partition, so that the controller can elect the longest log
    /// (guarantee `leader-completeness`). It is resent until the controller responds.
    Log(LogReport),
    /// A follower's request to compare logs with its leader, or the former leader's final log
    /// offsets (guarantee `safe-truncation`). It is resent until the controller responds.
    Comparison(Comparison),
    /// The local replica is damaged (guarantee `corruption-detected`). Sent once; the partition
    /// repeats it until repaired.
    Damage(PartitionId),
    /// The leader of this epoch lacks committed records (guarantee `safe-truncation`). Sent once;
    /// the follower repeats it.
    StaleLeader(PartitionId, LeaderEpoch),
}

/// A kind of [`Report`]. Reports of one kind are batched into one controller command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    StaleLeader,
    Damage,
    Log,
    Comparison,
    Isr,
}

const SUBJECTS: [Subject; 5] = [
    Subject::StaleLeader,
    Subject::Damage,
    Subject::Log,
    Subject::Comparison,
    Subject::Isr,
];

/// The id that matches a controller response to its outbox request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub subject: Subject,
    sequence: u64,
}

/// The work that results from one poll of the outbox.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) requests: Vec<(RequestId, Command)>,
    pub(crate) isr_results: Vec<(PartitionId, IsrProposal, IsrResponse)>,
}

struct InFlight {
    sequence: u64,
    sent_at: MonotonicMs,
    deadline: MonotonicMs,
    /// The controller's response, with the index that the image must reach before it is released.
    response: Option<(u64, Outcome)>,
}

struct RequestTimeout(AdaptiveTimeout);

impl Default for RequestTimeout {
    fn default() -> RequestTimeout {
        RequestTimeout(AdaptiveTimeout::new(
            REQUEST_TIMEOUT_MIN,
            REQUEST_TIMEOUT_MAX,
        ))
    }
}

impl RequestTimeout {
    fn deadline(&self, now: MonotonicMs) -> MonotonicMs {
        now.plus_ms(u64::try_from(self.0.get().as_millis()).unwrap_or(u64::MAX))
    }
}

#[derive(Default)]
pub(crate) struct Outbox {
    timeout: RequestTimeout,
    proposals: Vec<(PartitionId, IsrProposal)>,
    sent_proposals: Vec<(PartitionId, IsrProposal)>,
    logs: BTreeMap<PartitionId, LogReport>,
    sent_logs: BTreeMap<PartitionId, LogReport>,
    comparisons: BTreeMap<PartitionId, Comparison>,
    sent_comparisons: BTreeMap<PartitionId, Comparison>,
    damaged: BTreeSet<PartitionId>,
    stale_leaders: BTreeSet<(PartitionId, LeaderEpoch)>,
    in_flight: BTreeMap<Subject, InFlight>,
    sequence: u64,
}

impl Outbox {
    pub(crate) fn push(&mut self, report: Report) {
        match report {
            Report::Isr(id, proposal) => self.proposals.push((id, proposal)),
            Report::Log(log) => _ = self.logs.insert(log.id, log),
            Report::Comparison(report) => _ = self.comparisons.insert(report.id, report),
            Report::Damage(id) => _ = self.damaged.insert(id),
            Report::StaleLeader(id, epoch) => _ = self.stale_leaders.insert((id, epoch)),
        }
    }

    /// Completes the requests that are decided or timed out, and starts the next ones.
    /// `registration` is `None` while the broker is not registered.
    pub(crate) fn poll(
        &mut self,
        now: MonotonicMs,
        registration: Option<(BrokerId, BrokerEpoch)>,
        image_index: u64,
    ) -> Effects {
        let mut effects = Effects::default();
        for subject in SUBJECTS {
            if let Some(request) = self.in_flight.get_mut(&subject) {
                let response = request.response.take_if(|(index, _)| *index <= image_index);
                if response.is_none() && now < request.deadline {
                    continue;
                }
                if response.is_none() && now >= self.timeout.deadline(request.sent_at) {
                    self.timeout.0.on_timeout();
                }
                self.in_flight.remove(&subject);
                self.complete(subject, response.map(|(_, outcome)| outcome), &mut effects);
            }
            if let Some((broker_id, broker_epoch)) = registration
                && let Some(command) = self.batch(subject, broker_id, broker_epoch)
            {
                self.sequence += 1;
                let sequence = self.sequence;
                let deadline = self.timeout.deadline(now);
                let request = InFlight {
                    sequence,
                    sent_at: now,
                    deadline,
                    response: None,
                };
                self.in_flight.insert(subject, request);
                effects
                    .requests
                    .push((RequestId { subject, sequence }, command));
            }
        }
        if registration.is_none() {
            // Partitions report their logs again on the first image of the next registration.
            self.logs.clear();
            self.comparisons.clear();
            if !self.in_flight.contains_key(&Subject::Isr) {
                self.sent_proposals = take(&mut self.proposals);
                self.complete(Subject::Isr, None, &mut effects);
            }
        }
        effects
    }

    /// Records a controller response, or `None` for an unknown outcome. The next poll acts on it.
    pub(crate) fn on_response(
        &mut self,
        now: MonotonicMs,
        id: RequestId,
        response: Option<(u64, Outcome)>,
    ) {
        let request = self.in_flight.get_mut(&id.subject);
        let Some(request) = request.filter(|request| request.sequence == id.sequence) else {
            return;
        };
        if response.is_some() {
            let elapsed = Duration::from_millis(now.ms_since(request.sent_at));
            self.timeout.0.on_response(elapsed);
        }
        match response {
            Some((_, Outcome::AlteredPartitions(_))) => {
                request.response = response;
                request.deadline = self.timeout.deadline(now);
            }
            Some((_, outcome)) => {
                debug!(subject = ?id.subject, ?outcome, "reported to the controller");
                request.response = Some((0, outcome));
            }
            None if matches!(id.subject, Subject::Log | Subject::Comparison) => {
                request.deadline = now.plus_ms(LOG_RETRY_BACKOFF_MS)
            }
            None => request.deadline = now,
        }
    }

    /// Returns the timeout of the requests that the last poll has started.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeout.0.get()
    }

    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        self.in_flight
            .values()
            .map(|request| request.deadline)
            .min()
    }

    /// Moves the queued reports of one subject into a command.
    fn batch(
        &mut self,
        subject: Subject,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Option<Command> {
        Some(match subject {
            Subject::StaleLeader if !self.stale_leaders.is_empty() => Command::ReportStaleLeaders {
                broker_id,
                broker_epoch,
                partitions: take(&mut self.stale_leaders).into_iter().collect(),
            },
            Subject::Damage if !self.damaged.is_empty() => Command::ReportDamage {
                broker_id,
                broker_epoch,
                partitions: take(&mut self.damaged).into_iter().collect(),
            },
            Subject::Log if !self.logs.is_empty() => {
                self.sent_logs = take(&mut self.logs);
                Command::ReportLogs {
                    broker_id,
                    broker_epoch,
                    logs: self.sent_logs.values().cloned().collect(),
                }
            }
            Subject::Comparison if !self.comparisons.is_empty() => {
                self.sent_comparisons = take(&mut self.comparisons);
                Command::CompareLogs {
                    broker_id,
                    broker_epoch,
                    reports: self.sent_comparisons.values().copied().collect(),
                }
            }
            Subject::Isr if !self.proposals.is_empty() => {
                let count = self.proposals.len().min(PROPOSALS_MAX);
                self.sent_proposals = self.proposals.drain(..count).collect();
                Command::AlterPartition {
                    broker_id,
                    broker_epoch,
                    partitions: self.sent_proposals.iter().map(alter_partition).collect(),
                }
            }
            _ => return None,
        })
    }

    fn complete(&mut self, subject: Subject, outcome: Option<Outcome>, effects: &mut Effects) {
        match subject {
            Subject::Isr => {
                let mut results = match outcome {
                    Some(Outcome::AlteredPartitions(results)) => results.into_iter(),
                    _ => Vec::new().into_iter(),
                };
                for (id, proposal) in take(&mut self.sent_proposals) {
                    let result = match results.next() {
                        Some((result_id, result)) if result_id == id => isr_result(id, result),
                        _ => IsrResponse::Unknown,
                    };
                    effects.isr_results.push((id, proposal, result));
                }
            }
            Subject::Log if outcome.is_none() => {
                for (id, log) in take(&mut self.sent_logs) {
                    self.logs.entry(id).or_insert(log);
                }
            }
            Subject::Log => {
                if outcome == Some(Outcome::Done) {
                    info!(logs = self.sent_logs.len(), "reported logs");
                }
                self.sent_logs.clear();
            }
            Subject::Comparison if outcome.is_none() => {
                for (id, report) in take(&mut self.sent_comparisons) {
                    self.comparisons.entry(id).or_insert(report);
                }
            }
            Subject::Comparison => self.sent_comparisons.clear(),
            Subject::Damage | Subject::StaleLeader => {}
        }
    }
}

fn alter_partition((id, proposal): &(PartitionId, IsrProposal)) -> AlterPartition {
    AlterPartition {
        id: *id,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        isr: proposal.isr.clone(),
        recovered: proposal.recovered,
    }
}

fn isr_result(
    id: PartitionId,
    result: Result<PartitionRecord, AlterPartitionError>,
) -> IsrResponse {
    match result {
        Ok(record) => IsrResponse::Committed {
            partition_epoch: record.partition_epoch(),
            isr: record.isr().to_vec(),
        },
        Err(
            error @ (AlterPartitionError::IneligibleReplica(_) | AlterPartitionError::Invalid(_)),
        ) => {
            warn!(%id, %error, "the controller rejected an ISR proposal");
            IsrResponse::Rejected
        }
        Err(
            AlterPartitionError::UnknownPartition
            | AlterPartitionError::FencedLeaderEpoch { .. }
            | AlterPartitionError::InvalidUpdateVersion { .. },
        ) => IsrResponse::Outdated,
        Err(AlterPartitionError::ControllerBehind) => IsrResponse::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{Offset, PartitionEpoch, PartitionIndex, TopicId};

    use super::*;

    const START: MonotonicMs = MonotonicMs(0);
    const REGISTERED: Option<(BrokerId, BrokerEpoch)> = Some((BrokerId(1), BrokerEpoch::ZERO));

    fn id() -> PartitionId {
        PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(7)).unwrap(),
            partition: PartitionIndex(0),
        }
    }

    fn proposal() -> Report {
        let proposal = IsrProposal {
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: PartitionEpoch::ZERO,
            isr: Vec::new(),
            recovered: false,
        };
        Report::Isr(id(), proposal)
    }

    fn log(end: i64) -> LogReport {
        LogReport {
            log_start_offset: None,
            commits: None,
            id: id(),
            last_epoch: None,
            log_end_offset: Offset::saturating(end),
            contains: BTreeSet::new(),
        }
    }

    fn committed(index: u64) -> Option<(u64, Outcome)> {
        let results = vec![(id(), Ok(PartitionRecord::default()))];
        Some((index, Outcome::AlteredPartitions(results)))
    }

    fn send(outbox: &mut Outbox, report: Report) -> RequestId {
        outbox.push(report);
        outbox.poll(START, REGISTERED, 0).requests[0].0
    }

    #[test]
    fn an_isr_result_waits_for_the_image_without_blocking_other_subjects() {
        let mut outbox = Outbox::default();
        let request = send(&mut outbox, proposal());
        outbox.on_response(START, request, committed(5));
        assert_eq!(
            send(&mut outbox, Report::Damage(id())).subject,
            Subject::Damage
        );
        assert!(outbox.poll(START, REGISTERED, 4).isr_results.is_empty());
        let results = outbox.poll(START, REGISTERED, 5).isr_results;
        assert!(matches!(
            results[..],
            [(_, _, IsrResponse::Committed { .. })]
        ));
    }

    #[test]
    fn a_late_response_does_not_complete_the_next_proposal() {
        let mut outbox = Outbox::default();
        let first = send(&mut outbox, proposal());
        outbox.push(proposal());
        assert!(outbox.poll(START, REGISTERED, 0).requests.is_empty());
        let now = outbox.next_deadline().unwrap();
        let effects = outbox.poll(now, REGISTERED, 0);
        assert!(matches!(
            effects.isr_results[..],
            [(_, _, IsrResponse::Unknown)]
        ));
        assert_eq!(effects.requests.len(), 1);
        outbox.on_response(now, first, committed(0));
        assert!(outbox.poll(now, REGISTERED, 0).isr_results.is_empty());
    }

    #[test]
    fn a_failed_log_report_is_resent_unless_a_newer_one_replaces_it() {
        for newer in [None, Some(log(2))] {
            let mut outbox = Outbox::default();
            let request = send(&mut outbox, Report::Log(log(1)));
            outbox.on_response(START, request, None);
            if let Some(newer) = &newer {
                outbox.push(Report::Log(newer.clone()));
            }
            assert!(outbox.poll(START, REGISTERED, 0).requests.is_empty());
            let effects = outbox.poll(START.plus_ms(LOG_RETRY_BACKOFF_MS), REGISTERED, 0);
            let [(_, Command::ReportLogs { logs, .. })] = &effects.requests[..] else {
                panic!("expected one log report")
            };
            assert_eq!(*logs, [newer.unwrap_or(log(1))]);
        }
    }

    #[test]
    fn an_unregistered_broker_fails_proposals_drops_log_reports_and_keeps_damage() {
        let mut outbox = Outbox::default();
        for report in [proposal(), Report::Log(log(1)), Report::Damage(id())] {
            outbox.push(report);
        }
        let results = outbox.poll(START, None, 0).isr_results;
        assert!(matches!(results[..], [(_, _, IsrResponse::Unknown)]));
        let requests = outbox.poll(START, REGISTERED, 0).requests;
        assert!(matches!(requests[..], [(_, Command::ReportDamage { .. })]));
    }
}
