//! The contract between the runtime and the state machine of one partition.

use std::fmt::Display;

use bytes::Bytes;

use ottla_coordinator::{CoordinatorError, Effect, Now, PersistToken, StateBudget};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_records::EndTransaction;
use ottla_types::{LeaderEpoch, MonotonicMs, ProducerId};

use crate::config::RuntimeConfig;

/// The time and the cluster metadata that accompany an input to a state machine.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The time at which the runtime's current step started.
    pub now: Now,
    pub image: &'a Image,
}

/// A decoded entry of the internal topic, below the high watermark.
#[derive(Debug, PartialEq, Eq)]
pub enum Entry<R> {
    /// A record written outside a transaction.
    Record(R),
    /// A record of this producer's open transaction.
    Transactional(ProducerId, R),
    /// The commit or abort marker that ends this producer's transaction.
    Marker(ProducerId, EndTransaction),
}

/// The state of one partition of an internal topic. Implementations do no I/O and read no clock.
///
/// A standby only applies entries and is checkpointed. Calls, timers, write results and
/// completions arrive only between [`StateMachine::activate`] and [`StateMachine::deactivate`].
pub trait StateMachine: Sized + Send + 'static {
    /// The coordinator's name in log lines. Its checkpoint file is `NAME.checkpoint`.
    const NAME: &'static str;
    const CHECKPOINT_FORMAT: ottla_format::Format;
    /// Whether a timer fires only after the leadership has been confirmed. A leader that has been
    /// replaced receives no heartbeats, so it would expire healthy members. The records of those
    /// expirations could be committed if the same broker is elected again.
    const CONFIRMS_TIMERS: bool = false;

    type Config: Send + 'static;
    type Record: Send + 'static;
    /// A deferred response, emitted with [`Effect::Reply`].
    type Reply;
    type Error: From<CoordinatorError> + Send + 'static;
    /// A request to another component, emitted with [`Effect::Send`]; `Infallible` if unused.
    type Outbound: Send + 'static;
    type Completion: Send + 'static;
    type Metrics: Clone + Default + Send + 'static;

    fn runtime_config(config: &Self::Config) -> RuntimeConfig;

    /// Creates the state of an empty partition, which charges its memory to `budget`.
    fn new(config: &Self::Config, budget: StateBudget) -> Self;

    /// Sets the tenant of the call that is served next. Called with `None` after the call.
    fn set_caller(&mut self, _caller: Option<Tenant>) {}

    /// Returns whether an error is fatal for the client. A leader that has been replaced must not
    /// return such an error from its stale state, so the error waits for a leadership confirmation
    /// as a success does.
    fn is_fatal(_error: &Self::Error) -> bool {
        false
    }

    /// Encodes a record as key and value. Returns `None` if a field is too long for the schema.
    fn encode(record: &Self::Record) -> Option<(Bytes, Option<Bytes>)>;

    /// Decodes a record. Returns `Ok(None)` for a record type that this version does not know.
    ///
    /// # Errors
    /// Fails if the record is malformed. The runtime then logs and skips the record.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, impl Display>;

    /// Applies a committed entry, including those that this state machine wrote itself.
    ///
    /// The last record of a key must determine that key's state: the topic is compacted, and
    /// records that a checkpoint already contains may be replayed on top of it.
    fn apply(&mut self, now: Now, entry: Entry<Self::Record>);

    /// Returns the next key after `after` (a group id, for example) and the records that rebuild
    /// its committed state, without tombstones. Checkpoints are built by calling this repeatedly.
    fn snapshot_after(&self, after: Option<&str>) -> Option<(&str, Vec<Self::Record>)>;

    /// Returns the applied transactional records whose marker has not been applied yet.
    fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, &Self::Record)> {
        std::iter::empty()
    }

    /// Returns whether applied records wait for a transaction marker. Markers are appended by the
    /// transaction coordinator, so even an active partition must read them from the log.
    fn awaits_marker(&self) -> bool {
        false
    }

    /// Limits new state to what fits in a batch of this size. Called before each activation, and
    /// when the topic's `max.message.bytes` changes.
    fn set_batch_bytes_max(&mut self, _bytes: usize) {}

    /// Starts serving: this broker leads the partition in `epoch` and has replayed its log.
    fn activate(&mut self, cx: Context<'_>, epoch: LeaderEpoch);

    /// Stops serving, and drops all timers and uncommitted state. The runtime then fails every call
    /// that still has no reply with `NotCoordinator`.
    fn deactivate(&mut self);

    /// Removes and returns the effects emitted since the last call, in order.
    fn take_effects(&mut self) -> Vec<Effect<Self::Record, Self::Reply, Self::Outbound>>;

    /// Records what has happened since the last call, such as rebalances, in the event history.
    /// Called after the effects have been performed.
    fn report(&mut self, _config: &Self::Config) {}

    /// Handles the result of an [`Effect::Persist`]. On success its records are already applied.
    /// After a failure they may still be committed, and are then applied before any later write.
    fn on_persisted(
        &mut self,
        cx: Context<'_>,
        token: PersistToken,
        result: Result<(), CoordinatorError>,
    );

    /// Handles the completion of an [`Effect::Send`] emitted since the last activation.
    fn on_completed(&mut self, _cx: Context<'_>, _completion: Self::Completion) {}

    fn next_deadline(&self) -> Option<MonotonicMs> {
        None
    }

    fn on_time(&mut self, _cx: Context<'_>) {}

    /// Handles a process stall of the given length, during which no request could be received.
    fn on_stall(&mut self, _ms: u64) {}

    /// Deletes expired state. Called every [`RuntimeConfig::expiry_interval_ms`].
    fn expire(&mut self, _cx: Context<'_>) {}

    /// Returns whether a metadata change requires [`StateMachine::on_metadata`].
    fn is_affected(_old: &Image, _new: &Image) -> bool {
        false
    }

    fn on_metadata(&mut self, _cx: Context<'_>, _old: &Image) {}

    fn add_metrics(&self, _now: Now, _metrics: &mut Self::Metrics) {}
}
