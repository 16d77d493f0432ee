//! Formats a verdict as text or JSON.

use std::fmt::Write;

use crate::{
    finding::{Group, Severity},
    verdict::{Decision, Verdict},
};

/// Formats the verdict as one JSON object.
///
/// # Errors
/// `serde_json` fails to serialize the verdict.
pub fn json(verdict: &Verdict) -> Result<String, serde_json::Error> {
    serde_json::to_string_pretty(verdict)
}

/// Formats the verdict as text, with the supporting history lines below each finding.
pub fn text(verdict: &Verdict) -> String {
    let mut out = String::new();
    for group in &verdict.groups {
        write_group(&mut out, group);
    }
    for reason in &verdict.unproven {
        put(&mut out, format_args!("unproven: {reason}"));
    }
    let evidence = &verdict.evidence;
    put(
        &mut out,
        format_args!(
            "{} operations, {} ok, {} in flight during faults; {} records sent, {} read",
            evidence.operations, evidence.ok, evidence.in_faults, evidence.sends, evidence.reads
        ),
    );
    let decision = match verdict.decision {
        Decision::Valid => "valid",
        Decision::Anomalies => "ANOMALIES",
        Decision::Unproven => "UNPROVEN",
    };
    put(&mut out, format_args!("{}: {decision}", verdict.run));
    out
}

fn write_group(out: &mut String, group: &Group) {
    let severity = match group.severity {
        Severity::Anomaly => "ANOMALY",
        Severity::Report => "report",
    };
    put(
        out,
        format_args!(
            "{severity} {}: {}, {} found",
            group.rule, group.subject, group.count
        ),
    );
    for finding in &group.findings {
        put(out, format_args!("  {}", finding.summary));
        for witness in &finding.witness {
            put(
                out,
                format_args!("    line {}: {}", witness.line, witness.says),
            );
        }
    }
    let left = group.count - group.findings.len() as u64;
    if left > 0 {
        put(out, format_args!("  and {left} more"));
    }
}

fn put(out: &mut String, line: std::fmt::Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{line}");
}
