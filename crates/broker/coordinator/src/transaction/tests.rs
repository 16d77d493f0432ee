//! Scenario tests of the transaction coordinator.

mod world;

use crate::CoordinatorError;

use self::world::{ID, Response, TIMEOUT_MS, World, partition};
use super::{
    TxnError::{Concurrent, InvalidProducerIdMapping, InvalidState, ProducerFenced},
    live::{HOLD_MS, RETRY_MS},
    *,
};

const COMMIT: bool = true;
const ABORT: bool = false;
const ADDED: Response = Ok(TxnReply::Missing(Vec::new()));

fn producer(epoch: i16) -> Producer {
    Producer::new(1, epoch).unwrap()
}

fn granted(epoch: i16) -> Response {
    Ok(TxnReply::Producer(producer(epoch)))
}

fn init(epoch: Option<i16>) -> TxnRequest {
    TxnRequest::Init(InitProducer {
        transactional_id: ID.to_owned(),
        timeout_ms: TIMEOUT_MS.into(),
        current: epoch.map(producer),
    })
}

fn add_or_verify(epoch: i16, indexes: &[i32], verify_only: bool) -> TxnRequest {
    TxnRequest::Add(AddPartitions {
        transactional_id: ID.to_owned(),
        producer: producer(epoch),
        partitions: indexes.iter().copied().map(partition).collect(),
        verify_only,
    })
}

fn add(epoch: i16, indexes: &[i32]) -> TxnRequest {
    add_or_verify(epoch, indexes, false)
}

fn end(version: u8, epoch: i16, commit: bool) -> TxnRequest {
    TxnRequest::End(EndTxn {
        transactional_id: ID.to_owned(),
        producer: producer(epoch),
        commit,
        bump_epoch: version == 2,
    })
}

/// Returns a world in which producer 1 is initialized at this epoch.
fn initialized(epoch: i16) -> World {
    let mut world = World::new();
    assert_eq!(world.call(init(None)), granted(0));
    let value = Some(TxnMetadata {
        producer: producer(epoch),
        ..world.committed()
    });
    world.coordinator.apply(TxnRecord {
        transactional_id: ID.to_owned(),
        value,
    });
    world
}

/// Returns a world in which producer 1 has an open transaction on partition 0.
fn ongoing(epoch: i16) -> World {
    let mut world = initialized(epoch);
    assert_eq!(world.call(add(epoch, &[0])), ADDED);
    world
}

#[test]
fn the_end_txn_response_and_the_markers_wait_until_the_decision_is_committed() {
    let mut world = ongoing(0);
    let tokens = [(); 2].map(|()| world.send(end(2, 0, COMMIT)));
    assert!(world.in_flight.is_empty());
    assert!(
        !tokens
            .iter()
            .any(|token| world.responses.contains_key(token))
    );
    world.finish_write(Ok(()));
    assert!(
        tokens
            .iter()
            .all(|token| world.responses[token] == granted(1))
    );
    assert!(world.writes.is_empty(), "completion waits for the marker");
    world.settle();
    assert_eq!(world.outcomes(), [(1, COMMIT)]);
    assert_eq!(world.committed().state, TxnState::CompleteCommit);
    assert_eq!(world.coordinator.next_deadline(), None);
}

#[test]
fn transaction_version_1_keeps_the_epoch_and_accepts_only_identical_end_txn_retries() {
    for outcome in [COMMIT, ABORT] {
        assert_eq!(initialized(0).call(end(1, 0, outcome)), Err(InvalidState));
        let mut world = ongoing(0);
        assert_eq!(world.call(end(1, 1, outcome)), Err(ProducerFenced));
        assert_eq!(world.call(end(1, 0, outcome)), granted(0));
        assert_eq!(world.call(end(1, 0, outcome)), granted(0));
        assert_eq!(world.call(end(1, 0, !outcome)), Err(InvalidState));
        assert_eq!(world.outcomes(), [(0, outcome)]);
    }
}

#[test]
fn end_txn_without_an_open_transaction_follows_kip_890_in_transaction_version_2() {
    let fenced = || Err(ProducerFenced);
    let invalid = || Err(InvalidState);
    for (last, expected) in [
        (None, [fenced(), granted(2), fenced(), invalid()]),
        (Some(ABORT), [granted(1), granted(2), invalid(), invalid()]),
        (Some(COMMIT), [invalid(), granted(2), granted(1), invalid()]),
    ] {
        let actual = [(0, ABORT), (1, ABORT), (0, COMMIT), (1, COMMIT)].map(|(epoch, outcome)| {
            let mut world = if last.is_some() {
                ongoing(0)
            } else {
                initialized(0)
            };
            let bump = last.map_or(init(Some(0)), |last| end(2, 0, last));
            assert_eq!(world.call(bump), granted(1));
            world.fail_over();
            world.call(end(2, epoch, outcome))
        });
        assert_eq!(actual, expected, "after {last:?}");
    }
}

