//! Message handling and effect execution for the model's nodes.

use ottla_replication::{
    Effect, FollowerReport, FrameAction, FrameHeader, FrameKind, IsrResponse,
    lineage::{self, Position},
};
use ottla_types::{BrokerId, FlushMode};

use super::{
    cluster::{CONTROLLER, Cluster, Message},
    node::{Entry, Session, offset},
};

impl Cluster {
    pub(super) fn receive(&mut self, to: BrokerId, message: Message) {
        if to == CONTROLLER {
            let Message::Propose {
                from,
                proposal,
                given_up,
            } = message
            else {
                return;
            };
            let response = self.controller.alter(from, &proposal);
            if given_up {
                return;
            }
            // Sometimes lose the response, so that the leader sees an unknown outcome.
            let response = if self.rng.below(4) == 0 {
                IsrResponse::Unknown
            } else {
                response
            };
            self.network
                .push((from, Message::Response { proposal, response }));
            return;
        }
        if !self.nodes[&to].up {
            return;
        }
        let now = self.now;
        let mut effects = Vec::new();
        let node = self.nodes.get_mut(&to).unwrap();
        match message {
            Message::Subscribe { .. } => self.on_subscribe(to, message),
            Message::Report {
                report,
                subscription,
            } => {
                let session = node.sessions.get(&report.broker_id);
                if session.is_some_and(|s| s.subscription == subscription) {
                    let _ = node.replica.on_report(now, report, &mut effects);
                }
                self.perform(to, effects);
                self.ack_deletion(to);
            }
            Message::Frame { header, entries } => self.on_frame(to, header, &entries),
            Message::Response { proposal, response } => {
                node.replica
                    .on_isr_response(now, &proposal, &response, &mut effects);
                self.perform(to, effects);
            }
            Message::Propose { .. } => {}
        }
    }

    pub(super) fn on_subscribe(&mut self, to: BrokerId, message: Message) {
        let Message::Subscribe {
            from,
            incarnation,
            leader_epoch,
            subscription,
            log_end,
            last_epoch,
            flushed,
            log_start,
        } = message
        else {
            return;
        };
        let now = self.now;
        let node = self.nodes.get_mut(&to).unwrap();
        let Some(leader) = node.replica.leader() else {
            return;
        };
        let stale = node
            .sessions
            .get(&from)
            .is_some_and(|s| s.subscription >= subscription);
        if leader.leader_epoch() != leader_epoch || stale {
            return;
        }
        let high_watermark = leader.high_watermark();
        let end = offset(node.log.len());
        let start = node.log_start;
        let kind = match lineage::compare(&node.epochs, start, end, last_epoch, log_end) {
            Position::Matches => FrameKind::Marks,
            Position::Diverges { epoch, end } => FrameKind::Diverging { epoch, end },
            Position::OutOfRange => FrameKind::OutOfRange,
        };
        let mut effects = Vec::new();
        if kind == FrameKind::Marks {
            let session = Session {
                subscription,
                next: log_end,
                sent_marks: (high_watermark, start),
            };
            node.sessions.insert(from, session);
            let report = FollowerReport {
                broker_id: from,
                incarnation,
                leader_epoch,
                log_end_offset: log_end,
                flushed_offset: flushed,
                log_start_offset: Some(log_start),
                no_space: false,
                stalled: false,
            };
            let _ = node.replica.on_report(now, report, &mut effects);
        }
        let header = FrameHeader {
            leader_epoch,
            subscription,
            high_watermark,
            log_start_offset: start,
            kind,
        };
        self.network.push((
            from,
            Message::Frame {
                header,
                entries: Vec::new(),
            },
        ));
        self.perform(to, effects);
    }

    pub(super) fn on_frame(&mut self, to: BrokerId, header: FrameHeader, entries: &[Entry]) {
        let now = self.now;
        let node = self.nodes.get_mut(&to).unwrap();
        let mut effects = Vec::new();
        let verdict = node
            .replica
            .on_frame(now, &header, &node.epochs, &mut effects);
        match verdict {
            FrameAction::Ignore => {}
            FrameAction::Append => {
                node.append(entries);
                node.replica.on_log(now, node.marks(), &mut effects);
                self.take_marks(to, &header, &mut effects);
            }
            FrameAction::Marks => self.take_marks(to, &header, &mut effects),
            FrameAction::Truncate { to: truncation } => {
                // A follower never truncates below its own high watermark.
                assert!(
                    truncation >= node.replica.high_watermark(),
                    "{to} would cut to {truncation}, below its high watermark {}",
                    node.replica.high_watermark()
                );
                node.truncate(truncation);
                node.flushed = node.log.len();
                node.replica.on_truncated(node.marks(), &mut effects);
            }
            FrameAction::RestartAt { offset } => {
                assert!(
                    offset >= node.replica.high_watermark(),
                    "{to} would start over at {offset}, below its high watermark {}",
                    node.replica.high_watermark()
                );
                node.start_at(offset, &self.committed);
                node.replica.on_truncated(node.marks(), &mut effects);
            }
        }
        self.perform(to, effects);
        if verdict == FrameAction::Append && self.mode == FlushMode::Page {
            self.report(to);
        }
    }

    fn take_marks(&mut self, to: BrokerId, header: &FrameHeader, effects: &mut Vec<Effect>) {
        let now = self.now;
        let node = self.nodes.get_mut(&to).unwrap();
        let end = offset(node.log.len());
        if header.log_start_offset.min(end) > node.log_start {
            node.move_log_start(header.log_start_offset.min(end));
            node.replica.on_log(now, node.marks(), effects);
        }
        node.replica.on_leader_marks(header, effects);
    }

    pub(super) fn perform(&mut self, id: BrokerId, effects: Vec<Effect>) {
        for effect in effects {
            let node = self.nodes.get_mut(&id).unwrap();
            match effect {
                Effect::BecameLeader {
                    leader_epoch,
                    start,
                }
                | Effect::LeadershipContinues {
                    leader_epoch,
                    start,
                } => {
                    node.sessions.clear();
                    if node
                        .epochs
                        .last()
                        .is_none_or(|(epoch, _)| *epoch < leader_epoch)
                    {
                        node.drop_empty_epochs();
                        node.epochs.push((leader_epoch, start));
                    }
                }
                Effect::LeadershipEnded => node.sessions.clear(),
                Effect::BecameFollower { .. } => node.drop_empty_epochs(),
                Effect::HighWatermark(_) | Effect::IsrChanged { .. } => {}
                Effect::ProposeIsr(proposal) => {
                    self.network.push((
                        CONTROLLER,
                        Message::Propose {
                            from: id,
                            proposal,
                            given_up: false,
                        },
                    ));
                }
                Effect::Subscribe {
                    leader,
                    leader_epoch,
                    subscription,
                } => {
                    let message = Message::Subscribe {
                        from: id,
                        incarnation: node.incarnation,
                        leader_epoch,
                        subscription,
                        log_end: offset(node.log.len()),
                        last_epoch: node.last_record_epoch(),
                        flushed: offset(node.flushed),
                        log_start: node.persisted_start,
                    };
                    self.network.push((leader, message));
                }
                Effect::Acknowledge => self.report(id),
            }
        }
    }
}
