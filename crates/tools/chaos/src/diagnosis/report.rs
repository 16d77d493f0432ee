//! Collects the evidence about one client from all partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_client::{BrokerId, TopicPartition};

use super::{
    library::{self, JAVA},
    problem::{Problem, Tally, records},
};
use crate::{
    claim::Claim,
    clock::RunMs,
    history::{Attempt, Peer, SHOWN_CHARACTERS_MAX, Wait},
    observed::{Client, Observed, Window},
};

/// A stall of this length is far longer than a failover. It becomes a finding if the client was
/// waiting for a leader or a group that long.
const LONG_STALL_MS: u64 = 8_000;

/// The settings of a producer that its requests show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ProducerKind {
    acks: i16,
    is_idempotent: bool,
    is_transactional: bool,
}

pub(super) struct Report<'a> {
    pub peer: &'a Peer,
    pub faults: &'a [Window],
    pub acknowledged: u64,
    pub delivered: u64,
    pub has_fetched: bool,
    /// The properties that cannot be decided for this client, each with the reason.
    pub doubts: BTreeMap<Claim, &'static str>,
    /// The acknowledged records that cannot be checked, because that part of the log is gone.
    /// `unchecked_others` counts all other such records.
    pub unchecked_acknowledged: u64,
    pub unchecked_others: u64,
    /// Records in the log whose last attempt was not acknowledged.
    pub stored_unacknowledged: u64,
    /// The last attempt to send each record that was never stored, by the hash of the record's
    /// content.
    pub abandoned: BTreeMap<u64, (&'a TopicPartition, &'a Attempt)>,
    /// For each kind of producer that the client has used: the time of its first write, and its
    /// number of records.
    producers: BTreeMap<ProducerKind, (RunMs, u64)>,
    tallies: BTreeMap<Problem, Tally>,
    stalls_ms: Vec<Option<u64>>,
    /// The longest wait that explains a stall, by its cause and the index of the fault.
    long_waits: BTreeMap<(Problem, usize), &'a Range<RunMs>>,
    /// For each second of the run, the slowest write that completed in it: (end time, latency in
    /// ms).
    latencies: BTreeMap<u64, (RunMs, u64)>,
}

