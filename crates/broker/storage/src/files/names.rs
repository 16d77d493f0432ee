//! Names of files and directories, written and parsed in one place (guarantee
//! `malformed-input-rejected`).

use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId};
use uuid::Uuid;

pub(crate) const LOG: &str = "log";
pub(crate) const OFFSET_INDEX: &str = "index";
pub(crate) const TIME_INDEX: &str = "timeindex";
pub(crate) const TXN_INDEX: &str = "txnindex";
pub(crate) const SNAPSHOT: &str = "snapshot";
/// Suffix of Ottla's producer snapshot, which unlike Kafka's keeps five batches per producer.
pub(crate) const PRODUCERS: &str = "producers";
pub(crate) const DELETED: &str = ".deleted";
pub(crate) const CLEANED: &str = ".cleaned";
pub(crate) const SWAP: &str = ".swap";
pub(crate) const TEMPORARY: &str = ".tmp";
/// Suffix of a quarantined corrupt segment (guarantee `crash-recovery`).
pub(crate) const DAMAGED: &str = ".damaged";
/// Suffix of a quarantined segment whose records no other replica has.
pub(crate) const LOST: &str = ".lost";
/// Suffix for data that recovery truncated without a recovery point, so it may have been durable.
pub(crate) const CUT: &str = ".cut";

pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// Ottla-specific file with the lowest offset that the log was truncated to since the last
/// checkpoint.
pub(crate) const RECOVERY_FLOOR: &str = "recovery-floor";
/// Ottla-specific file that records how far the log is compacted.
pub(crate) const CLEANER_MARKS: &str = "cleaner-marks";
/// Ottla-specific file that describes the segments of a log.
pub(crate) const SEGMENT_LIST: &str = "ottla-segments";

/// Prefix of the Ottla-specific empty file whose name records the log start offset.
const LOG_START_PREFIX: &str = "log-start-";
/// Prefix of the Ottla-specific empty file whose name records the partition and its active segment.
const LOG_ACTIVE_PREFIX: &str = "log-active-";
/// Prefix of the journal's files with blocks, at every feature level.
pub(crate) const JOURNAL_PREFIX: &str = "ottla-journal.";

/// Kafka's metadata log, which `kafka-storage.sh format` may create. Not a partition.
pub(crate) const KAFKA_METADATA_DIR: &str = "__cluster_metadata-0";
pub(crate) const DELETED_DIR: &str = "-delete";
const FUTURE_DIR: &str = "-future";
const STRAY_DIR: &str = "-stray";
const SOFT_DELETED_DIR: &str = "-retained";

const FILE_NAME_MAX: usize = 255;
const DIGITS: usize = 20;

/// Formats a segment file name: `<offset, 20 digits>.<suffix>`.
pub(crate) fn segment_file(base_offset: Offset, suffix: &str) -> String {
    format!("{:020}.{suffix}", base_offset.get())
}

/// Formats a quarantine file name: `<offset>[.<number>].log<end>`. A non-zero `number`
/// distinguishes repeated quarantines of the same offset.
pub(crate) fn quarantine_file(base_offset: Offset, number: u32, end: &str) -> String {
    let log = match number {
        0 => LOG.to_owned(),
        _ => format!("{number}.{LOG}"),
    };
    format!("{}{end}", segment_file(base_offset, &log))
}

/// Parses `<offset, 20 digits>.<suffix>`.
pub(crate) fn parse_segment_file(name: &str) -> Option<(Offset, &str)> {
    let (digits, suffix) = name.split_once('.')?;
    if digits.len() != DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((Offset::new(digits.parse().ok()?)?, suffix))
}

/// Formats the name of the log start file: `log-start-<offset>`.
pub(crate) fn log_start_file(offset: Offset) -> String {
    format!("{LOG_START_PREFIX}{offset}")
}

/// Parses `log-start-<offset>`, accepting only the canonical form of the number.
pub(crate) fn parse_log_start_file(name: &str) -> Option<Offset> {
    let offset = Offset::new(name.strip_prefix(LOG_START_PREFIX)?.parse().ok()?)?;
    (log_start_file(offset) == name).then_some(offset)
}

