//! The log as a whole, on a file system that fails on demand.

mod support;

mod append;
mod compaction;
mod damage;
mod directory;
mod faults;
mod file_cache;
mod flush;
mod kafka;
mod model;
mod preallocate;
mod read;
mod recovery;
mod retention;
mod strays;
mod truncate;
