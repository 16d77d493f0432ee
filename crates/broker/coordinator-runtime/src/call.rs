//! Typed calls to a state machine, and their type-erased form that the runtime queues.

use std::collections::BTreeMap;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tracing::error;

use ottla_coordinator::{CoordinatorError, ReplyToken};
use ottla_ledger::Tenant;
use ottla_types::{Offset, PartitionId};

use crate::{
    batch::WriteTransaction,
    machine::{Context, StateMachine},
};

/// One operation of a coordinator, such as a heartbeat or an offset commit. A type that implements
/// this trait can be run both by the tokio service and by the simulator.
pub trait Call<S: StateMachine>: Send + 'static {
    type Response: Send + 'static;

    /// Whether a leader that has been replaced must be kept from returning success (guarantee
    /// `epoch-fencing`). If true, a successful response that is ready in the same step as the call
    /// is held until the leadership is confirmed. A reply from a later step is sent at once, so the
    /// state machine must emit such a reply only after a committed write.
    const CONFIRM_LEADERSHIP: bool;

    /// Returns whether a successful response only reports that nothing has changed. Such a response
    /// may rely on a recent leadership confirmation instead of a new one: if the leader has been
    /// replaced since then, the client merely learns of the next change later.
    fn reports_no_change(_response: &Self::Response) -> bool {
        false
    }

    /// Returns the coordinator key (a group id, for example), whose hash selects the partition.
    fn key(&self) -> &str;

    /// Checks the call before it is routed, so that every broker rejects it with the same error.
    ///
    /// # Errors
    /// Fails if the call is invalid regardless of the coordinator's state.
    fn validate(&self) -> Result<(), S::Error> {
        Ok(())
    }

    /// Returns the response to give while the partition is loading. With `None` the call waits
    /// briefly for the load to finish and then fails with `LoadInProgress`.
    fn response_while_loading(&self) -> Option<Self::Response> {
        None
    }

    /// Returns the transaction for the records that [`Call::serve`] writes, if there is one.
    fn transaction(&self) -> Option<WriteTransaction> {
        None
    }

    /// Runs the call on the active state machine. `token` identifies a deferred reply.
    fn serve(
        self,
        machine: &mut S,
        cx: Context<'_>,
        token: ReplyToken,
    ) -> Served<S, Self::Response>;
}

type CallResult<S, T> = Result<T, <S as StateMachine>::Error>;

/// The immediate outcome of [`Call::serve`].
pub enum Served<S: StateMachine, T> {
    /// The response is available now.
    Done(CallResult<S, T>),
    /// The state machine will emit a reply later. The function extracts the call's response from
    /// that reply, and returns `None` for a reply of another kind.
    Deferred(fn(S::Reply) -> Option<CallResult<S, T>>),
}

/// Builds a [`Served::Deferred`] that expects the given variant of the state machine's reply enum.
#[macro_export]
macro_rules! deferred {
    ($variant:path) => {
        $crate::Served::Deferred(|reply| {
            let $variant(result) = reply else { return None };
            Some(result)
        })
    };
}

/// The receiving end of a call's response. If the request is dropped without a response, the result
/// is `NotAvailable`.
pub struct PendingResponse<T, E>(oneshot::Receiver<Result<T, E>>);

impl<T, E: From<CoordinatorError>> PendingResponse<T, E> {
    /// Returns the response without waiting, or `None` if it has not arrived yet.
    ///
    /// # Errors
    /// Fails with the call's own error, or with `NotAvailable` if the request was dropped or the
    /// response was already taken.
    pub fn take(&mut self) -> Option<Result<T, E>> {
        match self.0.try_recv() {
            Ok(response) => Some(response),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err(CoordinatorError::NotAvailable.into())),
        }
    }

    pub(crate) async fn wait(self) -> Result<T, E> {
        self.0.await.map_err(|_| CoordinatorError::NotAvailable)?
    }
}

/// A call of any type, together with the channel for its response.
pub struct Request<S: StateMachine>(pub(crate) RequestKind<S>);

pub(crate) enum RequestKind<S: StateMachine> {
    Call(Box<dyn AnyCall<S>>),
    Scan(Scan<S>),
    /// Asks for the offset up to which each serving partition has applied its log.
    Applied(oneshot::Sender<CallResult<S, AppliedOffsets>>),
    /// A call that failed validation and already has its response.
    Invalid,
}

type AppliedOffsets = BTreeMap<PartitionId, Offset>;
type Scan<S> = Box<dyn FnOnce(Result<Vec<&S>, CoordinatorError>) + Send>;

impl<S: StateMachine> Request<S> {
    /// Creates a request that runs `call` on the partition of its key.
    pub fn call<C: Call<S>>(call: C) -> (Request<S>, PendingResponse<C::Response, S::Error>) {
        Request::call_as(None, call)
    }

    pub(crate) fn applied() -> (Request<S>, PendingResponse<AppliedOffsets, S::Error>) {
        let (sender, receiver) = oneshot::channel();
        (
            Request(RequestKind::Applied(sender)),
            PendingResponse(receiver),
        )
    }

