//! Generates, writes and reads reassignment plans in the JSON format of
//! `kafka-reassign-partitions.sh`.

use std::{collections::BTreeMap, fs::File, io::Read as _, path::Path};

use ottla_client::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Outcome};

/// Maximum size of a plan file; enough for about a million partitions.
const PLAN_BYTES_MAX: u64 = 128 << 20;

#[derive(Deserialize, Serialize)]
struct Plan {
    version: i32,
    partitions: Vec<Placement>,
}

#[derive(Deserialize, Serialize)]
struct Placement {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
}

/// Serializes a reassignment plan as JSON.
pub(crate) fn encode(placements: &BTreeMap<TopicPartition, Vec<BrokerId>>) -> Outcome<String> {
    let plan = Plan {
        version: 1,
        partitions: placements
            .iter()
            .map(|(partition, replicas)| Placement {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                replicas: crate::items::numbers(replicas),
            })
            .collect(),
    };
    let text = serde_json::to_string_pretty(&plan)
        .map_err(|error| Failure::failed(format!("write the plan: {error}")))?;
    Ok(format!("{text}\n"))
}

/// Reads a reassignment plan from a JSON file.
pub(crate) fn read(path: &Path) -> Outcome<Vec<(TopicPartition, Vec<BrokerId>)>> {
    let context = |error: std::io::Error| {
        Failure::usage(error.to_string()).context(format!("read {}", path.display()))
    };
    let mut text = String::new();
    let file = File::open(path).map_err(context)?;
    file.take(PLAN_BYTES_MAX)
        .read_to_string(&mut text)
        .map_err(context)?;
    decode(&text).map_err(|failure| failure.context(path.display()))
}

fn decode(text: &str) -> Outcome<Vec<(TopicPartition, Vec<BrokerId>)>> {
    let plan: Plan = serde_json::from_str(text).map_err(|error| {
        Failure::usage(format!("invalid reassignment plan: {error}"))
            .hint("`ottla topic reassign plan TOPIC` prints one")
    })?;
    if plan.version != 1 {
        return Err(Failure::usage(format!(
            "unknown plan version {}",
            plan.version
        )));
    }
    let placements = plan.partitions.into_iter().map(|placement| {
        let partition = TopicPartition::new(placement.topic, placement.partition);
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

/// Assigns leaders round-robin and shifts the followers by one broker after each round, so that a
/// failed broker's load is spread over the others. Ignores racks.
pub(crate) fn spread(
    wanted: &BTreeMap<TopicPartition, usize>,
    brokers: &[BrokerId],
) -> Outcome<BTreeMap<TopicPartition, Vec<BrokerId>>> {
    let count = brokers.len();
    let mut placements = BTreeMap::new();
    for (index, (partition, factor)) in wanted.iter().enumerate() {
        if *factor > count || count == 0 {
            return Err(Failure::usage(format!(
                "{partition} needs {factor} replicas but there are only {count} brokers"
            )));
        }
        let (first, round) = (index % count, index / count);
        let mut replicas = vec![brokers[first]];
        let others = count - 1;
        for follower in 0..factor.saturating_sub(1) {
            let apart = 1 + (round + follower) % others;
            replicas.push(brokers[(first + apart) % count]);
        }
        placements.insert(partition.clone(), replicas);
    }
    Ok(placements)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_plan_spreads_leaders_and_never_names_a_broker_twice() {
        let brokers: Vec<BrokerId> = (1..=5).map(BrokerId).collect();
        let wanted = (0..40).map(|n| (TopicPartition::new("t", n), 3)).collect();
        let plan = spread(&wanted, &brokers).unwrap();
        for broker in &brokers {
            let led = plan.values().filter(|replicas| replicas[0] == *broker);
            assert_eq!(led.count(), 8);
        }
        for replicas in plan.values() {
            let distinct: BTreeSet<_> = replicas.iter().collect();
            assert_eq!((replicas.len(), distinct.len()), (3, 3));
        }
        let one = BTreeMap::from([(TopicPartition::new("t", 0), 1)]);
        assert!(spread(&one, &brokers[..1]).is_ok());
        let two = BTreeMap::from([(TopicPartition::new("t", 0), 2)]);
        assert!(spread(&two, &brokers[..1]).is_err() && spread(&two, &[]).is_err());
    }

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
        for invalid in [
            "",
            "{}",
            r#"{"version":2,"partitions":[]}"#,
            r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[-1]}]}"#,
        ] {
            assert!(decode(invalid).is_err(), "{invalid}");
        }
    }
}
