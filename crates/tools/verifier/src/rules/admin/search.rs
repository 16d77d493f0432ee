//! Searches for a linearization: an order in which each operation takes effect between its
//! invocation and completion.

use std::collections::{BTreeMap, HashSet};

use super::model::{Call, State};

/// The maximum number of steps in a linearizability search.
pub(super) const STEPS_MAX: u32 = 250_000;

/// The result of a linearizability search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The operations are linearizable.
    Order,
    /// The operations are not linearizable.
    None,
    /// The search exceeded its step limit.
    Unknown,
}

/// An invocation or completion in a doubly linked list. Linearized operations are unlinked from the
/// list.
#[derive(Clone, Copy, Debug)]
struct Entry {
    call: usize,
    is_end: bool,
    next: usize,
    before: usize,
}

/// Searches for a linearization, trying both an initially missing and an initially existing
/// resource.
pub(super) fn order(calls: &[Call<'_>]) -> Found {
    let mut steps = 0;
    let mut completion = Found::None;
    for first in [None, Some(BTreeMap::new())] {
        match Search::new(calls, first).run(&mut steps) {
            Found::Order => return Found::Order,
            Found::Unknown => completion = Found::Unknown,
            Found::None => {}
        }
    }
    completion
}

struct Search<'c, 'h> {
    calls: &'c [Call<'h>],
    /// The nodes of the linked list of events. Index 0 is the sentinel at both ends.
    entries: Vec<Entry>,
    /// The list index of each operation's completion; 0 if it never completed.
    ends: Vec<usize>,
    placed: Vec<u64>,
    state: State,
    /// The backtracking stack: each linearized operation with the state before it.
    path: Vec<(usize, State)>,
    tried: HashSet<(Vec<u64>, State)>,
}

impl<'c, 'h> Search<'c, 'h> {
    fn new(calls: &'c [Call<'h>], state: State) -> Self {
        let mut events: Vec<(u64, bool, usize)> = Vec::new();
        for (number, call) in calls.iter().enumerate() {
            events.push((call.begins_at, false, number));
            if let Some(end) = call.ends_at {
                events.push((end, true, number));
            }
        }
        events.sort_unstable(); // Invocations sort before completions with the same time.
        let head = Entry {
            call: usize::MAX,
            is_end: false,
            next: 0,
            before: 0,
        };
        let mut entries = vec![head];
        let mut ends = vec![0; calls.len()];
        for (_, is_end, call) in events {
            let place = entries.len();
            if is_end {
                ends[call] = place;
            }
            entries[place - 1].next = place;
            entries.push(Entry {
                call,
                is_end,
                next: 0,
                before: place - 1,
            });
        }
        Self {
            calls,
            entries,
            ends,
            placed: vec![0; calls.len().div_ceil(64)],
            state,
            path: Vec::new(),
            tried: HashSet::new(),
        }
    }

    fn run(mut self, steps: &mut u32) -> Found {
        let mut at = self.entries[0].next;
        // Reaching the sentinel means success: the remaining operations never completed and need
        // not have happened.
        while at != 0 {
            *steps += 1;
            if *steps > STEPS_MAX {
                return Found::Unknown;
            }
            if self.entries[at].is_end {
                // An operation completed before it could be linearized, so backtrack.
                let Some((begin, state)) = self.path.pop() else {
                    return Found::None;
                };
                self.unplace(begin);
                self.state = state;
                at = self.entries[begin].next;
            } else if self.place(at) {
                at = self.entries[0].next;
            } else {
                at = self.entries[at].next;
            }
        }
        Found::Order
    }

    /// Tries to linearize the operation invoked at `begin` next. Fails if the model forbids it or
    /// the resulting state was already explored.
    fn place(&mut self, begin: usize) -> bool {
        let call = self.entries[begin].call;
        let Some(after) = self.calls[call].step(&self.state) else {
            return false;
        };
        let mut placed = self.placed.clone();
        placed[call / 64] |= 1 << (call % 64);
        if !self.tried.insert((placed.clone(), after.clone())) {
            return false;
        }
        self.placed = placed;
        let before = std::mem::replace(&mut self.state, after);
        self.path.push((begin, before));
        self.unlink(begin);
        if self.ends[call] != 0 {
            self.unlink(self.ends[call]);
        }
        true
    }

    fn unplace(&mut self, begin: usize) {
        let call = self.entries[begin].call;
        self.placed[call / 64] &= !(1 << (call % 64));
        if self.ends[call] != 0 {
            self.relink(self.ends[call]);
        }
        self.relink(begin);
    }

    fn unlink(&mut self, place: usize) {
        let Entry { next, before, .. } = self.entries[place];
        self.entries[before].next = next;
        self.entries[next].before = before;
    }

    /// Undoes the last `unlink`, using the neighbour indexes that the node still holds.
    fn relink(&mut self, place: usize) {
        let Entry { next, before, .. } = self.entries[place];
        self.entries[before].next = place;
        self.entries[next].before = place;
    }
}
