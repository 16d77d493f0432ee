//! Remote logs in a store in memory.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use uuid::Uuid;

use ottla_ledger::Tenant;
use ottla_metadata::{ObjectId, PointId, Position, RemoteLog};
use ottla_records::{BatchBuilder, stamp};
use ottla_types::{LeaderEpoch, Level, Offset, PartitionId, PartitionIndex, TopicId, WallClockMs};

use crate::{
    testing::{Fault, MemoryStore},
    *,
};

fn rig(cache_bytes: usize) -> (MemoryStore, Bucket, Tenant) {
    let store = MemoryStore::new(|task| drop(runtime().spawn(task)));
    (
        store.clone(),
        Bucket::new(Arc::new(store), cache_bytes),
        Tenant::named("t"),
    )
}

fn id() -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(7)).unwrap(),
        partition: PartitionIndex(1),
    }
}

fn at(offset: i64) -> Offset {
    Offset::saturating(offset)
}

/// Returns one record whose timestamp is its offset.
fn batch(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new(offset);
    builder.push(offset, None, Some(b"value"), &[]);
    let mut batch = builder.build();
    stamp(&mut batch, at(offset), LeaderEpoch::ZERO);
    batch.freeze()
}

async fn segment(bucket: &Bucket, offsets: std::ops::Range<i64>) -> Result<Segment, BucketError> {
    let mut writer = DataWriter::default();
    for offset in offsets {
        writer.push(id(), at(offset), batch(offset));
    }
    bucket
        .put_segment(id(), 1, writer, Vec::new(), WallClockMs(5))
        .await
}

async fn log_of(bucket: &Bucket, segments: Vec<Segment>) -> (Manifest, RemoteLog) {
    let mut manifest = Manifest::default();
    bucket
        .splice(id(), &mut manifest, at(0)..at(0), segments)
        .await
        .unwrap();
    let log = bucket.put_manifest(id(), manifest.clone()).await.unwrap();
    (manifest, log)
}

#[tokio::test]
async fn a_manifest_of_100_000_segments_is_searched_and_changed_in_little_memory() {
    let (store, bucket, tenant) = rig(1 << 20);
    let model = segment(&bucket, 0..2).await.unwrap();
    let all = (0..100_000).map(|index| Segment {
        start: at(2 * index),
        end: at(2 * index + 2),
        max_timestamp: index,
        ..model
    });
    let (mut manifest, log) = log_of(&bucket, all.collect()).await;
    assert_eq!((log.segments, log.end), (100_000, at(200_000)));
    assert!(manifest.memory_bytes() < 64 << 10);
    for time in (0..100_000).step_by(2_999) {
        let found = bucket
            .find_segment(id(), &log, at(0), time, &tenant)
            .await
            .unwrap();
        assert_eq!(found.unwrap().start, at(2 * time));
        assert!(bucket.cached_bytes() <= 1 << 19);
    }

    let objects = store.contents.lock().objects.len();
    bucket
        .splice(id(), &mut manifest, at(0)..at(5_001), Vec::new())
        .await
        .unwrap();
    bucket
        .splice(id(), &mut manifest, at(150_001)..at(i64::MAX), Vec::new())
        .await
        .unwrap();
    assert_eq!(
        store.contents.lock().objects.len(),
        objects + 1,
        "one page is rewritten"
    );
    let left = bucket.get_segments(id(), &manifest).await.unwrap();
    assert!(left.windows(2).all(|pair| pair[0].end == pair[1].start));
    assert_eq!(
        (left[0].start, left[left.len() - 1].end),
        (at(5_000), at(150_001))
    );
}

#[tokio::test]
async fn a_sequential_read_takes_many_chunks_per_request() {
    let (_, bucket, tenant) = rig(256 << 20);
    let mut writer = DataWriter::default();
    for offset in 0..17 {
        let mut builder = BatchBuilder::new(0);
        builder.push(0, None, Some(&vec![0; CHUNK_BYTES / 2]), &[]);
        let mut batch = builder.build();
        stamp(&mut batch, at(offset), LeaderEpoch::ZERO);
        writer.push(id(), at(offset), batch.freeze());
    }
    let put = bucket.put_segment(id(), 1, writer, Vec::new(), WallClockMs(5));
    let (_, log) = log_of(&bucket, vec![put.await.unwrap()]).await;
    let requests = || bucket.traffic().requests[Operation::Get as usize].load(Relaxed);
    let before = requests();
    for offset in 0..17 {
        let chunk = bucket.read(id(), &log, at(offset), &tenant).await;
        assert_eq!(chunk.unwrap().end, at(offset + 1));
    }
    assert_eq!(
        requests() - before,
        4,
        "the index, the first chunk and two runs"
    );
}

