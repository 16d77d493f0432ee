//! Checks that the outputs of each key are in the order of their inputs. Pure.
//!
//! With inputs 1 to 4 of one key, these outputs give these results:
//!
//! | outputs | result |
//! |---|---|
//! | 1 2 3 2 3 4 | in order: a replay |
//! | 1 3 2 3 4 | in order: the write of 2 failed, and the application went back to it |
//! | 1 3 2 4 | out of order |
//! | 1 2 3 4 2 | in order, but the last value is stale |
//!
//! # Invariant
//! An entry of [`Order::overtaken`] is final: no further output in the same partitions can make it
//! disappear.

use std::collections::{BTreeMap, BTreeSet};

use super::tally::{Record, Tally};

/// Two inputs with the same key, where an output of the older input was written after an output of
/// the newer input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inversion<'a> {
    pub older: &'a Record,
    pub newer: &'a Record,
}

#[derive(Debug, Default)]
pub(super) struct Order<'a> {
    /// The number of keys with several inputs whose outputs could be compared.
    pub keys: u64,
    /// The number of keys whose outputs are in several partitions of a topic, and so have no order.
    pub scattered_keys: u64,
    pub overtaken: Vec<Inversion<'a>>,
    /// Inversions at the end of a key's outputs. They are not final, because the application may be
    /// in the middle of replaying the newer inputs.
    pub unresolved: Vec<Inversion<'a>>,
    /// One inversion for each key whose last output does not come from its newest input.
    pub stale: Vec<Inversion<'a>>,
}

pub(super) fn check<'a>(inputs: &'a Tally, outputs: &'a Tally) -> Order<'a> {
    let mut sequences = BTreeMap::<_, Vec<_>>::new();
    for output in outputs.records() {
        if let Some(input) = inputs.only(output.id)
            && let Some(key) = input.key
        {
            let sequence = (
                &input.place.partition,
                key,
                &output.place.partition.topic,
                output.key,
            );
            sequences
                .entry(sequence)
                .or_default()
                .push((input, &output.place.partition));
        }
    }
    let mut order = Order::default();
    for sequence in sequences.values() {
        let (first, first_partition) = sequence[0];
        if sequence.iter().all(|(input, _)| input.id == first.id) {
            continue;
        }
        if sequence
            .iter()
            .all(|(_, partition)| *partition == first_partition)
        {
            order.add_key(first, sequence.iter().map(|(input, _)| *input));
        } else {
            order.scattered_keys += 1;
        }
    }
    order
        .overtaken
        .sort_by_key(|inversion| inversion.older.timestamp);
    order
        .stale
        .sort_by_key(|inversion| inversion.older.timestamp);
    order
}

impl<'a> Order<'a> {
    /// Checks the order of one key. `inputs` yields the input record of each of the key's outputs,
    /// in output order, and begins with `first`.
    fn add_key(&mut self, first: &'a Record, inputs: impl Iterator<Item = &'a Record>) {
        let mut seen = BTreeSet::new();
        let mut newest = first;
        let mut last = first;
        // `late` has the inputs whose first output came after the output of `newest`. They are in
        // order after all if the newer inputs are replayed; `awaited` is the next offset of that
        // replay.
        let mut late = Vec::new();
        let mut awaited = None;
        for input in inputs {
            let offset = input.place.offset;
            let is_late = seen.insert(offset) && offset < newest.place.offset;
            if is_late {
                late.push(Inversion {
                    older: input,
                    newer: newest,
                });
            }
            if offset > newest.place.offset {
                self.overtaken.append(&mut late);
                newest = input;
                awaited = None;
            } else if awaited == Some(offset)
                || (is_late && awaited.is_none_or(|next| offset < next))
            {
                awaited = seen.range(offset + 1..).next().copied();
                if awaited.is_none() {
                    late.clear();
                }
            }
            last = input;
        }
        self.keys += 1;
        self.unresolved.append(&mut late);
        if last.id != newest.id {
            self.stale.push(Inversion {
                older: last,
                newer: newest,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replayed_outputs_count_as_in_order_but_a_late_first_output_does_not() {
        let inputs = Tally::of_letters("abcd");
        for (outputs, overtaken, unresolved, stale) in [
            ("abcd", 0, 0, 0),
            ("abcbcd", 0, 0, 0),
            ("abcad", 0, 0, 0),
            ("acbcd", 0, 0, 0),
            ("ad", 0, 0, 0),
            ("cabcd", 0, 0, 0),
            ("cbacbad", 2, 0, 0),
            ("acbd", 1, 0, 0),
            ("acbdbcd", 1, 0, 0),
            ("abdc", 0, 1, 1),
            ("abcdb", 0, 0, 1),
        ] {
            let tally = Tally::of_letters(outputs);
            let order = check(&inputs, &tally);
            let found = [&order.overtaken, &order.unresolved, &order.stale].map(Vec::len);
            assert_eq!(found, [overtaken, unresolved, stale], "{outputs}");
        }
    }

    #[test]
    fn outputs_in_several_partitions_have_no_order() {
        let inputs = Tally::of_letters("abcd");
        let outputs = Tally::of_letters("acBd");
        let order = check(&inputs, &outputs);
        assert_eq!(
            (order.keys, order.scattered_keys, order.overtaken.len()),
            (0, 1, 0)
        );
    }
}
