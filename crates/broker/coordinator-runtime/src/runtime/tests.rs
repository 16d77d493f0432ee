//! Tests of checkpoint scheduling.

use ottla_coordinator::{Coordinator, OffsetCommitValue, OffsetsRecord};
use ottla_storage::OsFiles;
use ottla_types::{PartitionIndex, TopicId, WallClockMs};

use super::*;
use crate::replay_read::{DecodedBatch, Position};

fn id() -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
        partition: PartitionIndex(0),
    }
}

fn at(ms: u64) -> Now {
    Now {
        monotonic: MonotonicMs(ms),
        wall: WallClockMs(1),
        uncertainty_ms: 0,
    }
}

fn runtime() -> Runtime<Coordinator> {
    Runtime::new(BrokerId(1), |_| None, Default::default(), at(1))
}

#[test]
fn shutdown_finishes_while_a_checkpoint_is_being_written() {
    let mut runtime = runtime();
    runtime.checkpointer = Checkpointer::Writing;
    assert_eq!(runtime.shut_down().count(), 0);
}

fn apply_many_records(runtime: &mut Runtime<Coordinator>, now: Now) {
    let state = &mut runtime.partitions.get_mut(&id()).unwrap().state;
    let end = Position {
        offset: state.offset().plus(5_000),
        epoch: LeaderEpoch::new(1),
    };
    state.replay(
        now,
        [DecodedBatch {
            end,
            entries: Vec::new(),
        }],
    );
}

#[test]
fn a_busy_partition_is_checkpointed_once_per_interval_and_at_shutdown() {
    let mut runtime = runtime();
    let mut partition = Partition::new(id(), &runtime.env);
    partition
        .state
        .restore(at(1), &ReplicaStatus::default(), None);
    runtime.partitions.insert(id(), partition);
    let mut count = 0;
    for second in 1..=10 * runtime.env.config.checkpoint_interval_ms / 1_000 {
        let now = at(second * 1_000);
        apply_many_records(&mut runtime, now);
        for work in runtime.step(now, Event::Time) {
            if let Work::Disk(job) = work {
                count += 1;
                runtime.on_event(Event::Disk(job.run::<Coordinator>(&OsFiles, None)));
            }
        }
    }
    assert!((4..=10).contains(&count), "{count}");
    assert_eq!(runtime.shut_down().count(), 1);
}

#[test]
fn removing_a_partition_during_its_checkpoint_is_not_mistaken_for_a_process_stall() {
    let mut runtime = runtime();
    runtime.checkpointer = Checkpointer::Encoding(id());
    let now = at(3_600_000);
    runtime.step(now, Event::Time);
    // A wake-up time in the past would wrongly extend the members' sessions.
    assert!(runtime.next_wake() >= now.monotonic);
}

#[test]
fn a_state_that_is_too_large_to_encode_gets_no_checkpoint() {
    for (name_bytes, checkpoints) in [(1, 1), (1 << 15, 0)] {
        let mut runtime = runtime();
        let mut partition = Partition::new(id(), &runtime.env);
        let record = OffsetsRecord::Offset {
            group_id: "g".repeat(name_bytes),
            topic: "t".to_owned(),
            partition: PartitionIndex(0),
            value: Some(OffsetCommitValue {
                offset: 9,
                leader_epoch: None,
                metadata: String::new(),
                commit_timestamp: WallClockMs(1),
                expire_timestamp: None,
                is_mirrored: false,
                clone_epoch: Default::default(),
                topic_id: None,
            }),
        };
        let state = &mut partition.state;
        state.restore(at(1), &ReplicaStatus::default(), None);
        state.machine.apply(at(1), record);
        runtime.partitions.insert(id(), partition);
        apply_many_records(&mut runtime, at(1));
        assert_eq!(runtime.shut_down().count(), checkpoints);
    }
}
