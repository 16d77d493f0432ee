//! An application that copies one topic to another, while its processes are killed, frozen and
//! rebalanced. It is correct, except for the one [`Flaw`] of its plan.
//!
//! The world keeps the truth, and writes the history that the proxy would have seen.

mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_client::{BrokerId, TopicPartition};
use rand::{RngExt, SeedableRng, rngs::StdRng};

pub(super) use self::writes::{Batch, Output};
use super::plan::{Flaw, Obstacle, Plan, Producer};
use crate::{
    clock::RunMs,
    diagnosis::log::State,
    history::{Actor, Commit, Delivery, EventKind, History, Peer, Traffic},
};

pub(super) const PARTITIONS: usize = 2;
pub(super) const GROUP: &str = "copier";

#[derive(Clone, Copy, Debug)]
pub(super) struct Input {
    pub id: u64,
    pub key: u64,
    pub partition: usize,
    pub offset: i64,
    pub is_aborted: bool,
}

/// One start of the application. It has one client, with the same index.
#[derive(Default)]
struct Process {
    /// The offset of the next fetch, for each partition that the process takes for its own.
    positions: BTreeMap<usize, i64>,
    /// What it has fetched and not handled yet.
    queue: VecDeque<Input>,
    /// Whether the group has given its partitions to another process.
    is_zombie: bool,
    /// Whether a write has failed since its last commit, so that it must go back.
    must_rewind: bool,
    connection: u64,
    epoch: i16,
    sequences: [i32; PARTITIONS],
}

pub(super) struct World {
    pub plan: Plan,
    pub inputs: [Vec<Input>; PARTITIONS],
    /// The inputs below these offsets were there when the faults ended.
    pub ends: [i64; PARTITIONS],
    pub committed: [i64; PARTITIONS],
    /// The partition and offset of each input that was fetched.
    pub fetched: BTreeSet<(usize, i64)>,
    /// The partitions of the output topic.
    pub logs: [Vec<Batch>; PARTITIONS],
    /// Each batch that was acknowledged, with its partition.
    pub acknowledged: Vec<(usize, Batch)>,
    /// The serial numbers of the outputs that a client has sent more than once.
    pub retried: BTreeSet<u64>,
    pub has_rejected_write: bool,
    pub history: History,
    pub now_ms: RunMs,
    random: StdRng,
    /// The running processes, by their index.
    processes: BTreeMap<usize, Process>,
    /// Whether the plan's flaw is still to come.
    is_flaw_due: bool,
    serials: u64,
}

pub(super) fn partition(topic: &str, index: usize) -> TopicPartition {
    TopicPartition::new(topic, i32::try_from(index).unwrap())
}

impl World {
    pub(super) fn run(plan: Plan) -> World {
        let mut world = World::new(plan);
        world.start([0, 1]);
        for _ in 0..world.random.random_range(10..50) {
            world.step();
        }
        if plan.has(Flaw::StopEarly) {
            let behind = world.random.random_range(1..3);
            world.ends = world.ends.map(|end| end - behind);
            world.drain();
            world.ends = world.ends.map(|end| end + behind);
        } else {
            world.drain();
        }
        for _ in 0..world.random.random_range(0..12) * u32::from(plan.has_late_inputs) {
            world.step();
        }
        for process in Vec::from_iter(world.processes.keys().copied()) {
            world.end_transaction(process, State::Aborted);
        }
        world
    }

    fn new(plan: Plan) -> World {
        let mut random = StdRng::seed_from_u64(!plan.seed);
        let keys = random.random_range(1..=3);
        let mut ids = 0..;
        let mut inputs: [Vec<Input>; PARTITIONS] = std::array::from_fn(|partition| {
            let offsets = 0..random.random_range(6..14);
            Vec::from_iter(offsets.zip(&mut ids).map(|(offset, id)| Input {
                id,
                key: random.random_range(0..keys) + 3 * partition as u64,
                partition,
                offset,
                is_aborted: offset > 0 && random.random_bool(0.1),
            }))
        });
        if plan.hides(Obstacle::SharedId) {
            let twin = &mut inputs[0][random.random_range(1..5)];
            twin.id = 0;
            twin.is_aborted = false;
        }
        let late = 3 * i64::from(plan.has_late_inputs);
        World {
            plan,
            ends: std::array::from_fn(|index| inputs[index].last().unwrap().offset + 1 - late),
            inputs,
            committed: [0; PARTITIONS],
            fetched: BTreeSet::new(),
            logs: Default::default(),
            acknowledged: Vec::new(),
            retried: BTreeSet::new(),
            has_rejected_write: false,
            history: History::default(),
            now_ms: 0,
            random,
            processes: BTreeMap::new(),
            is_flaw_due: true,
            serials: 0,
        }
    }

