//! The model cluster and its seeded random schedule of actions and faults.

use std::collections::BTreeMap;

use ottla_replication::{
    FollowerReport, FrameHeader, FrameKind, IsrProposal, IsrResponse, Settings,
};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, MonotonicMs, Offset};

use super::{
    controller::Controller,
    node::{Entry, Node, index, offset},
};

/// A small deterministic random number generator (xorshift64*).
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(crate) fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        let drawn = self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33;
        usize::try_from(drawn).unwrap() % n
    }
}

#[derive(Clone)]
pub(super) enum Message {
    Subscribe {
        from: BrokerId,
        incarnation: BrokerEpoch,
        leader_epoch: LeaderEpoch,
        subscription: u64,
        log_end: Offset,
        last_epoch: Option<LeaderEpoch>,
        flushed: Offset,
        log_start: Offset,
    },
    Report {
        report: FollowerReport,
        subscription: u64,
    },
    Frame {
        header: FrameHeader,
        entries: Vec<Entry>,
    },
    Propose {
        from: BrokerId,
        proposal: IsrProposal,
        /// Whether the leader has already timed out waiting for this proposal's response.
        given_up: bool,
    },
    Response {
        proposal: IsrProposal,
        response: IsrResponse,
    },
}

pub(crate) struct Cluster {
    pub(super) mode: FlushMode,
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub(super) now: MonotonicMs,
    pub(crate) controller: Controller,
    pub(super) nodes: BTreeMap<BrokerId, Node>,
    pub(super) network: Vec<(BrokerId, Message)>,
    pub(crate) committed: Vec<Entry>,
    /// The highest DeleteRecords offset acknowledged to a client.
    pub(crate) acked_deletion: Offset,
    pub(super) next_value: u64,
    /// Number of replicas removed by reassignment.
    pub(crate) moves: usize,
    /// Highest high watermark seen, by leader and epoch.
    pub(super) led: BTreeMap<(BrokerId, LeaderEpoch), Offset>,
}

/// The controller's address on the model network.
pub(super) const CONTROLLER: BrokerId = BrokerId(99);

impl Cluster {
    pub(crate) fn new(mode: FlushMode, rng: Rng) -> Cluster {
        let settings = Settings {
            flush_mode: mode,
            min_insync_replicas: 2,
            replica_lag_time_ms_max: 1_000,
        };
        let ids = [BrokerId(0), BrokerId(1), BrokerId(2)];
        Cluster {
            mode,
            settings,
            rng,
            now: MonotonicMs(1),
            controller: Controller::new(&ids),
            nodes: ids
                .iter()
                .map(|id| (*id, Node::new(*id, settings)))
                .collect(),
            network: Vec::new(),
            committed: Vec::new(),
            acked_deletion: Offset::ZERO,
            next_value: 0,
            moves: 0,
            led: BTreeMap::new(),
        }
    }

    fn pick(&mut self) -> BrokerId {
        BrokerId(i32::try_from(self.rng.below(3)).unwrap())
    }

    pub(crate) fn step(&mut self) {
        let id = self.pick();
        match self.rng.below(100) {
            0..10 => self.produce(id),
            10..20 => self.flush(id),
            20..62 => self.deliver(),
            62 => self.lose(),
            63 => self.repeat(),
            64..74 => self.apply_metadata(id),
            74..84 => self.push(id),
            84..87 => self.pass_time(),
            87 => match self.rng.below(2) {
                0 => self.delete(id),
                _ => self.persist_log_start(id),
            },
            88..92 => self.toggle_link(id),
            92 => {
                if self.rng.below(3) == 0 {
                    self.controller.fence(id);
                }
            }
            93..95 => {
                if self.nodes[&id].up {
                    self.controller.unfence(id);
                }
            }
            95 if self.rng.below(2) == 0 => {
                let kept = self.rng.below(4);
                let mode = self.mode;
                let node = self.nodes.get_mut(&id).unwrap();
                if node.up {
                    node.checkpointed_hw = node.replica.high_watermark().min(offset(node.flushed));
                    node.crash(kept, mode);
                }
            }
            96..99 => {
                if !self.nodes[&id].up {
                    self.restart(id);
                }
            }
            99 => match self.rng.below(8) {
                0 | 1 => self.reset_streams(id),
                2 => self.moves += usize::from(self.controller.drop_replica(id)),
                3 | 4 => self.controller.add_replica(id),
                _ => {}
            },
            _ => self.deliver(),
        }
    }

