//! `aborted-or-phantom-read`: no consumer reads a record that was never sent, or whose send or
//! transaction failed.

use crate::{
    finding::{Finding, Findings, RuleId},
    history::Outcome,
    log::Log,
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    for group in log.values() {
        let failed = match group.writer {
            None => None,
            Some(send) => {
                let operation = history.sends[send as usize].operation;
                match history.operation(operation).outcome {
                    Outcome::Fail => Some(send),
                    Outcome::Ok | Outcome::Info => continue,
                }
            }
        };
        let mut entries = group.entries.iter().map(|entry| log.entry(*entry));
        let Some(read) = entries.find(|entry| log.is_ok_read(entry)) else {
            continue;
        };
        let value = history.value_name(group.value);
        findings.anomaly(RuleId::AbortedOrPhantomRead, log.label(), || match failed {
            Some(send) => Finding {
                summary: format!("{value} was read, and its send failed"),
                witness: vec![history.send_witness(send), history.entry_witness(read)],
            },
            None => Finding {
                summary: format!("{value} was read but never sent"),
                witness: vec![history.entry_witness(read)],
            },
        });
    }
}
