//! Closes what a node creates to the machine's other users (guarantee `access-control`).

use rustix::{fs::Mode, process::umask};

/// Denies other users all access to the files and directories that this process creates from now on.
///
/// The umask also reaches RocksDB's files, a directory bucket, and the journal in a directory that
/// the operator has created. The group keeps what the previous umask gives it, for backup tools and
/// for Kubernetes' `fsGroup`.
pub fn close_new_files_to_others() {
    // Reading the umask replaces it, so use the strictest one meanwhile.
    let previous = umask(Mode::RWXG | Mode::RWXO);
    umask(previous | Mode::RWXO);
}
