//! The throttle of the balancer's moves.

use std::sync::Arc;

use ottla_metadata::{PartitionRecord, Record};
use ottla_types::{PartitionIndex, TopicId};

use super::*;
use crate::config::BrokerConfig;

const MIB: usize = 1 << 20;

/// Returns the MiB that `follower` is sent in ten seconds, while broker 1 leads, broker 3 lags and
/// broker 4 is being added. `None` means that it is not throttled.
fn sent(follower: i32, isr: &[i32], balancing: bool, appended_per_second: usize) -> Option<usize> {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let topic_id = TopicId::new(uuid::Uuid::from_u128(9)).unwrap();
    let partition = PartitionIndex(0);
    let id = PartitionId {
        topic_id,
        partition,
    };
    let (name, owner) = ("t".to_owned(), String::new());
    let state = PartitionRecord {
        replicas: ids(&[1, 2, 3, 4]),
        isr: ids(isr),
        adding_replicas: ids(&[4]),
        leader: Some(BrokerId(1)),
        balancing,
        ..PartitionRecord::default()
    };
    let topic = Record::Topic {
        topic_id,
        name,
        owner,
    };
    let (mut image, records) = (Image::default(), [topic, Record::Partition { id, state }]);
    image.fold(1, &records);
    let config = Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]));
    let mut changed = Changed::by(&records);
    let settings = Settings::new(&config).next(Arc::new(image), &mut changed);
    let throttle = ReplicationThrottle::default();
    throttle.configure(&settings, &changed, BrokerId(1));

    let mut total = 0;
    for tick in 0..100 {
        let (replica, now) = ((id, BrokerId(follower)), MonotonicMs(tick as u64 * 100));
        let log_bytes = 10_000 * MIB + tick * appended_per_second / 10;
        // A byte is appended before each read, which must not pay for the read.
        for trickle in 0..1_000 {
            match throttle.reserve(replica, now, log_bytes + trickle, MIB) {
                Grant::Unlimited => return None,
                Grant::Reserved(bytes) => total += bytes,
                Grant::Wait => break,
            }
        }
    }
    Some(total / MIB)
}

#[test]
fn a_move_gets_its_rate_on_top_of_what_is_appended() {
    for appended in [0, 500] {
        let surplus = sent(4, &[1, 2], true, appended * MIB).unwrap() - appended * 99 / 10;
        assert!((320..350).contains(&surplus), "{surplus}");
    }
}

#[test]
fn only_the_new_replica_of_a_writable_partition_is_throttled() {
    assert_eq!(sent(3, &[1, 2], true, 0), None, "a lagging replica");
    assert_eq!(sent(4, &[1], true, 0), None, "below min.insync.replicas");
    assert_eq!(sent(4, &[1, 2], false, 0), None, "an operator's move");
}
