//! Chooses a record's partition like Kafka's Java client.

use rand::seq::IteratorRandom;

use crate::metadata::Topic;

/// Hashes keys to the partitions of one topic, and tracks its sticky partition for keyless records
/// (KIP-794).
#[derive(Debug, Default)]
pub(super) struct Partitioner {
    sticky: Option<i32>,
    sticky_bytes: usize,
}

impl Partitioner {
    /// Returns the partition for a record, or `None` if the topic has no partitions.
    ///
    /// Keyless records stick to one partition for `sticky_bytes_max`, then switch to a random
    /// partition with a leader. This fills batches and evens out the load over time.
    pub(super) fn choose(
        &mut self,
        topic: &Topic,
        key: Option<&[u8]>,
        bytes: usize,
        sticky_bytes_max: usize,
    ) -> Option<i32> {
        let count = i32::try_from(topic.partitions.len()).ok()?;
        if let Some(key) = key {
            return partition_for_key(key, count);
        }
        let is_led = |partition: &i32| {
            let known = topic.partitions.get(partition);
            known.is_some_and(|partition| partition.leader.is_some())
        };
        if self.sticky_bytes >= sticky_bytes_max || self.sticky.filter(is_led).is_none() {
            let any = (0..count).choose(&mut rand::rng());
            let led = || (0..count).filter(is_led).choose(&mut rand::rng());
            self.sticky = any.filter(is_led).or_else(led).or(any);
            self.sticky_bytes = 0;
        }
        self.sticky_bytes += bytes;
        self.sticky
    }
}

/// Returns the partition that Kafka's Java client chooses for `key`, or `None` if `partitions` is
/// not positive.
pub fn partition_for_key(key: &[u8], partitions: i32) -> Option<i32> {
    if partitions <= 0 {
        return None;
    }
    to_positive(murmur2(key)).checked_rem(partitions)
}

const fn to_positive(hash: i32) -> i32 {
    hash & 0x7fff_ffff
}

/// MurmurHash2 with Kafka's seed.
fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let mut hash = SEED ^ length;
    let (words, rest) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word);
        k = k.wrapping_mul(M);
        k ^= k >> R;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !rest.is_empty() {
        for (index, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^= hash >> 15;
    hash.cast_signed()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ottla_types::BrokerId;

    use super::*;
    use crate::metadata::Partition;

    #[test]
    fn keys_hash_as_in_kafkas_own_tests() {
        // Test vectors from Kafka's UtilsTest.
        let vectors: [(&[u8], i32); 7] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (
                b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            (b"abc", 479_470_107),
            (b"", 275_646_681),
        ];
        for (key, hash) in vectors {
            assert_eq!(murmur2(key), hash, "{}", String::from_utf8_lossy(key));
        }
    }

    fn topic(leaders: &[bool]) -> Topic {
        let partitions = leaders.iter().enumerate().map(|(index, led)| {
            let partition = Partition {
                leader: led.then_some(BrokerId(1)),
                leader_epoch: Some(0),
                replicas: Vec::new(),
                isr: Vec::new(),
                offline_replicas: Vec::new(),
            };
            (i32::try_from(index).unwrap(), partition)
        });
        Topic {
            id: None,
            is_internal: false,
            error: None,
            partitions: partitions.collect::<BTreeMap<_, _>>(),
        }
    }

    #[test]
    fn keyless_records_are_sticky_and_avoid_leaderless_partitions() {
        let mut partitioner = Partitioner::default();
        let topic = topic(&[true, false, true, true]);
        let mut seen = BTreeSet::new();
        for _ in 0..200 {
            let first = partitioner.choose(&topic, None, 40, 100).unwrap();
            let second = partitioner.choose(&topic, None, 40, 100).unwrap();
            let third = partitioner.choose(&topic, None, 40, 100).unwrap();
            assert!(first == second && second == third);
            seen.insert(first);
        }
        assert_eq!(seen, BTreeSet::from([0, 2, 3]));
    }

    #[test]
    fn keys_keep_their_partition_whether_it_has_a_leader_or_not() {
        let mut partitioner = Partitioner::default();
        let topic = topic(&[false, false, true]);
        let chosen = partitioner.choose(&topic, Some(b"abc"), 40, 100);
        assert_eq!(chosen, Some(479_470_107 % 3));
        assert_eq!(chosen, partition_for_key(b"abc", 3));
    }
}
