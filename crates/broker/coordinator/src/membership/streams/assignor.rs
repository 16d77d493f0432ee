//! The sticky task assignor.
//!
//! # Invariants
//! * The members' numbers of active tasks differ by at most one.
//! * A process has at most one copy of a task.
//! * Given its own result, the assignor changes nothing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{Role, Unit, Units};

/// The tasks of one subtopology.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tasks {
    pub(super) count: i32,
    /// Whether the tasks have a changelog, and so can have standbys.
    pub(super) is_stateful: bool,
}

/// One task. Members and processes are identified by index.
#[derive(Default)]
struct Task {
    source: u128,
    partition: i32,
    is_stateful: bool,
    former_active: Option<usize>,
    former_standbys: Vec<usize>,
    /// The active member, followed by the standbys.
    holders: Vec<usize>,
}

impl Task {
    /// Returns the members whose processes have the task's state.
    fn former_holders(&self) -> impl Iterator<Item = usize> {
        self.former_standbys
            .iter()
            .copied()
            .chain(self.former_active)
    }
}

/// Returns each member's target, given each member's process id and previous target.
pub(super) fn assign(
    subtopologies: &[Tasks],
    members: &[(&str, &Units)],
    standby_replicas: usize,
) -> Vec<Units> {
    let mut processes = BTreeMap::new();
    let process_of = Vec::from_iter(members.iter().map(|(process, _)| {
        let next = processes.len();
        *processes.entry(process).or_insert(next)
    }));
    let Some(standbys_max) = processes.len().checked_sub(1) else {
        return Vec::new();
    };
    let mut tasks = list_tasks(subtopologies, members);
    let quotas = active_quotas(&tasks, &process_of);
    place_active(
        &mut tasks,
        Loads::new(&process_of, quotas.iter().map(|quota| -quota).collect()),
    );
    place_standbys(
        &mut tasks,
        Loads::new(&process_of, quotas),
        standby_replicas.min(standbys_max),
    );
    let mut targets = vec![Units::new(); members.len()];
    for Task {
        source,
        partition,
        holders,
        ..
    } in tasks
    {
        for (position, member) in holders.into_iter().enumerate() {
            let role = if position == 0 {
                Role::Active
            } else {
                Role::Standby
            };
            targets[member].insert(Unit {
                role,
                source,
                partition,
            });
        }
    }
    targets
}

/// Lists all tasks with their previous holders. They are ordered by partition, so that a member
/// which must give up tasks keeps some of each subtopology.
fn list_tasks(subtopologies: &[Tasks], members: &[(&str, &Units)]) -> Vec<Task> {
    let mut tasks = BTreeMap::new();
    for (source, &Tasks { count, is_stateful }) in (0..).zip(subtopologies) {
        for partition in 0..count {
            tasks.insert(
                (partition, source),
                Task {
                    source,
                    partition,
                    is_stateful,
                    ..Task::default()
                },
            );
        }
    }
    for (member, (_, units)) in members.iter().enumerate() {
        for unit in *units {
            match tasks.get_mut(&(unit.partition, unit.source)) {
                Some(task) if unit.role == Role::Active => task.former_active = Some(member),
                Some(task) => task.former_standbys.push(member),
                None => {}
            }
        }
    }
    tasks.into_values().collect()
}

/// Returns each member's number of active tasks. The tasks are divided evenly, and the remainder is
/// spread over the processes in proportion to their members. Ties favor members that already have
/// the tasks' state.
fn active_quotas(tasks: &[Task], process_of: &[usize]) -> Vec<isize> {
    let members = process_of.len();
    let mut active = vec![0; members];
    let mut promotable = vec![0; members];
    let mut last_task = vec![0; members];
    for (position, task) in tasks.iter().enumerate() {
        match task.former_active {
            Some(member) => {
                active[member] += 1;
                last_task[member] = position;
            }
            None => task
                .former_holders()
                .for_each(|member| promotable[member] += 1),
        }
    }
    let share = tasks.len() / members;
    let priority =
        |member: usize| Reverse((active[member] > share, active[member] + promotable[member]));
    let mut order = Vec::from_iter(0..members);
    order.sort_by_key(|member| (process_of[*member], priority(*member), last_task[*member]));
    let mut ranking = BTreeSet::new();
    for process in order.chunk_by(|a, b| process_of[*a] == process_of[*b]) {
        for (rank, member) in process.iter().enumerate() {
            ranking.insert((rank * members / process.len(), priority(*member), *member));
        }
    }
    let mut quotas = vec![share.cast_signed(); members];
    for (.., member) in ranking.into_iter().take(tasks.len() % members) {
        quotas[member] += 1;
    }
    quotas
}

