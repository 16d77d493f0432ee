//! Decides which of the source's topic settings are less durable than this cluster's defaults.
//!
//! Retention and compaction are not judged here: they say which records an application wants to
//! keep, so they follow the source.

use std::collections::BTreeMap;

/// A notice names at most this many topics.
const TOPICS_NAMED: usize = 5;

/// Which values of a config are more durable. `false` counts as smaller than `true`.
#[derive(Clone, Copy)]
enum Safer {
    Smaller,
    Larger,
}

/// The topic configs that protect acknowledged records, each with its default in a cluster that has
/// three brokers and no configuration.
const KEYS: [(&str, Safer, &str); 6] = [
    ("file.delete.delay.ms", Safer::Larger, "60000"),
    ("flush.messages", Safer::Smaller, "1"),
    ("flush.ms", Safer::Smaller, "9223372036854775807"),
    ("min.insync.replicas", Safer::Larger, "2"),
    ("ottla.internal.topic.protection", Safer::Larger, "true"),
    ("unclean.leader.election.enable", Safer::Smaller, "false"),
];

/// Returns whether the topic config `key=value` is less durable than `default`, which is `None` if
/// the cluster does not describe one.
pub(crate) fn is_less_durable(key: &str, value: &str, default: Option<&str>) -> bool {
    let Some((_, safer, built_in)) = KEYS.into_iter().find(|(name, ..)| *name == key) else {
        return false;
    };
    match (number(value), number(default.unwrap_or(built_in)), safer) {
        (Some(value), Some(default), Safer::Smaller) => value > default,
        (Some(value), Some(default), Safer::Larger) => value < default,
        (None, ..) | (_, None, _) => true,
    }
}

fn number(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    text.parse::<bool>().map(i64::from).or(text.parse()).ok()
}

/// What a mirror does with a setting that is less durable than the default.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Treatment {
    /// The copy already has the setting, which stays until an operator removes it.
    Kept,
    NotCopied,
}

/// The source's less durable settings, each with its topics. A source often has the same setting on
/// all its topics, and a notice for each topic would crowd the others out of the status.
#[derive(Default)]
pub(crate) struct WeakSettings(BTreeMap<(Treatment, String), Vec<String>>);

impl WeakSettings {
    pub(crate) fn add(&mut self, treatment: Treatment, setting: String, topic: &str) {
        let topics = self.0.entry((treatment, setting)).or_default();
        topics.push(topic.to_owned());
    }

    pub(crate) fn notices(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|((treatment, setting), topics)| {
            let topics = match topics.split_at(topics.len().min(TOPICS_NAMED)) {
                ([only], []) => format!("the topic {only}"),
                (named, []) => format!("the topics {}", named.join(", ")),
                (named, rest) => format!("the topics {} and {} more", named.join(", "), rest.len()),
            };
            match treatment {
                Treatment::Kept => format!(
                    "{setting} stays set on {topics}, although it is less durable than the \
                     default: `ottla config unset topic/NAME KEY` removes it"
                ),
                Treatment::NotCopied => format!(
                    "{setting} is not copied for {topics}: it is less durable than the default"
                ),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::{ServerConfig, Sources, describe_topic, topic_key};

    use super::*;

    #[test]
    fn a_config_is_less_durable_only_on_the_unsafe_side_of_the_default() {
        for (key, value, default, expected) in [
            ("flush.messages", "10000", None, true),
            ("flush.messages", "1", None, false),
            ("flush.messages", "10", Some("1000"), false),
            ("flush.ms", "5000", None, false),
            ("flush.ms", "5000", Some("1000"), true),
            ("min.insync.replicas", " 1", None, true),
            ("min.insync.replicas", "1", Some("1"), false),
            ("min.insync.replicas", "3", None, false),
            ("unclean.leader.election.enable", "TRUE", None, true),
            (
                "unclean.leader.election.enable",
                "true",
                Some("true"),
                false,
            ),
            ("file.delete.delay.ms", "0", None, true),
            ("ottla.internal.topic.protection", "false", None, true),
            ("retention.ms", "1", Some("604800000"), false),
        ] {
            let found = is_less_durable(key, value, default);
            assert_eq!(found, expected, "{key}={value} against {default:?}");
        }
    }

    #[test]
    fn the_defaults_are_those_of_an_unconfigured_cluster() {
        let sources = Sources {
            hostname: "here".to_owned(),
            ..Sources::default()
        };
        let server = ServerConfig::load(&sources).unwrap().config;
        let described = describe_topic(None, None, None, &server, 3);
        for (key, _, default) in KEYS {
            assert!(topic_key(key).is_some(), "{key}");
            if let Some(entry) = described.iter().find(|entry| entry.name == key) {
                assert_eq!(entry.value.as_deref(), Some(default), "{key}");
            }
        }
    }

    #[test]
    fn one_notice_covers_all_topics_with_a_setting() {
        let mut weak = WeakSettings::default();
        for topic in ["a", "b", "c", "d", "e", "f", "g"] {
            weak.add(Treatment::NotCopied, "k=1".to_owned(), topic);
        }
        let expected = "k=1 is not copied for the topics a, b, c, d, e and 2 more: it is less \
                        durable than the default";
        assert_eq!(Vec::from_iter(weak.notices()), [expected]);
    }
}
