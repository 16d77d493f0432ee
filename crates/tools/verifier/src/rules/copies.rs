//! `not-exactly-once`: the output of a copy job has each input record exactly once and in order
//! (guarantee `atomic-transactions`).

use std::collections::HashMap;

use super::{
    ObservedOffsets,
    final_read::{is_part, last_final_read},
};
use crate::{
    finding::{Finding, Findings, RuleId},
    history::{History, Read},
    log::Log,
};

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    for (output, input) in &history.header.copies {
        match (
            final_records(history, input),
            final_records(history, output),
        ) {
            (Some(inputs), Some(copies)) => compare(history, output, &inputs, &copies, findings),
            _ => findings.unproven.push(format!(
                "not-exactly-once: {input} or {output} has no complete final read"
            )),
        }
    }
}

/// Returns a topic's records by partition and offset, or `None` if a final read is missing.
fn final_records<'h>(history: &'h History, topic: &str) -> Option<Vec<&'h Read>> {
    let topic = history.topics.find(topic)?;
    let mut records = Vec::new();
    for partition in 0..history.topics.partitions() {
        if history.topics.topic_of(partition) == topic {
            let log = Log::new(history, partition);
            let last = last_final_read(&log)?;
            let reads = log.entries.iter().filter_map(|entry| log.read(entry));
            records.extend(reads.filter(|read| is_part(&log, &last, read)));
        }
    }
    Some(records)
}

fn compare(
    history: &History,
    output: &str,
    inputs: &[&Read],
    copies: &[&Read],
    findings: &mut Findings,
) {
    let mut report = |subject: &Read, problem: &str, others: &[&Read]| {
        let reads = others.iter().copied().chain([subject]);
        findings.anomaly(RuleId::NotExactlyOnce, output, || Finding {
            summary: format!("{} {problem}", history.value_name(subject.value)),
            witness: reads.map(|read| history.read_witness(read)).collect(),
        });
    };
    let by_value = inputs
        .iter()
        .map(|input| (history.values.get(input.value), *input));
    let by_value: HashMap<&str, &Read> = by_value.collect();
    let mut copied = HashMap::new();
    // The most recent input and its copy, for each pair of input and output partition.
    let mut latest = HashMap::new();
    for &copy in copies {
        let source = history.values.get(copy.value).rsplit_once('@');
        let Some(&input) = source.and_then(|(source, _)| by_value.get(source)) else {
            report(copy, "is not a copy of any input record", &[]);
            continue;
        };
        if let Some(earlier) = copied.insert(input.value, copy) {
            report(input, "was copied twice", &[earlier, copy]);
        } else if let Some((before, its_copy)) =
            latest.insert((input.partition, copy.partition), (input, copy))
            && before.offset > input.offset
        {
            report(
                input,
                "was copied after a later record",
                &[before, its_copy, copy],
            );
        }
    }
    for input in inputs {
        if !copied.contains_key(&input.value) {
            report(input, "was never copied", &[]);
        }
    }
}
