//! The rules for advancing a *consistent cut*: one end offset per partition, chosen so that every
//! transaction is whole or absent. Restore points and mirrors both use them
//! (docs/internals/copies.md#advancing-a-cut, guarantees `consistent-restore`,
//! `consistent-mirror`).
//!
//! A *reading* is a set of end offsets that were read from the original cluster in the order of
//! [`Step`]. If the copies of some partitions lack records of a reading, [`Ties`] decides which
//! other partitions can still advance to the reading from an earlier consistent cut.

use std::collections::{BTreeMap, BTreeSet};

use ottla_mutants::{Mutant, active};
use ottla_types::PartitionIndex;

use crate::{Inputs, StateTopic};

/// Maximum number of tracked dependencies, which take about 50 MiB. Beyond that, all transactions
/// count as unknown, and no partition advances past a transaction.
const DEPENDENCIES_MAX: usize = 500_000;

/// The order in which the end offsets of topics are read for a consistent cut. A record depends
/// only on records of its own step and of later steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Transactions,
    Offsets,
    Records,
    Schemas,
}

impl Step {
    pub const ALL: [Step; 4] = [
        Step::Transactions,
        Step::Offsets,
        Step::Records,
        Step::Schemas,
    ];

    /// Returns the step of a topic. An internal topic that no coordinator uses is the schema
    /// registry's topic.
    pub fn of(topic: &str, is_internal: bool) -> Step {
        match StateTopic::named(topic) {
            Some(StateTopic::Transactions) => Step::Transactions,
            Some(StateTopic::Offsets | StateTopic::Shares) => Step::Offsets,
            // `_schemas` is also the usual topic of a schema registry outside the cluster.
            None if is_internal || topic == "_schemas" => Step::Schemas,
            None => Step::Records,
        }
    }
}

/// Whether the copy of a partition has all records up to the end offset that was read from the
/// original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    Reached,
    /// The partition lacks records, but will catch up by itself.
    Behind,
    /// The partition cannot catch up without an operator, and the problem has been reported.
    Stuck,
}

/// The facts that decide whether a partition's offset in the consistent cut can advance.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub step: Step,
    pub is_compacted: bool,
    pub reach: Reach,
}

/// How far a partition's offset in the consistent cut advances towards the end offset that was read
/// from the original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    Stay,
    /// Up to the first transactional record, or the end of the copied records if that comes first.
    ToFirstTransaction,
    /// Up to the end of the copied records.
    Partway,
    ToReading,
}

/// The dependencies between partitions that transactions and committed offsets have created since
/// the last consistent cut. `P` identifies a partition.
#[derive(Debug)]
pub struct Ties<P> {
    /// For each partition, the partitions that cannot advance unless it does.
    dependents: BTreeMap<P, BTreeSet<P>>,
    dependency_count: usize,
    in_transactions: BTreeSet<P>,
    /// The partitions that store offsets committed outside transactions. They depend on all other
    /// partitions.
    need_all: BTreeSet<P>,
}

/// Whether [`Ties`] knows all transactions up to the new end offsets, or only those that were open
/// at the last consistent cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transactions {
    Known,
    Unknown,
}

impl<P> Default for Ties<P> {
    fn default() -> Self {
        Ties {
            dependents: BTreeMap::new(),
            dependency_count: 0,
            in_transactions: BTreeSet::new(),
            need_all: BTreeSet::new(),
        }
    }
}

impl<P: Clone + Ord> Ties<P> {
    /// Adds a transaction that was open at the last consistent cut or began later. `log` is the
    /// partition of `__transaction_state` that stores its state.
    pub fn add_transaction(&mut self, log: &P, partitions: impl IntoIterator<Item = P>) {
        for partition in partitions
            .into_iter()
            .filter(|_| !active(Mutant::TransactionsTieNothing))
        {
            self.add_dependency(partition.clone(), log.clone());
            self.add_dependency(log.clone(), partition.clone());
            self.in_transactions.insert(partition);
        }
    }

    /// Adds the dependencies of the committed offsets in one batch of the offsets partition `log`,
    /// beyond the last consistent cut. `find` identifies a partition by topic and index.
    ///
    /// An offset committed in a transaction depends on its input partition: if it were ahead of the
    /// input, those records could be written and processed again. Any other offset must not be
    /// ahead of the application's output either, or that output is lost. Nothing shows where the
    /// output goes, so such an offset depends on all partitions.
    pub fn add_positions(
        &mut self,
        log: &P,
        inputs: Inputs,
        find: impl Fn(&str, PartitionIndex) -> Option<P>,
    ) {
        match inputs {
            Inputs::Unknown => {
                self.need_all.insert(log.clone());
            }
            Inputs::OfTransaction(all) => all
                .iter()
                .filter_map(|(topic, index)| find(topic, *index))
                .for_each(|input| self.add_dependency(log.clone(), input)),
        }
    }

    fn add_dependency(&mut self, dependent: P, needed: P) {
        if self.dependency_count < DEPENDENCIES_MAX {
            let is_new = self.dependents.entry(needed).or_default().insert(dependent);
            self.dependency_count += usize::from(is_new);
        }
    }