/// Formats the name of the active segment file: `log-active-<partition>[-<base offset>]`.
pub(crate) fn log_active_file(partition: PartitionIndex, base_offset: Option<Offset>) -> String {
    let base = base_offset.map(|base| format!("-{base}"));
    format!("{LOG_ACTIVE_PREFIX}{partition}{}", base.unwrap_or_default())
}

pub(crate) fn parse_log_active_file(name: &str) -> Option<(PartitionIndex, Option<Offset>)> {
    let mut numbers = name.strip_prefix(LOG_ACTIVE_PREFIX)?.split('-');
    let partition = PartitionIndex(numbers.next()?.parse().ok()?);
    let base = numbers
        .next()
        .and_then(|base| Offset::new(base.parse().ok()?));
    (log_active_file(partition, base) == name).then_some((partition, base))
}

/// Whether `name` may name a topic: the charset and length of Kafka.
pub(crate) fn is_topic_name(name: &str) -> bool {
    ottla_types::validate_topic_name(name).is_ok()
}

/// Formats a partition directory name: `<topic>-<partition>`.
pub(crate) fn partition_dir(topic: &str, partition: PartitionIndex) -> String {
    format!("{topic}-{partition}")
}

/// Splits `<topic>-<digits>`, and validates neither part.
pub(crate) fn split_partition_dir(name: &str) -> Option<(&str, &str)> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    name.rsplit_once('-')
        .filter(|(_, digits)| is_number(digits))
}

pub(crate) fn parse_partition_dir(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = split_partition_dir(name)?;
    let number: i32 = partition.parse().ok()?;
    // Accept only canonical partition numbers, not `t-01` or `t-+1`.
    if !is_topic_name(topic) || number.to_string() != partition || name == KAFKA_METADATA_DIR {
        return None;
    }
    Some((topic, PartitionIndex::new(number)?))
}

/// Formats `<topic>-<partition>.<unique>-delete`, shortening the topic to fit a file name.
pub(crate) fn deleted_dir(topic: &str, partition: PartitionIndex, unique: &str) -> String {
    former_dir(topic, partition, unique, DELETED_DIR)
}

/// Formats `<topic>-<partition>.<unique>-stray`, shortening the topic to fit a file name.
pub(crate) fn stray_dir(topic: &str, partition: PartitionIndex, unique: &str) -> String {
    former_dir(topic, partition, unique, STRAY_DIR)
}

/// Formats a soft-deleted log's directory name, `<topic>-<partition>.<topic id>-retained`,
/// shortening the topic to fit a file name.
pub(crate) fn soft_deleted_dir(topic: &str, id: PartitionId) -> String {
    let unique = id.topic_id.uuid().simple().to_string();
    former_dir(topic, id.partition, &unique, SOFT_DELETED_DIR)
}

/// Formats `<topic>-<partition>.<topic id>-future`, shortening the topic to fit a file name.
pub(crate) fn future_dir(topic: &str, id: PartitionId) -> String {
    let unique = id.topic_id.uuid().simple().to_string();
    former_dir(topic, id.partition, &unique, FUTURE_DIR)
}

/// Parses a soft-deleted log's directory name, `<topic>-<partition>.<topic id>-retained`. A long
/// topic name is returned truncated.
pub(crate) fn parse_soft_deleted_dir(name: &str) -> Option<(&str, PartitionId)> {
    parse_dir_with_id(name, SOFT_DELETED_DIR)
}

/// Parses `<topic>-<partition>.<topic id>-future`, the copy that a move between disks fills.
pub(crate) fn parse_future_dir(name: &str) -> Option<(&str, PartitionId)> {
    parse_dir_with_id(name, FUTURE_DIR)
}

