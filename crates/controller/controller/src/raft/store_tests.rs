//! Runs openraft's storage test suite, and tests the crash guarantees that it does not cover.

use std::sync::{Arc, OnceLock};

use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder, StorageError};
use tempfile::TempDir;
use uuid::Uuid;

use ottla_metadata::Command;
use ottla_types::{BrokerId, Level, Levels};
use std::collections::BTreeMap;

use super::disk::Disk;
use super::log_store::LogStore;
use super::salvage::Salvage;
use super::state_machine::StateMachine;
use super::store::{Store, StoreError};
use super::types::{Entry, LogId, Proposal, ReplicaKey, TypeConfig, Vote, log_id};
use crate::cluster::Cluster;

const NODE: BrokerId = BrokerId(0);

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let opened = open(&directory).await.unwrap();
        Ok((directory, opened.log, opened.machine))
    }
}

struct Opened {
    disk: Disk,
    log: LogStore,
    machine: StateMachine,
    cluster: Arc<Cluster>,
}

async fn open(directory: &TempDir) -> Result<Opened, StoreError> {
    let disk = Disk::open(&directory.path().join("store"), NODE).await?;
    let cluster = Arc::new(Cluster::new(Arc::new(OnceLock::new()), Levels::STABLE));
    let machine = StateMachine::open(disk.clone(), cluster.clone()).await?;
    Ok(Opened {
        log: LogStore::new(disk.clone()),
        disk,
        machine,
        cluster,
    })
}

fn id(index: u64) -> LogId {
    log_id(1, index)
}

fn entry(index: u64) -> Entry {
    let command = Command::Bootstrap {
        cluster_id: format!("cluster-{index}"),
        features: BTreeMap::from([("metadata.version".to_owned(), 27)]),
        formation_id: Uuid::nil(),
    };
    Entry {
        log_id: id(index),
        payload: EntryPayload::Normal(Proposal::Apply {
            command,
            live: [].into(),
        }),
    }
}

impl Opened {
    async fn apply(&mut self, entries: impl IntoIterator<Item = Entry>) -> std::io::Result<()> {
        let entries: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
        RaftStateMachine::apply(&mut self.machine, futures::stream::iter(entries)).await
    }
}

#[tokio::test]
async fn a_gap_in_the_log_is_a_read_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(&directory).await.unwrap();
    opened
        .log
        .blocking_append([1, 2, 4].map(entry))
        .await
        .unwrap();
    assert_eq!(opened.log.try_get_log_entries(0..3).await.unwrap().len(), 2);
    assert!(opened.log.try_get_log_entries(1..5).await.is_err());
    opened.disk.close().await;
}

#[tokio::test]
async fn the_stores_pass_openrafts_suite() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test]
async fn acknowledged_writes_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let vote = Vote::new_committed(3, ReplicaKey::from(1));
    let identity = {
        let mut opened = open(&directory).await.unwrap();
        opened.log.save_vote(&vote).await.unwrap();
        opened
            .log
            .blocking_append((1..=4).map(entry))
            .await
            .unwrap();
        opened.log.truncate_after(Some(id(3))).await.unwrap();
        opened.log.save_committed(Some(id(2))).await.unwrap();
        opened.disk.close().await;
        opened.disk.identity()
    };
    let mut opened = open(&directory).await.unwrap();
    assert_eq!(opened.disk.identity(), identity);
    assert_eq!(opened.log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(opened.log.read_committed().await.unwrap(), Some(id(2)));
    let state = opened.log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (None, Some(id(3)))
    );
    assert!(!opened.disk.run(|store| store.is_blank()).await.unwrap());
    opened.disk.close().await;
    let other = Disk::open(&directory.path().join("store"), BrokerId(9)).await;
    assert!(matches!(other, Err(StoreError::OtherNode { .. })));
}

