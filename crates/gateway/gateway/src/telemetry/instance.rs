//! Rate-limits and validates one client instance's telemetry requests, by Kafka's rules (KIP-714).

use std::borrow::Cow;

use uuid::Uuid;

use ottla_records::{Codec, decompress};
use ottla_types::MonotonicMs;

use crate::telemetry::{series::Series, subscriptions::Offer};

/// Pushed metrics are exported for three push intervals, but at least this long.
const SHOWN_MS_MIN: u64 = 15_000;

/// Why a client's telemetry request is rejected (KIP-714).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TelemetryError {
    /// The push interval has not passed.
    TooEarly,
    /// The instance id is reserved, or the instance has sent its last push.
    InvalidInstance,
    /// The subscriptions have changed, so the client must get them again.
    UnknownSubscription,
    UnsupportedCompression,
    /// The payload exceeds `telemetry.max.bytes`.
    TooLarge,
    /// The payload is not OTLP, or exceeds `telemetry.max.bytes` after decompression.
    Malformed,
}

/// A PushTelemetry request.
pub struct Push<'a> {
    pub subscription_id: i32,
    pub is_terminating: bool,
    /// The id of the compression codec, as in a record batch's attributes.
    pub compression: i8,
    pub payload: &'a [u8],
    /// `telemetry.max.bytes`.
    pub bytes_max: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Instance {
    pub(crate) id: Uuid,
    pub(crate) series: Series,
    subscription_id: i32,
    interval_ms: u64,
    requested_at: Option<MonotonicMs>,
    pushed_at: Option<MonotonicMs>,
    /// Whether a push is allowed before the interval ends, as right after
    /// GetTelemetrySubscriptions.
    may_push: bool,
    /// Whether GetTelemetrySubscriptions is allowed before the interval ends, as after an error
    /// that tells the client to fetch its subscriptions again.
    may_subscribe: bool,
    has_terminated: bool,
}

impl Instance {
    /// Returns the connection's client instance. It is recreated if the instance id or the
    /// subscription id has changed. A new instance id keeps the time of the last push, or a client
    /// could evade the push interval by changing its id.
    pub(crate) fn of<'a>(slot: &'a mut Option<Box<Instance>>, offer: &Offer) -> &'a mut Instance {
        let old = slot.take_if(|instance| {
            (instance.id, instance.subscription_id) != (offer.instance_id, offer.subscription_id)
        });
        let renamed = old.filter(|old| old.id != offer.instance_id);
        slot.get_or_insert_with(|| {
            Box::new(Instance {
                id: offer.instance_id,
                subscription_id: offer.subscription_id,
                interval_ms: offer.interval_ms.unsigned_abs().into(),
                pushed_at: renamed.as_ref().and_then(|renamed| renamed.pushed_at),
                has_terminated: renamed.is_some_and(|renamed| renamed.has_terminated),
                ..Instance::default()
            })
        })
    }

    fn is_due(&self, now: MonotonicMs, last: Option<MonotonicMs>) -> bool {
        last.is_none_or(|at| now.ms_since(at) >= self.interval_ms)
    }

    pub(crate) fn subscribe(&mut self, now: MonotonicMs) -> Result<(), TelemetryError> {
        if !self.may_subscribe && !self.is_due(now, self.requested_at.max(self.pushed_at)) {
            return Err(TelemetryError::TooEarly);
        }
        self.requested_at = Some(now);
        self.may_push = true;
        self.may_subscribe = false;
        Ok(())
    }

    /// Checks a push, and returns its decompressed payload.
    pub(crate) fn admit<'a>(
        &mut self,
        now: MonotonicMs,
        push: &Push<'a>,
    ) -> Result<Cow<'a, [u8]>, TelemetryError> {
        if self.id.as_u128() <= 1 || self.has_terminated {
            return Err(TelemetryError::InvalidInstance);
        }
        self.has_terminated = push.is_terminating;
        if !(self.may_push || push.is_terminating || self.is_due(now, self.pushed_at)) {
            return Err(TelemetryError::TooEarly);
        }
        self.pushed_at = Some(now);
        self.may_push = false;
        self.may_subscribe = true;
        if push.subscription_id != self.subscription_id {
            return Err(TelemetryError::UnknownSubscription);
        }
        let codecs = [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ];
        let codec = usize::try_from(push.compression)
            .ok()
            .and_then(|id| codecs.get(id));
        let codec = *codec.ok_or(TelemetryError::UnsupportedCompression)?;
        self.may_subscribe = false;
        if push.payload.len() > push.bytes_max {
            return Err(TelemetryError::TooLarge);
        }
        if codec == Codec::None || push.payload.is_empty() {
            return Ok(Cow::Borrowed(push.payload));
        }
        let plain = decompress(codec, push.payload, push.bytes_max);
        plain.map(Cow::Owned).map_err(|_| TelemetryError::Malformed)
    }

    /// Returns the time of the last push, or `None` if it is so old that the client has probably
    /// switched to another broker.
    pub(crate) fn recent_push(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        let shown_ms = (3 * self.interval_ms).max(SHOWN_MS_MIN);
        self.pushed_at
            .filter(|at| now.ms_since(*at) <= shown_ms && !self.series.is_empty())
    }
}
