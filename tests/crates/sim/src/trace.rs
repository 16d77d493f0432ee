//! The trace of a run: a determinism hash, readable log lines and coverage counters.

use std::collections::BTreeMap;

use crate::{broker_log, params::Micros};

/// The trace of one simulation run.
#[derive(Default)]
pub(crate) struct Trace {
    hash: u64,
    /// Readable trace lines; `None` if disabled.
    lines: Option<Vec<String>>,
    reached: BTreeMap<&'static str, u64>,
    /// How often the production code has logged each message.
    logged: BTreeMap<String, u64>,
}

impl Trace {
    pub(crate) fn new(with_lines: bool) -> Trace {
        broker_log::begin();
        Trace {
            hash: 0xcbf2_9ce4_8422_2325,
            lines: with_lines.then(Vec::new),
            reached: BTreeMap::new(),
            logged: BTreeMap::new(),
        }
    }

    /// Mixes values into the determinism hash.
    pub(crate) fn mix(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.hash = (self.hash ^ number).wrapping_mul(0x0000_0100_0000_01b3);
            self.hash ^= self.hash >> 29;
        }
    }

    /// Appends a trace line. The closure runs only if lines are enabled.
    pub(crate) fn line(&mut self, now: Micros, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let s = now / 1_000_000;
            let us = now % 1_000_000;
            lines.push(format!("{s:>4}.{us:06} {}", line()));
        }
    }

    /// Counts a hit of the named coverage point.
    pub(crate) fn reach(&mut self, point: &'static str) {
        *self.reached.entry(point).or_default() += 1;
    }

    /// Returns how often a coverage point was hit, or a message logged.
    pub(crate) fn count(&self, point: &str) -> u64 {
        self.reached
            .get(point)
            .or(self.logged.get(point))
            .copied()
            .unwrap_or(0)
    }

    pub(crate) fn has_lines(&self) -> bool {
        self.lines.is_some()
    }

    /// Moves what one of several clusters has traced into this trace.
    pub(crate) fn absorb(&mut self, cluster: u32, other: &mut Trace) {
        self.mix(&[other.hash]);
        if let Some((own, theirs)) = self.lines.as_mut().zip(other.lines.as_mut()) {
            own.extend(theirs.drain(..).map(|line| format!("[{cluster}] {line}")));
        }
        for (point, times) in std::mem::take(&mut other.reached) {
            *self.reached.entry(point).or_default() += times;
        }
        for (message, times) in std::mem::take(&mut other.logged) {
            *self.logged.entry(message).or_default() += times;
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Counts and traces what the production code has logged during the last event.
    pub(crate) fn collect_log(&mut self, now: Micros, node: Option<usize>) {
        for line in broker_log::take() {
            self.line(now, || {
                let broker = node.map_or("?".to_owned(), |node| (node + 1).to_string());
                format!("broker {broker} logs: {}{}", line.message, line.fields)
            });
            *self.logged.entry(line.message).or_default() += 1;
        }
    }

    /// Returns the lines, and the hit counts of the coverage points and logged messages.
    pub(crate) fn into_parts(self) -> (Vec<String>, BTreeMap<String, u64>) {
        let points = self
            .reached
            .into_iter()
            .map(|(point, times)| (point.to_owned(), times));
        let logged = self
            .logged
            .into_iter()
            .map(|(message, times)| (format!("log: {message}"), times));
        (
            self.lines.unwrap_or_default(),
            points.chain(logged).collect(),
        )
    }
}
