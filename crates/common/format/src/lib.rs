//! The common header of every file that Ottla writes in a format of its own
//! (docs/internals/metadata.md#feature-levels).
//!
//! ```text
//! "OTLA", kind [u8; 4], level i16, CRC-32C of the body u32, CRC-32C of these 14 bytes u32, body
//! ```
//!
//! # Invariants
//! * The header is the same at every level and has its own checksum, so any binary can tell a newer
//!   file from a corrupt one, without reading the body.
//! * A released [`Format`] never changes. A new layout is a new constant with the same kind and a
//!   higher level, and is written only to a directory that has reached that level.

use ottla_types::Level;

pub const HEADER_BYTES: usize = 18;
const MAGIC: &[u8; 4] = b"OTLA";

/// The name of a header-only file that records the highest feature level that any file in its
/// directory may have. A directory without it has not recorded a level yet, or is at level 1.
pub const LEVEL_FILE: &str = "ottla-level";

/// The highest feature level of any [`Format`]. This binary cannot read a file of a higher level,
/// even if it advertises one with `ottla.unstable.levels.enable`.
pub const FORMAT_LEVEL_MAX: Level = Level::V5;

pub const BOOT: Format = Format::new(b"BOOT", Level::V1);
pub const BUCKET_INDEX: Format = Format::new(b"BIDX", Level::V2);
pub const BUCKET_MANIFEST: Format = Format::new(b"BMAN", Level::V2);
pub const BUCKET_OWNER: Format = Format::new(b"BOWN", Level::V2);
pub const BUCKET_PAGE: Format = Format::new(b"BPAG", Level::V2);
pub const BUCKET_POINT: Format = Format::new(b"BPNT", Level::V2);
pub const CHECKPOINT: Format = Format::new(b"CHKP", Level::V4);
pub const CLEANER_MARKS: Format = Format::new(b"CLNM", Level::V1);
pub const GROUP_CHECKPOINT: Format = Format::new(b"GRPC", Level::V1);
pub const JOURNAL_BLOCK: Format = Format::new(b"JRNL", Level::V1);
pub const JOURNAL_BLOCK_V2: Format = Format::new(b"JRN2", Level::V2);
pub const JOURNAL_BLOCK_V4: Format = Format::new(b"JRN4", Level::V4);
pub const KEPT_JOURNAL_ENTRIES: Format = Format::new(b"JRNK", Level::V4);
pub const LAYOUT: Format = Format::new(b"LAYT", Level::V2);
pub const MEMBERS: Format = Format::new(b"MBRS", Level::V1);
pub const PAGE_LOGS: Format = Format::new(b"PAGE", Level::V1);
pub const PRODUCERS: Format = Format::new(b"PROD", Level::V1);
pub const READDED: Format = Format::new(b"READ", Level::V1);
pub const RECENT_HIGH_WATERMARKS_V4: Format = Format::new(b"HWM4", Level::V4);
pub const RECOVERY_FLOOR: Format = Format::new(b"FLOR", Level::V1);
pub const REGISTRATION: Format = Format::new(b"REGN", Level::V1);
pub const SEEN_HISTORY: Format = Format::new(b"HIST", Level::V5);
pub const SEGMENT_LIST: Format = Format::new(b"SEGS", Level::V4);
pub const SEGMENT_LIST_V5: Format = Format::new(b"SEGS", Level::V5);
pub const STORE_SEQUENCE: Format = Format::new(b"SEQN", Level::V1);
pub const STRAY: Format = Format::new(b"STRY", Level::V1);
pub const TRANSACTION_CHECKPOINT: Format = Format::new(b"TXNC", Level::V1);
pub const WRITTEN_LOGS: Format = Format::new(b"WRTN", Level::V1);

/// A file format: the kind of file, and the feature level that introduced this version of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    kind: [u8; 4],
    pub level: Level,
}

