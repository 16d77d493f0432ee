//! Keeps a node that uses the default log directory from starting without the data in Kafka's default
//! one, which releases up to 0.5.0 used too (guarantee `no-unrequested-deletion`).

use std::path::Path;

use ottla_config::ServerConfig;
use ottla_controller::{STORE_DIRECTORY, has_store};

use crate::{
    exit::ExitReason,
    log_dirs::resolve,
    preflight::{KAFKA_DATA, holds_kafka_data, is_writable},
};

const OLD: &str = "/tmp/kafka-logs";

/// Fails if no log directory is configured, and the old default one holds data that this user could
/// have served.
pub(crate) fn check(config: &ServerConfig) -> Result<(), ExitReason> {
    let is_set = |key| config.statics().is_configured(key);
    let needs_log_dir = config.roles.broker || !is_set("metadata.log.dir");
    let old = Path::new(OLD);
    if is_set("log.dirs")
        || is_set("log.dir")
        || !needs_log_dir
        || !has_data(old)
        || !is_writable(old)
        || resolve(old) == resolve(&config.log_dir)
    {
        return Ok(());
    }
    let new = config.log_dir.display();
    let parent = config.log_dir.parent().unwrap_or(old).display();
    Err(ExitReason::Start(if holds_kafka_data(old) {
        format!("directory {OLD} {KAFKA_DATA}. To start without it, set log.dirs={new}")
    } else if has_data(&config.log_dir) {
        format!(
            "{OLD} and {new} both hold a node's data; nothing was changed. An earlier release starts \
             empty in the first after the data has moved to the second. Set log.dirs to the \
             directory that you want"
        )
    } else {
        format!(
            "{OLD} holds a node's data, but the default log directory is now {new}; nothing was \
             changed. Set log.dirs to the directory that you want, or stop that node and move its \
             data:\n  mkdir -p '{parent}' && mv -T {OLD} '{new}' && chmod -R o= '{new}'"
        )
    }))
}

fn has_data(dir: &Path) -> bool {
    dir.join("meta.properties").exists() || has_store(&dir.join(STORE_DIRECTORY))
}
