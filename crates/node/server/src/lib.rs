//! Assembles a server process from broker, controller, listeners, signal handling and HTTP.
//!
//! [`run_server`] runs one node and [`run_dev`] runs several in one process. A node's broker and
//! controller always communicate over gRPC, even when they share a process.
//!
//! # Invariants
//! * All listeners are bound before any role starts, so a port conflict fails startup before
//!   anything is registered or written.
//! * Graceful shutdown runs in this order: transfer leadership while still serving, stop accepting,
//!   drain, flush, write the clean-shutdown marker, exit 0. A second signal or the shutdown
//!   timeout exits immediately.

mod access;
mod chaos_node;
mod check;
mod clone;
mod credentials;
mod default_dir;
mod dev;
mod dynamic_configs;
mod exit;
mod format;
mod hostname;
mod http;
mod http_auth;
mod http_hosts;
mod image;
mod implied_listeners;
mod listen;
mod log_dirs;
mod members;
mod metrics;
mod node;
mod open_controller;
mod peers;
mod permissions;
mod preflight;
mod quorum;
mod recover;
mod registry;
mod remote;
mod routes;
mod run;
mod security;
mod sessions;
mod signals;
mod threads;
mod wiring;
mod zookeeper;

pub use check::check_server;
pub use clone::clone_node;
pub use credentials::DevCredentials;
pub use dev::{DevOptions, dev_sources};
pub use exit::ExitReason;
pub use format::{FormatOptions, StorageInfo, describe_storage, format_storage};
pub use hostname::hostname;
pub use ottla_admin::{LogLevel, LogLevelError, Loggers, ROOT_LOGGER};
pub use ottla_tasks::panics_are_caught;
pub use permissions::close_new_files_to_others;
pub use recover::recover_quorum;
pub use run::{read_sources, run_dev, run_server};
