//! The broker-wide `log.cleaner.*` settings.

use std::collections::BTreeMap;

use crate::{server::ServerConfig, text::parse_bool};

/// The threads, buffers and I/O limit of log compaction on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerConfig {
    /// `log.cleaner.threads`, or 0 with `log.cleaner.enable=false`.
    pub threads: usize,
    /// `log.cleaner.backoff.ms`.
    pub backoff_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`.
    pub dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.buffer.size`.
    pub io_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`; `None` is no limit.
    pub io_bytes_per_second_max: Option<u64>,
}

impl CleanerConfig {
    /// Resolves each key in order of precedence: dynamic broker, cluster-wide, static, default.
    pub fn resolve(
        dynamic_broker: Option<&BTreeMap<String, String>>,
        cluster_default: Option<&BTreeMap<String, String>>,
        server: &ServerConfig,
    ) -> CleanerConfig {
        let layers = server.layers(dynamic_broker, cluster_default);
        let text = |name: &str| {
            layers
                .value(&format!("log.cleaner.{name}"))
                .unwrap_or_default()
        };
        let number = |name| text(name).trim().parse::<usize>().unwrap_or_default();
        let rate = text("io.max.bytes.per.second").trim().parse::<f64>().ok();
        CleanerConfig {
            threads: if parse_bool(&text("enable")) == Some(false) {
                0
            } else {
                number("threads")
            },
            backoff_ms: number("backoff.ms") as u64,
            dedupe_buffer_bytes: number("dedupe.buffer.size"),
            io_buffer_bytes: number("io.buffer.size"),
            // The default rate is the largest double, which overflows `u64` and so becomes "no
            // limit".
            io_bytes_per_second_max: rate.and_then(|rate| format!("{rate:.0}").parse().ok()),
        }
    }
}