/// Why a file cannot be opened in the expected format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A newer release wrote the file. It is not corrupt, so it must not be deleted or rebuilt.
    #[error("the file was written at ottla.version {0}, by a newer version of Ottla")]
    Newer(Level),
    #[error("the file is corrupt: its header or checksum does not match")]
    Corrupt,
}

impl Format {
    const fn new(kind: &[u8; 4], level: Level) -> Format {
        assert!(level.0 <= FORMAT_LEVEL_MAX.0, "raise FORMAT_LEVEL_MAX");
        Format { kind: *kind, level }
    }

    /// Returns the contents of a file in this format: the header, followed by `body`.
    #[must_use]
    pub fn seal(self, body: &[u8]) -> Vec<u8> {
        [&self.header(body), body].concat()
    }

    /// Writes the header into the first [`HEADER_BYTES`] of `file`. The rest of `file` is the body.
    pub fn seal_in_place(self, file: &mut [u8]) {
        let (header, body) = file.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&self.header(body));
    }

    /// Returns the body of a file in this format.
    ///
    /// # Errors
    /// Fails if the file has a newer format, is of another kind, or is corrupt.
    pub fn open(self, file: &[u8]) -> Result<&[u8], FormatError> {
        match (level_of(file), file.split_first_chunk()) {
            (Some(level), _) if level > self.level => Err(FormatError::Newer(level)),
            (_, Some((header, body))) if *header == self.header(body) => Ok(body),
            _ => Err(FormatError::Corrupt),
        }
    }

    /// Like [`Format::open`], for a body of text.
    ///
    /// # Errors
    /// The file is newer than this format or is corrupt. A body that is not UTF-8 counts as
    /// corrupt.
    pub fn open_text(self, file: &[u8]) -> Result<&str, FormatError> {
        std::str::from_utf8(self.open(file)?).map_err(|_| FormatError::Corrupt)
    }

    fn header(self, body: &[u8]) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(MAGIC);
        header[4..8].copy_from_slice(&self.kind);
        header[8..10].copy_from_slice(&self.level.0.to_be_bytes());
        header[10..14].copy_from_slice(&crc32c::crc32c(body).to_be_bytes());
        let crc = crc32c::crc32c(&header[..14]);
        header[14..].copy_from_slice(&crc.to_be_bytes());
        header
    }
}

/// Returns the level of a file of any kind that starts with an intact header.
pub fn level_of(file: &[u8]) -> Option<Level> {
    let header: &[u8; HEADER_BYTES] = file.first_chunk()?;
    let (fields, crc) = header.split_at(14);
    (fields.starts_with(MAGIC) && crc == crc32c::crc32c(fields).to_be_bytes())
        .then(|| Level(i16::from_be_bytes([header[8], header[9]])))
}

pub fn level_file(level: Level) -> Vec<u8> {
    let kind = *b"LEVL";
    Format { kind, level }.seal(&[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_reported_as_corrupt_and_never_as_a_newer_format() {
        let file = BOOT.seal(b"body");
        assert_eq!(BOOT.open_text(&file), Ok("body"));
        assert_eq!(STRAY.open(&file), Err(FormatError::Corrupt));
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(BOOT.open(&damaged), Err(FormatError::Corrupt), "{bit}");
            assert_eq!(BOOT.open(&file[..bit / 8]), Err(FormatError::Corrupt));
        }
    }

    #[test]
    fn a_newer_file_is_recognized_by_its_header_alone() {
        let file = Format {
            level: Level(7),
            ..BOOT
        }
        .seal(b"another layout");
        assert_eq!(BOOT.open(&file), Err(FormatError::Newer(Level(7))));
        assert_eq!(level_of(&file[..HEADER_BYTES]), Some(Level(7)));
    }

    #[test]
    fn golden_level_file() {
        ottla_golden::check_bytes(Level::V1, LEVEL_FILE, &level_file(Level::V2));
    }
}
