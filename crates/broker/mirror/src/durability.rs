//! Reports the source's topic settings that are less durable than this cluster's defaults.

use std::collections::BTreeMap;

/// A notice names at most this many topics.
const TOPICS_NAMED: usize = 5;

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
    use super::*;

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
