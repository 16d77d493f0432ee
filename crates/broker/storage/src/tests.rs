//! Tests of whole logs, mostly on the fault-injecting in-memory file system.

mod support;

mod any_damage;
mod append;
mod compaction;
mod continuity;
mod damage;
mod directory;
mod faults;
mod file_cache;
mod flush;
mod forgotten;
mod in_place;
mod journal;
mod journal_damage;
mod journal_volume;
mod kafka;
mod model;
mod power_loss;
mod preallocate;
mod read;
mod recovery;
mod retention;
mod salvage;
mod strays;
mod truncate;
mod unwritten;
mod upgrade;
