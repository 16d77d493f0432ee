//! The ways in which a file of the simulated disk can be damaged.

use std::ops::Range;
use std::path::Path;

use bytes::Buf;

use super::MemFiles;
use crate::files::PAGE_BYTES;

/// The size of the sector that [`FileDamage::Zero`] erases.
const SECTOR_BYTES: usize = 512;

/// What happens to a file. Positions are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileDamage {
    /// Flips the bits of `mask` in one byte.
    Flip {
        at: usize,
        mask: u8,
    },
    /// Zeroes the sector that has this byte.
    Zero {
        at: usize,
    },
    /// Removes this byte and all later ones.
    Shorten {
        at: usize,
    },
    Remove,
}

impl FileDamage {
    /// Returns each kind of damage, at this position.
    pub fn all_at(at: usize, mask: u8) -> [FileDamage; 4] {
        [
            FileDamage::Flip { at, mask },
            FileDamage::Zero { at },
            FileDamage::Shorten { at },
            FileDamage::Remove,
        ]
    }

    /// Applies the damage to a file's contents. Returns the bytes that it has changed in place, if any.
    pub fn apply(self, bytes: &mut Vec<u8>) -> Option<Range<usize>> {
        match self {
            FileDamage::Flip { at, mask } => {
                *bytes.get_mut(at)? ^= mask;
                return Some(at..at + 1);
            }
            FileDamage::Zero { at } => {
                let start = at / SECTOR_BYTES * SECTOR_BYTES;
                let sector = start..bytes.len().min(start + SECTOR_BYTES);
                bytes.get_mut(sector.clone())?.fill(0);
                return Some(sector);
            }
            FileDamage::Shorten { at } => bytes.truncate(at),
            FileDamage::Remove => bytes.clear(),
        }
        None
    }
}

impl MemFiles {
    /// Durably damages a file outside the storage layer.
    pub fn damage(&self, path: &Path, damage: FileDamage) {
        match damage {
            FileDamage::Remove => self.lose(path),
            damage => self.corrupt(path, |bytes| _ = damage.apply(bytes)),
        }
    }
}

/// Returns the bytes of `file` that hold the last writes of the journal in `log_dir`: the blocks of
/// which no later block says that they were durable.
pub fn last_journal_writes(files: &MemFiles, log_dir: &Path, file: &Path) -> Range<usize> {
    let mut paths = files.paths(log_dir);
    paths.retain(|path| path.extension().is_some_and(|suffix| suffix == "wal"));
    let blocks = paths.iter().flat_map(|path| journal_blocks(files, path));
    let durable_below = blocks.map(|block| block.durable_below).max().unwrap_or(0);
    let mut last = journal_blocks(files, file);
    last.retain(|block| block.number >= durable_below);
    let ends = last.first().zip(last.last());
    ends.map_or(0..0, |(first, last)| first.bytes.start..last.bytes.end)
}

/// Where a journal block is in its file, and what its header says.
#[derive(Clone, Debug)]
pub struct JournalBlock {
    /// Without the padding.
    pub bytes: Range<usize>,
    pub number: u64,
    pub durable_below: u64,
}

/// Lists the blocks in a journal file, without checking them.
pub fn journal_blocks(files: &MemFiles, path: &Path) -> Vec<JournalBlock> {
    let content = files.content(path).unwrap_or_default();
    let block = |(page, bytes): (usize, &[u8])| {
        let mut header = bytes.strip_prefix(b"OTLAJRN4")?.get(18..)?;
        let start = page * PAGE_BYTES;
        Some(JournalBlock {
            bytes: start..start + 30 + header.try_get_u32().ok()? as usize,
            number: header.try_get_u64().ok()?,
            durable_below: header.try_get_u64().ok()?,
        })
    };
    let pages = content.chunks(PAGE_BYTES).enumerate();
    pages.filter_map(block).collect()
}
