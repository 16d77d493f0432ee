//! An implementation of the `pattern` keyword. Unlike the library's implementation, it has a known
//! memory size, and a match can be interrupted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, TryLockError};

use jsonschema::{Keyword, ValidationError};
use jsonschema_graph::SchemaGraph;
use jsonschema_regex::{RepeatedClass, Search, search_form, to_rust_regex};
use jsonschema_value::Node;
use ottla_types::folded_classes;
use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, WhichCaptures};

use super::meter::{MATCH_STEPS_MAX, Meter, Metered, MeteredText};
use crate::error::{SchemaError, invalid};
use crate::limits::at_most;

/// The maximum compiled size of one pattern. `REGEX_BYTES_TOTAL` limits all patterns of a schema
/// together.
pub(super) const REGEX_BYTES_MAX: usize = 2 << 20;
const REGEX_BYTES_TOTAL: usize = 8 << 20;
/// The lazy DFA of a pattern may grow to this size, plus that of its NFA.
pub(super) const CACHE_BYTES: usize = 32 << 10;
/// Case folding is slow to compile, so each character class that needs it counts this much towards
/// `REGEX_BYTES_TOTAL`.
const FOLDED_CLASS_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Patterns {
    compiled: BTreeMap<String, Pattern>,
    compiled_bytes: usize,
    /// An upper bound of the memory of all patterns and their caches.
    pub(super) heap_bytes: usize,
    /// The total number of automaton states of all `patternProperties`.
    pub(super) name_states: usize,
    pub(super) needs_backtracking: bool,
}

#[derive(Clone)]
pub(super) struct Pattern(Arc<(String, Matcher)>);

enum Matcher {
    Counted(RepeatedClass),
    Automaton(Box<(DFA, Mutex<Cache>)>),
    /// A pattern that needs backtracking. It is never matched, because a schema with such a pattern
    /// rejects all payloads.
    Backtracking,
}

impl Patterns {
    /// Measures the `patternProperties` of a schema, which the library compiles and matches.
    pub(super) fn of_names(graph: &SchemaGraph<'_>) -> Result<Patterns, SchemaError> {
        let mut patterns = Patterns::default();
        let mut steps = 0;
        for id in graph.nodes() {
            let node = graph.node(id);
            let keys = |keyword: &str| {
                let object = node.contents()[keyword].as_object();
                object.into_iter().flat_map(|object| object.keys())
            };
            let declared: usize = keys("properties").map(String::len).sum();
            for text in keys("patternProperties") {
                let is_new = !patterns.compiled.contains_key(text);
                let within = |error: SchemaError| error.within(format!("#{}", node.pointer()));
                let (states, bytes) = patterns.compile(text).map_err(within)?.0.1.size();
                steps += declared * states;
                if is_new {
                    patterns.name_states += states;
                    // The library's engine has several automata, each with a cache per thread.
                    patterns.heap_bytes += 8 * (bytes + CACHE_BYTES);
                }
            }
        }
        let unit = "steps in matching its properties against its patterns";
        at_most(steps, MATCH_STEPS_MAX, unit)?;
        Ok(patterns)
    }

    pub(super) fn compile(&mut self, text: &str) -> Result<Pattern, SchemaError> {
        if let Some(pattern) = self.compiled.get(text) {
            return Ok(pattern.clone());
        }
        self.charge(FOLDED_CLASS_BYTES * folded_classes(text))?;
        let matcher = match Matcher::new(text) {
            Some(matcher) => matcher,
            None if needs_backtracking(text) => {
                self.needs_backtracking = true;
                Matcher::Backtracking
            }
            None => {
                return Err(invalid(format!(
                    "{text:?} is not a regex, or is too large when compiled"
                )));
            }
        };
        let (_, bytes) = matcher.size();
        self.charge(bytes)?;
        self.heap_bytes += match matcher {
            // Count the cache twice, because its vectors grow by doubling.
            Matcher::Automaton(_) => 2 * bytes + 2 * (bytes + CACHE_BYTES),
            Matcher::Counted(_) | Matcher::Backtracking => bytes,
        };
        let pattern = Pattern(Arc::new((text.to_owned(), matcher)));
        self.compiled.insert(text.to_owned(), pattern.clone());
        Ok(pattern)
    }

