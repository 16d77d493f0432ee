//! One entry of the event history, and the limits on its size.

use serde::{Deserialize, Serialize};

use ottla_types::{EventKind as Kind, Severity};

const TEXT_BYTES_MAX: usize = 1_024;
const PRINCIPAL_BYTES_MAX: usize = 256;
/// Maximum length of a topic or group name in an event. No valid name is longer, so the name that
/// ACLs are checked against is never truncated.
const NAME_BYTES_MAX: usize = 32_767;
/// The size of an event without its text, in memory or as a line of the file.
const FIXED_BYTES: usize = 320;

/// The resource on which a reader needs DESCRIBE.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    #[default]
    Cluster,
    Topic(String),
    Group(String),
    /// The event concerns several topics. A reader needs DESCRIBE on each topic in
    /// [`Event::partitions`] to see it, and on the cluster for the topics that are only counted.
    Partitions,
}

/// One entry of a broker's event history: a change in the cluster, described for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// The event's id. An event derived from the metadata has the same id on all brokers. If it is
    /// empty, recording assigns one.
    pub id: String,
    /// Unix time on this broker's clock, set when the event is recorded.
    pub time_ms: i64,
    /// Whether the broker had been out of contact, so that the event may be older than `time_ms`.
    pub is_late: bool,
    pub kind: Kind,
    pub severity: Severity,
    pub subject: Subject,
    /// The nodes that the event is about.
    pub nodes: Vec<i32>,
    /// The description of the event. It must name no topic or group other than the subject, for the
    /// sake of ACLs. It may contain arbitrary text from a client.
    pub message: String,
    /// Continues the message for readers with DESCRIBE_CONFIGS. If the event has `partitions`, it
    /// may name their topics, and is instead for readers who may describe all of them.
    pub details: String,
    /// Who made an administrative change.
    pub principal: String,
    /// The affected partitions as `(topic, count, one partition)`.
    pub partitions: Vec<(String, i32, i32)>,
    /// The number of affected partitions in further topics.
    pub other_partitions: i32,
}

impl Event {
    pub(crate) fn of_node(kind: Kind, severity: Severity, node: i32, message: String) -> Event {
        Event {
            kind,
            severity,
            nodes: vec![node],
            message,
            ..Event::default()
        }
    }

    /// Shortens and escapes the text that clients control, and returns an upper bound on the size.
    pub(crate) fn bound(&mut self) -> usize {
        let mut bytes = FIXED_BYTES + self.id.len() + 12 * self.nodes.len();
        for text in [&mut self.message, &mut self.details] {
            *text = escape_layout(text);
            bytes += shorten(text, TEXT_BYTES_MAX);
        }
        bytes += shorten(&mut self.principal, PRINCIPAL_BYTES_MAX);
        if let Subject::Topic(name) | Subject::Group(name) = &mut self.subject {
            bytes += shorten(name, NAME_BYTES_MAX);
        }
        let topics = self.partitions.iter();
        bytes + topics.map(|(name, ..)| topic_bytes(name)).sum::<usize>()
    }
}

pub(crate) fn topic_bytes(name: &str) -> usize {
    name.len() + 48
}

/// Escapes characters with which a client could disguise its text: runs of whitespace that wrap
/// into what looks like a separate line, and Unicode marks that reverse the text direction
/// (guarantee `malformed-input-rejected`). Each output format escapes control characters itself.
fn escape_layout(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars().take(TEXT_BYTES_MAX + 1) {
        let is_layout = match character {
            ' ' => escaped.ends_with(' '),
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
            other => other.is_whitespace() && !other.is_control(),
        };
        if is_layout {
            escaped.extend(character.escape_unicode())
        } else {
            escaped.push(character)
        }
    }
    escaped
}

/// Truncates text to `bytes_max`, and returns an upper bound on its size in JSON, where an escape
/// takes up to six bytes.
pub(crate) fn shorten(text: &mut String, bytes_max: usize) -> usize {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - "…".len()));
        text.push('…');
    }
    text.shrink_to_fit();
    let is_escaped = |byte: &u8| matches!(byte, ..b' ' | b'"' | b'\\');
    text.len() + 5 * text.bytes().filter(is_escaped).count()
}