#[test]
fn late_requests_of_a_finished_transaction_do_not_affect_the_next_transaction() {
    let mut world = ongoing(0);
    world.call(end(2, 0, COMMIT)).unwrap();
    world.call(add(1, &[1])).unwrap();
    let before = world.committed();
    for late in [
        end(2, 0, COMMIT),
        end(2, 0, ABORT),
        add(0, &[0]),
        init(Some(0)),
    ] {
        assert_eq!(world.call(late), Err(ProducerFenced));
    }
    assert_eq!(world.committed(), before);
}

#[test]
fn the_next_transaction_waits_a_bounded_time_for_the_previous_markers() {
    let mut world = ongoing(0);
    world.send(end(2, 0, COMMIT));
    world.finish_write(Ok(()));
    let early = world.send(add(1, &[0]));
    world.wait(HOLD_MS - 1);
    let late = world.send(add(1, &[1]));
    world.wait(1);
    assert_eq!(world.responses[&early], Err(Concurrent));
    world.finish_marker(MarkerResult::Written);
    assert_eq!(
        world.writes.len(),
        2,
        "completion and start share an append"
    );
    world.finish_write(Ok(()));
    assert!(!world.responses.contains_key(&late));
    world.finish_write(Ok(()));
    assert_eq!(world.responses[&late], ADDED);
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_producer() {
    let mut world = ongoing(0);
    let token = world.send(init(None));
    let zombie = [
        end(1, 0, COMMIT),
        end(2, 0, ABORT),
        init(Some(0)),
        add(0, &[1]),
    ];
    let zombie = zombie.map(|request| world.send(request));
    world.finish_write(Ok(()));
    assert!(
        zombie
            .iter()
            .all(|token| world.responses[token] == Err(ProducerFenced))
    );
    assert!(!world.responses.contains_key(&token));
    world.settle();
    assert_eq!(world.responses[&token], granted(2));
    assert_eq!(world.outcomes(), [(1, ABORT)]);
}

#[test]
fn a_timed_out_transaction_is_aborted_at_the_next_periodic_check() {
    let mut world = World::with(Default::default(), 15_000);
    assert_eq!(world.call(init(None)), granted(0));
    assert_eq!(world.call(add(0, &[0])), ADDED);
    world.wait(14_000);
    assert!(world.writes.is_empty());
    world.wait(1_000);
    assert_eq!(world.call(end(1, 0, COMMIT)), Err(ProducerFenced));
}

#[test]
fn a_transaction_times_out_on_schedule_across_a_coordinator_failover() {
    let mut world = ongoing(0);
    world.wait(u64::from(TIMEOUT_MS) - 1);
    world.fail_over();
    assert!(world.writes.is_empty());
    world.wait(1);
    assert_eq!(world.call(end(1, 0, COMMIT)), Err(ProducerFenced));
    assert_eq!(world.call(end(2, 0, COMMIT)), Err(InvalidState));
    assert_eq!(world.call(end(2, 0, ABORT)), granted(1));
    assert_eq!(world.call(init(Some(0))), granted(1));
    assert_eq!(world.outcomes(), [(1, ABORT)]);
}

#[test]
fn an_exhausted_epoch_continues_with_a_new_producer_id() {
    let last = i16::MAX - 1;
    let rotated = Ok(TxnReply::Producer(Producer::new(2, 0).unwrap()));
    for (wait_ms, request, outcome) in [
        (0, end(2, last, COMMIT), COMMIT),
        (0, init(Some(last)), ABORT),
        (TIMEOUT_MS.into(), end(2, last, ABORT), ABORT),
    ] {
        let mut world = ongoing(last);
        world.wait(wait_ms);
        world.wait(RETRY_MS);
        assert_eq!(world.call(request.clone()), rotated);
        world.fail_over();
        assert_eq!(world.call(request), rotated);
        assert_eq!(world.call(add(last, &[0])), Err(ProducerFenced));
        assert_eq!(world.outcomes(), [(i16::MAX, outcome)]);
        assert_eq!(world.written[0].producer, producer(i16::MAX));
    }
    assert_eq!(initialized(last).call(init(None)), rotated);
}

#[test]
fn a_commit_or_abort_decision_whose_write_failed_is_never_reversed() {
    let mut world = ongoing(0);
    let token = world.send(end(1, 0, COMMIT));
    world.finish_write(Err(CoordinatorError::NotAvailable));
    assert_eq!(
        world.responses[&token],
        Err(CoordinatorError::NotAvailable.into())
    );
    world.wait(TIMEOUT_MS.into());
    assert!(world.in_flight.is_empty());
    assert_eq!(world.call(end(1, 0, ABORT)), Err(InvalidState));
    assert_eq!(world.outcomes(), [(0, COMMIT)]);
}

#[test]
fn markers_survive_failures_failovers_and_leader_changes() {
    let mut world = ongoing(0);
    world.send(end(1, 0, COMMIT));
    world.finish_write(Ok(()));
    let first = world.in_flight[0];
    world.finish_marker(MarkerResult::Retry);
    assert!(world.in_flight.is_empty());
    world.wait(RETRY_MS);
    assert_eq!(world.in_flight, [first]);
    world.fail_over();
    assert!(world.in_flight[0].coordinator_epoch > first.coordinator_epoch);

    world.topic.0.insert(0, 1);
    world.input(TxnCoordinator::on_metadata);
    world.finish_marker(MarkerResult::Written);
    assert!(
        world.writes.is_empty(),
        "the new leader's marker is still in flight"
    );

    world.topic.0.clear();
    world.input(TxnCoordinator::on_metadata);
    world.finish_write(Ok(()));
    assert_eq!(world.committed().state, TxnState::CompleteCommit);
}

#[test]
fn only_committed_partitions_of_an_ongoing_transaction_are_verified() {
    let mut world = ongoing(0);
    let verify = |indexes| add_or_verify(0, indexes, true);
    let missing = |index| Ok(TxnReply::Missing(vec![partition(index)]));
    assert_eq!(world.call(verify(&[0, 1])), missing(1));
    world.send(add(0, &[1]));
    assert_eq!(world.call(verify(&[0, 1])), Err(Concurrent));
    assert_eq!(world.call(verify(&[0, 1])), ADDED);
    world.send(end(1, 0, ABORT));
    assert_eq!(world.call(verify(&[0])), missing(0));
}

#[test]
fn adding_unknown_or_too_many_partitions_to_a_transaction_changes_nothing() {
    let mut world = ongoing(0);
    let before = world.committed();
    assert_eq!(
        world.call(add(0, &[1, 100])),
        Err(TxnError::UnknownPartition)
    );
    let all = Vec::from_iter(0..100);
    assert_eq!(
        world.call(add(0, &all)),
        Err(CoordinatorError::RecordTooLarge.into())
    );
    assert_eq!(world.committed(), before);
}

#[test]
fn only_idle_transactional_ids_expire() {
    let mut world = ongoing(0);
    for (wait_ms, expected) in [
        (5_000, granted(0)),
        (4_999, granted(0)),
        (1, Err(InvalidProducerIdMapping)),
    ] {
        world.wait(wait_ms);
        world.input(TxnCoordinator::expire);
        assert_eq!(world.call(end(1, 0, COMMIT)), expected);
    }
    assert_eq!(world.coordinator.id_count(), 0);
}

#[test]
fn transactional_ids_do_not_expire_by_a_clock_that_the_cluster_has_not_confirmed() {
    let mut world = ongoing(0);
    assert_eq!(world.call(end(1, 0, COMMIT)), granted(0));
    world.settle();
    world.wait(20_000);
    for (uncertainty_ms, count) in [(15_001, 1), (15_000, 0)] {
        world.now.uncertainty_ms = uncertainty_ms;
        world.input(TxnCoordinator::expire);
        world.settle();
        assert_eq!(world.coordinator.id_count(), count);
    }
}

#[test]
fn records_have_kafkas_layout_and_truncation_is_detected() {
    let record = TxnRecord {
        transactional_id: ID.to_owned(),
        value: Some(ongoing(7).committed()),
    };
    let (key, value) = record.encode().unwrap();
    let value = value.unwrap();
    let one = &1i64.to_be_bytes()[..];
    assert_eq!(key, &b"\0\0\0\x02tx"[..]);
    let epoch_timeout_state = b"\0\x07\0\0\x27\x10\x01";
    let topics = b"\x02\x02t\x02\0\0\0\0\0";
    assert_eq!(
        value,
        [
            &[0, 1][..],
            one,
            epoch_timeout_state,
            topics,
            one,
            one,
            &[0]
        ]
        .concat()
    );
    for length in 0..value.len() {
        assert!(TxnRecord::decode(&key, Some(&value[..length])).is_err());
    }
}

#[test]
fn a_tenant_at_its_limit_of_transactional_ids_can_still_run_transactions() {
    let budget = crate::StateBudget::new(["stored", "active"], 100_000);
    let mut world = World::with_budget(budget.clone());
    let fill = |world: &mut World, tenant: &str| {
        let caller = ottla_ledger::Tenant::named(tenant);
        world.coordinator.set_caller(Some(caller));
        let refused = (0..1_000).find(|number| {
            let request = TxnRequest::Init(InitProducer {
                transactional_id: format!("{tenant}{number:049}"),
                timeout_ms: 1,
                current: None,
            });
            world.call(request) == Err(TxnError::OverLimit)
        });
        refused.expect("the tenant is refused")
    };
    let used = || budget.usage().map(|usage| usage.used);
    world.call(init(None)).unwrap();
    let ids = fill(&mut world, "a");
    let default_share = (1 << 30) / 4 * 3 / (used()[0] / ids);
    assert!(
        default_share > 2_000_000,
        "ids of 50 bytes: {default_share}"
    );
    world.fail_over();
    assert_eq!(fill(&mut world, "a"), ids);
    assert!(fill(&mut world, "b").abs_diff(ids / 4) <= 1);

    world.coordinator.set_caller(None);
    assert_eq!(world.call(add_or_verify(0, &[0], false)), ADDED);
    assert!(used()[1] > 0);
    assert_eq!(world.call(init(None)), granted(2));
    world.wait(5_000);
    world.input(TxnCoordinator::expire);
    world.settle();
    assert_eq!(used(), [0, 0]);
}