    fn charge(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.compiled_bytes += bytes;
        let unit = "bytes of compiled patterns";
        at_most(self.compiled_bytes, REGEX_BYTES_TOTAL, unit)
    }
}

impl Matcher {
    fn new(text: &str) -> Option<Matcher> {
        let translated = to_rust_regex(text).ok()?;
        let translated = match search_form(text, &translated) {
            Some(Search::RepeatedClass(class)) => return Some(Matcher::Counted(class)),
            Some(Search::Collapsed(collapsed)) => collapsed.into(),
            None => translated,
        };
        let config = NFA::config()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(REGEX_BYTES_MAX));
        let source = with_ascii_boundaries(&translated);
        let nfa = NFA::compiler().configure(config).build(&source).ok()?;
        let config = DFA::config()
            .cache_capacity(CACHE_BYTES + nfa.memory_usage())
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
        let cache = Mutex::new(dfa.create_cache());
        Some(Matcher::Automaton(Box::new((dfa, cache))))
    }

    /// Returns the number of automaton states, which bounds the work per input byte, and the
    /// compiled size in bytes.
    fn size(&self) -> (usize, usize) {
        match self {
            Matcher::Automaton(automaton) => {
                let nfa = automaton.0.get_nfa();
                (nfa.states().len(), nfa.memory_usage())
            }
            // A repeated character class stores at most one bit for each character of Unicode's
            // basic plane.
            Matcher::Counted(_) | Matcher::Backtracking => (1, 16 << 10),
        }
    }

    fn is_match(&self, text: &str, meter: &Meter<'_>) -> bool {
        let (dfa, cache) = match self {
            Matcher::Counted(class) => return class.is_match(text),
            Matcher::Automaton(automaton) => &**automaton,
            Matcher::Backtracking => return false,
        };
        let found = match cache.try_lock() {
            Ok(mut cache) => search(dfa, &mut cache, text, meter),
            // An interrupted validation poisons the lock, but leaves the cache intact.
            Err(TryLockError::Poisoned(cache)) => search(dfa, &mut cache.into_inner(), text, meter),
            Err(TryLockError::WouldBlock) => search(dfa, &mut dfa.create_cache(), text, meter),
        };
        found.expect("the automaton has no quit bytes and never gives up")
    }
}

fn search(dfa: &DFA, cache: &mut Cache, text: &str, meter: &Meter<'_>) -> Option<bool> {
    let mut state = dfa.start_state_forward(cache, &Input::new(text)).ok()?;
    for chunk in text.as_bytes().chunks(64) {
        meter.count_match(chunk.len(), dfa.get_nfa().states().len());
        for &byte in chunk {
            state = dfa.next_state(cache, state, byte).ok()?;
            if state.is_match() || state.is_dead() {
                return Some(state.is_match());
            }
        }
    }
    Some(dfa.next_eoi_state(cache, state).ok()?.is_match())
}

impl<'i> Keyword<'i, MeteredText> for Pattern {
    fn validate(&self, instance: Metered<'i>) -> Result<(), ValidationError<'i>> {
        let reason = || format!("the value does not match \"{}\"", self.0.0);
        if self.is_valid(instance) {
            Ok(())
        } else {
            Err(ValidationError::custom(reason()))
        }
    }

    fn is_valid(&self, instance: Metered<'i>) -> bool {
        let text = instance.as_string();
        text.is_none_or(|text| self.0.1.is_match(&text, instance.meter))
    }
}

/// Gives `\b`, `\B`, `\<` and `\>` their meaning in ECMA 262, which a DFA can match.
fn with_ascii_boundaries(pattern: &str) -> String {
    let mut out = String::new();
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        match (next == '\\').then(|| chars.next()).flatten() {
            Some('b') => out.push_str(r"(?-u:\b)"),
            Some('B') => out.push_str(r"(?-u:\B)"),
            Some(literal @ ('<' | '>')) => out.push(literal),
            Some(escaped) => out.extend([next, escaped]),
            None => out.push(next),
        }
    }
    out
}

/// Whether `text` has a lookaround or a backreference.
fn needs_backtracking(text: &str) -> bool {
    ["(?=", "(?!", "(?<=", "(?<!", r"\1", r"\k<"]
        .iter()
        .any(|syntax| text.contains(syntax))
}
