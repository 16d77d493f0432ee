//! Generates all transitions out of a state.
//!
//! The search skips only transitions that are redundant or have no effect. A follower receives only
//! metadata updates with a new leader epoch, because it ignores the others. An ISR proposal with a
//! stale epoch is dropped immediately, because the leader gets the new metadata anyway. With fsync,
//! a follower reports only after flushing, as in `crates/broker/broker`. A starting broker receives
//! the latest metadata in the same transition.

use ottla_invariants::Violation;
use ottla_types::FlushMode;

use super::{BROKERS, ControllerAction, LATE_MAX, Late, State, Step, World};
use crate::{
    cluster::{Found, Loss},
    moves::Move,
    rules::Guard,
};

/// The transitions out of one state, each with its successor state.
pub(crate) type Moves = Vec<(Move, State)>;

/// Success, or the transition that violates an invariant.
pub(crate) type MoveResult = Result<(), (Move, Violation)>;

impl World {
    /// Appends every successor of `from` to `moves`.
    pub(crate) fn moves(&mut self, from: &State, moves: &mut Moves) -> MoveResult {
        for at in 0..BROKERS.len() {
            let node = self.nodes.facts(from.nodes[at]);
            if node.is_up {
                self.own_moves(from, at, moves)?;
                self.stops(from, at, moves)?;
            } else if node.is_unopened {
                self.open(*from, Move::Open(at), at, moves)?;
            } else {
                self.starts(from, at, moves)?;
            }
            self.fault_moves(from, at, moves)?;
            self.fencing_moves(from, at, moves)?;
            self.demotion_moves(from, at, moves)?;
            self.proposals(from, at, moves)?;
            self.exchanges(from, at, moves)?;
        }
        self.late_arrivals(from, moves)
    }

    fn own_moves(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        let bounds = self.rules.bounds;
        if let Some((first, rest)) = self.unread.get(from.unread[at]).split_first() {
            let first = *first;
            let rest = rest.to_vec();
            let mut next = *from;
            next.unread[at] = self.unread.intern(rest).0;
            self.single_move(next, Move::Learn(at), Step::Learn, (at, first), moves)?;
        }
        if self.nodes.facts(from.nodes[at]).leads.is_some() {
            if from.produced < bounds.records {
                let mut next = *from;
                next.produced += 1;
                self.single_move(next, Move::Produce(at), Step::Produce, (at, 0), moves)?;
            }
            self.single_move(
                *from,
                Move::LagTimeout(at),
                Step::LagTimeout,
                (at, 0),
                moves,
            )?;
        }
        if bounds.mode == FlushMode::Fsync && !self.node(from, at).has_flushed() {
            self.single_move(*from, Move::Flush(at), Step::Flush, (at, 0), moves)?;
            if from.delayed_count < bounds.late {
                let late = Late::ToBroker(at, self.node(from, at).flushed_later());
                moves.extend(
                    self.delay(from, late)
                        .map(|next| (Move::FlushLate(at), next)),
                );
            }
        }
        Ok(())
    }

