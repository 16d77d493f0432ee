//! Parses and formats small command-line values: partitions, replica lists and key-value pairs.

use std::{collections::BTreeMap, str::FromStr};

use ottla_client::{BrokerId, TopicPartition};

/// A topic or some of its partitions, written `TOPIC` or `TOPIC:0,1,2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicSlice {
    pub(crate) topic: String,
    /// Selected partitions; `None` selects all.
    pub(crate) partitions: Option<Vec<i32>>,
}

impl FromStr for TopicSlice {
    type Err = String;

    fn from_str(text: &str) -> Result<TopicSlice, String> {
        let (topic, partitions) = match text.split_once(':') {
            None => (text, None),
            Some((topic, list)) => (topic, Some(parse_partitions(list)?)),
        };
        if topic.is_empty() {
            return Err(format!("{text:?} has an empty topic name"));
        }
        Ok(TopicSlice {
            topic: topic.to_owned(),
            partitions,
        })
    }
}

/// Formats `slices` in command-line syntax, such as `orders:0,1 payments`.
pub(crate) fn show_slices(slices: &[TopicSlice]) -> String {
    let show = |slice: &TopicSlice| match &slice.partitions {
        None => slice.topic.clone(),
        Some(numbers) => {
            let numbers = Vec::from_iter(numbers.iter().map(i32::to_string));
            format!("{}:{}", slice.topic, numbers.join(","))
        }
    };
    Vec::from_iter(slices.iter().map(show)).join(" ")
}

fn parse_partitions(list: &str) -> Result<Vec<i32>, String> {
    list.split(',')
        .map(|one| parse_partition(one.trim()))
        .collect()
}

pub(crate) fn parse_partition(text: &str) -> Result<i32, String> {
    match text.parse() {
        Ok(number) if number >= 0 => Ok(number),
        _ => Err(format!("{text:?} is not a partition number")),
    }
}

pub(crate) fn parse_broker(text: &str) -> Result<BrokerId, String> {
    let id = text.trim().parse().ok().and_then(BrokerId::new);
    id.ok_or_else(|| format!("{text:?} is not a broker id"))
}

/// Parses a replica list such as `1,2,3`, whose first broker is the preferred leader.
pub(crate) fn parse_replicas(text: &str) -> Result<Vec<BrokerId>, String> {
    text.split(',').map(parse_broker).collect()
}

/// Parses a replica assignment written `TOPIC:PARTITION=1,2,3`.
pub(crate) fn parse_placement(text: &str) -> Result<(TopicPartition, Vec<BrokerId>), String> {
    let (partition, replicas) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not TOPIC:PARTITION=BROKER,BROKER,…"))?;
    Ok((parse_one_partition(partition)?, parse_replicas(replicas)?))
}

/// Parses `TOPIC:PARTITION`.
pub(crate) fn parse_one_partition(text: &str) -> Result<TopicPartition, String> {
    let (topic, partition) = text
        .rsplit_once(':')
        .filter(|(topic, _)| !topic.is_empty())
        .ok_or_else(|| format!("{text:?} is not TOPIC:PARTITION"))?;
    Ok(TopicPartition::new(topic, parse_partition(partition)?))
}

/// Parses `KEY=VALUE`. The value may be empty or contain further equals signs.
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.to_owned()))
        }
        _ => Err(format!("{text:?} is not KEY=VALUE")),
    }
}

/// Parses a config's `KEY=VALUE`. A value with a unit, as in `retention.ms=7d` or
/// `segment.bytes=1GiB`, is converted to the key's unit.
pub(crate) fn parse_config(text: &str) -> Result<(String, String), String> {
    let (key, value) = parse_pair(text)?;
    let is_in = |unit| key.split('.').any(|part| part == unit);
    let has_unit = value.starts_with(char::is_numeric) && value.ends_with(char::is_alphabetic);
    let converted = if is_in("ms") && has_unit {
        Some(crate::time::parse_duration(&value)?.as_millis())
    } else if is_in("bytes") {
        let units = [
            ("KiB", 1 << 10),
            ("MiB", 1 << 20),
            ("GiB", 1 << 30),
            ("TiB", 1 << 40),
        ];
        let decimal = [("KB", 1000), ("MB", 1_000_000), ("GB", 1_000_000_000)];
        units
            .into_iter()
            .chain(decimal)
            .find_map(|(unit, bytes): (&str, u128)| {
                bytes.checked_mul(value.strip_suffix(unit)?.parse().ok()?)
            })
    } else {
        None
    };
    Ok((key, converted.map_or(value, |number| number.to_string())))
}

/// Parses a number of bytes, which may have a unit, such as `50MiB`.
pub(crate) fn parse_bytes(text: &str) -> Result<i64, String> {
    let (_, number) = parse_config(&format!("bytes={text}"))?;
    let bytes = number.parse().ok().filter(|bytes| *bytes >= 0);
    bytes.ok_or_else(|| format!("{text:?} is not a number of bytes, such as 1000000 or 50MiB"))
}

pub(crate) fn show_ids(ids: &[BrokerId]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(",")
}

pub(crate) fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.get()).collect()
}

/// Formats an optional table cell, using `-` for `None`.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Collects key-value arguments into a map, rejecting duplicate keys.
pub(crate) fn unique_pairs(
    pairs: &[(String, String)],
) -> Result<BTreeMap<String, String>, crate::failure::Failure> {
    let mut unique = BTreeMap::new();
    for (key, value) in pairs {
        if unique.insert(key.clone(), value.clone()).is_some() {
            return Err(crate::failure::Failure::usage(format!(
                "{key} is given twice"
            )));
        }
    }
    Ok(unique)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_argument_selects_all_partitions_or_the_listed_ones() {
        let slice = |text: &str| text.parse::<TopicSlice>();
        assert_eq!(slice("t").unwrap().partitions, None);
        assert_eq!(slice("t:0,2").unwrap().partitions, Some(vec![0, 2]));
        for invalid in ["", ":1", "t:", "t:x", "t:-1", "t:1,"] {
            assert!(slice(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_placement_argument_is_parsed_into_a_partition_and_its_replicas() {
        let (partition, replicas) = parse_placement("a.b:3=2,1").unwrap();
        assert_eq!(partition, TopicPartition::new("a.b", 3));
        assert_eq!(replicas, [BrokerId(2), BrokerId(1)]);
        for invalid in ["t=1", "t:1", "t:1=", "t:x=1", ":1=1", "t:1=-1"] {
            assert!(parse_placement(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn config_values_may_have_units() {
        for (text, value) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=-1", "-1"),
            ("segment.bytes=2MiB", "2097152"),
            ("segment.bytes=7d", "7d"),
            ("log.retention.hours=7d", "7d"),
        ] {
            assert_eq!(parse_config(text).unwrap().1, value);
        }
    }

    #[test]
    fn pairs_split_at_the_first_equals_sign() {
        assert_eq!(parse_pair("k=a=b"), Ok(("k".to_owned(), "a=b".to_owned())));
        assert_eq!(parse_pair("k="), Ok(("k".to_owned(), String::new())));
        assert!(parse_pair("k").is_err() && parse_pair("=v").is_err());
        let twice = [parse_pair("k=1").unwrap(), parse_pair("k=2").unwrap()];
        assert!(unique_pairs(&twice).is_err());
    }
}
