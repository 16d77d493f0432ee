//! The verdict of `ottla chaos` as text.

use std::collections::BTreeMap;

use ottla_chaos::{Client, Finding, Outcome, Verdict, seconds};

use crate::text::one_line;

pub(super) fn text(outcome: &Outcome) -> String {
    let mut lines = vec![String::new()];
    for client in &outcome.clients {
        describe(client, outcome, &mut lines);
    }
    if !outcome.clients.is_empty() {
        lines.push(String::new());
    }
    if outcome.verdict == Verdict::Failed && !outcome.scenario.is_empty() {
        lines.push("these lines repeat the faults, as the file of --scenario:".to_owned());
        lines.extend(outcome.scenario.lines().map(|line| format!("  {line}")));
    }
    lines.extend(outcome.notes.iter().cloned());
    lines.extend(outcome.findings.iter().flat_map(explain));
    lines.extend(
        outcome
            .failures
            .iter()
            .map(|failure| format!("FAILED: {failure}")),
    );
    lines.extend(outcome.gaps.iter().map(|gap| format!("not proven: {gap}")));
    if let Some(directory) = &outcome.directory {
        lines.push(format!("logs and data are kept in {}", directory.display()));
    }
    if outcome.all_findings().any(|finding| finding.is_failure) {
        lines.push("--allow KIND accepts a kind of finding that is harmless by design".to_owned());
    }
    lines.extend(
        outcome
            .checked
            .iter()
            .map(|what| format!("checked: {what}")),
    );
    lines.extend(
        outcome
            .unchecked
            .iter()
            .map(|what| format!("not checked: {what}")),
    );
    lines.push(outcome.headline());
    // Names come from the application, and must not manipulate the terminal.
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

fn explain(finding: &Finding) -> Vec<String> {
    let label = if finding.is_failure {
        "FAILED"
    } else {
        "warning"
    };
    let mut lines = vec![format!(
        "{label} ({}): {}",
        finding.kind, finding.description
    )];
    lines.extend(finding.story.iter().map(|step| format!("  {step}")));
    lines.push(format!("  fix: {}", finding.fix));
    lines
}

fn describe(client: &Client, outcome: &Outcome, lines: &mut Vec<String>) {
    let software = client.software.as_ref().map(|name| format!(" ({name})"));
    let counts = [
        (client.records_acknowledged, "acknowledged"),
        (client.records_delivered, "delivered"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, what)| format!("{count} records {what}"));
    let facts: Vec<String> = client.roles.iter().cloned().chain(counts).collect();
    let (name, software) = (&client.name, software.unwrap_or_default());
    lines.push(format!("{name}{software}: {}", facts.join("; ")));
    lines.extend(
        client
            .findings
            .iter()
            .flat_map(explain)
            .map(|line| format!("  {line}")),
    );
    let mut longest: BTreeMap<&str, u64> = BTreeMap::new();
    for (fault, stall) in outcome.faults.iter().zip(&client.stalls_ms) {
        if let Some(stall) = stall {
            let longest = longest.entry(fault.kind).or_default();
            *longest = (*longest).max(*stall);
        }
    }
    if !longest.is_empty() {
        let stalls = longest.iter();
        let stalls = stalls.map(|(kind, millis)| format!("{kind} {}", seconds(*millis)));
        let stalls: Vec<String> = stalls.collect();
        lines.push(format!("  longest stall: {}", stalls.join(", ")));
    }
    let unknowns = client.unknowns.iter();
    lines.extend(unknowns.map(|unknown| format!("  cannot be known: {unknown}")));
}