/// Assigns each active task, trying in order: its previous owner, its standbys, another member of a
/// process that has its state, and any member. A member's load is its number of tasks minus its
/// quota, so it has capacity while the load is negative.
fn place_active(tasks: &mut [Task], mut loads: Loads<'_>) {
    let mut offer = |tasks: &mut [Task], candidates: fn(&Task, &Loads<'_>) -> Vec<usize>| {
        for task in tasks.iter_mut().filter(|task| task.holders.is_empty()) {
            let best = candidates(task, &loads)
                .into_iter()
                .min_by_key(|member| loads.of[*member]);
            if let Some(member) = best.filter(|member| loads.of[*member] < 0) {
                loads.give(task, member);
            }
        }
    };
    offer(tasks, |task, _| Vec::from_iter(task.former_active));
    tasks.sort_by_key(|task| (!task.is_stateful, task.source));
    offer(tasks, |task, _| task.former_standbys.clone());
    offer(tasks, |task, loads| {
        task.former_holders()
            .filter_map(|member| loads.least_beside(member))
            .collect()
    });
    offer(tasks, |_, loads| {
        Vec::from_iter(loads.least_apart_from(&[]))
    });
}

/// Assigns the standby tasks: keeps existing copies, adds the missing copies, and then moves
/// standbys as long as that evens out the load.
fn place_standbys(tasks: &mut [Task], mut loads: Loads<'_>, replicas: usize) {
    let mut tasks = Vec::from_iter(tasks.iter_mut().filter(|task| task.is_stateful));
    // Sort by active member. That spreads each member's standbys, so that many members share its
    // work if it fails.
    tasks.sort_by_key(|task| task.holders.first().copied());
    for task in &mut tasks {
        for member in Vec::from_iter(task.former_holders()) {
            if task.holders.len() <= replicas && loads.is_apart(member, &task.holders) {
                loads.give(task, member);
            }
        }
    }
    for task in &mut tasks {
        while task.holders.len() <= replicas
            && let Some(member) = loads.least_apart_from(&task.holders)
        {
            loads.give(task, member);
        }
    }
    // The loop terminates, because every move lowers the sum of the squared loads.
    let mut moved = true;
    while std::mem::take(&mut moved) {
        for task in &mut tasks {
            for _ in 1..task.holders.len() {
                let from = task.holders.remove(1);
                match loads.least_apart_from(&task.holders) {
                    Some(to) if loads.of[to] + 1 < loads.of[from] => {
                        loads.add(from, -1);
                        loads.give(task, to);
                        moved = true;
                    }
                    _ => task.holders.push(from),
                }
            }
        }
    }
}

/// Finds the least loaded member inside or outside given processes in logarithmic time.
struct Loads<'a> {
    process_of: &'a [usize],
    of: Vec<isize>,
    /// The (load, member) pairs of each process.
    by_process: Vec<BTreeSet<(isize, usize)>>,
    /// The least loaded member of each process, as a (load, member) pair.
    least: BTreeSet<(isize, usize)>,
}

