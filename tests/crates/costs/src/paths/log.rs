//! Into a partition's log, and out of it.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use tempfile::TempDir;
use uuid::Uuid;

use ottla_records::stamp;
use ottla_storage::{Log, LogConfig, LogDir, OsFiles};
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

use super::{
    Once,
    produce::{NOW, ONE, batch},
};

/// A log on disk, for as long as it is there.
struct Rig {
    log: Log,
    _log_dir: LogDir,
    _directory: TempDir,
}

impl Rig {
    fn new() -> Result<Rig> {
        let directory = tempfile::tempdir()?;
        let (log_dir, _) = LogDir::open(directory.path(), BrokerId(1), Arc::new(OsFiles))?;
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(7)).context("an id")?,
            partition: PartitionIndex(0),
        };
        let (log, _) = log_dir.open_log("orders", id, LogConfig::default(), NOW)?;
        Ok(Rig {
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

pub(super) fn append_as_leader() -> Result<Once> {
    let mut rig = Rig::new()?;
    let batch = batch(ONE);
    Ok(Box::new(move || rig.append(batch.clone())))
}

pub(super) fn append_as_follower() -> Result<Once> {
    let mut rig = Rig::new()?;
    let batch = batch(ONE);
    Ok(Box::new(move || rig.follow(batch.clone())))
}

pub(super) fn locate() -> Result<Once> {
    let mut rig = Rig::new()?;
    for _ in 0..1_000 {
        rig.append(batch(100))?;
    }
    let (reader, end) = (rig.log.reader(), rig.log.log_end_offset());
    let mut next = Offset::ZERO;
    Ok(Box::new(move || {
        let _kept = &rig;
        let slice = reader.locate(next, end, 64 << 10, true)?;
        ensure!(!slice.is_empty());
        next = slice.next_offset;
        if next >= end {
            next = Offset::ZERO;
        }
        Ok(())
    }))
}
