//! A model broker: the replica under test, its in-memory log and the leader's follower sessions.
//!
//! Follows the same order as `crates/broker/broker`: append or truncate, notify the replica, then
//! perform its effects.

use std::collections::BTreeMap;

use ottla_invariants::Violation;
use ottla_replication::{
    Assignment, Effect, FollowerReport, FrameAction, FrameHeader, FrameKind, IsrProposal,
    IsrResponse, LogOffsets, Replica, Settings,
    lineage::{self, EpochStart, Position},
};
use ottla_types::{
    BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, MonotonicMs, Offset, SubscriptionId,
};

use crate::{
    cluster::{BROKERS, Loss},
    rules::{Guard, Rules},
};

mod sends;

/// The model's constant time. Only [`Input::LagTimeout`] passes a later one, so timeouts can fire
/// in any state and states never differ by their clock alone.
const NOW: MonotonicMs = MonotonicMs(0);
const FAR_AHEAD: MonotonicMs = MonotonicMs(1_000_000);

/// A record, represented by its writer's leader epoch and broker epoch. Unique per offset
/// (guarantee `epoch-fencing`).
pub(crate) type Entry = (LeaderEpoch, BrokerEpoch);

/// An input to a model broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    Assignment(Assignment),
    Produce,
    Flush,
    /// A flush that began earlier completes.
    Flushed {
        /// Broker epoch that started the flush. The completion is ignored after a restart.
        broker_epoch: BrokerEpoch,
        generation: u8,
        up_to: usize,
    },
    Subscribe(Subscribe),
    Frame(Frame),
    Report {
        report: FollowerReport,
        subscription: SubscriptionId,
    },
    Answer {
        proposal: IsrProposal,
        answer: IsrResponse,
    },
    LagTimeout,
    Stop(Loss),
    /// The broker opens its log, at its start or later.
    Start(BrokerEpoch),
    StartUnopened,
}

/// A follower's request to replicate from its log end offset.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Subscribe {
    subscription: SubscriptionId,
    last_epoch: Option<LeaderEpoch>,
    report: FollowerReport,
}

/// A replication frame from a leader, with its records.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Frame {
    facts: FrameHeader,
    entries: Vec<Entry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Session {
    incarnation: BrokerEpoch,
    subscription: SubscriptionId,
}

/// The state of one model broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) incarnation: BrokerEpoch,
    pub(crate) log: Vec<Entry>,
    /// Number of records actually on disk.
    pub(crate) durable: usize,
    /// Number of records that the broker considers flushed.
    flushed: usize,
    /// Log generation, incremented by each truncation.
    generation: u8,
    epochs: Vec<EpochStart>,
    /// The replica state machine; `None` while the broker is down, or its log is not open.
    pub(crate) replica: Option<Replica>,
    /// Whether the broker runs, and could not open its log.
    pub(crate) is_unopened: bool,
    sessions: BTreeMap<BrokerId, Session>,
    /// The ISR proposal in flight to the controller.
    pub(crate) proposal: Option<IsrProposal>,
    /// Data lost in the last crash. Reset when the broker registers again.
    pub(crate) loss: Loss,
    kept_high_watermark: Offset,
}

pub(crate) fn offset(index: usize) -> Offset {
    Offset::saturating(i64::try_from(index).unwrap_or(i64::MAX))
}

pub(crate) fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap_or(usize::MAX)
}

impl Node {
    pub(crate) fn new(id: BrokerId, incarnation: BrokerEpoch, rules: &Rules) -> Node {
        let mut node = Node {
            id,
            incarnation,
            log: Vec::new(),
            durable: 0,
            flushed: 0,
            generation: 0,
            epochs: Vec::new(),
            replica: None,
            is_unopened: false,
            sessions: BTreeMap::new(),
            proposal: None,
            loss: Loss::Nothing,
            kept_high_watermark: Offset::ZERO,
        };
        node.start(incarnation, rules);
        node
    }

    /// Applies one input. Returns the leader's response frame if the input is a subscription.
    pub(crate) fn step(
        &mut self,
        rules: &Rules,
        input: &Input,
    ) -> Result<Option<Frame>, Violation> {
        match input {
            Input::Stop(loss) => self.stop(rules, *loss),
            Input::Start(incarnation) => self.start(*incarnation, rules),
            Input::StartUnopened => {
                self.is_unopened = true;
                self.loss = Loss::Nothing;
            }
            _ => {
                let Some(mut replica) = self.replica.take() else {
                    return Ok(None);
                };
                let before = replica.clone();
                let reply = self.step_up(rules, &mut replica, input);
                check_marks(self.id, &before, &replica)?;
                self.replica = Some(replica);
                return reply;
            }
        }
        Ok(None)
    }

