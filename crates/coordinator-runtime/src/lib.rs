//! Hosts the group coordinator on top of a broker.

pub mod groups;
mod offsets_log;

use ottla_broker::*;
