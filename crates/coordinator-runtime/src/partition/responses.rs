//! The responses that a partition still owes to its callers.
//!
//! A paused or partitioned leader may have been replaced without knowing it. A response that grants
//! something without a write therefore waits for a leadership confirmation that started after the
//! request arrived (P-29, P-44, C-12). One confirmation is in flight at a time, and the requests
//! that arrive meanwhile share the next one.

use std::collections::BTreeMap;

use ottla_coordinator::{CoordinatorError, ReplyToken};

use crate::{
    call::{CallState, Unconfirmed, Waiter},
    work::Ticket,
};

pub(super) struct Responses<R> {
    /// Calls that wait for a deferred reply, each with the number of the step that served it.
    waiters: BTreeMap<ReplyToken, (u64, Waiter<R>)>,
    /// The leadership confirmation in flight and the responses that wait for it.
    confirming: Option<(Ticket, Vec<Unconfirmed>)>,
    /// Responses that wait for the next leadership confirmation.
    unconfirmed: Vec<Unconfirmed>,
}

impl<R> Responses<R> {
    pub(super) fn new() -> Responses<R> {
        Responses {
            waiters: BTreeMap::new(),
            confirming: None,
            unconfirmed: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, step: u64, token: ReplyToken, call: CallState<R>) {
        match call {
            CallState::Done(unconfirmed) => self.unconfirmed.extend(unconfirmed),
            CallState::Waiting(waiter) => drop(self.waiters.insert(token, (step, waiter))),
        }
    }

    /// Delivers a deferred reply to the call that waits for it.
    pub(super) fn reply(&mut self, step: u64, token: ReplyToken, reply: R) {
        let Some((served_in, waiter)) = self.waiters.remove(&token) else {
            return;
        };
        match waiter(Ok(reply)) {
            Some(response) if served_in == step => self.unconfirmed.push(response),
            // A reply in a later step follows a committed write, which proves the leadership.
            Some(response) => response(Ok(())),
            None => {}
        }
    }

    pub(super) fn needs_confirmation(&self) -> bool {
        self.confirming.is_none() && !self.unconfirmed.is_empty()
    }

    pub(super) fn start_confirmation(&mut self, ticket: Ticket) {
        self.confirming = Some((ticket, std::mem::take(&mut self.unconfirmed)));
    }

    pub(super) fn finish_confirmation(&mut self, ticket: Ticket, leads: bool) {
        if let Some((_, responses)) = self.confirming.take_if(|(started, _)| *started == ticket) {
            for response in responses {
                response(leads.then_some(()).ok_or(CoordinatorError::NotCoordinator));
            }
        }
    }

    /// Fails every outstanding call with `NotCoordinator`.
    pub(super) fn reject_all(&mut self) {
        for (_, waiter) in std::mem::take(&mut self.waiters).into_values() {
            waiter(Err(CoordinatorError::NotCoordinator));
        }
        let confirming = self.confirming.take().map(|(_, responses)| responses);
        for response in confirming
            .into_iter()
            .flatten()
            .chain(self.unconfirmed.drain(..))
        {
            response(Err(CoordinatorError::NotCoordinator));
        }
    }
}