    fn step_up(
        &mut self,
        rules: &Rules,
        replica: &mut Replica,
        input: &Input,
    ) -> Result<Option<Frame>, Violation> {
        let mut effects = Vec::new();
        let mut reply = None;
        match input {
            Input::Assignment(assignment) => {
                replica.on_assignment(NOW, assignment, &self.epochs, &mut effects)
            }
            Input::Produce => {
                if let Some(epoch) = replica
                    .leader()
                    .map(ottla_replication::Leader::leader_epoch)
                {
                    self.append(&[(epoch, self.incarnation)]);
                    replica.on_log(NOW, self.offsets(), &mut effects);
                }
            }
            Input::Flush => {
                self.durable = self.log.len();
                self.flushed = self.log.len();
                replica.on_log(NOW, self.offsets(), &mut effects);
            }
            Input::Flushed {
                broker_epoch,
                generation,
                up_to,
            } => {
                let same_log = *generation == self.generation;
                if *broker_epoch == self.incarnation
                    && (same_log || rules.is_disabled(Guard::CheckFlushGeneration))
                {
                    self.flushed = self.flushed.max(*up_to).min(self.log.len());
                    if same_log {
                        self.durable = self.durable.max(*up_to);
                    }
                    replica.on_log(NOW, self.offsets(), &mut effects);
                }
            }
            Input::Subscribe(subscribe) => {
                reply = self.on_subscribe(replica, subscribe, &mut effects);
            }
            Input::Frame(frame) => self.on_frame(replica, frame, &mut effects)?,
            Input::Report {
                report,
                subscription,
            } => self.on_report(rules, replica, *report, *subscription, &mut effects),
            Input::Answer { proposal, answer } => {
                replica.on_isr_response(NOW, proposal, answer, &mut effects);
            }
            Input::LagTimeout => replica.on_tick(FAR_AHEAD, &mut effects),
            Input::Stop(_) | Input::Start(_) | Input::StartUnopened => {}
        }
        self.perform(rules, replica, effects);
        Ok(reply)
    }

    fn on_subscribe(
        &mut self,
        replica: &mut Replica,
        subscribe: &Subscribe,
        effects: &mut Vec<Effect>,
    ) -> Option<Frame> {
        let leader = replica.leader()?;
        let report = subscribe.report;
        let from = report.broker_id;
        let session = Session {
            incarnation: report.incarnation,
            subscription: subscribe.subscription,
        };
        let stale = self.sessions.get(&from).is_some_and(|known| {
            (known.incarnation, known.subscription) >= (session.incarnation, session.subscription)
        });
        if leader.leader_epoch() != report.leader_epoch || stale {
            return None;
        }
        self.sessions.remove(&from);
        let end = offset(self.log.len());
        let last_epoch = subscribe.last_epoch;
        let kind = match lineage::compare(
            &self.epochs,
            Offset::ZERO,
            end,
            last_epoch,
            report.log_end_offset,
        ) {
            Position::Matches => FrameKind::Offsets,
            Position::Diverges { epoch, end } => FrameKind::Diverging { epoch, end },
            Position::OutOfRange => FrameKind::OutOfRange,
        };
        let facts = FrameHeader {
            leader_epoch: report.leader_epoch,
            subscription: subscribe.subscription,
            high_watermark: leader.high_watermark(),
            log_start_offset: Offset::ZERO,
            kind,
        };
        if kind == FrameKind::Offsets {
            self.sessions.insert(from, session);
            // A rejected follower report needs no handling in the model.
            let _ = replica.on_report(NOW, report, effects);
        }
        let entries = Vec::new();
        Some(Frame { facts, entries })
    }

    fn on_report(
        &self,
        rules: &Rules,
        replica: &mut Replica,
        mut report: FollowerReport,
        subscription: SubscriptionId,
        effects: &mut Vec<Effect>,
    ) {
        let session = Session {
            incarnation: report.incarnation,
            subscription,
        };
        if rules.is_disabled(Guard::CheckReportEpoch) {
            report.leader_epoch = replica.leader_epoch().unwrap_or(report.leader_epoch);
        } else if self.sessions.get(&report.broker_id) != Some(&session) {
            return;
        }
        let _ = replica.on_report(NOW, report, effects);
    }

    fn on_frame(
        &mut self,
        replica: &mut Replica,
        frame: &Frame,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        match replica.on_frame(NOW, &frame.facts, &self.epochs, effects) {
            FrameAction::Ignore => {}
            FrameAction::Append => {
                self.append(&frame.entries);
                replica.on_log(NOW, self.offsets(), effects);
                replica.on_leader_offsets(&frame.facts, effects);
            }
            FrameAction::Offsets => replica.on_leader_offsets(&frame.facts, effects),
            FrameAction::Truncate { to } | FrameAction::RestartAt { offset: to } => {
                let id = self.id;
                let known = replica.high_watermark();
                if to < known {
                    let message =
                        format!("broker {id} truncates to {to}, below high watermark {known}");
                    return Err(Violation::new("safe-truncation", message));
                }
                self.truncate(index(to));
                replica.on_truncated(self.offsets(), effects);
            }
        }
        Ok(())
    }

