//! Sequential file reading with bounded memory.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

use crate::failure::{Failure, Outcome};

const BUFFER_BYTES: usize = 256 * 1024;

pub(super) struct Reader {
    file: BufReader<File>,
    pub(super) position: u64,
    /// File size when it was opened. Data appended later is not dumped.
    size: u64,
}

impl Reader {
    pub(super) fn open(path: &Path) -> Outcome<Reader> {
        let (file, size) = open_with_size(path)?;
        Ok(Reader {
            file: BufReader::with_capacity(BUFFER_BYTES, file),
            position: 0,
            size,
        })
    }

    pub(super) fn left(&self) -> u64 {
        self.size.saturating_sub(self.position)
    }

    /// Reads until `buffer` is full or the file ends, and returns the number of bytes read.
    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut read = 0;
        while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
            match self.file.read(rest) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.position += read as u64;
        Ok(read)
    }
}

pub(super) fn open(path: &Path) -> Outcome<File> {
    File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Failure::not_found("no such file"),
        _ => Failure::failed(error.to_string()),
    })
}

/// Opens a regular file, and returns it with its present size in bytes.
pub(super) fn open_with_size(path: &Path) -> Outcome<(File, u64)> {
    let file = open(path)?;
    let metadata = file.metadata().map_err(Failure::from)?;
    if !metadata.is_file() {
        return Err(Failure::failed("not a file").hint("to dump a directory, use DIRECTORY/*"));
    }
    Ok((file, metadata.len()))
}

/// Reads a whole file, or returns `None` if it is larger than `bytes_max`.
pub(super) fn read_small(path: &Path, bytes_max: u64) -> Outcome<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let read = open(path)?
        .take(bytes_max.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::failed(error.to_string()))?;
    Ok((read as u64 <= bytes_max).then_some(bytes))
}
