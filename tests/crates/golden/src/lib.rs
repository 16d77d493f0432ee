//! Golden files for everything that outlives a process or crosses between nodes
//! (docs/internals/metadata.md#feature-levels).
//!
//! `level-N/` holds what level N of `ottla.version` added. Tests named `golden_*` compare with it,
//! and write it when `OTTLA_WRITE_GOLDEN=1` is set.
//!
//! # Invariant
//! Nothing here writes to the directory of a released level.

#[cfg(test)]
mod schema;

use std::{env, fmt::Write as _, fs, path::PathBuf};

use ottla_types::Level;

/// The first Ottla release with each feature level, from level 1. A level's formats are frozen once
/// the workspace has that version.
const RELEASES: [[u32; 3]; 4] = [[0, 2, 0], [0, 3, 0], [0, 4, 0], [0, 5, 0]];

const UPDATE: &str = "OTTLA_WRITE_GOLDEN=1 cargo test --workspace --lib golden_";
const GUIDE: &str = "See \"Changing a format\" in docs/CONTRIBUTING.md.";

/// Compares an encoded sample with its golden file.
///
/// # Panics
/// If they differ.
pub fn check_bytes(level: Level, name: &str, bytes: &[u8]) {
    let mut text = String::new();
    for row in bytes.chunks(32) {
        let hex: String = row.iter().map(|byte| format!("{byte:02x}")).collect();
        let shown = |&byte: &u8| char::from(if byte.is_ascii_graphic() { byte } else { b'.' });
        let _ = writeln!(
            text,
            "{hex:64} {}",
            String::from_iter(row.iter().map(shown))
        );
    }
    check_text(level, name, &text);
}

/// Returns the sample that [`check_bytes`] has stored, for a format that is now only read.
///
/// # Panics
/// If the file is missing or malformed.
pub fn read_bytes(level: Level, name: &str) -> Vec<u8> {
    let text = String::from_utf8(read(level, &format!("{name}.txt"))).expect("a text file");
    let hex = String::from_iter(text.lines().filter_map(|row| row.split(' ').next()));
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two hex digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Compares text with its golden file.
///
/// # Panics
/// If they differ.
pub fn check_text(level: Level, name: &str, text: &str) {
    let name = format!("{name}.txt");
    let golden = load(level, &name, || text.into());
    let golden = String::from_utf8_lossy(&golden);
    if golden != text {
        let same = |(was, is): &(&str, &str)| was == is;
        let at = golden.lines().zip(text.lines()).take_while(same).count();
        let [was, is] = [&golden, text].map(|text| text.lines().nth(at).unwrap_or("(the end)"));
        let advice = advice(level);
        panic!(
            "level-{level}/{name}, line {}:\n  was {was}\n  is  {is}\n{advice}",
            at + 1
        );
    }
}

/// Returns the contents of a golden file. `generate` runs only when the file is written.
///
/// # Panics
/// If the file is missing.
pub fn load(level: Level, name: &str, generate: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let path = directory(level).join(name);
    if level >= unreleased() && env::var_os("OTTLA_WRITE_GOLDEN").is_some() {
        fs::create_dir_all(directory(level)).expect("create the golden directory");
        fs::write(&path, generate()).expect("write the golden file");
    }
    read(level, name)
}

/// Returns the contents of a golden file that another test writes.
///
/// # Panics
/// If the file is missing.
pub fn read(level: Level, name: &str) -> Vec<u8> {
    let path = directory(level).join(name);
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}\n{}", path.display(), advice(level)))
}

fn advice(level: Level) -> String {
    let next = unreleased();
    if level >= next {
        return format!(
            "Level {level} is not released. If this is intended, run\n  {UPDATE}\n{GUIDE}"
        );
    }
    format!(
        "Level {level} is released, and nodes of that release must be able to run beside this build \
         and after it. Keep the old behaviour, and use the new one only once `Level::V{next}` is \
         finalized. {GUIDE}"
    )
}

/// Returns the lowest level that may still change.
fn unreleased() -> Level {
    let numbers = env!("CARGO_PKG_VERSION").split(['.', '-']).take(3);
    let version: Vec<u32> = numbers
        .map(|number| number.parse().expect("a number"))
        .collect();
    let released = (1..)
        .zip(RELEASES)
        .filter(|(_, first)| version[..] >= first[..]);
    Level(released.last().map_or(1, |(level, _)| level + 1))
}

fn directory(level: Level) -> PathBuf {
    root().join(format!("tests/crates/golden/level-{level}"))
}

/// Returns the workspace root. It is resolved at run time, because clones may share test binaries.
fn root() -> PathBuf {
    let here = env::current_dir().expect("a working directory");
    let root = here
        .ancestors()
        .find(|path| path.join("Cargo.lock").exists());
    root.expect("tests run inside the workspace").to_owned()
}