#[tokio::test]
async fn a_write_that_the_store_drops_is_not_confirmed() {
    let (store, bucket, _) = rig(1 << 20);
    assert_eq!(bucket.honors_conditions().await, Ok(true));
    store.contents.lock().fault = Fault::IgnoresConditions;
    assert_eq!(bucket.honors_conditions().await, Ok(false));
    store.contents.lock().fault = Fault::DropsWrites;
    assert!(matches!(
        segment(&bucket, 0..1).await,
        Err(BucketError::Unavailable { .. })
    ));
}

#[tokio::test]
async fn every_damaged_byte_and_every_gap_gives_an_error_that_names_the_object_or_offset() {
    let (store, bucket, tenant) = rig(1 << 20);
    let segments = vec![
        segment(&bucket, 0..2).await.unwrap(),
        segment(&bucket, 3..4).await.unwrap(),
    ];
    let (_, log) = log_of(&bucket, segments.clone()).await;
    let gap = bucket.read(id(), &log, at(2), &tenant).await.unwrap_err();
    assert!(gap.to_string().starts_with("offset 2 of logs/"), "{gap}");

    let name = names::segment(id(), segments[0].data.id);
    let intact = store.contents.lock().objects[&name].clone();
    for position in 0..intact.len() {
        let mut damaged = intact.to_vec();
        damaged[position] ^= 4;
        store
            .contents
            .lock()
            .objects
            .insert(name.clone(), damaged.into());
        let fresh = Bucket::new(Arc::new(store.clone()), 1 << 20);
        let error = fresh.read(id(), &log, at(1), &tenant).await.unwrap_err();
        assert!(error.to_string().starts_with(&name), "{position}: {error}");
    }
    assert!(bucket.read(id(), &log, at(1), &tenant).await.is_err());
    store.contents.lock().objects.insert(name, intact);
    let read = bucket.read(id(), &log, at(1), &tenant).await.unwrap();
    assert_eq!(
        read.batches,
        [batch(0), batch(1)].concat(),
        "an error is not cached"
    );
}

#[tokio::test]
async fn the_first_of_two_ownership_records_for_an_owner_epoch_wins() {
    let (_, bucket, _) = rig(1 << 20);
    let owner = |owner_epoch, id| Owner {
        owner_epoch,
        cluster_id: "c".to_owned(),
        formation_id: Uuid::from_u128(id),
        claim_id: Uuid::from_u128(id),
    };
    assert_eq!(bucket.claim(&owner(0, 1)).await, Ok(Some(owner(0, 1))));
    assert_eq!(bucket.claim(&owner(0, 2)).await, Ok(Some(owner(0, 1))));
    assert_eq!(bucket.claim(&owner(1, 2)).await, Ok(Some(owner(1, 2))));
}

#[test]
fn version_numbers_increase_whatever_the_clock_says() {
    let far = names::next_number(0, 0, WallClockMs(i64::MAX));
    assert_eq!(names::next_number(far, 0, WallClockMs(-1)), far + 1);
    assert!(names::next_number(0, 1, WallClockMs(0)) > far + 1);
}

#[test]
fn golden_names() {
    let object = ObjectId {
        version: 3,
        unique: Uuid::from_u128(4),
    };
    let point = PointId {
        number: 5,
        time: WallClockMs(6),
        is_complete: false,
    };
    let of_log = [names::segment, names::manifest, names::page].map(|name| name(id(), object));
    assert!(
        of_log
            .iter()
            .all(|name| names::parse_object(name) == Some(object))
    );
    assert_eq!(names::parse_point(&names::point(point)), Some(point));
    let position = Position {
        activation: Uuid::from_u128(7),
        changed_index: 8,
        index: 8,
    };
    let heartbeat = names::heartbeat(object, position);
    assert_eq!(names::parse_heartbeat(&heartbeat), Some((object, position)));
    let others = [names::tail(object), names::owner(2), names::point(point)];
    let all = [&of_log[..], &others, &[heartbeat]].concat().join("\n");
    ottla_golden::check_bytes(Level::V2, "bucket-names", all.as_bytes());
}
