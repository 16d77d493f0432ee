//! One round of the balancer: plans, and chooses the commands that may be proposed now.

use std::{collections::BTreeSet, time::Duration};

use ottla_placement::{Goals, Move, Partition, Plan, Reason};
use ottla_types::BrokerId;

use super::{
    Balancer, Hold, LOAD_BALANCING_MOVES_MAX, LoadBalancing, REMOVAL_WAIT, Round, Scope, Survey,
    slots::Slots, view::View,
};
use crate::elections::electable;
use crate::{BalanceCommand, BrokerFlag, BrokerRecord, Image, PartitionRecord, PlannedMove};

/// Load balancing starts when two brokers differ by 10 % of the mean, and continues until they
/// differ by at most 5 %.
const TOLERANCE_PERCENT: [u64; 2] = [10, 5];
/// The maximum number of moves in one command. It limits the command's size, and how many leaders
/// change at once.
const MOVES_PER_ROUND_MAX: usize = 1_000;

impl Balancer {
    /// Runs a round. `live` holds the brokers with a heartbeat stream. With `preview`, the survey
    /// also has the moves that may not start yet.
    pub fn round(
        &mut self,
        image: &Image,
        live: &BTreeSet<BrokerId>,
        now: Duration,
        preview: bool,
    ) -> Round {
        self.observe(image, now);
        self.disk_faults.observe(image, now);
        let view = self.view(image, live, now, false);
        let settings = view.settings;
        self.progress
            .observe(self.copies(image), view.records.len(), now);
        for at in (0..view.records.len()).filter(|at| view.records[*at].1.is_reassigning()) {
            self.remember_size(&view, at, now);
        }
        let hold = self.hold(image, &settings, now);
        let plan = self.plan(&view, settings.is_enabled, hold.is_none());
        let slots = Slots::new(image, settings.moves_max);
        let is_moving = !slots.is_empty();
        if is_moving || !plan.moves.is_empty() || hold.is_none() {
            self.is_load_balancing = is_moving || !plan.moves.is_empty();
        }
        let mut moves = self.cancellations(&view, now);
        if moves.is_empty() && !matches!(hold, Some(Hold::Starting(_))) {
            moves = self.admit(&view, &plan.moves, slots, now);
        }
        let mut commands = self.broker_commands(&view, now);
        commands.extend((!moves.is_empty()).then_some(BalanceCommand::Move(moves)));
        let is_limited = !self.is_load_balancing && self.limited().next().is_some();
        let mut survey = Survey::new(self, &view, plan, hold);
        let totals = survey.totals(Scope::Cluster);
        if preview && (hold.is_some() || is_limited) {
            let view = self.view(image, live, now, true);
            let plan = self.plan(&view, true, true);
            let hold = hold.or((!plan.moves.is_empty()).then_some(Hold::MoveLimit));
            survey.add_preview(Survey::new(self, &view, plan, hold));
        }
        Round {
            commands,
            survey,
            totals,
            recheck_at: self.next_deadline(&settings, now),
        }
    }