    /// Like [`Request::call`], but `caller` owns the state that the call creates (guarantee
    /// `tenant-fairness`).
    pub fn call_as<C: Call<S>>(
        caller: Option<Tenant>,
        call: C,
    ) -> (Request<S>, PendingResponse<C::Response, S::Error>) {
        let (sender, receiver) = oneshot::channel();
        let kind = match call.validate() {
            Ok(()) => RequestKind::Call(Box::new(Envelope {
                caller,
                call,
                sender,
            })),
            Err(error) => {
                drop(sender.send(Err(error)));
                RequestKind::Invalid
            }
        };
        (Request(kind), PendingResponse(receiver))
    }

    /// Creates a request that concatenates the results of `read` over all active partitions.
    pub fn scan<T: Send + 'static>(
        read: impl FnMut(&S) -> Vec<T> + Send + 'static,
    ) -> (Request<S>, PendingResponse<Vec<T>, S::Error>) {
        let (sender, receiver) = oneshot::channel();
        let kind = RequestKind::Scan(Box::new(move |machines| {
            let rows = machines.map(|machines| machines.into_iter().flat_map(read).collect());
            drop(sender.send(rows.map_err(S::Error::from)));
        }));
        (Request(kind), PendingResponse(receiver))
    }
}

/// A response that is held back until the partition's leadership has been confirmed.
pub(crate) struct Unconfirmed {
    /// Sends the response or, if called with an error, that error.
    pub(crate) send: Box<dyn FnOnce(Result<(), CoordinatorError>) + Send>,
    /// See [`Call::reports_no_change`].
    pub(crate) reports_no_change: bool,
}

/// A callback that turns the state machine's deferred reply into the call's response. It sends the
/// response, or returns it unsent if the leadership must be confirmed first.
pub(crate) type Waiter<R> =
    Box<dyn FnOnce(Result<R, CoordinatorError>) -> Option<Unconfirmed> + Send>;

/// The state of a call after it was served.
pub(crate) enum CallState<R> {
    Done(Option<Unconfirmed>),
    Waiting(Waiter<R>),
}

/// The object-safe form of [`Call`].
pub(crate) trait AnyCall<S: StateMachine>: Send {
    fn key(&self) -> &str;
    fn waits_for_load(&self) -> bool;
    fn transaction(&self) -> Option<WriteTransaction>;
    fn serve(
        self: Box<Self>,
        machine: &mut S,
        cx: Context<'_>,
        token: ReplyToken,
    ) -> CallState<S::Reply>;
    fn serve_while_loading(self: Box<Self>) -> Option<Unconfirmed>;
    fn reject(self: Box<Self>, error: CoordinatorError);
}

struct Envelope<S: StateMachine, C: Call<S>> {
    caller: Option<Tenant>,
    call: C,
    sender: oneshot::Sender<CallResult<S, C::Response>>,
}

impl<S: StateMachine, C: Call<S>> AnyCall<S> for Envelope<S, C> {
    fn key(&self) -> &str {
        self.call.key()
    }

    fn transaction(&self) -> Option<WriteTransaction> {
        self.call.transaction()
    }

    fn waits_for_load(&self) -> bool {
        self.call.response_while_loading().is_none()
    }

    fn serve(
        self: Box<Self>,
        machine: &mut S,
        cx: Context<'_>,
        token: ReplyToken,
    ) -> CallState<S::Reply> {
        let Envelope {
            caller,
            call,
            sender,
        } = *self;
        machine.set_caller(caller);
        let served = call.serve(machine, cx, token);
        machine.set_caller(None);
        match served {
            Served::Done(result) => CallState::Done(respond::<S, C>(sender, result)),
            Served::Deferred(extract) => CallState::Waiting(Box::new(move |reply| {
                let result = match reply.map(extract) {
                    Ok(Some(result)) => result,
                    Ok(None) => {
                        error!(coordinator = S::NAME, "reply does not match its request");
                        Err(CoordinatorError::NotAvailable.into())
                    }
                    Err(error) => Err(error.into()),
                };
                respond::<S, C>(sender, result)
            })),
        }
    }

    fn serve_while_loading(self: Box<Self>) -> Option<Unconfirmed> {
        let response = self.call.response_while_loading();
        let result = response.ok_or_else(|| CoordinatorError::LoadInProgress.into());
        respond::<S, C>(self.sender, result)
    }

    fn reject(self: Box<Self>, error: CoordinatorError) {
        drop(self.sender.send(Err(error.into())));
    }
}

/// Sends the response, or returns it unsent if it needs a leadership confirmation.
fn respond<S: StateMachine, C: Call<S>>(
    sender: oneshot::Sender<CallResult<S, C::Response>>,
    result: CallResult<S, C::Response>,
) -> Option<Unconfirmed> {
    if C::CONFIRM_LEADERSHIP && result.as_ref().err().is_none_or(S::is_fatal) {
        return Some(Unconfirmed {
            reports_no_change: result.as_ref().is_ok_and(C::reports_no_change),
            send: Box::new(move |confirmed| {
                drop(sender.send(confirmed.map_err(S::Error::from).and(result)));
            }),
        });
    }
    drop(sender.send(result));
    None
}
