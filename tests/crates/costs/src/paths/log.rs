//! The log append and lookup paths.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use tempfile::TempDir;
use uuid::Uuid;

use ottla_records::stamp;
use ottla_storage::{Log, LogConfig, LogDir, OsFiles};
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

use super::{
    Iteration,
    produce::{NOW, ONE, batch},
};

/// A log in a temporary directory that is deleted on drop.
struct TempLog {
    log: Log,
    _log_dir: LogDir,
    _directory: TempDir,
}

impl TempLog {
    fn new() -> Result<TempLog> {
        let directory = tempfile::tempdir()?;
        let (log_dir, _) = LogDir::open(directory.path(), BrokerId(1), Arc::new(OsFiles))?;
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(7)).context("an id")?,
            partition: PartitionIndex(0),
        };
        let (log, _) = log_dir.open_log("orders", id, LogConfig::default(), NOW)?;
        Ok(TempLog {
            log,
            _log_dir: log_dir,
            _directory: directory,
        })
    }

    fn append(&mut self, batch: BytesMut) -> Result<()> {
        self.log.append_as_leader(batch, LeaderEpoch::ZERO, NOW)?;
        Ok(())
    }

    fn follow(&mut self, mut batch: BytesMut) -> Result<()> {
        stamp(&mut batch, self.log.log_end_offset(), LeaderEpoch::ZERO);
        self.log.append_as_follower(&[batch.freeze()], NOW)?;
        Ok(())
    }
}

pub(super) fn append_as_leader() -> Result<Iteration> {
    let mut fixture = TempLog::new()?;
    let batch = batch(ONE);
    Ok(Box::new(move || fixture.append(batch.clone())))
}

pub(super) fn append_as_follower() -> Result<Iteration> {
    let mut fixture = TempLog::new()?;
    let batch = batch(ONE);
    Ok(Box::new(move || fixture.follow(batch.clone())))
}

pub(super) fn locate() -> Result<Iteration> {
    let mut fixture = TempLog::new()?;
    for _ in 0..1_000 {
        fixture.append(batch(100))?;
    }
    let reader = fixture.log.reader();
    let end = fixture.log.log_end_offset();
    let mut next = Offset::ZERO;
    Ok(Box::new(move || {
        let _kept = &fixture;
        let slice = reader.locate(next, end, 64 << 10, true)?;
        ensure!(!slice.is_empty());
        next = slice.next_offset;
        if next >= end {
            next = Offset::ZERO;
        }
        Ok(())
    }))
}