    fn perform(&mut self, rules: &Rules, replica: &mut Replica, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::BecameLeader {
                    leader_epoch,
                    start,
                }
                | Effect::LeadershipContinues {
                    leader_epoch,
                    start,
                } => {
                    self.sessions.clear();
                    self.drop_empty_epochs();
                    self.epochs.push((leader_epoch, start));
                }
                Effect::LeadershipEnded => self.sessions.clear(),
                Effect::BecameFollower { .. } => {
                    self.drop_empty_epochs();
                    if rules.is_disabled(Guard::TruncateByLeaderEpoch) {
                        self.truncate(index(replica.high_watermark()));
                        replica.on_truncated(self.offsets(), &mut Vec::new());
                    }
                }
                Effect::ProposeIsr(proposal) => {
                    if rules.is_disabled(Guard::IsrShrinkAwaitsCommit) {
                        pretend_committed(replica, &proposal);
                    }
                    self.proposal = Some(proposal);
                }
                Effect::FitLog(_) | Effect::LogUnfit => unreachable!("this model has no bounds"),
                // Outgoing messages are derived from the state instead (`sends.rs`).
                Effect::Subscribe { .. } | Effect::Acknowledge => {}
                Effect::HighWatermark(_) | Effect::IsrChanged { .. } => {}
            }
        }
    }

    fn stop(&mut self, rules: &Rules, loss: Loss) {
        let known = self.replica.as_ref().map(Replica::high_watermark);
        let kept = match loss {
            Loss::Nothing => self.log.len(),
            Loss::Unflushed { kept } => self.durable + kept,
            Loss::Disk => 0,
        };
        self.log.truncate(kept);
        self.durable = kept;
        self.flushed = kept;
        self.generation = 0;
        self.kept_high_watermark = known.unwrap_or_default().min(offset(kept));
        self.replica = None;
        self.sessions.clear();
        self.proposal = None;
        self.drop_empty_epochs();
        let harmless =
            matches!(loss, Loss::Unflushed { .. }) && rules.bounds.mode == FlushMode::Fsync;
        self.loss = if harmless { Loss::Nothing } else { loss };
    }

    fn start(&mut self, incarnation: BrokerEpoch, rules: &Rules) {
        self.incarnation = incarnation;
        self.is_unopened = false;
        self.loss = Loss::Nothing;
        let settings = Settings {
            flush_mode: rules.bounds.mode,
            min_insync_replicas: 2,
            replica_lag_time_ms_max: 1_000,
        };
        let offsets = self.offsets();
        let known = std::mem::take(&mut self.kept_high_watermark);
        // Use new subscription ids, so that frames for an earlier incarnation are ignored.
        let first_subscription = incarnation.get().unsigned_abs() << 32;
        let mut replica = Replica::new(
            self.id,
            settings,
            offsets,
            known,
            SubscriptionId(first_subscription),
        );
        for other in BROKERS {
            if other != self.id {
                replica.on_stream_up(other, &mut Vec::new());
            }
        }
        self.replica = Some(replica);
    }

    fn offsets(&self) -> LogOffsets {
        LogOffsets {
            log_start_offset: Offset::ZERO,
            flushed_offset: offset(self.flushed),
            log_end_offset: offset(self.log.len()),
        }
    }

    fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            if self.epochs.last().is_none_or(|(epoch, _)| *epoch < entry.0) {
                self.epochs.push((entry.0, offset(self.log.len())));
            }
            self.log.push(*entry);
        }
    }

    fn truncate(&mut self, to: usize) {
        self.log.truncate(to);
        self.durable = self.durable.min(to);
        self.flushed = self.flushed.min(to);
        self.generation += 1;
        self.drop_empty_epochs();
    }

    fn drop_empty_epochs(&mut self) {
        let end = offset(self.log.len());
        self.epochs.retain(|(_, start)| *start < end);
    }
}

/// Simulates a buggy leader that applies its ISR proposal before the controller commits it.
fn pretend_committed(replica: &mut Replica, proposal: &IsrProposal) {
    let answer = IsrResponse::Committed {
        partition_epoch: proposal.partition_epoch.next(),
        isr: proposal.isr.iter().map(|(member, _)| *member).collect(),
    };
    replica.on_isr_response(NOW, proposal, &answer, &mut Vec::new());
}

/// Checks that a leader's high watermark never decreases within an epoch, and that no high
/// watermark exceeds the log end (guarantee `monotonic-offsets`).
fn check_marks(id: BrokerId, before: &Replica, after: &Replica) -> Result<(), Violation> {
    let from = before.high_watermark();
    let to = after.high_watermark();
    let same_leader = after.leader().is_some() && before.leader().is_some();
    if same_leader && before.leader_epoch() == after.leader_epoch() && to < from {
        let message = format!("the high watermark of leader {id} falls from {from} to {to}");
        return Err(Violation::new("monotonic-offsets", message));
    }
    if to > after.offsets().log_end_offset {
        let message = format!("broker {id} has its high watermark {to} beyond its log");
        return Err(Violation::new("monotonic-offsets", message));
    }
    Ok(())
}
