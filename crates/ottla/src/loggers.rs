//! The levels of this process's log while it runs: what it was started with, and what was changed.
//!
//! A level is a directive of the filter, whose target is a prefix: `ottla_broker` is the whole
//! crate, `ottla_broker::shard` one module of it.

use std::{
    collections::BTreeMap,
    fmt,
    str::FromStr as _,
    sync::{Mutex, MutexGuard, PoisonError},
};

use ottla_server::{LogLevel, Loggers, ROOT_LOGGER};
use tracing_subscriber::filter::LevelFilter;

/// What logs here: our crates, and the libraries that say something worth reading.
const LOGGERS: [&str; 23] = [
    "h2",
    "hyper",
    "openraft",
    "ottla",
    "ottla_broker",
    "ottla_cli",
    "ottla_client",
    "ottla_config",
    "ottla_controller",
    "ottla_coordinator",
    "ottla_coordinator_runtime",
    "ottla_gateway",
    "ottla_link",
    "ottla_metadata",
    "ottla_records",
    "ottla_replication",
    "ottla_rpc",
    "ottla_server",
    "ottla_storage",
    "ottla_types",
    "ottla_wire",
    "tokio",
    "tonic",
];

/// Puts directives in force.
type Apply = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// The loggers of this process.
pub(crate) struct ProcessLoggers {
    /// What the process was started with.
    started_with: String,
    changed: Mutex<BTreeMap<String, LogLevel>>,
    apply: Apply,
}

impl ProcessLoggers {
    pub(crate) fn new(started_with: String, apply: Apply) -> ProcessLoggers {
        ProcessLoggers {
            started_with,
            changed: Mutex::new(BTreeMap::new()),
            apply,
        }
    }

    fn changed(&self) -> MutexGuard<'_, BTreeMap<String, LogLevel>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Levels by target; the root's has none.
    fn by_target(&self) -> BTreeMap<String, LogLevel> {
        let mut levels: BTreeMap<String, LogLevel> =
            self.started_with.split(',').filter_map(directive).collect();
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
            // Of two prefixes of one name the longer is the greater.
            let above = by_target
                .iter()
                .rev()
                .find(|(prefix, _)| name.starts_with(*prefix));
            above.map_or(LogLevel::Fatal, |(_, level)| *level)
        };
        let root = std::iter::once((ROOT_LOGGER.to_owned(), level("")));
        let named = names.into_iter().filter(|name| !name.is_empty());
        root.chain(named.map(|name| (name.to_owned(), level(name))))
            .collect()
    }

    fn exists(&self, name: &str) -> bool {
        let (top, below) = name.split_once("::").unwrap_or((name, "_"));
        let module = |part: &str| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        name == ROOT_LOGGER || (LOGGERS.contains(&top) && below.split("::").all(module))
    }

    fn change(&self, changes: &[(String, Option<LogLevel>)]) -> Result<(), String> {
        let mut changed = self.changed();
        let mut after = changed.clone();
        for (name, level) in changes {
            match level {
                Some(level) => after.insert(name.clone(), *level),
                None => after.remove(name),
            };
        }
        // Of two directives for one target the later counts.
        let mut directives = self.started_with.clone();
        for (name, level) in &after {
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
            .field("started_with", &self.started_with)
            .field("changed", &*self.changed())
            .finish_non_exhaustive()
    }
}

fn target(name: &str) -> &str {
    if name == ROOT_LOGGER { "" } else { name }
}

/// `target=level`, `target` or `level`; what is about spans says nothing about a target.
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

    fn loggers(started_with: &str) -> (ProcessLoggers, Arc<Mutex<String>>) {
        let applied = Arc::new(Mutex::new(String::new()));
        let seen = Arc::clone(&applied);
        let apply = move |directives: &str| {
            EnvFilter::try_new(directives).map_err(|error| error.to_string())?;
            *seen.lock().unwrap() = directives.to_owned();
            Ok(())
        };
        let loggers = ProcessLoggers::new(started_with.to_owned(), Box::new(apply));
        (loggers, applied)
    }

    fn level_of(loggers: &ProcessLoggers, name: &str) -> LogLevel {
        let levels = loggers.levels();
        let found = levels.iter().find(|(known, _)| known == name);
        found.unwrap_or_else(|| panic!("no logger {name}")).1
    }

    #[test]
    fn every_crate_is_a_logger() {
        let crates = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        for entry in std::fs::read_dir(crates).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let silent = ["ottla", "mutants", "invariants", "bench", "workspace-hack"];
            let logger = format!("ottla_{}", name.replace('-', "_"));
            let logs = !silent.contains(&name.as_str());
            assert!(!logs || LOGGERS.contains(&logger.as_str()), "{logger}");
        }
        assert!(LOGGERS.is_sorted());
    }

    #[test]
    fn the_nearest_level_above_a_logger_counts() {
        let (loggers, _) = loggers("openraft=off,h2=warn,info,ottla_broker=debug,x[span]=trace");
        assert_eq!(level_of(&loggers, ROOT_LOGGER), LogLevel::Info);
        assert_eq!(level_of(&loggers, "openraft"), LogLevel::Fatal);
        assert_eq!(level_of(&loggers, "h2"), LogLevel::Warn);
        assert_eq!(level_of(&loggers, "ottla_broker"), LogLevel::Debug);
        assert_eq!(level_of(&loggers, "ottla_gateway"), LogLevel::Info);
    }

    #[test]
    fn a_change_counts_until_it_is_taken_back() {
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
    fn a_logger_exists_where_something_logs() {
        let (loggers, _) = loggers("info");
        for name in ["root", "ottla_broker", "ottla_broker::shard::env"] {
            assert!(loggers.exists(name), "{name}");
        }
        for name in [
            "",
            "kafka",
            "ottla_broker::",
            "ottla_broker::a b",
            "ottla_x=info,a",
        ] {
            assert!(!loggers.exists(name), "{name}");
        }
    }
}
