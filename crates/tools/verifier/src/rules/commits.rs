//! `committed-offset-went-back`: a fetched group offset is never lower than a previously
//! acknowledged commit, unless a later commit set it.
//!
//! A commit with an unknown outcome may take effect at any time after its invocation.

use std::collections::BTreeMap;

use crate::{
    finding::{Finding, Findings, RuleId},
    history::{GroupOffset, History, NO_OFFSET, Outcome},
};

use super::ObservedOffsets;

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    let mut reads: BTreeMap<(u32, u32), Vec<&GroupOffset>> = BTreeMap::new();
    for read in &history.committed {
        reads
            .entry((read.group, read.partition))
            .or_default()
            .push(read);
    }
    let mut commits: BTreeMap<(u32, u32), Vec<&GroupOffset>> = BTreeMap::new();
    for commit in &history.commits {
        if history.operation(commit.operation).outcome != Outcome::Fail {
            commits
                .entry((commit.group, commit.partition))
                .or_default()
                .push(commit);
        }
    }
    for (key, mut reads) in reads {
        let Some(commits) = commits.get(&key) else {
            continue;
        };
        reads.sort_by_key(|read| history.operation(read.operation).invoked_at);
        check_one(history, commits, &reads, findings);
    }
}

/// Checks the offset fetches of one group and partition. `reads` must be sorted by invocation time.
fn check_one(
    history: &History,
    commits: &[&GroupOffset],
    reads: &[&GroupOffset],
    findings: &mut Findings,
) {
    let at = |commit: &GroupOffset| history.operation(commit.operation);
    let mut by_offset: BTreeMap<u64, Vec<&GroupOffset>> = BTreeMap::new();
    for commit in commits {
        by_offset.entry(commit.offset).or_default().push(commit);
    }
    let acked = commits
        .iter()
        .copied()
        .filter(|commit| history.is_ok(commit.operation));
    let mut by_completion: Vec<&GroupOffset> = acked.collect();
    by_completion.sort_by_key(|commit| at(commit).completed_at);
    let mut completed = by_completion.into_iter().peekable();
    // Track the acknowledged commits that no other commit has definitely superseded.
    let mut latest_begin = 0;
    let mut current: Vec<&GroupOffset> = Vec::new();
    for read in reads {
        let requested_at = at(read).invoked_at;
        while let Some(commit) = completed.next_if(|commit| at(commit).completed_at < requested_at)
        {
            latest_begin = latest_begin.max(at(commit).invoked_at);
            current.retain(|other| at(other).completed_at >= latest_begin);
            if at(commit).completed_at >= latest_begin {
                current.push(commit);
            }
        }
        // A missing offset counts as lower than any committed offset.
        let is_lower =
            |commit: &&&GroupOffset| read.offset == NO_OFFSET || read.offset < commit.offset;
        let Some(higher) = current.iter().find(is_lower) else {
            continue;
        };
        let explains = |commit: &&GroupOffset| {
            let ends = match at(commit).outcome {
                Outcome::Ok => at(commit).completed_at,
                Outcome::Fail | Outcome::Info => u64::MAX,
            };
            ends >= latest_begin && at(commit).invoked_at < at(read).completed_at
        };
        if by_offset
            .get(&read.offset)
            .is_some_and(|same| same.iter().any(explains))
        {
            continue;
        }
        report(history, higher, read, findings);
    }
}

fn report(history: &History, higher: &GroupOffset, read: &GroupOffset, findings: &mut Findings) {
    let found = match read.offset {
        NO_OFFSET => "none".to_owned(),
        offset => offset.to_string(),
    };
    let group = history.texts.get(read.group);
    let subject = format!("{} of group {group}", history.topics.label(read.partition));
    findings.anomaly(RuleId::CommittedOffsetWentBack, &subject, || Finding {
        summary: format!(
            "offset {} was committed, then {found} was read",
            higher.offset
        ),
        witness: vec![
            history.witness(
                higher.operation,
                &format!("committed offset {}", higher.offset),
            ),
            history.witness(read.operation, &format!("fetched committed offset {found}")),
        ],
    });
}
