//! Makes one log directory fail, fill up or hang.
//!
//! `ottla chaos` writes the name of a fault into the file `fault` beside the node's log directories.
//! The first directory to write or sync renames it to `DIRECTORY.fault`, and has the fault for as long
//! as that file exists. So a fault hits exactly one directory, and one that is in use.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::io::Errno;

const IO_ERROR: &str = "io-error";
const FULL: &str = "full-disk";
const SLOW: &str = "slow-disk";
const POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(super) struct Faults {
    requested: PathBuf,
    claimed: PathBuf,
}

impl Faults {
    pub(super) fn new(log_dir: &Path) -> Faults {
        Faults {
            requested: log_dir.with_file_name("fault"),
            claimed: log_dir.with_extension("fault"),
        }
    }

    /// A full disk still accepts a write for which `grows` is false.
    pub(super) fn before_write(&self, grows: &dyn Fn() -> io::Result<bool>) -> io::Result<()> {
        match self.claim().as_str() {
            IO_ERROR => Err(Errno::IO.into()),
            FULL if grows()? => Err(Errno::NOSPC.into()),
            _ => Ok(()),
        }
    }

    pub(super) fn before_sync(&self) -> io::Result<()> {
        loop {
            match self.claim().as_str() {
                IO_ERROR => return Err(Errno::IO.into()),
                SLOW => std::thread::sleep(POLL),
                _ => return Ok(()),
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.current() == FULL
    }

    fn claim(&self) -> String {
        // Fails unless a fault is waiting for its directory.
        let _ = fs::rename(&self.requested, &self.claimed);
        self.current()
    }

    fn current(&self) -> String {
        fs::read_to_string(&self.claimed).unwrap_or_default()
    }
}
