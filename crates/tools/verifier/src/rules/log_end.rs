//! `log-end-went-back`: the log end offset that ListOffsets returns never decreases.

use std::collections::BTreeMap;

use crate::{
    finding::{Finding, Findings, RuleId},
    history::{History, LogEnd},
};

use super::ObservedOffsets;

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    let mut by_partition: BTreeMap<u32, Vec<&LogEnd>> = BTreeMap::new();
    for end in &history.log_ends {
        by_partition.entry(end.partition).or_default().push(end);
    }
    for (partition, ends) in by_partition {
        let mut by_completion = ends.clone();
        by_completion.sort_by_key(|end| history.operation(end.operation).completed_at);
        let mut by_invocation = ends;
        by_invocation.sort_by_key(|end| history.operation(end.operation).invoked_at);
        let mut completed = by_completion.into_iter().peekable();
        let mut highest: Option<&LogEnd> = None;
        for end in by_invocation {
            let requested_at = history.operation(end.operation).invoked_at;
            let is_before =
                |other: &&LogEnd| history.operation(other.operation).completed_at < requested_at;
            while let Some(before) = completed.next_if(is_before) {
                if highest.is_none_or(|highest| before.offset > highest.offset) {
                    highest = Some(before);
                }
            }
            let Some(higher) = highest.filter(|highest| highest.offset > end.offset) else {
                continue;
            };
            findings.anomaly(
                RuleId::LogEndWentBack,
                history.topics.label(partition),
                || Finding {
                    summary: format!("the log's end was {}, then {}", higher.offset, end.offset),
                    witness: [higher, end]
                        .map(|end| {
                            let description = format!("received log end offset {}", end.offset);
                            history.witness(end.operation, &description)
                        })
                        .into(),
                },
            );
        }
    }
}
