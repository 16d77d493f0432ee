//! Makes one log directory fail, fill up, slow down or hang.
//!
//! `ottla chaos` writes `NAME MILLISECONDS` into the file `fault` beside the node's log
//! directories. The first directory to write or sync renames that file to `DIRECTORY.fault`, and
//! has the fault for as long as the file exists. So a fault hits exactly one directory, which is in
//! use.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::io::Errno;

const POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    IoError,
    Full,
    /// Each sync takes this much longer.
    Slow(Duration),
    Hung,
}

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

    /// Injects the current fault before a write. A full disk still accepts a write for which
    /// `grows` is false.
    pub(super) fn before_write(&self, grows: &dyn Fn() -> io::Result<bool>) -> io::Result<()> {
        match self.claim() {
            Some(Fault::IoError) => Err(Errno::IO.into()),
            Some(Fault::Full) if grows()? => Err(Errno::NOSPC.into()),
            Some(Fault::Hung) => {
                self.wait(Fault::Hung, Duration::MAX);
                Ok(())
            }
            Some(Fault::Full | Fault::Slow(_)) | None => Ok(()),
        }
    }

    pub(super) fn before_sync(&self) -> io::Result<()> {
        match self.claim() {
            Some(Fault::IoError) => return Err(Errno::IO.into()),
            Some(fault @ Fault::Slow(delay)) => self.wait(fault, delay),
            Some(Fault::Hung) => self.wait(Fault::Hung, Duration::MAX),
            Some(Fault::Full) | None => {}
        }
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.current() == Some(Fault::Full)
    }

    /// Blocks for `left`, or until `fault` ends.
    fn wait(&self, fault: Fault, mut left: Duration) {
        while !left.is_zero() && self.current() == Some(fault) {
            std::thread::sleep(left.min(POLL));
            left = left.saturating_sub(POLL);
        }
    }

    fn claim(&self) -> Option<Fault> {
        // Take over a newly requested fault. The rename fails if there is none.
        let _ = fs::rename(&self.requested, &self.claimed);
        self.current()
    }

    fn current(&self) -> Option<Fault> {
        let text = fs::read_to_string(&self.claimed).ok()?;
        match text.split_once(' ').unwrap_or((&text, "")) {
            ("io-error", _) => Some(Fault::IoError),
            ("full-disk", _) => Some(Fault::Full),
            ("slow-disk", millis) => Some(Fault::Slow(Duration::from_millis(millis.parse().ok()?))),
            ("hung-disk", _) => Some(Fault::Hung),
            _ => None,
        }
    }
}
