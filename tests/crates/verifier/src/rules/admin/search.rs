//! Looks for an order of operations in which each happens between its begin and its end.

use std::collections::{BTreeMap, HashSet};

use super::model::{Call, State};

/// Operations tried before the search gives up.
pub(super) const STEPS_MAX: u32 = 250_000;

/// The answer of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// There is an order.
    Order,
    /// There is none.
    None,
    /// The search was given up.
    Unknown,
}

/// A begin or an end, in a list linked both ways, from which operations are lifted once they are
/// placed.
#[derive(Clone, Copy, Debug)]
struct Entry {
    call: usize,
    is_end: bool,
    next: usize,
    before: usize,
}

/// Whether there is an order. The name may exist or not at the beginning.
pub(super) fn order(calls: &[Call<'_>]) -> Found {
    let mut steps = 0;
    let mut answer = Found::None;
    for first in [None, Some(BTreeMap::new())] {
        match Search::new(calls, first).run(&mut steps) {
            Found::Order => return Found::Order,
            Found::Unknown => answer = Found::Unknown,
            Found::None => {}
        }
    }
    answer
}

struct Search<'c, 'h> {
    calls: &'c [Call<'h>],
    /// The first is a head that is no event, and the end of the list.
    entries: Vec<Entry>,
    /// The place of each call's begin and end; 0: it has no end.
    ends: Vec<usize>,
    placed: Vec<u64>,
    state: State,
    /// What was placed, with the state before.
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
        events.sort_unstable(); // At one time begins come first: such operations overlap.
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
        // At the end of the list no end is left: what remains is open and need not have happened.
        while at != 0 {
            *steps += 1;
            if *steps > STEPS_MAX {
                return Found::Unknown;
            }
            if self.entries[at].is_end {
                // An operation has ended and has no place yet: the last choice was wrong.
                let Some((begin, state)) = self.path.pop() else {
                    return Found::None;
                };
                self.unlift(begin);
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

    /// Lets the call that begins here happen now, unless it cannot, or that was tried before.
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

    fn unlift(&mut self, begin: usize) {
        let call = self.entries[begin].call;
        self.placed[call / 64] &= !(1 << (call % 64));
        if self.ends[call] != 0 {
            self.link(self.ends[call]);
        }
        self.link(begin);
    }

    fn unlink(&mut self, place: usize) {
        let Entry { next, before, .. } = self.entries[place];
        self.entries[before].next = next;
        self.entries[next].before = before;
    }

    /// Undoes the last `unlink`, which left the neighbours in the entry.
    fn link(&mut self, place: usize) {
        let Entry { next, before, .. } = self.entries[place];
        self.entries[before].next = place;
        self.entries[next].before = place;
    }
}