    fn step(&mut self) {
        let index = self.random.random_range(0..self.processes.len());
        let process = *self.processes.keys().nth(index).unwrap();
        match self.random.random_range(0..20) {
            0..5 => {
                let partition = self.random.random_range(0..PARTITIONS);
                self.fetch(process, partition, i64::MAX);
            }
            5..14 => self.handle(process),
            14..16 => self.commit(process),
            16 => self.kill(process),
            17 => self.rebalance(process),
            _ if self.plan.has_zombies => self.freeze(process),
            _ => self.rewind(process),
        }
    }

    /// Lets the processes work without faults until the group has committed up to `ends`.
    fn drain(&mut self) {
        while (0..PARTITIONS).any(|index| self.committed[index] < self.ends[index]) {
            for process in Vec::from_iter(self.processes.keys().copied()) {
                for partition in 0..PARTITIONS {
                    self.fetch(process, partition, self.ends[partition]);
                }
                while !self.processes[&process].queue.is_empty() {
                    self.handle(process);
                }
                self.commit(process);
            }
        }
    }

    /// Returns whether the plan's flaw happens now.
    fn breaks(&mut self, flaw: Flaw) -> bool {
        let breaks = self.is_flaw_due && self.plan.has(flaw) && self.random.random_bool(0.2);
        self.is_flaw_due &= !breaks;
        breaks
    }

    fn tick(&mut self) -> RunMs {
        self.now_ms += 1;
        self.now_ms
    }

    fn process(&mut self, process: usize) -> &mut Process {
        self.processes.get_mut(&process).unwrap()
    }

    fn traffic(&mut self, topic: &str, index: usize) -> &mut Traffic {
        let partitions = &mut self.history.partitions;
        partitions.entry(partition(topic, index)).or_default()
    }

    /// Starts a process, which reads these partitions from their committed offsets.
    fn start(&mut self, partitions: impl IntoIterator<Item = usize>) {
        let index = self.history.clients.len();
        let pid = u32::try_from(index).unwrap();
        self.history.instances.insert(pid, index);
        self.history.clients.push(Peer {
            id: "copier".to_owned(),
            pid: Some(pid),
            groups: [GROUP.to_owned()].into(),
            active: Some((self.now_ms, RunMs::MAX)),
            ..Peer::default()
        });
        let partitions = partitions.into_iter();
        let positions = partitions.map(|partition| (partition, self.committed[partition]));
        let process = Process {
            positions: positions.collect(),
            connection: self.tick(),
            ..Process::default()
        };
        self.processes.insert(index, process);
    }

    fn fetch(&mut self, process: usize, partition: usize, limit: i64) {
        let limit = limit.min(self.inputs[partition].last().unwrap().offset + 1);
        let position = self.processes[&process].positions.get(&partition).copied();
        let Some(position) = position.filter(|position| *position < limit) else {
            return;
        };
        let first_positions = &mut self.traffic("in", partition).first_positions;
        first_positions.entry(process).or_insert(position);
        let skips = position + 1 < limit && self.breaks(Flaw::SkipInput);
        let start = position + i64::from(skips);
        let end = limit.min(start + self.random.random_range(1..6));
        let may_be_aborted = self.plan.has(Flaw::ReadAborted);
        for input in self.inputs[partition].clone() {
            if (start..end).contains(&input.offset) {
                self.fetched.insert((partition, input.offset));
                let is_visible = may_be_aborted || !input.is_aborted;
                self.process(process)
                    .queue
                    .extend(is_visible.then_some(input));
            }
        }
        self.process(process).positions.insert(partition, end);
        let at_ms = self.tick();
        self.history.clients[process].last_delivery_ms = Some(at_ms);
        self.traffic("in", partition).deliveries.push(Delivery {
            client: process,
            node: BrokerId(1),
            offsets: start..end,
            count: end.abs_diff(start),
            may_be_aborted,
            created_ms: 0,
            at_ms,
        });
    }

    /// Writes the outputs of the next few inputs.
    fn handle(&mut self, process: usize) {
        let count = self.random.random_range(1..=3);
        let queue = &mut self.process(process).queue;
        let mut inputs = Vec::from_iter(queue.drain(..queue.len().min(count)));
        let Some(&first) = inputs.first() else { return };
        if self.breaks(Flaw::DropOutput) {
            inputs.remove(0);
        } else if self.breaks(Flaw::RepeatOutput) {
            inputs.push(first);
        } else if inputs.len() > 1 && self.breaks(Flaw::SwapOutputs) {
            inputs.rotate_left(1);
        } else if first.offset > 0 && self.breaks(Flaw::ReviveOutput) {
            let older = self
                .random
                .random_range(0..usize::try_from(first.offset).unwrap());
            inputs.insert(0, self.inputs[first.partition][older]);
        } else if self.breaks(Flaw::InventOutput) || self.breaks(Flaw::OutputWithoutId) {
            inputs.push(Input { id: 1000, ..first });
        }
        self.write(process, &inputs);
    }

