//! Histories of a share group whose records are redelivered a varying number of times.

use ottla_verifier::{RuleId, Severity, read_history, verify};
use serde_json::{Value, json};

/// The rules for which [`history`] can plant a violation.
pub(crate) const RULES: [RuleId; 3] = [
    RuleId::TwoLocks,
    RuleId::FinishedRecordRedelivered,
    RuleId::RecordNeverFinished,
];

fn history(defect: Option<RuleId>, victim: u64) -> String {
    let mut lines =
        vec![json!({"history": 1, "run": "queue", "faults": [], "wanted": []}).to_string()];
    let mut run = |process: u64, op: &str, invoke: Value, ok: Value| {
        let id = lines.len();
        for (kind, mut line) in [("invoke", invoke), ("ok", ok)] {
            line["time"] = json!(lines.len());
            line["id"] = json!(id);
            line["process"] = json!(process.to_string());
            line["kind"] = json!(kind);
            line["op"] = json!(op);
            lines.push(line.to_string());
        }
    };
    for offset in 0..6 {
        let send = json!({"sends": [{"topic": "t", "partition": 0, "value": offset.to_string()}]});
        let mut sent = send.clone();
        sent["sends"][0]["offset"] = json!(offset);
        run(9, "send", send, sent);
        let place = json!([{"topic": "t", "partition": 0, "offset": offset}]);
        let owner = offset % 3;
        let mut steps: Vec<_> = (0..=owner).map(|member| (member, false)).collect();
        steps.extend(match defect.filter(|_| offset == victim) {
            None => vec![(owner, true)],
            Some(RuleId::TwoLocks) => vec![(owner + 1, false), (owner, true)],
            Some(RuleId::FinishedRecordRedelivered) => vec![(owner, true), (0, false)],
            Some(_) => Vec::new(),
        });
        for (member, finishes) in steps {
            if finishes {
                run(
                    member,
                    "share-finish",
                    json!({"group": "g", "partitions": place}),
                    json!({}),
                );
            } else {
                run(
                    member,
                    "share-poll",
                    json!({"group": "g"}),
                    json!({"partitions": place}),
                );
            }
        }
    }
    lines.join("\n") + "\n"
}

#[test]
fn each_defect_of_a_share_group_fires_exactly_its_rule() {
    for defect in RULES.map(Some).into_iter().chain([None]) {
        for victim in 0..6 {
            let verdict = verify(&read_history(history(defect, victim).as_bytes()).unwrap());
            let anomalies = verdict
                .groups
                .iter()
                .filter(|group| group.severity == Severity::Anomaly);
            assert_eq!(
                Vec::from_iter(anomalies.map(|group| group.rule)),
                Vec::from_iter(defect)
            );
        }
    }
}
