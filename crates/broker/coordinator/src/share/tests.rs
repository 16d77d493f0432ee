//! Edge cases of share partitions and sessions. `faults.rs` has the randomized test.

mod faults;

use std::ops::Range;

use ottla_ledger::Tenant;
use ottla_types::{MonotonicMs, Offset, PartitionId, PartitionIndex, TopicId};

use super::*;

const RULES: ShareRules = ShareRules {
    lock_duration_ms: 1_000,
    delivery_limit: 3,
    record_locks_max: 20,
    renew_enabled: true,
    has_dead_letter_topic: true,
};
const NOW: MonotonicMs = MonotonicMs(0);
const SESSION: SessionId = SessionId(1);

fn id(index: i32) -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(uuid::Uuid::from_u128(7)).unwrap(),
        partition: PartitionIndex(index),
    }
}

fn span(start: i64, end: i64) -> Range<Offset> {
    Offset::saturating(start)..Offset::saturating(end)
}

/// Acquires records from a log with a single batch. Returns the start, end and delivery count of
/// each acquired range.
fn take(partition: &mut SharePartition, offsets: Range<Offset>) -> Vec<(i64, i64, u8)> {
    let limit = AcquireLimit {
        records: 5,
        is_exact: false,
        range_records: i64::MAX,
    };
    let acquired = partition.acquire(
        NOW,
        SESSION,
        Offset::ZERO,
        &[LogBatch {
            offsets,
            is_deliverable: true,
        }],
        limit,
    );
    acquired
        .iter()
        .map(|range| {
            (
                range.offsets.start.get(),
                range.offsets.end.get(),
                range.delivery_count,
            )
        })
        .collect()
}

fn empty() -> SharePartition {
    SharePartition::load(ShareState::default(), RULES)
}

/// KAFKA-18494: records that were only acquired left a gap in the stored state.
#[test]
fn a_reloaded_share_partition_keeps_acknowledgements_and_drops_locks() {
    let mut partition = empty();
    take(&mut partition, span(0, 10));
    partition
        .acknowledge(
            NOW,
            SESSION,
            &[
                (span(2, 4), AckType::Accept),
                (span(6, 7), AckType::Release),
            ],
        )
        .unwrap();
    assert_eq!(take(&mut partition, span(0, 10)), [(6, 7, 2)]);
    assert_eq!(partition.snapshot().lag(span(1, 15)), 12);
    let mut reloaded = SharePartition::load(partition.snapshot(), RULES);
    assert_eq!(
        take(&mut reloaded, span(0, 10)),
        [(0, 2, 1), (4, 6, 1), (6, 7, 2), (7, 10, 1)]
    );
}

/// A request can wait for the coordinator for longer than its locks last.
#[test]
fn a_late_cancellation_keeps_the_lock_of_a_later_delivery_to_the_same_session() {
    let mut partition = empty();
    assert_eq!(take(&mut partition, span(0, 3)), [(0, 3, 1)]);
    partition.release(|_, _| true);
    assert_eq!(take(&mut partition, span(0, 3)), [(0, 3, 2)]);
    for (delivery_count, locked) in [(1, 3), (2, 0)] {
        let acquired = Acquired {
            offsets: span(0, 3),
            delivery_count,
        };
        partition.cancel(SESSION, &[acquired]);
        assert_eq!(partition.locked(), locked);
    }
}

/// KAFKA-19476: a lock expired while the log start offset moved past its record.
#[test]
fn an_expired_lock_below_the_log_start_is_archived() {
    let mut partition = empty();
    take(&mut partition, span(0, 10));
    let log = span(1 << 40, 1 << 41);
    assert_eq!(
        partition.plan_read(log.clone(), 5),
        None,
        "the locks hold the window"
    );
    assert_eq!(partition.snapshot().lag(Offset::ZERO..log.start), 10);
    partition.release(|_, _| true);
    assert_eq!(
        partition.plan_read(log.clone(), 5),
        Some(log.start..log.start.plus(5))
    );
}

