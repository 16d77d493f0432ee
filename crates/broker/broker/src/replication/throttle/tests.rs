//! The throttle of the balancer's moves.

use std::sync::Arc;

use ottla_metadata::{BrokerRecord, Record};
use ottla_types::{BrokerEpoch, FlushMode, Levels, PartitionIndex, TopicId};

use super::*;
use crate::config::BrokerConfig;

const MIB: usize = 1 << 20;

/// Returns the MiB that `follower` is sent in ten seconds, while broker 1 leads, broker 3 lags and
/// broker 4 is being added. `None` means that it is not throttled.
fn sent(follower: i32, isr: &[i32], balancing: bool, appended_per_second: usize) -> Option<usize> {
    sent_after(&[], follower, isr, balancing, appended_per_second)
}

/// Like [`sent`], with more metadata. A broker that `more` does not register is down.
fn sent_after(
    more: &[Record],
    follower: i32,
    isr: &[i32],
    balancing: bool,
    appended_per_second: usize,
) -> Option<usize> {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let topic_id = TopicId::new(uuid::Uuid::from_u128(9)).unwrap();
    let partition = PartitionIndex(0);
    let id = PartitionId {
        topic_id,
        partition,
    };
    let name = "t".to_owned();
    let owner = String::new();
    let state = ottla_metadata::StoredPartition {
        replicas: ids(&[1, 2, 3, 4]),
        isr: ids(isr),
        adding_replicas: ids(&[4]),
        leader: Some(BrokerId(1)),
        balancing,
        ..Default::default()
    }
    .try_into()
    .unwrap();
    let topic = Record::Topic {
        topic_id,
        name,
        owner,
    };
    let records = [&[broker(1), topic, Record::Partition { id, state }], more].concat();
    let mut image = Image::default();
    image.fold(1, &records);
    let config = Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]));
    let mut changed = Changed::by(&records);
    let settings = Settings::new(&config).next(Arc::new(image), &mut changed);
    let throttle = ReplicationThrottle::default();
    throttle.configure(&settings, &changed, BrokerId(1));

    let mut total = 0;
    for tick in 0..100 {
        let replica = (id, BrokerId(follower));
        let now = MonotonicMs(tick as u64 * 100);
        let log_bytes = 10_000 * MIB + tick * appended_per_second / 10;
        // One byte is appended before each read. That must not exempt the whole read from the
        // throttle.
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

fn broker(id: i32) -> Record {
    Record::Broker(BrokerRecord {
        broker_id: BrokerId(id),
        epoch: BrokerEpoch::saturating(1),
        incarnation: uuid::Uuid::nil(),
        directory_ids: Vec::new(),
        endpoints: Vec::new(),
        replication_address: String::new(),
        rack: None,
        supported_levels: Levels::STABLE,
        fenced: false,
        in_controlled_shutdown: false,
        offline_directories: Vec::new(),
        no_space: false,
        demotions: Vec::new(),
        default_flush_mode: FlushMode::Fsync,
        directory_epoch: Default::default(),
        flags: BTreeSet::new(),
        former_directory_ids: Vec::new(),
    })
}

fn config(resource: ConfigResource, key: &str, value: &str) -> Record {
    Record::Config {
        resource,
        key: key.to_owned(),
        value: Some(value.to_owned()),
    }
}

#[test]
fn a_balancer_move_gets_its_throttled_rate_in_addition_to_the_appended_bytes() {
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

#[test]
fn the_configs_of_a_topic_neither_speed_up_nor_slow_down_its_move() {
    let topic = |key, value| config(ConfigResource::Topic("t".to_owned()), key, value);
    let usual = sent(4, &[1, 2], true, 0);
    let strict = [broker(2), topic("min.insync.replicas", "3")];
    assert_eq!(sent_after(&strict, 4, &[1, 2], true, 0), usual);
    assert_eq!(sent_after(&strict, 4, &[1], true, 0), usual, "one lags");
    let listed = [
        config(ConfigResource::ClusterDefault, LEADER_RATE, "1048576"),
        topic("leader.replication.throttled.replicas", "*"),
    ];
    assert_eq!(sent_after(&listed, 4, &[1, 2], true, 0), usual);
    assert_eq!(sent_after(&listed, 3, &[1, 2], true, 0), Some(10));
}