    /// With `is_preview`, the view also allows the moves that may not start yet.
    fn view<'a>(
        &self,
        image: &'a Image,
        live: &BTreeSet<BrokerId>,
        now: Duration,
        is_preview: bool,
    ) -> View<'a> {
        let settings = image.balancer_settings();
        let cutoff = now.checked_sub(settings.repair_delay);
        let cutoff = cutoff.filter(|_| settings.is_enabled || is_preview);
        let records = Vec::from_iter(image.partitions());
        let is_limited = |id, kind| {
            let times = self.load_balancing_moves.get(&(id, kind));
            !is_preview && times.is_some_and(|times| times.len() >= LOAD_BALANCING_MOVES_MAX)
        };
        let unreachable_followers = self.unreachable_followers(now);
        let partition = |&(id, record): &(_, &PartitionRecord)| {
            let mut partition = Partition {
                keeps_brokers: is_limited(id, LoadBalancing::Replicas),
                keeps_leader: is_limited(id, LoadBalancing::Leaders),
                ..self.partition(image, id, record, now, cutoff)
            };
            let unreachable = record
                .leader()
                .and_then(|leader| unreachable_followers.get(&leader));
            let unreachable = unreachable.into_iter().flatten();
            partition
                .unfit
                .extend(unreachable.filter(|id| !partition.replicas.contains(id)));
            partition
        };
        View {
            partitions: records.iter().map(partition).collect(),
            electable: electable(image, live),
            image,
            records,
            now,
            settings,
        }
    }

    fn remember_size(&mut self, view: &View<'_>, at: usize, now: Duration) {
        let partition = &view.partitions[at];
        if partition.bytes > 0 {
            let usage = (partition.bytes, partition.bytes_per_second);
            self.moved.insert(view.records[at].0, (now, usage));
        }
    }

    fn plan(&self, view: &View<'_>, repairs: bool, optional: bool) -> Plan {
        let brokers = self.brokers(view.image, view.now, repairs);
        let within = |tolerance_percent| {
            let goals = Goals {
                optional,
                tolerance_percent,
                disk_percent_max: view.settings.disk_percent_max,
            };
            ottla_placement::plan(&brokers, &view.partitions, goals)
        };
        let [wide, narrow] = TOLERANCE_PERCENT;
        let idle = (optional && !self.is_load_balancing).then(|| within(wide));
        let balanced = idle.filter(|plan| plan.moves.is_empty());
        balanced.unwrap_or_else(|| within(narrow))
    }

    /// Declares brokers lost, and removes those whose decommission is complete.
    fn broker_commands(&self, view: &View<'_>, now: Duration) -> Vec<BalanceCommand> {
        let image = view.image;
        let settings = &view.settings;
        let commands = image.brokers.iter().filter_map(|(&broker_id, broker)| {
            if broker.has(BrokerFlag::Decommissioning) {
                let is_done = broker.fenced
                    && now >= self.after(broker_id, REMOVAL_WAIT)
                    && !image.quorum.voters.contains_key(&broker_id)
                    && image.partitions_of(broker_id).next().is_none();
                return is_done.then_some(BalanceCommand::Remove(broker_id));
            }
            let is_lost = settings.is_enabled
                && !self.is_outage
                && broker.may_be_lost()
                && !broker.has(BrokerFlag::Lost)
                && now >= self.after(broker_id, settings.repair_delay);
            is_lost.then_some(BalanceCommand::SetFlag {
                broker_id,
                flag: BrokerFlag::Lost,
                is_set: true,
            })
        });
        commands.collect()
    }

    /// Returns cancellations for the reassignments that wait for a broker which will not catch up.
    /// A reassignment that an operator started is cancelled only if that broker is lost or
    /// decommissioning.
    fn cancellations(&self, view: &View<'_>, now: Duration) -> Vec<PlannedMove> {
        let is_stuck = |record: &PartitionRecord| {
            record
                .pending_replicas()
                .filter_map(|id| view.image.broker(id))
                .any(|broker| {
                    broker.has(BrokerFlag::Decommissioning)
                        || (broker.is_leaving() && view.settings.is_enabled)
                        || self.gives_up(record, broker, now)
                })
        };
        let stuck = (0..view.records.len()).filter(|at| is_stuck(view.records[*at].1));
        let moves = stuck.filter_map(|at| view.checked(at, None));
        moves.take(MOVES_PER_ROUND_MAX).collect()
    }

    /// Returns the most urgent moves whose receiving brokers are in service and have a free slot.
    fn admit(
        &mut self,
        view: &View<'_>,
        moves: &[Move],
        mut slots: Slots<'_>,
        now: Duration,
    ) -> Vec<PlannedMove> {
        // Balance leaders only when no replica is being copied, because moving replicas changes
        // leaders too.
        let is_copying =
            !slots.is_empty() || moves.iter().any(|step| step.reason < Reason::Leaders);
        let moves = moves.iter();
        let mut moves =
            Vec::from_iter(moves.filter(|step| !is_copying || step.reason < Reason::Leaders));
        moves.sort_by_key(|step| {
            if step.reason.is_optional() {
                (Some(step.reason), 0)
            } else {
                (None, view.records[step.partition].1.isr().len())
            }
        });
        let mut admitted = Vec::new();
        for step in moves {
            let (id, record) = view.records[step.partition];
            let added = step
                .replicas
                .iter()
                .filter(|broker_id| !record.replicas().contains(broker_id));
            let is_repair = !step.reason.is_optional();
            let is_ready = |broker_id: &BrokerId| {
                view.image
                    .broker(*broker_id)
                    .is_some_and(BrokerRecord::in_service)
                    && slots.admits(id, *broker_id, is_repair)
            };
            if admitted.len() < MOVES_PER_ROUND_MAX
                && added.clone().all(is_ready)
                && let Some(checked) = view.checked(step.partition, Some(step.replicas.clone()))
            {
                added.for_each(|broker_id| slots.take(id, *broker_id, is_repair));
                if let Some(kind) = load_balancing(step.reason) {
                    self.load_balancing_moves
                        .entry((id, kind))
                        .or_default()
                        .push(now);
                }
                if step.reason < Reason::Leaders {
                    self.remember_size(view, step.partition, now);
                }
                admitted.push(checked);
            }
        }
        admitted
    }
}

fn load_balancing(reason: Reason) -> Option<LoadBalancing> {
    match reason {
        Reason::Bytes | Reason::Replicas => Some(LoadBalancing::Replicas),
        Reason::Leaders | Reason::Load => Some(LoadBalancing::Leaders),
        Reason::Leaving(_)
        | Reason::Unfit(_)
        | Reason::ReplicationFactor
        | Reason::Racks
        | Reason::DiskSpace => None,
    }
}