    fn restart(&mut self, id: BrokerId) {
        let incarnation = self.controller.register(id);
        let cursor = self.controller.versions.len() - 1;
        self.nodes.get_mut(&id).unwrap().restart(
            incarnation,
            cursor,
            self.settings,
            &self.committed,
        );
    }

    fn produce(&mut self, id: BrokerId) {
        let now = self.now;
        let value = self.next_value;
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(leader) = node.replica.leader().filter(|_| node.up) else {
            return;
        };
        let epoch = leader.leader_epoch();
        self.next_value += 1;
        node.append(&[(epoch, value)]);
        let mut effects = Vec::new();
        node.replica.on_log(now, node.marks(), &mut effects);
        self.perform(id, effects);
    }

    fn flush(&mut self, id: BrokerId) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).unwrap();
        if !node.up || node.flushed == node.log.len() {
            return;
        }
        node.flushed = node.log.len();
        let mut effects = Vec::new();
        node.replica.on_log(now, node.marks(), &mut effects);
        self.perform(id, effects);
        self.report(id);
    }

    /// Sends a follower's progress report to its leader.
    pub(super) fn report(&mut self, id: BrokerId) {
        let node = &self.nodes[&id];
        let Some(follower) = node
            .replica
            .follower()
            .filter(|f| node.up && f.is_subscribed())
        else {
            return;
        };
        let Some(leader) = follower.leader() else {
            return;
        };
        let report = FollowerReport {
            broker_id: id,
            incarnation: node.incarnation,
            leader_epoch: follower.leader_epoch(),
            log_end_offset: offset(node.log.len()),
            flushed_offset: offset(node.flushed),
            log_start_offset: Some(node.persisted_start),
            no_space: false,
            stalled: false,
        };
        let subscription = follower.subscription();
        self.network.push((
            leader,
            Message::Report {
                report,
                subscription,
            },
        ));
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        // Deliver most messages in order and some out of order.
        let at = match self.rng.below(4) {
            0 => self.rng.below(self.network.len()),
            _ => 0,
        };
        let (to, message) = self.network.remove(at);
        self.receive(to, message);
    }

    fn lose(&mut self) {
        if !self.network.is_empty() {
            let at = self.rng.below(self.network.len());
            // The controller may commit a proposal long after its sender timed out.
            let late = self.rng.below(2) == 0;
            if let (_, Message::Propose { .. }) = &self.network[at]
                && late
            {
                self.give_up(at);
                return;
            }
            self.give_up(at);
            self.network.remove(at);
        }
    }

    /// Times out an ISR proposal: its sender receives `Unknown` exactly once.
    fn give_up(&mut self, at: usize) {
        let (to, proposal) = match &mut self.network[at] {
            (
                _,
                Message::Propose {
                    from,
                    proposal,
                    given_up,
                },
            ) if !*given_up => {
                *given_up = true;
                (*from, proposal.clone())
            }
            (to, Message::Response { proposal, .. }) => (*to, proposal.clone()),
            _ => return,
        };
        let response = IsrResponse::Unknown;
        self.network
            .push((to, Message::Response { proposal, response }));
    }

    fn repeat(&mut self) {
        if !self.network.is_empty() {
            let at = self.rng.below(self.network.len());
            // ISR proposals and their responses are RPCs, which are never duplicated.
            if !matches!(
                self.network[at].1,
                Message::Propose { .. } | Message::Response { .. }
            ) {
                self.network.push(self.network[at].clone());
            }
        }
    }

    fn apply_metadata(&mut self, id: BrokerId) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).unwrap();
        if !node.up || node.cursor >= self.controller.versions.len() {
            return;
        }
        // Sometimes skip directly to the latest metadata version.
        if self.rng.below(8) == 0 {
            node.cursor = self.controller.versions.len() - 1;
        }
        let version = self.controller.versions[node.cursor].clone();
        node.cursor += 1;
        let mut effects = Vec::new();
        node.replica.on_assignment(now, &version, &mut effects);
        self.perform(id, effects);
        if !version.replicas.contains(&id) {
            let settings = self.settings;
            self.nodes.get_mut(&id).unwrap().delete_log(settings);
        }
    }

    fn toggle_link(&mut self, id: BrokerId) {
        let other = self.pick();
        let up = self.rng.below(5) > 0;
        self.set_link(id, other, up);
    }

    fn set_link(&mut self, id: BrokerId, other: BrokerId, up: bool) {
        let node = self.nodes.get_mut(&id).unwrap();
        if id == other || !node.up {
            return;
        }
        let mut effects = Vec::new();
        if up {
            node.replica.on_link_up(other, &mut effects);
        } else {
            node.replica.on_link_down(other);
        }
        self.perform(id, effects);
    }

    fn reset_streams(&mut self, id: BrokerId) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).unwrap();
        let mut effects = Vec::new();
        for follower in std::mem::take(&mut node.sessions).into_keys() {
            node.replica
                .on_follower_disconnected(now, follower, &mut effects);
        }
        self.perform(id, effects);
    }

    fn pass_time(&mut self) {
        self.now = self
            .now
            .plus_ms(50 + u64::try_from(self.rng.below(400)).unwrap());
        self.tick_all();
    }

    fn tick_all(&mut self) {
        for id in [BrokerId(0), BrokerId(1), BrokerId(2)] {
            let node = self.nodes.get_mut(&id).unwrap();
            if node.up {
                let mut effects = Vec::new();
                node.replica.on_tick(self.now, &mut effects);
                self.perform(id, effects);
            }
        }
    }

    /// Sends the leader's new records to each subscribed follower.
    fn push(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(leader) = node.replica.leader().filter(|_| node.up) else {
            return;
        };
        let (leader_epoch, high_watermark) = (leader.leader_epoch(), leader.high_watermark());
        let end = offset(node.log.len());
        for (follower, session) in &mut node.sessions {
            let entries = node.log[index(session.next)..].to_vec();
            let marks = (high_watermark, node.log_start);
            if entries.is_empty() && session.sent_marks == marks {
                continue;
            }
            session.sent_marks = marks;
            let kind = match entries.last() {
                None => FrameKind::Marks,
                Some((batch_epoch, _)) => FrameKind::Data {
                    base_offset: session.next,
                    next_offset: end,
                    batch_epoch: *batch_epoch,
                },
            };
            // The follower's next offset was deleted, so it must restart at the log start offset.
            let gone = session.next < node.log_start;
            let kind = if gone { FrameKind::OutOfRange } else { kind };
            session.next = end;
            let header = FrameHeader {
                leader_epoch,
                subscription: session.subscription,
                high_watermark,
                log_start_offset: node.log_start,
                kind,
            };
            self.network
                .push((*follower, Message::Frame { header, entries }));
        }
    }

    /// Stops all faults: restarts, unfences and reconnects every broker, and delivers messages in
    /// order.
    pub(crate) fn heal(&mut self) {
        for at in 0..self.network.len() {
            self.give_up(at);
        }
        self.network.retain(|(_, message)| {
            matches!(
                message,
                Message::Response {
                    response: IsrResponse::Unknown,
                    ..
                }
            )
        });
        let ids = [BrokerId(0), BrokerId(1), BrokerId(2)];
        for id in ids {
            if !self.nodes[&id].up {
                self.restart(id);
            }
            self.reset_streams(id);
            self.controller.unfence(id);
            self.controller.add_replica(id);
        }
        for round in 0..80 {
            for id in ids {
                while self.nodes[&id].cursor < self.controller.versions.len() {
                    self.apply_metadata(id);
                }
                for other in ids {
                    if round % 10 == 0 {
                        self.set_link(id, other, false);
                        self.set_link(id, other, true);
                    }
                }
                if round == 40 {
                    self.produce(id);
                }
                self.push(id);
                self.flush(id);
                self.persist_log_start(id);
            }
            while !self.network.is_empty() {
                let (to, message) = self.network.remove(0);
                self.receive(to, message);
            }
            self.now = self.now.plus_ms(60);
            self.tick_all();
            self.check();
        }
    }

    pub(crate) fn fingerprint(&self) -> Vec<(Vec<Entry>, Offset)> {
        self.nodes
            .values()
            .map(|n| (n.log.clone(), n.replica.high_watermark()))
            .collect()
    }
}
