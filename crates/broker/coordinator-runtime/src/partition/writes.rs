//! Tracks a partition's in-flight appends and applies them in log order.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::{CoordinatorError, PersistToken};
use ottla_types::{LeaderEpoch, Offset};

use crate::{
    machine::{Context, Entry, StateMachine},
    replay_read::{DecodedBatch, Position},
    work::Ticket,
};

use super::state::ReplayedState;

struct Append<R> {
    ticket: Ticket,
    entries: Vec<Entry<R>>,
    tokens: Vec<PersistToken>,
    /// The batch's base offset or the append error; `None` while the append is in flight.
    result: Option<Result<Offset, CoordinatorError>>,
}

/// The appends of the current leadership that have not been applied yet, oldest first.
pub(super) struct Writes<R> {
    appends: VecDeque<Append<R>>,
    /// The first error of each write whose later batches are still in flight.
    errors: BTreeMap<PersistToken, CoordinatorError>,
}

impl<R> Writes<R> {
    pub(super) fn new() -> Writes<R> {
        Writes {
            appends: VecDeque::new(),
            errors: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Returns whether a committed append waits for earlier records to be read from the log.
    pub(super) fn has_gap(&self) -> bool {
        self.appends
            .front()
            .is_some_and(|append| append.result.is_some())
    }

    pub(super) fn push(
        &mut self,
        ticket: Ticket,
        entries: Vec<Entry<R>>,
        tokens: Vec<PersistToken>,
    ) {
        self.appends.push_back(Append {
            ticket,
            entries,
            tokens,
            result: None,
        });
    }

    /// Records an append's result. Appends of an earlier leadership are ignored.
    pub(super) fn set_result(&mut self, ticket: Ticket, result: Result<Offset, CoordinatorError>) {
        if let Some(append) = self
            .appends
            .iter_mut()
            .find(|append| append.ticket == ticket)
        {
            append.result = Some(result);
        }
    }

    /// Applies finished appends in order and reports each completed write to the state machine.
    ///
    /// # Panics
    /// If a write would succeed before the replay has passed it. Its client would then read the state
    /// from before the write.
    pub(super) fn apply<S: StateMachine<Record = R>>(
        &mut self,
        cx: Context<'_>,
        epoch: Option<LeaderEpoch>,
        state: &mut ReplayedState<S>,
    ) {
        while let Some(result) = self.appends.front().and_then(|append| append.result) {
            // Records of an append that timed out can precede this batch. They are read from the
            // log and applied first.
            if state.position.is_none() || result.is_ok_and(|base| base > state.offset()) {
                return;
            }
            let Some(Append {
                entries, tokens, ..
            }) = self.appends.pop_front()
            else {
                return;
            };
            if let Ok(base) = result {
                let offset = base.plus(i64::try_from(entries.len()).unwrap_or(i64::MAX));
                let end = Position { offset, epoch };
                state.replay(cx.now, [DecodedBatch { end, entries }]);
                assert!(
                    state.offset() >= offset,
                    "the write at {base}..{offset} would succeed, but the replay is at {}",
                    state.offset()
                );
            }
            // If a write continues in the next batch, its token is the first one of that batch.
            let continued = self.appends.front().and_then(|next| next.tokens.first());
            for token in tokens {
                let error = self.errors.remove(&token).or(result.err());
                if continued != Some(&token) {
                    state
                        .machine
                        .on_persisted(cx, token, error.map_or(Ok(()), Err));
                } else if let Some(error) = error {
                    self.errors.insert(token, error);
                }
            }
        }
    }
}
