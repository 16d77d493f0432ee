//! Log levels that can be changed at run time, on top of the levels given at startup.
//!
//! Each level is a `tracing` filter directive whose target is a prefix: `ottla_broker` matches the
//! whole crate and `ottla_broker::shard` one module.

use std::{
    collections::BTreeMap,
    fmt,
    str::FromStr as _,
    sync::{Mutex, MutexGuard, PoisonError},
};

use ottla_server::{LogLevel, LogLevelError, Loggers, ROOT_LOGGER};
use tracing_subscriber::filter::LevelFilter;

/// Logger names exposed to operators: Ottla's crates and the main libraries.
const LOGGERS: [&str; 35] = [
    "audit",
    "h2",
    "hyper",
    "openraft",
    "ottla",
    "ottla_admin",
    "ottla_broker",
    "ottla_bucket",
    "ottla_cli",
    "ottla_client",
    "ottla_config",
    "ottla_console",
    "ottla_controller",
    "ottla_controller_client",
    "ottla_coordinator",
    "ottla_coordinator_runtime",
    "ottla_events",
    "ottla_gateway",
    "ottla_metadata",
    "ottla_mirror",
    "ottla_monitor",
    "ottla_partition",
    "ottla_records",
    "ottla_registry",
    "ottla_remote",
    "ottla_replication",
    "ottla_rpc",
    "ottla_security",
    "ottla_server",
    "ottla_storage",
    "ottla_tasks",
    "ottla_types",
    "ottla_wire",
    "tokio",
    "tonic",
];

/// Callback that installs a new string of log filter directives.
type Apply = Box<dyn Fn(&str) -> Result<(), LogLevelError> + Send + Sync>;

pub(crate) struct ProcessLoggers {
    /// Log filter directives given at startup.
    initial_directives: String,
    changed: Mutex<BTreeMap<String, LogLevel>>,
    apply: Apply,
}

impl ProcessLoggers {
    pub(crate) fn new(initial_directives: String, apply: Apply) -> ProcessLoggers {
        ProcessLoggers {
            initial_directives,
            changed: Mutex::new(BTreeMap::new()),
            apply,
        }
    }

    fn changed(&self) -> MutexGuard<'_, BTreeMap<String, LogLevel>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the configured level of each log target. The root logger's target is the empty
    /// string.
    fn by_target(&self) -> BTreeMap<String, LogLevel> {
        let mut levels: BTreeMap<String, LogLevel> = self
            .initial_directives
            .split(',')
            .filter_map(directive)
            .collect();
        for (name, level) in &*self.changed() {
            levels.insert(target(name).to_owned(), *level);
        }
        levels
    }
}

impl Loggers for ProcessLoggers {
    fn levels(&self) -> Vec<(String, LogLevel)> {
        let by_target = self.by_target();
        let mut names: Vec<&str> = by_target.keys().map(String::as_str).collect();
        names.extend(LOGGERS);
        names.sort_unstable();
        names.dedup();
        let level = |name: &str| {
            // Search in reverse sort order to find the longest matching target prefix.
            let parent = by_target
                .iter()
                .rev()
                .find(|(prefix, _)| name.starts_with(*prefix));
            parent.map_or(LogLevel::Fatal, |(_, level)| *level)
        };
        let root = std::iter::once((ROOT_LOGGER.to_owned(), level("")));
        let named = names.into_iter().filter(|name| !name.is_empty());
        root.chain(named.map(|name| (name.to_owned(), level(name))))
            .collect()
    }

    fn exists(&self, name: &str) -> bool {
        let (top, modules) = name.split_once("::").unwrap_or((name, "_"));
        let module = |part: &str| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        name == ROOT_LOGGER
            || is_kafka_logger(name)
            || (LOGGERS.contains(&top) && modules.split("::").all(module))
    }

    fn change(&self, changes: &[(String, Option<LogLevel>)]) -> Result<(), LogLevelError> {
        let mut changed = self.changed();
        let mut after = changed.clone();
        for (name, level) in changes {
            if name == "audit" && level.is_some_and(|level| level < LogLevel::Info) {
                return Err(LogLevelError::AuditOff);
            }
            if is_kafka_logger(name) {
                tracing::warn!(logger = name, "accepted a log level without effect");
            }
            match level {
                Some(level) => after.insert(name.clone(), *level),
                None => after.remove(name),
            };
        }
        // Append the changes, because the last directive for a target wins.
        let mut directives = self.initial_directives.clone();
        for (name, level) in after.iter().filter(|(name, _)| !is_kafka_logger(name)) {
            let level = filter(*level);
            match target(name) {
                "" => directives.push_str(&format!(",{level}")),
                target => directives.push_str(&format!(",{target}={level}")),
            }
        }
        (self.apply)(&directives)?;
        *changed = after;
        Ok(())
    }
}

impl fmt::Debug for ProcessLoggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessLoggers")
            .field("started_with", &self.initial_directives)
            .field("changed", &*self.changed())
            .finish_non_exhaustive()
    }
}

