//! What happened: a number that stands for all of it, lines for people, and counters of what was
//! reached.

use std::collections::BTreeMap;

use crate::params::Micros;

/// The record of one run.
#[derive(Default)]
pub(crate) struct Trace {
    hash: u64,
    /// Lines, if anybody wants them.
    lines: Option<Vec<String>>,
    reached: BTreeMap<&'static str, u64>,
}

impl Trace {
    pub(crate) fn new(with_lines: bool) -> Trace {
        Trace {
            hash: 0xcbf2_9ce4_8422_2325,
            lines: with_lines.then(Vec::new),
            reached: BTreeMap::new(),
        }
    }

    /// Takes numbers into the hash.
    pub(crate) fn mix(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.hash = (self.hash ^ number).wrapping_mul(0x0000_0100_0000_01b3);
            self.hash ^= self.hash >> 29;
        }
    }

    /// Notes a line; it is only made if somebody wants it.
    pub(crate) fn line(&mut self, now: Micros, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let (s, us) = (now / 1_000_000, now % 1_000_000);
            lines.push(format!("{s:>4}.{us:06} {}", line()));
        }
    }

    /// Something that should be reached sometimes was.
    pub(crate) fn reach(&mut self, what: &'static str) {
        *self.reached.entry(what).or_default() += 1;
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn into_parts(self) -> (Vec<String>, BTreeMap<&'static str, u64>) {
        (self.lines.unwrap_or_default(), self.reached)
    }
}