    fn commit(&mut self, process: usize) {
        if self.processes[&process].is_zombie {
            // The coordinator refuses, and the process joins again, without partitions.
            let now = self.tick();
            self.history.clients[process].on_heartbeat(now);
            let zombie = self.process(process);
            zombie.positions.clear();
            zombie.is_zombie = false;
        }
        let own = &self.processes[&process];
        if own.must_rewind || own.positions.is_empty() {
            return self.rewind(process);
        }
        for (partition, position) in own.positions.clone() {
            let mut queue = self.processes[&process].queue.iter();
            let next = queue.find(|input| input.partition == partition);
            let offset = next.map_or(position, |input| input.offset);
            self.committed[partition] = offset;
            let commit = Commit {
                client: process,
                offset,
                is_standalone: self.plan.hides(Obstacle::StandaloneCommit)
                    && self.random.random_bool(0.5),
                is_transactional: self.plan.producer == Producer::Transactional,
                sent_ms: self.tick(),
            };
            let groups = &mut self.traffic("in", partition).groups;
            let group = groups.entry(GROUP.to_owned()).or_default();
            group.commits.push(commit);
        }
        self.end_transaction(process, State::Committed);
    }

    /// Drops the unfinished work, and goes back to the committed offsets.
    fn rewind(&mut self, process: usize) {
        self.end_transaction(process, State::Aborted);
        let committed = self.committed;
        let own = self.process(process);
        own.queue.clear();
        own.must_rewind = false;
        for (partition, position) in &mut own.positions {
            *position = committed[*partition];
        }
    }

    /// Gives a process's partitions to a new process, without its knowledge.
    fn replace(&mut self, process: usize) {
        self.end_transaction(process, State::Aborted);
        let own = self.process(process);
        if !std::mem::replace(&mut own.is_zombie, true) {
            let partitions = own.positions.clone();
            self.start(partitions.into_keys());
        }
    }

    fn freeze(&mut self, process: usize) {
        let now = self.tick();
        self.history.clients[process].on_removed(now);
        self.replace(process);
    }

    fn kill(&mut self, process: usize) {
        let now = self.tick();
        let instance = Actor::Instance(process);
        self.history.record(now, instance, EventKind::Sigkill, "");
        self.replace(process);
        if self.plan.has_zombies && self.random.random_bool(0.3) {
            // Its last write is delayed in the network, beyond the first of its successor.
            let successor = *self.processes.keys().next_back().unwrap();
            self.fetch(successor, 0, i64::MAX);
            self.handle(successor);
            self.handle(process);
        }
        self.processes.remove(&process);
    }

    /// Hands one partition over to a new process, as a correct application does.
    fn rebalance(&mut self, process: usize) {
        self.commit(process);
        let own = self.process(process);
        if let Some((partition, _)) = own.positions.pop_first() {
            own.queue.retain(|input| input.partition != partition);
            self.start([partition]);
        }
    }

    /// Returns the outputs that a `read_committed` consumer gets from a partition.
    pub(super) fn outputs(&self, partition: usize) -> impl Iterator<Item = &Output> {
        let batches = self.logs[partition].iter();
        let batches = batches.filter(|batch| batch.state == State::Committed);
        batches.flat_map(|batch| &batch.outputs)
    }

    pub(super) fn committed_inputs(&self) -> impl Iterator<Item = &Input> + Clone {
        let inputs = self.inputs.iter().flatten();
        inputs.filter(|input| !input.is_aborted)
    }

    /// Returns whether nothing keeps the judge from deciding each property.
    pub(super) fn has_all_evidence(&self) -> bool {
        let plan = &self.plan;
        plan.obstacle.is_none()
            && !plan.has_late_inputs
            && !plan.has(Flaw::StopEarly)
            && !plan.has(Flaw::OutputWithoutId)
    }

    /// Lists the outputs of each partition, such as "key 0: input 3 by process 1".
    pub(super) fn outputs_in_words(&self) -> String {
        let describe = |output: &Output| {
            let Input { key, id, .. } = output.input;
            format!("key {key}: input {id} by process {}\n", output.process)
        };
        let outputs = (0..PARTITIONS).flat_map(|partition| self.outputs(partition));
        outputs.map(describe).collect()
    }
}
