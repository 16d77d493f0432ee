//! Requests for a coordinator that is being loaded wait a moment.
//!
//! A load takes a round trip. A client that is told to come again pauses for longer, and some give
//! a commit up after two more tries, or let a newer one overtake it.

use std::collections::VecDeque;

use ottla_types::MonotonicMs;

use super::{handle::Request, hosted::Role, owner::Owner, topics::partition_of};

/// How long a request waits at most.
const LOAD_WAIT_MS: u64 = 500;
/// Requests that wait at most; the others are told to come again.
const HELD_MAX: usize = 1_024;

/// The requests that wait, and how long they may.
#[derive(Debug, Default)]
pub(super) struct Held(VecDeque<(MonotonicMs, Request)>);

impl Held {
    /// When the first of them has waited long enough.
    pub(super) fn first_deadline(&self) -> Option<MonotonicMs> {
        self.0.front().map(|(until, _)| *until)
    }
}

impl Owner {
    /// Serves a request, or keeps it until its coordinator is loaded.
    pub(super) fn serve_or_hold(&mut self, request: Request) {
        if self.held.0.len() < HELD_MAX && self.waits_for_load(&request) {
            let until = self.now.monotonic.plus_ms(LOAD_WAIT_MS);
            self.held.0.push_back((until, request));
        } else {
            self.serve(request);
        }
    }

    /// Serves what need not, or may not, wait any longer.
    pub(super) fn serve_held(&mut self) {
        if self.held.0.is_empty() {
            return;
        }
        let now = self.now.monotonic;
        for (until, request) in std::mem::take(&mut self.held.0) {
            if now < until && self.waits_for_load(&request) {
                self.held.0.push_back((until, request));
            } else {
                self.serve(request);
            }
        }
    }

    /// Whether this broker leads the group's partition without coordinating it yet.
    fn waits_for_load(&self, request: &Request) -> bool {
        let Some(group_id) = request.waits_for_load_of() else {
            return false;
        };
        let Some((id, record)) = partition_of(&self.image, group_id) else {
            return false;
        };
        let coordinates = |index| {
            self.partitions
                .get(&index)
                .is_some_and(|hosted| hosted.id == id && matches!(hosted.role, Role::Active(_)))
        };
        record.leader == Some(self.broker_id) && !coordinates(id.partition)
    }
}