impl<'a> Report<'a> {
    pub(super) fn new(peer: &'a Peer, faults: &'a [Window]) -> Report<'a> {
        Report {
            peer,
            faults,
            acknowledged: 0,
            delivered: peer.share_records,
            has_fetched: false,
            doubts: BTreeMap::new(),
            unchecked_acknowledged: 0,
            unchecked_others: 0,
            stored_unacknowledged: 0,
            abandoned: BTreeMap::new(),
            producers: BTreeMap::new(),
            tallies: BTreeMap::new(),
            stalls_ms: vec![None; faults.len()],
            long_waits: BTreeMap::new(),
            latencies: BTreeMap::new(),
        }
    }

    pub(super) fn add(
        &mut self,
        problem: Problem,
        count: u64,
        at_ms: RunMs,
        example: &dyn Fn() -> String,
    ) {
        if count == 0 {
            return;
        }
        let tally = self.tallies.entry(problem).or_insert(Tally {
            count: 0,
            at_ms: RunMs::MAX,
            example: String::new(),
        });
        tally.count += count;
        if at_ms < tally.at_ms {
            tally.at_ms = at_ms;
            tally.example = example();
        }
    }

    pub(super) fn produced(&mut self, sent: &Attempt) {
        let key = ProducerKind {
            acks: sent.acks,
            is_idempotent: sent.is_idempotent(),
            is_transactional: sent.is_transactional,
        };
        let (first_ms, count) = self.producers.entry(key).or_insert((sent.sent_ms, 0));
        *first_ms = sent.sent_ms.min(*first_ms);
        *count += sent.count;
    }

    pub(super) fn latency(&mut self, during: Range<RunMs>) {
        let slowest = self.latencies.entry(during.end / 1000).or_default();
        if length(&during) >= slowest.1 {
            *slowest = (during.end, length(&during));
        }
    }

    /// Records a period in which the client made no progress. `leader` is the node whose response
    /// ended the stall, if there was one.
    pub(super) fn stall(&mut self, during: Range<RunMs>, leader: Option<BrokerId>, is_read: bool) {
        for (index, fault) in self.faults.iter().enumerate() {
            if during.end < fault.start_ms || during.start > fault.end_ms {
                continue;
            }
            let stall = during.start.max(fault.start_ms)..during.end;
            self.stalls_ms[index] = self.stalls_ms[index].max(Some(length(&stall)));
            if length(&stall) < LONG_STALL_MS {
                continue;
            }
            for Wait {
                leader: silent,
                during: wait,
            } in &self.peer.waits
            {
                let problem = match (silent, leader) {
                    (Some(silent), Some(leader)) if *silent != leader => Problem::StalledOnLeader,
                    (None, _) if is_read => Problem::StalledOnGroup,
                    _ => continue,
                };
                let shared = wait.start.max(stall.start)..wait.end.min(stall.end);
                if length(&shared) >= LONG_STALL_MS {
                    let longest = self.long_waits.entry((problem, index)).or_insert(wait);
                    *longest = std::cmp::max_by_key(*longest, wait, |wait| length(wait));
                }
            }
        }
    }

    /// Merges the report of a client with the same `client.id` in another process into this report.
    pub(super) fn absorb(&mut self, other: Report<'a>) {
        self.acknowledged += other.acknowledged;
        self.delivered += other.delivered;
        self.has_fetched |= other.has_fetched;
        self.doubts.extend(other.doubts);
        self.unchecked_acknowledged += other.unchecked_acknowledged;
        self.unchecked_others += other.unchecked_others;
        self.stored_unacknowledged += other.stored_unacknowledged;
        self.long_waits.extend(other.long_waits);
        for (key, (first_ms, count)) in other.producers {
            self.producers.entry(key).or_insert((first_ms, 0)).1 += count;
        }
        for (problem, tally) in other.tallies {
            self.add(problem, tally.count, tally.at_ms, &|| tally.example.clone());
        }
        for (own, stall) in self.stalls_ms.iter_mut().zip(other.stalls_ms) {
            *own = stall.max(*own);
        }
        for (at_ms, latency) in other.latencies.into_values() {
            self.latency(at_ms - latency..at_ms);
        }
    }

    /// Adds the client and its findings to `observed`. If the history is not complete, findings
    /// could be false, so only the counts are added.
    pub(super) fn finish(mut self, is_complete: bool, observed: &mut Observed) {
        self.add_long_waits();
        self.add_risks();
        let peer = self.peer;
        let settings = library::settings(self.peer).unwrap_or(&JAVA);
        let findings = self.tallies.iter().filter(|_| is_complete);
        observed
            .findings
            .extend(findings.map(|(problem, tally)| problem.explain(tally, peer, settings)));
        observed.doubts.extend(&self.doubts);
        observed.clients.push(Client {
            name: peer.name(),
            software: peer
                .software
                .as_ref()
                .map(|(name, version)| format!("{name} {version}")),
            roles: self.roles(),
            records_acknowledged: self.acknowledged,
            records_delivered: self.delivered,
            unknowns: if is_complete {
                self.unknowns()
            } else {
                Vec::new()
            },
            stalls_ms: self.stalls_ms,
            latencies: self.latencies.into_values().collect(),
        });
    }

    fn add_long_waits(&mut self) {
        for ((problem, _), wait) in std::mem::take(&mut self.long_waits) {
            self.add(problem, 1, wait.start, &|| {
                format!("{} s", length(wait) / 1000)
            });
        }
    }

    fn add_risks(&mut self) {
        let has = |test: fn(&Problem) -> bool| self.tallies.keys().any(test);
        let has_lost = has(|problem| matches!(problem, Problem::Lost { .. }));
        let has_retried = has(|problem| {
            matches!(
                problem,
                Problem::Duplicated { .. }
                    | Problem::Reordered { .. }
                    | Problem::ReorderedAcrossKeys
            )
        });
        for (producer, (at_ms, count)) in self.producers.clone() {
            let acks = producer.acks;
            if acks != -1 && !has_lost {
                self.add(Problem::RiskyAcks { acks }, count, at_ms, &String::new);
            }
            if acks != 0 && !producer.is_idempotent && !has_retried {
                self.add(Problem::RiskyRetries, count, at_ms, &String::new);
            }
        }
    }

    fn roles(&self) -> Vec<String> {
        let mut roles = Vec::new();
        for producer in self.producers.keys() {
            let acks = match producer.acks {
                -1 => "all".to_owned(),
                acks => acks.to_string(),
            };
            let kind = match (producer.is_idempotent, producer.is_transactional) {
                (_, true) => "transactional",
                (true, false) => "idempotent",
                (false, false) => "not idempotent",
            };
            roles.push(format!("producer, acks={acks}, {kind}"));
        }
        let list = |names: &BTreeSet<String>| {
            let all = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
            format!("{all:.SHOWN_CHARACTERS_MAX$}")
        };
        let Peer {
            groups,
            share_groups,
            ..
        } = self.peer;
        match (self.has_fetched, groups.is_empty()) {
            (true, true) => roles.push("consumer without a group".to_owned()),
            (true, false) => roles.push(format!("consumer in group {}", list(groups))),
            (false, false) => roles.push(format!("client of group {}", list(groups))),
            (false, true) => {}
        }
        if !share_groups.is_empty() {
            roles.push(format!("consumer in share group {}", list(share_groups)));
        }
        roles
    }

    fn unknowns(&self) -> Vec<String> {
        let mut unknowns = Vec::new();
        if self.stored_unacknowledged > 0 {
            unknowns.push(format!(
                "{} stored, but not acknowledged to the client. If the application sends one again, the \
                 duplicate may look like a new record.",
                records(self.stored_unacknowledged)
            ));
        }
        if let count @ 1.. = self.unchecked_acknowledged + self.unchecked_others {
            unknowns.push(format!(
                "{} not checked, because retention, compaction or a deletion has removed that part of the log.",
                records(count)
            ));
        }
        if self.peer.groups.len() > 1 && self.has_fetched {
            unknowns.push(
                "A fetch does not name its group, and this client.id is in several, so redeliveries are not \
                 counted. Give each consumer its own client.id."
                    .to_owned(),
            );
        }
        if !self.tallies.is_empty() && library::settings(self.peer).is_none() {
            unknowns.push(
                "The client did not name its library, so any advice uses the Java client's settings."
                    .to_owned(),
            );
        }
        if !self.peer.share_groups.is_empty() {
            unknowns.push(
                "The acknowledgements, redeliveries and stalls of share groups are not checked."
                    .to_owned(),
            );
        }
        unknowns
    }
}

fn length(range: &Range<RunMs>) -> u64 {
    range.end.saturating_sub(range.start)
}