impl Loads<'_> {
    fn new(process_of: &[usize], of: Vec<isize>) -> Loads<'_> {
        let by_process = vec![BTreeSet::new(); of.len()];
        let mut loads = Loads {
            process_of,
            of,
            by_process,
            least: BTreeSet::new(),
        };
        (0..process_of.len()).for_each(|member| loads.add(member, 0));
        loads
    }

    fn give(&mut self, task: &mut Task, member: usize) {
        task.holders.push(member);
        self.add(member, 1);
    }

    fn add(&mut self, member: usize, tasks: isize) {
        let process = &mut self.by_process[self.process_of[member]];
        if let Some(first) = process.first() {
            self.least.remove(first);
        }
        process.remove(&(self.of[member], member));
        self.of[member] += tasks;
        process.insert((self.of[member], member));
        self.least.extend(process.first());
    }

    /// Returns whether `member` shares its process with none of `others`.
    fn is_apart(&self, member: usize, others: &[usize]) -> bool {
        others
            .iter()
            .all(|other| self.process_of[*other] != self.process_of[member])
    }

    fn least_beside(&self, member: usize) -> Option<usize> {
        Some(self.by_process[self.process_of[member]].first()?.1)
    }

    fn least_apart_from(&self, others: &[usize]) -> Option<usize> {
        let mut members = self.least.iter().map(|(_, member)| *member);
        members.find(|member| self.is_apart(*member, others))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    type Group = Vec<(&'static str, Units)>;

    fn rebalance(tasks: &[Tasks], group: &Group, standbys: usize) -> Group {
        let members = Vec::from_iter(group.iter().map(|(process, units)| (*process, units)));
        let processes = group.iter().map(|(process, _)| *process);
        processes.zip(assign(tasks, &members, standbys)).collect()
    }

    fn joining(processes: &[&'static str]) -> Group {
        processes
            .iter()
            .map(|process| (*process, Units::new()))
            .collect()
    }

    fn stateful(count: i32) -> Tasks {
        Tasks {
            count,
            is_stateful: true,
        }
    }

    fn active(units: &Units) -> Units {
        units
            .iter()
            .filter(|unit| unit.role == Role::Active)
            .copied()
            .collect()
    }

    #[test]
    fn the_tasks_of_a_failed_member_go_to_their_standbys() {
        for (count, failed) in [4, 12]
            .into_iter()
            .flat_map(|count| (0..4).map(move |failed| (count, failed)))
        {
            let tasks = [stateful(count)];
            let mut before = rebalance(&tasks, &joining(&["a", "b", "c", "d"]), 1);
            before.remove(failed);
            for ((_, old), (_, new)) in before.iter().zip(rebalance(&tasks, &before, 1)) {
                let has_state = |unit: &Unit| old.iter().any(|old| old.partition == unit.partition);
                assert!(
                    active(&new).iter().all(has_state),
                    "{count} {failed}: {old:?} {new:?}"
                );
            }
        }
    }

    #[test]
    fn a_new_process_gets_half_of_each_subtopology() {
        for threads in [1, 8] {
            let tasks = [stateful(4), stateful(4)];
            let mut group = rebalance(&tasks, &joining(&vec!["a"; threads]), 0);
            group.extend(joining(&vec!["b"; threads]));
            let group = rebalance(&tasks, &group, 0);
            let moved =
                Units::from_iter(group[threads..].iter().flat_map(|(_, units)| active(units)));
            assert_eq!(
                Vec::from_iter(moved.iter().map(|unit| unit.source)),
                [0, 0, 1, 1]
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn assignments_are_complete_balanced_sticky_and_stable(
            tasks in vec((0..9, any::<bool>()), 1..4),
            changes in vec((0..4usize, 0..12usize, 0..3usize), 1..14),
        ) {
            let tasks = tasks.into_iter().map(|(count, is_stateful)| Tasks { count, is_stateful });
            let tasks = Vec::from_iter(tasks);
            let mut group = Group::new();
            for (process, leaver, standbys) in changes {
                if leaver < group.len() && group.len() > 1 {
                    group.remove(leaver);
                } else {
                    group.push((["a", "b", "c", "d"][process], Units::new()));
                }
                let next = rebalance(&tasks, &group, standbys);
                check(&tasks, &group, &next, standbys);
                group = next;
            }
        }
    }

    fn check(tasks: &[Tasks], before: &Group, after: &Group, standbys: usize) {
        assert_eq!(&rebalance(tasks, after, standbys), after);
        let sizes = BTreeSet::from_iter(after.iter().map(|(_, units)| active(units).len()));
        assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1);
        let mut copies = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((_, old), (process, new)) in before.iter().zip(after) {
            assert!(active(old).is_subset(new) || active(new).is_subset(old));
            for unit in new {
                let roles = copies.entry((unit.source, unit.partition)).or_default();
                assert_eq!(roles.insert(process, unit.role), None);
            }
        }
        let processes = BTreeSet::from_iter(after.iter().map(|(process, _)| process)).len();
        for (source, tasks) in (0..).zip(tasks) {
            for roles in (0..tasks.count).map(|partition| &copies[&(source, partition)]) {
                assert_eq!(
                    roles.len(),
                    processes.min(1 + standbys * usize::from(tasks.is_stateful))
                );
                assert_eq!(
                    roles.values().filter(|role| **role == Role::Active).count(),
                    1
                );
            }
        }
    }
}