/// The expected numbers of records per delivery are those of Kafka 4.3.1.
#[test]
fn repeatedly_failing_records_are_redelivered_in_halving_portions_across_batches() {
    let rules = ShareRules {
        delivery_limit: 10,
        record_locks_max: 2_000,
        ..RULES
    };
    let mut partition = SharePartition::load(ShareState::default(), rules);
    let batches =
        [span(0, 1), span(1, 181), span(181, 221), span(221, 500)].map(|offsets| LogBatch {
            offsets,
            is_deliverable: true,
        });
    let limit = AcquireLimit {
        records: 500,
        is_exact: false,
        range_records: 500,
    };
    let counts = [(); 10].map(|()| {
        let acquired = partition.acquire(NOW, SESSION, Offset::ZERO, &batches, limit);
        partition.release(|_, _| true);
        let lengths = acquired
            .iter()
            .map(|range| range.offsets.end.since(range.offsets.start));
        lengths.sum::<i64>()
    });
    assert_eq!(counts, [500, 500, 500, 500, 500, 250, 125, 62, 31, 1]);
}

#[test]
fn a_huge_batch_cannot_inflate_the_snapshot() {
    let mut partition = empty();
    assert_eq!(take(&mut partition, span(0, 1_000_000)), [(0, 10_020, 1)]);
    let acks: Vec<_> = (1..10_020)
        .step_by(2)
        .map(|at| (span(at, at + 1), AckType::Accept))
        .collect();
    partition.acknowledge(NOW, SESSION, &acks).unwrap();
    assert_eq!(take(&mut partition, span(0, 1_000_000)), []);
    assert_eq!(partition.snapshot().runs.len(), 3 * 10_020);
}

fn update(member: &str, connection: u64, epoch: i32) -> SessionUpdate {
    SessionUpdate {
        key: SessionKey {
            member_id: member.to_owned(),
            group_id: "g".to_owned(),
        },
        tenant: Tenant::named("a"),
        connection: ConnectionId(connection),
        epoch,
        added: vec![id(0), id(1)],
        forgotten: Vec::new(),
    }
}

#[test]
fn one_tenant_cannot_take_all_share_sessions() {
    for (sessions_max, group_bytes, expected) in [(8, 1, 6), (100, 10 << 20, 4)] {
        let mut sessions = ShareSessions::new(sessions_max);
        let opened = (0..10).filter(|member| {
            let mut update = update(&member.to_string(), 1, 0);
            update.key.group_id = "g".repeat(group_bytes);
            sessions.update(&update, true).is_ok()
        });
        assert_eq!(opened.count(), expected);
        let mut other = update("other", 1, 0);
        other.tenant = Tenant::named("b");
        sessions.update(&other, true).unwrap();
        sessions.disconnect(ConnectionId(1));
        assert_eq!(sessions.usage().map(|usage| usage.used), [0, 0]);
    }
}

#[test]
fn sessions_are_bounded_and_rotate_their_partitions() {
    let mut sessions = ShareSessions::new(1);
    let first = sessions.update(&update("a", 1, 0), true).unwrap();
    sessions.update(&update("a", 1, 1), false).unwrap();
    assert_eq!(first.partitions, [id(0), id(1)]);
    assert_eq!(
        sessions
            .update(&update("a", 1, 2), true)
            .unwrap()
            .partitions,
        [id(1), id(0)]
    );
    assert_eq!(
        sessions.update(&update("b", 2, 0), true),
        Err(ShareError::SessionLimitReached)
    );
    // The late close of a replaced connection must not end the reopened session.
    sessions.update(&update("a", 3, 0), true).unwrap();
    assert_eq!(sessions.disconnect(ConnectionId(1)), []);
    assert_eq!(
        sessions.disconnect(ConnectionId(3)),
        [("g".to_owned(), first.id)]
    );
    assert_eq!(sessions.counts(), (0, 0));
}