#[tokio::test]
async fn a_snapshot_plus_later_entries_give_the_same_state_as_the_whole_log() {
    let directory = tempfile::tempdir().unwrap();
    let hash = {
        let mut opened = open(&directory).await.unwrap();
        opened
            .log
            .blocking_append((1..=3).map(entry))
            .await
            .unwrap();
        opened.apply((1..=2).map(entry)).await.unwrap();
        opened
            .machine
            .get_snapshot_builder()
            .await
            .build_snapshot()
            .await
            .unwrap();
        opened.log.purge(id(2)).await.unwrap();
        opened.apply([entry(3)]).await.unwrap();
        opened.disk.close().await;
        opened.cluster.state().0.state_hash()
    };
    let mut opened = open(&directory).await.unwrap();
    assert_eq!(opened.machine.applied_state().await.unwrap().0, Some(id(2)));
    let tail = opened.log.try_get_log_entries(3..).await.unwrap();
    opened.apply(tail).await.unwrap();
    assert_eq!(opened.cluster.state().0.state_hash(), hash);
    assert_eq!(opened.cluster.index(), 3);
    opened.disk.close().await;
}

/// A local snapshot completes while another is being received from the leader (guarantee
/// `consistent-metadata`).
#[tokio::test]
async fn completing_a_snapshot_keeps_the_chunks_of_another_that_is_being_written() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(&directory).await.unwrap();
    opened.apply((1..=2).map(entry)).await.unwrap();
    let begin = |store: &mut Store| {
        let number = store.next_snapshot_number();
        store.put_snapshot_chunk(number, 0, b"half")?;
        Ok(number)
    };
    let half_written = opened.disk.run(begin).await.unwrap();
    let mut builder = opened.machine.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    let read = move |store: &mut Store| store.snapshot_chunk(half_written, 0);
    assert_eq!(opened.disk.run(read).await.unwrap(), b"half");
    opened.disk.close().await;

    // A restart deletes the unfinished snapshot.
    let mut opened = open(&directory).await.unwrap();
    assert!(opened.disk.run(read).await.is_err());
    assert_eq!(opened.machine.applied_state().await.unwrap().0, Some(id(2)));
    opened.disk.close().await;
}

/// The store does not rely on openraft installing a received snapshot before it purges the log.
#[tokio::test]
async fn a_crash_between_purge_and_installation_leaves_the_old_log() {
    let source = tempfile::tempdir().unwrap();
    let mut leader = open(&source).await.unwrap();
    leader.apply((1..=9).map(entry)).await.unwrap();
    let snapshot = leader
        .machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    leader.disk.close().await;

    let directory = tempfile::tempdir().unwrap();
    let mut follower = open(&directory).await.unwrap();
    follower
        .log
        .blocking_append((1..=2).map(entry))
        .await
        .unwrap();
    follower.log.purge(id(9)).await.unwrap();
    let state = follower.log.get_log_state().await.unwrap();
    assert_eq!(
        state.last_purged_log_id,
        Some(id(9)),
        "as openraft was told"
    );
    follower.disk.close().await; // Simulates a crash.

    let mut follower = open(&directory).await.unwrap();
    let state = follower.log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (None, Some(id(2)))
    );
    follower.log.purge(id(9)).await.unwrap();
    follower
        .machine
        .install_snapshot(&snapshot.meta, snapshot.snapshot)
        .await
        .unwrap();
    follower.disk.close().await;

    let mut follower = open(&directory).await.unwrap();
    let state = follower.log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (Some(id(9)), Some(id(9)))
    );
    assert_eq!(
        follower.machine.applied_state().await.unwrap().0,
        Some(id(9))
    );
    assert!(
        follower
            .log
            .try_get_log_entries(0..)
            .await
            .unwrap()
            .is_empty()
    );
    follower.disk.close().await;
}

#[tokio::test]
async fn an_unsupported_level_stops_the_state_machine_and_is_stored() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(&directory).await.unwrap();
    let command = Command::Bootstrap {
        cluster_id: "c".to_owned(),
        features: BTreeMap::from([("ottla.version".to_owned(), 31)]),
        formation_id: Uuid::nil(),
    };
    let entry = Entry {
        log_id: id(1),
        payload: EntryPayload::Normal(Proposal::Apply {
            command,
            live: [].into(),
        }),
    };
    let error = opened.apply([entry]).await.unwrap_err();
    assert!(error.to_string().contains("ottla.version 31"), "{error}");
    let file = std::fs::read(directory.path().join("store/ottla-level")).unwrap();
    assert_eq!(ottla_format::level_of(&file), Some(Level(31)));
    opened.disk.close().await;
}