fn parse_dir_with_id<'a>(name: &'a str, end: &str) -> Option<(&'a str, PartitionId)> {
    let (topic, partition, unique) = parse_former_dir(name, end)?;
    let topic_id = TopicId::new(unique.parse().ok()?)?;
    Some((
        topic,
        PartitionId {
            topic_id,
            partition,
        },
    ))
}

fn former_dir(topic: &str, partition: PartitionIndex, unique: &str, end: &str) -> String {
    let suffix = format!("-{partition}.{unique}{end}");
    // Topic names are ASCII, so every index is a character boundary.
    let topic_len = FILE_NAME_MAX.saturating_sub(suffix.len()).min(topic.len());
    format!("{}{suffix}", topic.get(..topic_len).unwrap_or(topic))
}

pub(crate) fn is_deleted_dir(name: &str) -> bool {
    parse_former_dir(name, DELETED_DIR).is_some()
}

/// Parses `<topic>-<partition>.<id>-stray`. A long topic name is returned truncated.
pub(crate) fn parse_stray_dir(name: &str) -> Option<(&str, PartitionIndex, Uuid)> {
    let (topic, partition, unique) = parse_former_dir(name, STRAY_DIR)?;
    Some((topic, partition, unique.parse().ok()?))
}

/// Parses the name of a deleted or stray directory. It is strict, so that an operator's
/// `backup.do-not-delete` is not mistaken for a deleted partition.
fn parse_former_dir<'a>(name: &'a str, end: &str) -> Option<(&'a str, PartitionIndex, &'a str)> {
    let (partition_dir, unique) = name.strip_suffix(end)?.rsplit_once('.')?;
    let (topic, partition) = parse_partition_dir(partition_dir)?;
    let is_hex = !unique.is_empty() && unique.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then_some((topic, partition, unique))
}

/// Returns whether `name` is a `-delete`, `-future` or `-stray` directory, none of which are
/// served.
pub(crate) fn is_inactive_dir(name: &str) -> bool {
    is_deleted_dir(name) || name.ends_with(FUTURE_DIR) || name.ends_with(STRAY_DIR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        let name = segment_file(Offset::saturating(1234), LOG);
        assert_eq!(name, "00000000000000001234.log");
        assert_eq!(
            parse_segment_file(&name),
            Some((Offset::saturating(1234), "log"))
        );
        assert_eq!(
            parse_segment_file("00000000000000000000.log.deleted"),
            Some((Offset::ZERO, "log.deleted"))
        );
        let name = quarantine_file(Offset::saturating(7), 0, DAMAGED);
        assert_eq!(name, "00000000000000000007.log.damaged");
        let name = quarantine_file(Offset::saturating(7), 2, LOST);
        assert_eq!(name, "00000000000000000007.2.log.lost");
        assert_eq!(parse_segment_file("99999999999999999999.log"), None);
        assert_eq!(parse_segment_file("0000000000000000000a.log"), None);
        assert_eq!(parse_segment_file("1.log"), None);
        assert_eq!(
            parse_partition_dir("a-b.c-12"),
            Some(("a-b.c", PartitionIndex(12)))
        );
    }

    #[test]
    fn invalid_names_are_not_partitions() {
        for name in [
            "..-0",
            "a/b-0",
            "-0",
            "t-",
            "t-01",
            "t-+1",
            "t",
            "t-99999999999",
        ] {
            assert_eq!(parse_partition_dir(name), None, "{name}");
        }
        assert!(!is_topic_name(""));
        assert!(!is_topic_name("a b"));
        assert!(!is_topic_name(&"a".repeat(250)));
    }

    #[test]
    fn the_name_of_a_deleted_directory_stays_within_the_file_name_limit() {
        let unique = "0".repeat(32);
        let name = deleted_dir(&"t".repeat(249), PartitionIndex(123_456), &unique);
        assert!(name.len() <= 255 && is_deleted_dir(&name) && is_inactive_dir(&name));
        for name in ["a-delete", "backup.do-not-delete", "orders-0.do-not-delete"] {
            assert!(!is_deleted_dir(name), "{name}");
        }
    }
}
