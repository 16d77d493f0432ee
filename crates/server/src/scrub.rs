//! The `/scrub` response: scrub progress and damaged replicas.

use ottla_broker::{DamagedReplica, ScrubStatus};
use serde_json::{Value, json};

/// Formats the scrub status as the JSON document that `ottla scrub` reads.
pub(crate) fn page(broker_id: i32, status: &ScrubStatus) -> String {
    let list = |replicas: &[DamagedReplica]| -> Vec<Value> {
        let rows = replicas.iter().map(|replica| {
            json!({
                "topic": replica.topic,
                "partition": replica.partition.get(),
                "offset": replica.offset.get(),
                "lost": replica.is_lost,
            })
        });
        rows.collect()
    };
    let page = json!({
        "broker": broker_id,
        "requested": status.requested,
        "total_bytes": status.total_bytes,
        "read_bytes": status.read_bytes,
        "passes": status.passes,
        "last_end_ms": status.last_end.map(|end| end.0),
        "unread_logs": status.unread_logs,
        "found": list(&status.found),
        "damaged": list(&status.damaged),
    });
    format!("{page}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_lists_damaged_replicas() {
        let status = ScrubStatus {
            passes: 3,
            damaged: vec![DamagedReplica {
                topic: "a".to_owned(),
                partition: ottla_types::PartitionIndex(2),
                offset: ottla_types::Offset::saturating(7),
                is_lost: false,
            }],
            ..ScrubStatus::default()
        };
        let read: serde_json::Value = serde_json::from_str(&page(1, &status)).unwrap();
        assert_eq!((&read["broker"], &read["passes"]), (&json!(1), &json!(3)));
        let damaged = json!({"topic": "a", "partition": 2, "offset": 7, "lost": false});
        assert_eq!(read["damaged"], json!([damaged]));
        assert!(read["last_end_ms"].is_null());
    }
}
