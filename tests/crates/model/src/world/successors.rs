//! Generates all transitions out of a state.
//!
//! These reductions skip only transitions that are redundant or have no effect:
//! * A follower receives only metadata updates with a new leader epoch; it ignores the others.
//! * An ISR proposal with a stale epoch is dropped immediately; the leader gets the new metadata
//!   anyway.
//! * In flush mode `ack` a follower reports only after flushing, as in `crates/broker`.
//! * A starting broker receives the latest metadata in the same transition.

use ottla_invariants::Violation;
use ottla_types::FlushMode;

use super::{BROKERS, Decree, LATE_MAX, Late, State, Step, World};
use crate::{moves::Move, node::Loss};

/// The transitions out of one state, each with its successor state.
pub(crate) type Moves = Vec<(Move, State)>;

/// Success, or the transition that violates an invariant.
pub(crate) type Tried = Result<(), (Move, Violation)>;

impl World {
    /// Appends every successor of `from` to `moves`.
    pub(crate) fn moves(&mut self, from: &State, moves: &mut Moves) -> Tried {
        for at in 0..BROKERS.len() {
            if self.nodes.facts(from.nodes[at]).is_up {
                self.own_moves(from, at, moves)?;
                self.stops(from, at, moves)?;
            } else {
                self.start(from, at, moves)?;
            }
            self.service(from, at, moves)?;
            self.proposals(from, at, moves)?;
            self.talks(from, at, moves)?;
        }
        self.late_arrivals(from, moves)
    }

    fn own_moves(&mut self, from: &State, at: usize, moves: &mut Moves) -> Tried {
        let bounds = self.rules.bounds;
        if let Some((first, rest)) = self.unread.get(from.unread[at]).split_first() {
            let (first, rest) = (*first, rest.to_vec());
            let mut next = *from;
            next.unread[at] = self.unread.number(rest).0;
            self.one(next, Move::Learn(at), Step::Learn, (at, first), moves)?;
        }
        if self.nodes.facts(from.nodes[at]).leads.is_some() {
            if from.produced < bounds.records {
                let mut next = *from;
                next.produced += 1;
                self.one(next, Move::Produce(at), Step::Produce, (at, 0), moves)?;
            }
            self.one(*from, Move::LongTime(at), Step::LongTime, (at, 0), moves)?;
        }
        if bounds.mode == FlushMode::Ack && !self.node(from, at).has_flushed() {
            self.one(*from, Move::Flush(at), Step::Flush, (at, 0), moves)?;
            if from.overtaken < bounds.late {
                let late = Late::ToBroker(at, self.node(from, at).flushed_later());
                moves.extend(
                    self.hold(from, late)
                        .map(|next| (Move::FlushLate(at), next)),
                );
            }
        }
        Ok(())
    }

    fn stops(&mut self, from: &State, at: usize, moves: &mut Moves) -> Tried {
        if from.stopped >= self.rules.bounds.crashes {
            return Ok(());
        }
        let mut next = *from;
        next.stopped += 1;
        next.unread[at] = 0;
        let node = self.node(from, at);
        let unflushed = node.log.len() - node.durable;
        let power_cuts = (0..=unflushed).map(|kept| Loss::Unflushed { kept });
        let other = match self.rules.bounds.mode {
            FlushMode::Ack => Loss::Disk,
            // In flush mode `page`, a power failure that keeps no records already covers disk loss.
            FlushMode::Page => Loss::Nothing,
        };
        for loss in power_cuts.chain([other]) {
            self.one(next, Move::Stop(at, loss), Step::Stop(loss), (at, 0), moves)?;
        }
        Ok(())
    }

    fn start(&mut self, from: &State, at: usize, moves: &mut Moves) -> Tried {
        let Some((next, _)) = self.decree(from, Decree::Register(at), from.nodes[at]) else {
            return Ok(());
        };
        let controller = self.controllers.get(next.controller);
        let incarnation = controller.incarnation(BROKERS[at]);
        let newest = self.assignments.number(controller.assignment()).0;
        let step = Step::Start(incarnation);
        self.one(next, Move::Start(at), step, (at, newest), moves)
    }

    /// Adds fencing and unfencing transitions. A broker is unfenced only with up-to-date metadata.
    /// Fencing a broker outside the ISR is skipped, because it would only delay its rejoining.
    fn service(&mut self, from: &State, at: usize, moves: &mut Moves) -> Tried {
        let record = self.controllers.facts(from.controller);
        let (is_fenced, version) = (record.fenced.contains(at), record.partition_epoch);
        let up_to_date = self.unread.get(from.unread[at]).is_empty();
        if !is_fenced {
            if let Some((next, _)) = self.decree(from, Decree::Fence(at), 0)
                && self.controllers.facts(next.controller).partition_epoch > version
            {
                self.arrive(next, Move::Fence(at), moves)?;
            }
        } else if self.nodes.facts(from.nodes[at]).is_up
            && up_to_date
            && let Some((next, _)) = self.decree(from, Decree::Unfence(at), 0)
        {
            self.arrive(next, Move::Unfence(at), moves)?;
        }
        Ok(())
    }