    fn stops(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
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
            FlushMode::Fsync => Loss::Disk,
            // Without fsync, a power loss that keeps no records already covers the loss of the
            // disk.
            FlushMode::PageCache => Loss::Nothing,
        };
        for loss in power_cuts.chain([other]) {
            self.single_move(next, Move::Stop(at, loss), Step::Stop(loss), (at, 0), moves)?;
        }
        Ok(())
    }

    /// Adds a start of a broker that is down, for each thing that it may find of its log.
    fn starts(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        let node = self.node(from, at);
        let has_disk = node.loss != Loss::Disk;
        let has_proof = has_disk || self.rules.is_disabled(Guard::UnwrittenNeedsProof);
        let may_be_unwritten = node.log.is_empty() && has_proof;
        self.start(*from, at, Found::Opened, moves)?;
        if may_be_unwritten {
            self.start(*from, at, Found::Unwritten, moves)?;
        }
        match self.with_disk_fault(from).filter(|_| has_disk) {
            Some(next) => self.start(next, at, Found::Unopened, moves),
            None => Ok(()),
        }
    }

    fn start(&mut self, from: State, at: usize, found: Found, moves: &mut Moves) -> MoveResult {
        let register = ControllerAction::Register(at, found);
        let Some((next, _)) = self.controller_action(&from, register, from.nodes[at]) else {
            return Ok(());
        };
        let transition = Move::Start(at, found);
        match found {
            Found::Opened | Found::Unwritten => self.open(next, transition, at, moves),
            Found::Unopened => {
                self.single_move(next, transition, Step::StartUnopened, (at, 0), moves)
            }
        }
    }

    /// Adds a transition in which a registered broker creates its replica.
    fn open(&mut self, next: State, transition: Move, at: usize, moves: &mut Moves) -> MoveResult {
        let controller = self.controllers.get(next.controller);
        let step = Step::Start(controller.incarnation(BROKERS[at]));
        let newest = self.assignments.intern(controller.assignment()).0;
        self.single_move(next, transition, step, (at, newest), moves)
    }

    /// Adds the faults that the controller learns of without fencing the broker, and the report that an
    /// offline log is open. To its peers, a broker whose disk has failed is one that has crashed.
    fn fault_moves(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        let record = self.controllers.facts(from.controller);
        let node = self.nodes.facts(from.nodes[at]);
        let is_opened = node.is_up && record.offline.contains(at);
        let is_down = !node.is_up && !node.is_unopened;
        let is_live = record.live.contains(at);
        if is_live && from.disconnects < self.rules.bounds.disconnects {
            let mut next = *from;
            next.disconnects += 1;
            let disconnect = ControllerAction::Disconnect(at);
            self.controller_move(&next, disconnect, Move::Disconnect(at), moves)?;
        }
        if let Some(next) = self.with_disk_fault(from).filter(|_| is_live && is_down) {
            let fail = ControllerAction::FailDisk(at);
            self.controller_move(&next, fail, Move::FailDisk(at), moves)?;
        }
        if is_opened {
            let report = ControllerAction::ReportOpened(at);
            self.controller_move(from, report, Move::ReportOpened(at), moves)?;
        }
        Ok(())
    }

    /// Counts one more disk fault, if the bounds allow it.
    fn with_disk_fault(&self, from: &State) -> Option<State> {
        let mut next = *from;
        next.disk_faults += 1;
        (next.disk_faults <= self.rules.bounds.disk_faults).then_some(next)
    }

    /// Adds fencing and unfencing transitions. A broker is unfenced, or reconnects, only with
    /// up-to-date metadata. Fencing a broker outside the ISR is skipped, because it would only delay
    /// its rejoining.
    fn fencing_moves(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        let record = self.controllers.facts(from.controller);
        let is_fenced = record.fenced.contains(at);
        let is_live = record.live.contains(at);
        let version = record.partition_epoch;
        if !is_fenced
            && let Some((next, _)) = self.controller_action(from, ControllerAction::Fence(at), 0)
            && self.controllers.facts(next.controller).partition_epoch > version
        {
            self.push_move(next, Move::Fence(at), moves)?;
        }
        let node = self.nodes.facts(from.nodes[at]);
        let up_to_date = self.unread.get(from.unread[at]).is_empty();
        if !is_live && (node.is_up || node.is_unopened) && up_to_date {
            self.controller_move(
                from,
                ControllerAction::Unfence(at),
                Move::Unfence(at),
                moves,
            )?;
        }
        Ok(())
    }

    /// Adds the demotion of a broker in service, or the end of its demotion.
    fn demotion_moves(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        let record = self.controllers.facts(from.controller);
        let mut next = *from;
        let (action, transition) = if record.fenced.contains(at) {
            return Ok(());
        } else if record.demoted.contains(at) {
            (ControllerAction::Reinstate(at), Move::Reinstate(at))
        } else if from.demotions < self.rules.bounds.demotions {
            next.demotions += 1;
            (ControllerAction::Demote(at), Move::Demote(at))
        } else {
            return Ok(());
        };
        self.controller_move(&next, action, transition, moves)
    }

    fn proposals(&mut self, from: &State, at: usize, moves: &mut Moves) -> MoveResult {
        if self.nodes.facts(from.nodes[at]).proposal.is_none() {
            return Ok(());
        }
        if let Some((next, answer)) =
            self.controller_action(from, ControllerAction::Alter(at), from.nodes[at])
        {
            self.single_move(next, Move::Decide(at), Step::Answer, (at, answer), moves)?;
        }
        if from.delayed_count >= self.rules.bounds.late {
            return Ok(());
        }
        let late = self.node(from, at).propose().map(Late::ToController);
        if let Some(next) = late.and_then(|late| self.delay(from, late)) {
            self.single_move(next, Move::GiveUp(at), Step::Withdraw, (at, 0), moves)?;
        }
        Ok(())
    }

    /// Adds the message exchanges between a follower and its leader, if both are in the same leader
    /// epoch.
    fn exchanges(&mut self, from: &State, follower: usize, moves: &mut Moves) -> MoveResult {
        let bounds = self.rules.bounds;
        let Some((leader, epoch)) = self.nodes.facts(from.nodes[follower]).follows else {
            return Ok(());
        };
        let leading = self.nodes.facts(from.nodes[leader]).leads.as_ref();
        if leading.is_none_or(|leading| leading.epoch != epoch) {
            return Ok(());
        }
        let sender = self.node(from, follower);
        let receiver = self.node(from, leader);
        let up = (follower, leader);
        let down = (leader, follower);
        if !receiver.has_session_of(sender) {
            let transition = Move::Subscribe { follower, leader };
            return self.exchange_move(from, transition, Step::Subscribe, up, moves);
        }
        let reports = sender.has_flushed() || bounds.mode == FlushMode::PageCache;
        if from.delayed_count < bounds.late {
            let report = sender.report().filter(|_| reports);
            let frame = receiver.frame(sender.id, sender.log.len());
            if let Some(next) =
                report.and_then(|report| self.delay(from, Late::ToBroker(leader, report)))
            {
                moves.push((Move::ReportLate { follower, leader }, next));
            }
            if let Some(next) =
                frame.and_then(|frame| self.delay(from, Late::ToBroker(follower, frame)))
            {
                moves.push((Move::ReplicateLate { follower, leader }, next));
            }
        }
        if reports {
            let transition = Move::Report { follower, leader };
            self.exchange_move(from, transition, Step::Report, up, moves)?;
        }
        let transition = Move::Replicate { follower, leader };
        self.exchange_move(from, transition, Step::Replicate, down, moves)
    }

    /// Adds a delayed message, which may arrive in any later state or never.
    fn delay(&mut self, from: &State, late: Late) -> Option<State> {
        let free = from.late.iter().position(|late| *late == 0)?;
        let mut next = *from;
        next.delayed_count += 1;
        next.late[free] = self.late_messages.intern(late).0;
        next.late.sort_unstable();
        Some(next)
    }

    fn late_arrivals(&mut self, from: &State, moves: &mut Moves) -> MoveResult {
        for slot in 0..LATE_MAX {
            let number = from.late[slot];
            let mut next = *from;
            next.late[slot] = 0;
            next.late.sort_unstable();
            match *self.late_messages.get(number) {
                Late::Nothing => {}
                Late::ToBroker(at, _) => {
                    self.single_move(
                        next,
                        Move::ArriveLate(at),
                        Step::Deliver,
                        (at, number),
                        moves,
                    )?;
                }
                Late::ToController(_) => {
                    if let Some((next, _)) =
                        self.controller_action(&next, ControllerAction::AlterLate, number)
                    {
                        self.push_move(next, Move::DecideLate, moves)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a transition in which only the controller acts, unless it exceeds the bounds.
    fn controller_move(
        &mut self,
        from: &State,
        action: ControllerAction,
        transition: Move,
        moves: &mut Moves,
    ) -> MoveResult {
        match self.controller_action(from, action, 0) {
            Some((next, _)) => self.push_move(next, transition, moves),
            None => Ok(()),
        }
    }

    /// Adds a transition in which broker `at` runs `step` with the interned argument `with`.
    fn single_move(
        &mut self,
        mut next: State,
        transition: Move,
        step: Step,
        (at, with): (usize, u32),
        moves: &mut Moves,
    ) -> MoveResult {
        let done = self.step(step, next.nodes[at], with);
        next.nodes[at] = done.map_err(|violation| (transition, violation))?.0;
        self.push_move(next, transition, moves)
    }

    /// Adds a transition in which one broker sends a message to another.
    fn exchange_move(
        &mut self,
        from: &State,
        transition: Move,
        step: Step,
        (sender, receiver): (usize, usize),
        moves: &mut Moves,
    ) -> MoveResult {
        let mut next = *from;
        let done = self.step(step, next.nodes[sender], next.nodes[receiver]);
        let (a, b) = done.map_err(|violation| (transition, violation))?;
        next.nodes[sender] = a;
        next.nodes[receiver] = b;
        if next == *from {
            return Ok(());
        }
        self.push_move(next, transition, moves)
    }

    fn push_move(&mut self, mut next: State, transition: Move, moves: &mut Moves) -> MoveResult {
        self.forget_outdated(&mut next);
        let noted = self.record_committed(&mut next);
        noted.map_err(|violation| (transition, violation))?;
        moves.push((transition, next));
        Ok(())
    }
}
