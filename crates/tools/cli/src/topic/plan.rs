//! Writes and reads reassignment plans in the JSON format of
//! `kafka-reassign-partitions.sh`.

use std::{collections::BTreeMap, fs::File, path::Path};

use ottla_client::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Outcome};

/// Maximum size of a plan file; enough for about a million partitions.
const PLAN_BYTES_MAX: usize = 128 << 20;

#[derive(Deserialize, Serialize)]
struct Plan {
    version: Option<i32>,
    partitions: Vec<Placement>,
}

#[derive(Deserialize, Serialize)]
struct Placement {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default, skip_serializing)]
    log_dirs: Vec<String>,
}

pub(crate) fn encode(placements: &BTreeMap<TopicPartition, Vec<BrokerId>>) -> Outcome<String> {
    let plan = Plan {
        version: Some(1),
        partitions: placements
            .iter()
            .map(|(partition, replicas)| Placement {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                replicas: crate::items::numbers(replicas),
                log_dirs: Vec::new(),
            })
            .collect(),
    };
    let text = serde_json::to_string_pretty(&plan)
        .map_err(|error| Failure::failed(format!("write the plan: {error}")))?;
    Ok(format!("{text}\n"))
}

pub(crate) fn read(path: &Path) -> Outcome<Vec<(TopicPartition, Vec<BrokerId>)>> {
    let context = |error: std::io::Error| {
        Failure::usage(error.to_string()).context(format!("read {}", path.display()))
    };
    let file = File::open(path).map_err(context)?;
    let text = ottla_text::read(file, PLAN_BYTES_MAX).map_err(context)?;
    decode(&text).map_err(|failure| failure.context(path.display()))
}

fn decode(text: &str) -> Outcome<Vec<(TopicPartition, Vec<BrokerId>)>> {
    let plan: Plan = serde_json::from_str(text).map_err(|error| {
        Failure::usage(format!("invalid reassignment plan: {error}"))
            .hint("`ottla topic reassign plan TOPIC` prints one")
    })?;
    if let Some(version) = plan.version.filter(|version| *version != 1) {
        return Err(Failure::usage(format!("unknown plan version {version}")));
    }
    let placements = plan.partitions.into_iter().map(|placement| {
        let partition = TopicPartition::new(placement.topic, placement.partition);
        if placement.log_dirs.iter().any(|dir| dir != "any") {
            let failure = Failure::usage(format!("{partition} names a log directory"));
            return Err(failure.hint("use `ottla cluster move-replica` after the reassignment"));
        }
        let replicas = placement.replicas.iter().map(|id| BrokerId::new(*id));
        match replicas.collect::<Option<Vec<BrokerId>>>() {
            Some(replicas) if partition.partition >= 0 => Ok((partition, replicas)),
            _ => Err(Failure::usage(format!(
                "{partition} has a negative partition or broker id"
            ))),
        }
    });
    placements.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_round_trip_and_kafka_plans_are_accepted() {
        let placements = BTreeMap::from([
            (TopicPartition::new("a", 0), vec![BrokerId(2), BrokerId(1)]),
            (TopicPartition::new("b", 3), vec![BrokerId(1)]),
        ]);
        let text = encode(&placements).unwrap();
        assert_eq!(
            decode(&text).unwrap(),
            placements.into_iter().collect::<Vec<_>>()
        );
        let kafka = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2],
            "log_dirs":["any","any"]}]}"#;
        assert_eq!(decode(kafka).unwrap().len(), 1);
        let unversioned = kafka.replace(r#""version":1,"#, "");
        assert_eq!(decode(&unversioned).unwrap(), decode(kafka).unwrap());
        for invalid in [
            "",
            "{}",
            &kafka.replace("any", "/disk"),
            r#"{"version":2,"partitions":[]}"#,
            r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[-1]}]}"#,
        ] {
            assert!(decode(invalid).is_err(), "{invalid}");
        }
    }
}
