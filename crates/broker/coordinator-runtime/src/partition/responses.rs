//! The responses that a partition still owes to its callers.
//!
//! A paused or partitioned leader may have been replaced without knowing it. A response that grants
//! something without a write therefore waits for a leadership confirmation that started after the
//! request arrived (guarantees `epoch-fencing`, `committed-offsets-survive`, `durable-metadata`).
//! One confirmation is in flight at a time, and the requests that arrive meanwhile share the next
//! one. A response that grants nothing new may also rely on a confirmation that started shortly
//! before (docs/internals/coordinators.md#confirmed-leadership).

use std::collections::BTreeMap;

use ottla_coordinator::{CoordinatorError, ReplyToken};
use ottla_types::MonotonicMs;

use crate::{
    call::{CallState, Unconfirmed, Waiter},
    work::Ticket,
};

/// How long after its start a successful leadership confirmation is also valid for responses that
/// report no change.
const RECENT_MS: u64 = 250;

/// A leadership confirmation in flight.
struct Confirmation {
    ticket: Ticket,
    started: MonotonicMs,
    /// The responses that are sent when the confirmation ends.
    responses: Vec<Unconfirmed>,
}

pub(super) struct Responses<R> {
    /// Calls that wait for a deferred reply, each with the number of the step that served it.
    waiters: BTreeMap<ReplyToken, (u64, Waiter<R>)>,
    confirming: Option<Confirmation>,
    /// When the last leadership confirmation started, or `None` if it failed.
    confirmed: Option<MonotonicMs>,
    /// Responses that wait for the next leadership confirmation.
    unconfirmed: Vec<Unconfirmed>,
}

impl<R> Responses<R> {
    pub(super) fn new() -> Responses<R> {
        Responses {
            waiters: BTreeMap::new(),
            confirming: None,
            confirmed: None,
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
            Some(response) => (response.send)(Ok(())),
            None => {}
        }
    }

    /// Sends the responses that report no change, if a leadership confirmation has succeeded
    /// recently.
    pub(super) fn send_unchanged(&mut self, now: MonotonicMs) {
        if self
            .confirmed
            .is_some_and(|at| now.ms_since(at) < RECENT_MS)
        {
            for response in self
                .unconfirmed
                .extract_if(.., |response| response.reports_no_change)
            {
                (response.send)(Ok(()));
            }
        }
    }

    /// Returns whether the last confirmation succeeded, and started no earlier than `time`.
    pub(super) fn is_confirmed_since(&self, time: MonotonicMs) -> bool {
        self.confirmed >= Some(time)
    }

    pub(super) fn is_confirming(&self) -> bool {
        self.confirming.is_some()
    }

    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) fn start_confirmation(&mut self, ticket: Ticket, now: MonotonicMs) {
        self.confirming = Some(Confirmation {
            ticket,
            started: now,
            responses: std::mem::take(&mut self.unconfirmed),
        });
    }

    /// Sends the responses that waited for this leadership confirmation, or fails them unless
    /// `leads`. Returns false, and does nothing, if the confirmation belongs to an earlier
    /// leadership.
    pub(super) fn finish_confirmation(&mut self, ticket: Ticket, leads: bool) -> bool {
        let Some(confirmation) = self.confirming.take_if(|awaited| awaited.ticket == ticket) else {
            return false;
        };
        self.confirmed = leads.then_some(confirmation.started);
        for response in confirmation.responses {
            (response.send)(leads.then_some(()).ok_or(CoordinatorError::NotCoordinator));
        }
        true
    }

    /// Fails every outstanding call with `NotCoordinator`.
    pub(super) fn reject_all(&mut self) {
        for (_, waiter) in std::mem::take(&mut self.waiters).into_values() {
            waiter(Err(CoordinatorError::NotCoordinator));
        }
        self.confirmed = None;
        let confirming = self.confirming.take().map(|awaited| awaited.responses);
        for response in confirming
            .into_iter()
            .flatten()
            .chain(self.unconfirmed.drain(..))
        {
            (response.send)(Err(CoordinatorError::NotCoordinator));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use ottla_types::{PartitionId, PartitionIndex, TopicId};

    use super::*;

    /// Adds a response at `now`, and returns whether it is sent without another confirmation.
    fn is_sent(responses: &mut Responses<()>, now: u64, reports_no_change: bool) -> bool {
        let (sender, sent) = mpsc::channel();
        let response = Unconfirmed {
            send: Box::new(move |result| sender.send(result).unwrap_or_default()),
            reports_no_change,
        };
        responses.add(0, ReplyToken(0), CallState::Done(Some(response)));
        responses.send_unchanged(MonotonicMs(now));
        sent.try_recv().is_ok()
    }

    #[test]
    fn a_recent_confirmation_covers_only_responses_that_report_no_change() {
        let partition = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(0),
        };
        let confirm = |responses: &mut Responses<()>, leads| {
            let ticket = Ticket {
                partition,
                number: 1,
            };
            responses.start_confirmation(ticket, MonotonicMs(1_000));
            responses.finish_confirmation(ticket, leads);
        };
        let responses = &mut Responses::new();
        assert!(!is_sent(responses, 1_000, true), "nothing is confirmed yet");
        confirm(responses, true);
        assert!(is_sent(responses, 999 + RECENT_MS, true));
        assert!(!is_sent(responses, 1_000, false));
        assert!(!is_sent(responses, 1_000 + RECENT_MS, true));
        confirm(responses, false);
        assert!(!is_sent(responses, 1_000, true), "the confirmation failed");
        confirm(responses, true);
        responses.reject_all();
        assert!(!is_sent(responses, 1_000, true), "the coordinator resigned");
    }
}