    fn proposals(&mut self, from: &State, at: usize, moves: &mut Moves) -> Tried {
        if self.nodes.facts(from.nodes[at]).proposal.is_none() {
            return Ok(());
        }
        if let Some((next, answer)) = self.decree(from, Decree::Alter(at), from.nodes[at]) {
            self.one(next, Move::Decide(at), Step::Answer, (at, answer), moves)?;
        }
        if from.overtaken >= self.rules.bounds.late {
            return Ok(());
        }
        let late = self.node(from, at).propose().map(Late::ToController);
        if let Some(next) = late.and_then(|late| self.hold(from, late)) {
            self.one(next, Move::GiveUp(at), Step::Withdraw, (at, 0), moves)?;
        }
        Ok(())
    }

    /// Adds the message exchanges between a follower and its leader, if both are in the same leader
    /// epoch.
    fn talks(&mut self, from: &State, follower: usize, moves: &mut Moves) -> Tried {
        let bounds = self.rules.bounds;
        let Some((leader, epoch)) = self.nodes.facts(from.nodes[follower]).follows else {
            return Ok(());
        };
        let leading = self.nodes.facts(from.nodes[leader]).leads.as_ref();
        if leading.is_none_or(|leading| leading.epoch != epoch) {
            return Ok(());
        }
        let (sender, receiver) = (self.node(from, follower), self.node(from, leader));
        let (up, down) = ((follower, leader), (leader, follower));
        if !receiver.has_session_of(sender) {
            let what = Move::Subscribe { follower, leader };
            return self.two(from, what, Step::Subscribe, up, moves);
        }
        let reports = sender.has_flushed() || bounds.mode == FlushMode::Page;
        if from.overtaken < bounds.late {
            let report = sender.report().filter(|_| reports);
            let frame = receiver.frame(sender.id, sender.log.len());
            if let Some(next) = report.and_then(|it| self.hold(from, Late::ToBroker(leader, it))) {
                moves.push((Move::ReportLate { follower, leader }, next));
            }
            if let Some(next) = frame.and_then(|it| self.hold(from, Late::ToBroker(follower, it))) {
                moves.push((Move::ReplicateLate { follower, leader }, next));
            }
        }
        if reports {
            let what = Move::Report { follower, leader };
            self.two(from, what, Step::Report, up, moves)?;
        }
        let what = Move::Replicate { follower, leader };
        self.two(from, what, Step::Replicate, down, moves)
    }

    /// Adds a delayed message, which may arrive in any later state or never.
    fn hold(&mut self, from: &State, late: Late) -> Option<State> {
        let free = from.late.iter().position(|late| *late == 0)?;
        let mut next = *from;
        next.overtaken += 1;
        next.late[free] = self.lates.number(late).0;
        next.late.sort_unstable();
        Some(next)
    }

    fn late_arrivals(&mut self, from: &State, moves: &mut Moves) -> Tried {
        for slot in 0..LATE_MAX {
            let number = from.late[slot];
            let mut next = *from;
            next.late[slot] = 0;
            next.late.sort_unstable();
            match *self.lates.get(number) {
                Late::Nothing => {}
                Late::ToBroker(at, _) => {
                    self.one(
                        next,
                        Move::ArriveLate(at),
                        Step::Deliver,
                        (at, number),
                        moves,
                    )?;
                }
                Late::ToController(_) => {
                    if let Some((next, _)) = self.decree(&next, Decree::AlterLate, number) {
                        self.arrive(next, Move::DecideLate, moves)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a transition in which broker `at` runs `step` with the interned argument `with`.
    fn one(
        &mut self,
        mut next: State,
        what: Move,
        step: Step,
        (at, with): (usize, u32),
        moves: &mut Moves,
    ) -> Tried {
        let done = self.step(step, next.nodes[at], with);
        next.nodes[at] = done.map_err(|violation| (what, violation))?.0;
        self.arrive(next, what, moves)
    }

    /// Adds a transition in which one broker sends a message to another.
    fn two(
        &mut self,
        from: &State,
        what: Move,
        step: Step,
        (sender, receiver): (usize, usize),
        moves: &mut Moves,
    ) -> Tried {
        let mut next = *from;
        let done = self.step(step, next.nodes[sender], next.nodes[receiver]);
        let (a, b) = done.map_err(|violation| (what, violation))?;
        (next.nodes[sender], next.nodes[receiver]) = (a, b);
        if next == *from {
            return Ok(());
        }
        self.arrive(next, what, moves)
    }

    fn arrive(&mut self, mut next: State, what: Move, moves: &mut Moves) -> Tried {
        self.forget_outdated(&mut next);
        let noted = self.note_committed(&mut next);
        noted.map_err(|violation| (what, violation))?;
        moves.push((what, next));
        Ok(())
    }
}
