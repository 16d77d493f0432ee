//! The *units* that a group assigns (partitions or streams tasks), and the locks that decide which
//! members may hold a unit at the same time.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use ottla_types::TopicId;

/// How a member holds a partition or task, which decides who else may hold it at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// The member is the only owner of the partition or active task.
    Active,
    /// The member runs a standby task. A process holds a task at most once, as active or standby.
    Standby,
    /// The member shares the partition with any other members (share groups). Nothing waits for its
    /// revocation.
    Shared,
}

/// A partition or a streams task, in one role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unit {
    pub role: Role,
    /// The topic id, or the index of the subtopology.
    pub source: u128,
    pub partition: i32,
}

impl Unit {
    pub fn of_topic(role: Role, topic_id: TopicId, partition: i32) -> Unit {
        Unit {
            role,
            source: topic_id.uuid().as_u128(),
            partition,
        }
    }

    /// Groups sorted units of one role into partition lists by source, as the protocols do.
    pub fn by_source(units: impl IntoIterator<Item = Unit>) -> Vec<(u128, Vec<i32>)> {
        let units = Vec::from_iter(units);
        let runs = units.chunk_by(|a, b| a.source == b.source);
        runs.map(|run| {
            (
                run[0].source,
                run.iter().map(|unit| unit.partition).collect(),
            )
        })
        .collect()
    }
}

/// An assignment: a set of partitions or tasks.
pub type Units = BTreeSet<Unit>;

/// The process id of a streams member; `None` for other members.
type Process = Option<Arc<str>>;

/// The locks on held partitions or tasks, as (source, partition, scope). The scope is a process id
/// for a lock within one streams process, or `None` for a lock within the whole group.
#[derive(Clone, Debug, Default)]
pub(super) struct UnitLocks(BTreeSet<(u128, i32, Process)>);

impl UnitLocks {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_free(&self, unit: Unit, process: &Process) -> bool {
        locks(unit, process).all(|lock| !self.0.contains(&lock))
    }

    /// Takes the locks on a partition or task. Returns `false` if any of them is already held.
    pub(super) fn acquire(&mut self, unit: Unit, process: &Process) -> bool {
        let is_free = self.is_free(unit, process);
        if is_free {
            self.0.extend(locks(unit, process));
        }
        is_free
    }

    pub(super) fn release(&mut self, unit: Unit, process: &Process) {
        for lock in locks(unit, process) {
            self.0.remove(&lock);
        }
    }
}

fn locks(unit: Unit, process: &Process) -> impl Iterator<Item = (u128, i32, Process)> {
    let group = (unit.role == Role::Active).then_some(None);
    let scopes = group.into_iter().chain(process.clone().map(Some));
    scopes.map(move |scope| (unit.source, unit.partition, scope))
}
