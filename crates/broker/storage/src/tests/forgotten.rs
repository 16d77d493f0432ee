//! Tests that a log refuses a retry which it can no longer recognize (guarantee
//! `idempotent-writes`).

use ottla_records::BatchHeader;
use ottla_types::MonotonicMs;
use proptest::prelude::*;

use super::support::{NOW, TestLog, config, epoch, idempotent, offset};
use crate::LogConfig;
use crate::SequenceVerdict::{self, Duplicate, Forgotten, New};
use crate::files::testing::Faults;

fn send(rig: &mut TestLog, id: i64, producer_epoch: i16, sequence: i32) {
    let batch = idempotent(id, producer_epoch, sequence, 1);
    rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
}

fn verdict(rig: &TestLog, id: i64, producer_epoch: i16, sequence: i32) -> SequenceVerdict {
    let header = BatchHeader::parse(&idempotent(id, producer_epoch, sequence, 1));
    rig.log.check_sequence(&header.unwrap())
}

fn with_limit(producer_ids_max: usize) -> TestLog {
    TestLog::new(LogConfig {
        producer_ids_max,
        ..config()
    })
}

#[test]
fn an_evicted_producer_is_refused_until_it_bumps_its_epoch_or_expires() {
    let mut rig = with_limit(10);
    (0..100).for_each(|id| send(&mut rig, id, 0, 0));
    assert_eq!(rig.log.evict_producers(usize::MAX), 90);
    for restart in [std::convert::identity, TestLog::kill, TestLog::restart] {
        rig = restart(rig);
        assert_eq!(verdict(&rig, 1, 0, 0), Forgotten, "a retry");
        assert_eq!(verdict(&rig, 1, 0, 5), Forgotten, "a gap");
        assert_eq!(verdict(&rig, 1, 1, 0), New, "a new epoch");
        assert_eq!(verdict(&rig, 100, 0, 0), New, "a new producer");
    }
    let expiration_ms = rig.log.config().producer_id_expiration_ms;
    for (ms, expected) in [
        (0, Forgotten),
        (expiration_ms, Forgotten),
        (expiration_ms + 1, New),
    ] {
        rig.log.expire_producers(MonotonicMs(ms), NOW.into());
        assert_eq!(verdict(&rig, 1, 0, 5), expected);
    }
}

#[test]
fn short_lived_producers_do_not_displace_an_idle_one() {
    let mut rig = with_limit(10);
    (0..2).for_each(|sequence| send(&mut rig, 0, 0, sequence));
    (1..100).for_each(|id| send(&mut rig, id, 0, 0));
    assert_eq!(verdict(&rig, 0, 0, 2), New);
}

#[test]
fn a_replica_that_tracks_an_evicted_producer_again_refuses_its_older_batches() {
    let mut rig = TestLog::new(config());
    send(&mut rig, 1, 0, 0);
    rig.log.evict_producers(0);
    send(&mut rig, 1, 0, 1);
    assert_eq!(verdict(&rig, 1, 0, 0), Forgotten);
}

#[test]
fn deleting_segments_on_a_full_disk_preserves_their_producer_ids() {
    let mut rig = TestLog::new(config());
    // The snapshot on disk is outdated: it expects sequence 1 of producer 1.
    send(&mut rig, 1, 0, 0);
    let mut rig = rig.restart();
    send(&mut rig, 1, 0, 1);
    send(&mut rig, 2, 0, 0);
    while rig.log.segment_count() == 1 {
        rig.append("filler", 1);
    }
    rig.files.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    for _ in 0..2 {
        rig.log
            .set_log_start_offset(rig.log.log_end_offset())
            .unwrap();
        rig.flush();
    }
    assert_eq!(
        rig.log.segment_count(),
        1,
        "the space is freed (guarantee full-disk-tolerance)"
    );
    rig.files.set_faults(Faults::default());
    let rig = rig.kill();
    assert_eq!(verdict(&rig, 1, 0, 1), Forgotten);
    assert_eq!(verdict(&rig, 2, 0, 0), Forgotten);
    assert_eq!(verdict(&rig, 3, 0, 0), New);
}

#[test]
fn an_emptied_follower_asks_for_the_leaders_producer_state_until_it_has_stored_it() {
    let mut leader = TestLog::new(config());
    let mut follower = TestLog::new(config());
    send(&mut leader, 1, 0, 0);
    send(&mut follower, 1, 0, 0);
    leader.log.set_log_start_offset(offset(1)).unwrap();
    follower.log.truncate_fully_and_start_at(offset(1)).unwrap();
    let mut follower = follower.restart();
    assert!(follower.log.needs_producers());
    assert!(follower.log.may_have_lost_producer(2));
    assert_eq!(verdict(&follower, 1, 0, 0), Forgotten);

    follower
        .log
        .adopt_producers(
            &leader
                .log
                .producers_below_start(leader.log.log_end_offset()),
        )
        .unwrap();
    let follower = follower.power_loss(1);
    assert!(matches!(verdict(&follower, 1, 0, 0), Duplicate { .. }));
    assert_eq!(verdict(&follower, 2, 0, 7), New);
    assert!(!follower.log.may_have_lost_producer(2));
}

#[test]
fn an_emptied_follower_refuses_a_retry_of_a_producer_whose_known_batches_are_all_uncommitted() {
    let mut leader = TestLog::new(config());
    (0..9).for_each(|sequence| send(&mut leader, 1, 0, sequence));
    leader.log.set_log_start_offset(offset(2)).unwrap();
    // A follower that may lead has copied the batches below the high watermark.
    for (high_watermark, expected) in [(2, Forgotten), (9, New)] {
        let mut follower = TestLog::new(config());
        follower.log.truncate_fully_and_start_at(offset(2)).unwrap();
        let producers = leader.log.producers_below_start(offset(high_watermark));
        follower.log.adopt_producers(&producers).unwrap();
        assert_eq!(verdict(&follower, 1, 0, 0), expected);
    }
}

#[test]
fn compaction_keeps_the_headers_of_evicted_producers_until_they_expire() {
    let header = |id| BatchHeader::parse(&idempotent(id, 0, 0, 1)).unwrap();
    let mut producers = crate::producers::Producers::default();
    for id in 0..1_000 {
        producers.apply(&header(id), None);
        producers.bound(10);
        producers
            .forgotten
            .expire(MonotonicMs(id.unsigned_abs()), 300);
    }
    assert!(producers.depends_on(&header(800)));
    assert!(
        !producers.depends_on(&header(0)),
        "evictions must not renew the oldest range"
    );
}

proptest! {
    #[test]
    fn a_retry_of_a_stored_batch_is_never_accepted_as_new(
        producers in prop::collection::hash_map(
            prop_oneof![0..300i64, 0..=i64::MAX], prop_oneof![0..2i16, 0..=i16::MAX], 1..100),
    ) {
        let mut rig = with_limit(4);
        for (id, producer_epoch) in &producers {
            send(&mut rig, *id, *producer_epoch, 0);
        }
        let rig = rig.restart();
        for (id, producer_epoch) in producers {
            prop_assert_ne!(verdict(&rig, id, producer_epoch, 0), New);
        }
    }
}