#[tokio::test]
async fn the_level_of_a_store_without_a_level_file_is_read_from_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let check_after = async |entry| {
        let mut opened = open(&directory).await.unwrap();
        opened.log.blocking_append([entry]).await.unwrap();
        opened.disk.close().await;
        assert!(!path.join(ottla_format::LEVEL_FILE).exists());
        Salvage::read(&path, Levels::STABLE).unwrap();
        crate::OldStore::read(&path, Levels::STABLE).map(|old| old.image().level())
    };
    let blank = Entry {
        log_id: id(0),
        payload: EntryPayload::Blank,
    };
    assert_eq!(check_after(blank).await, None, "no cluster has formed");

    assert_eq!(check_after(entry(1)).await, Some(Level::V1));

    let command = Command::UpdateFeatures {
        levels: [(Level::FEATURE.to_owned(), Level::V4.0)].into(),
        validate_only: false,
    };
    let finalization = Entry {
        log_id: id(2),
        payload: EntryPayload::Normal(Proposal::Apply {
            command,
            live: [].into(),
        }),
    };
    assert_eq!(check_after(finalization).await, None);
}

#[tokio::test]
async fn reads_for_an_append_call_are_bounded_in_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(&directory).await.unwrap();
    let big = |index| {
        let command = Command::Bootstrap {
            cluster_id: "c".repeat(700 << 10),
            features: BTreeMap::new(),
            formation_id: Uuid::nil(),
        };
        Entry {
            log_id: id(index),
            payload: EntryPayload::Normal(Proposal::Apply {
                command,
                live: [].into(),
            }),
        }
    };
    opened.log.blocking_append((1..=4).map(big)).await.unwrap();
    assert_eq!(
        opened
            .log
            .limited_get_log_entries(1, 5)
            .await
            .unwrap()
            .len(),
        1
    );
    assert_eq!(opened.log.try_get_log_entries(1..5).await.unwrap().len(), 4);
    opened.disk.close().await;
}

#[test]
fn a_store_that_lost_any_file_is_complete_or_rejected_unchanged() {
    let files = |path: &std::path::Path| -> BTreeMap<_, _> {
        let paths = path.read_dir().unwrap().map(|file| file.unwrap().path());
        paths
            .map(|path| (path.clone(), std::fs::read(path).unwrap()))
            .collect()
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let vote = |term| Vote::new(term, 0.into());
    Store::open(&path, NODE)
        .unwrap()
        .save_vote(&vote(1))
        .unwrap();
    drop(Store::open(&path, NODE).unwrap());
    Store::open(&path, NODE)
        .unwrap()
        .save_vote(&vote(2))
        .unwrap();
    let intact = files(&path);
    let mut rejected = 0;
    for (file, content) in &intact {
        for damaged in [None, Some(&content[..content.len() * 9 / 10])] {
            std::fs::remove_dir_all(&path).unwrap();
            std::fs::create_dir(&path).unwrap();
            for (other, content) in &intact {
                if let Some(content) = if other == file {
                    damaged
                } else {
                    Some(&content[..])
                } {
                    std::fs::write(other, content).unwrap();
                }
            }
            let before = files(&path);
            match Store::open(&path, NODE) {
                Ok(store) => assert_eq!(store.vote().unwrap(), Some(vote(2)), "{file:?}"),
                Err(error) => {
                    assert!(
                        matches!(error, StoreError::LostWrites(_)),
                        "{file:?}: {error}"
                    );
                    assert!(files(&path) == before, "{file:?}");
                    rejected += 1;
                }
            }
        }
    }
    assert!((6..2 * intact.len()).contains(&rejected));
}