    /// Decides how far each of `partitions` advances. A transaction's partitions that are not in
    /// `partitions` are ignored.
    ///
    /// Applications without transactions also keep their positions in compacted topics, so those
    /// topics wait for every partition. A position ahead of its output would lose that output.
    pub fn plan<'a>(
        &self,
        partitions: &'a BTreeMap<P, Candidate>,
        transactions: Transactions,
    ) -> BTreeMap<&'a P, Advance> {
        let transactions = if self.dependency_count < DEPENDENCIES_MAX {
            transactions
        } else {
            Transactions::Unknown
        };
        let tables_wait = partitions
            .values()
            .any(|partition| partition.reach != Reach::Reached);
        let alone = |id: &P, partition: &Candidate| {
            let is_tied = self.in_transactions.contains(id);
            let is_reached = partition.reach == Reach::Reached;
            let is_plain = !is_tied && !partition.is_compacted;
            match (partition.step, transactions) {
                _ if active(Mutant::OnePartitionHoldsAll) => Advance::Stay,
                (Step::Schemas, _) if is_reached => Advance::ToReading,
                (Step::Records, Transactions::Unknown) if is_plain => Advance::ToFirstTransaction,
                (_, Transactions::Unknown) => Advance::Stay,
                (Step::Records, _) if is_plain && !is_reached => Advance::Partway,
                (Step::Records, _) if tables_wait && partition.is_compacted && !is_tied => {
                    Advance::Stay
                }
                _ if is_reached => Advance::ToReading,
                _ => Advance::Stay,
            }
        };
        let mut plan = BTreeMap::from_iter(
            partitions
                .iter()
                .map(|(id, partition)| (id, alone(id, partition))),
        );
        let mut short = Vec::from_iter(
            partitions
                .keys()
                .filter(|id| plan[id] != Advance::ToReading),
        );
        let mut need_all = self.need_all.iter();
        while let Some(id) = short.pop() {
            if partitions[id].step == Step::Schemas {
                return partitions.keys().map(|id| (id, Advance::Stay)).collect();
            }
            let dependents = self
                .dependents
                .get(id)
                .into_iter()
                .flatten()
                .chain(&mut need_all);
            for (dependent, _) in
                dependents.filter_map(|dependent| partitions.get_key_value(dependent))
            {
                if plan.insert(dependent, Advance::Stay) == Some(Advance::ToReading) {
                    short.push(dependent);
                }
            }
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the partitions that do not advance to the new end offsets, and how far each
    /// advances.
    fn short_of_reading(lacking: &str, reach: Reach, transactions: Transactions) -> String {
        let mut ties = Ties::default();
        ties.add_transaction(&"log1", ["debits", "credits", "unselected"]);
        ties.add_transaction(&"log2", ["counts", "counter"]);
        ties.add_positions(
            &"counter",
            Inputs::OfTransaction(vec![(String::new(), PartitionIndex(0))]),
            |_, _| Some("events"),
        );
        ties.add_positions(&"groups", Inputs::Unknown, |_, _| None);
        let all = [
            "log1", "log2", "groups", "counter", "debits", "credits", "counts", "events", "table",
            "schemas",
        ]
        .map(|name| {
            let step = match name {
                "log1" | "log2" => Step::Transactions,
                "groups" | "counter" => Step::Offsets,
                "schemas" => Step::Schemas,
                _ => Step::Records,
            };
            let reach = if name == lacking {
                reach
            } else {
                Reach::Reached
            };
            (
                name,
                Candidate {
                    step,
                    is_compacted: matches!(name, "counts" | "table"),
                    reach,
                },
            )
        });
        let all = BTreeMap::from(all);
        let short = ties
            .plan(&all, transactions)
            .into_iter()
            .filter_map(|(name, advance)| match advance {
                Advance::ToReading => None,
                Advance::Stay => Some(name.to_string()),
                _ => Some(format!("{name}:{advance:?}")),
            });
        Vec::from_iter(short).join(" ")
    }

    #[test]
    fn a_transaction_is_not_split_when_the_dependency_limit_is_exceeded() {
        let mut ties = Ties {
            dependency_count: DEPENDENCIES_MAX,
            ..Ties::default()
        };
        ties.add_transaction(&"log", ["debits", "credits"]);
        let candidate = |reach| Candidate {
            step: Step::Records,
            is_compacted: false,
            reach,
        };
        let all = [
            ("debits", candidate(Reach::Stuck)),
            ("credits", candidate(Reach::Reached)),
        ]
        .into();
        assert_eq!(
            ties.plan(&all, Transactions::Known)[&"credits"],
            Advance::Stay
        );
    }

    #[test]
    fn a_lagging_partition_holds_back_only_the_partitions_that_depend_on_it() {
        for (lacking, reach, expected) in [
            ("table", Reach::Stuck, "groups table"),
            ("debits", Reach::Stuck, "credits debits groups log1 table"),
            ("debits", Reach::Behind, "credits debits groups log1 table"),
            (
                "events",
                Reach::Stuck,
                "counter counts events:Partway groups log2 table",
            ),
            (
                "schemas",
                Reach::Stuck,
                "counter counts credits debits events groups log1 log2 schemas table",
            ),
        ] {
            assert_eq!(
                short_of_reading(lacking, reach, Transactions::Known),
                expected
            );
        }
        assert_eq!(
            short_of_reading("log2", Reach::Stuck, Transactions::Unknown),
            "counter counts credits debits events:ToFirstTransaction groups log1 log2 table"
        );
    }
}
