//! Maps a group id to its partition of `__consumer_offsets`.

use ottla_types::PartitionIndex;

/// Returns the group's partition as Kafka computes it: the absolute value of Java's
/// `String.hashCode` (zero for `i32::MIN`), modulo `partitions`.
///
/// The mapping must never change: stored groups and tools that read the topic depend on it.
pub fn partition_for_group(group_id: &str, partitions: i32) -> PartitionIndex {
    let hash = java_hash_code(group_id);
    let positive = hash.checked_abs().unwrap_or(0);
    PartitionIndex(positive.checked_rem(partitions).unwrap_or(0))
}

fn java_hash_code(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_partitioning_matches_kafka() {
        let vectors = [
            ("", 0),
            ("a", 47),
            ("my-group", 12),
            ("console-consumer-12345", 6),
            ("polygenelubricants", 0),
            ("схема", 5),
            ("g-😀", 17),
        ];
        for (group_id, partition) in vectors {
            assert_eq!(
                partition_for_group(group_id, 50),
                PartitionIndex(partition),
                "{group_id:?}"
            );
        }
        assert_eq!(java_hash_code("my-group"), -1_906_497_762);
        assert_eq!(java_hash_code("polygenelubricants"), i32::MIN);
    }
}