/// Returns whether `name` is the logger of an Apache Kafka class. The level of such a logger can be
/// set and described, but has no effect on what is logged.
fn is_kafka_logger(name: &str) -> bool {
    let is_in = |package| {
        let rest = name.strip_prefix(package);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "._$".contains(c);
    ["kafka", "org.apache.kafka", "state.change.logger"]
        .into_iter()
        .any(is_in)
        && name.chars().all(is_valid)
}

fn target(name: &str) -> &str {
    if name == ROOT_LOGGER { "" } else { name }
}

/// Parses a filter directive of the form `target=level`, `target` or `level`. Returns `None` for
/// span directives.
fn directive(text: &str) -> Option<(String, LogLevel)> {
    let text = text.trim();
    if text.is_empty() || text.contains('[') {
        return None;
    }
    match text.split_once('=') {
        Some((target, word)) => Some((target.to_owned(), level(LevelFilter::from_str(word).ok()?))),
        None => match LevelFilter::from_str(text) {
            Ok(found) => Some((String::new(), level(found))),
            Err(_) => Some((text.to_owned(), LogLevel::Trace)),
        },
    }
}

fn level(filter: LevelFilter) -> LogLevel {
    match filter.into_level() {
        None => LogLevel::Fatal,
        Some(tracing::Level::ERROR) => LogLevel::Error,
        Some(tracing::Level::WARN) => LogLevel::Warn,
        Some(tracing::Level::INFO) => LogLevel::Info,
        Some(tracing::Level::DEBUG) => LogLevel::Debug,
        Some(tracing::Level::TRACE) => LogLevel::Trace,
    }
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Fatal => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::EnvFilter;

    use super::*;

    fn loggers(initial_directives: &str) -> (ProcessLoggers, Arc<Mutex<String>>) {
        let applied = Arc::new(Mutex::new(String::new()));
        let seen = Arc::clone(&applied);
        let apply = move |directives: &str| {
            EnvFilter::try_new(directives).map_err(LogLevelError::backend)?;
            *seen.lock().unwrap() = directives.to_owned();
            Ok(())
        };
        let loggers = ProcessLoggers::new(initial_directives.to_owned(), Box::new(apply));
        (loggers, applied)
    }

    fn level_of(loggers: &ProcessLoggers, name: &str) -> LogLevel {
        let levels = loggers.levels();
        let found = levels.iter().find(|(known, _)| known == name);
        found.unwrap_or_else(|| panic!("no logger {name}")).1
    }

    #[test]
    fn every_crate_that_logs_is_a_logger() {
        let crates = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let groups = std::fs::read_dir(crates).unwrap();
        let groups = groups
            .map(|group| group.unwrap().path())
            .filter(|group| group.is_dir());
        for entry in groups.flat_map(|group| group.read_dir().unwrap()) {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            let manifest = std::fs::read_to_string(path.join("Cargo.toml")).unwrap();
            let logs = name != "ottla"
                && manifest
                    .lines()
                    .any(|line| line.starts_with("tracing ") || line.starts_with("tracing."));
            let logger = format!("ottla_{}", name.replace('-', "_"));
            assert!(!logs || LOGGERS.contains(&logger.as_str()), "{logger}");
        }
        assert!(LOGGERS.is_sorted());
    }

    #[test]
    fn a_logger_inherits_from_its_longest_configured_prefix() {
        let (loggers, _) = loggers("openraft=off,h2=warn,info,ottla_broker=debug,x[span]=trace");
        assert_eq!(level_of(&loggers, ROOT_LOGGER), LogLevel::Info);
        assert_eq!(level_of(&loggers, "openraft"), LogLevel::Fatal);
        assert_eq!(level_of(&loggers, "h2"), LogLevel::Warn);
        assert_eq!(level_of(&loggers, "ottla_broker"), LogLevel::Debug);
        assert_eq!(level_of(&loggers, "ottla_gateway"), LogLevel::Info);
    }

    #[test]
    fn a_level_change_applies_until_it_is_removed() {
        let (loggers, applied) = loggers("info");
        let shard = "ottla_broker::shard";
        let change = |changes: &[(&str, Option<LogLevel>)]| {
            let owned: Vec<_> = changes.iter().map(|(n, l)| ((*n).to_owned(), *l)).collect();
            loggers.change(&owned)
        };
        change(&[
            (shard, Some(LogLevel::Trace)),
            (ROOT_LOGGER, Some(LogLevel::Warn)),
        ])
        .unwrap();
        assert_eq!(level_of(&loggers, shard), LogLevel::Trace);
        assert_eq!(level_of(&loggers, "ottla_broker"), LogLevel::Warn);
        assert_eq!(
            *applied.lock().unwrap(),
            "info,ottla_broker::shard=trace,warn"
        );
        change(&[(shard, None), (ROOT_LOGGER, None)]).unwrap();
        assert_eq!(*applied.lock().unwrap(), "info");
        assert_eq!(level_of(&loggers, ROOT_LOGGER), LogLevel::Info);
    }

    #[test]
    fn the_level_of_a_kafka_logger_is_stored_but_does_not_change_the_filter() {
        let (loggers, applied) = loggers("info");
        for name in [
            "kafka",
            "kafka.server.ReplicaManager",
            "org.apache.kafka.raft",
        ] {
            assert!(loggers.exists(name), "{name}");
            loggers
                .change(&[(name.to_owned(), Some(LogLevel::Warn))])
                .unwrap();
            assert_eq!(level_of(&loggers, name), LogLevel::Warn);
            assert_eq!(*applied.lock().unwrap(), "info");
        }
    }

    #[test]
    fn only_known_crates_and_their_modules_are_loggers() {
        let (loggers, _) = loggers("info");
        for name in ["root", "ottla_broker", "ottla_broker::shard::env"] {
            assert!(loggers.exists(name), "{name}");
        }
        for name in [
            "",
            "kafkaesque",
            "ottla_broker::",
            "ottla_broker::a b",
            "ottla_x=info,a",
        ] {
            assert!(!loggers.exists(name), "{name}");
        }
    }

    #[test]
    fn no_level_change_silences_the_audit_log() {
        let (loggers, _) = loggers("audit=info,info");
        let silence = |name: &str| loggers.change(&[(name.to_owned(), Some(LogLevel::Fatal))]);
        assert!(silence("audit").is_err() && silence(ROOT_LOGGER).is_ok());
        assert_eq!(level_of(&loggers, "audit"), LogLevel::Info);
    }
}
