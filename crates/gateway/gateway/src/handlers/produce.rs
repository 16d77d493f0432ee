//! Produce: checks a request's batches in several stages, queues the valid batches on their
//! partitions, and responds once they are acknowledged.
//!
//! # Invariants
//! * All batches are queued before the connection reads its next request, which preserves the
//!   producer's order. While a stage waits, the connection reads no further request.
//! * The broker learns of a retriable rejection before the producer's later batches are queued
//!   (guarantee `idempotent-writes`).
//! * A request for which no stage has to wait is queued within [`admit`].

use bytes::BytesMut;
use tokio::task::JoinError;

use ottla_access::QuotaKind;
use ottla_broker::{Acks, BatchTarget};
use ottla_types::PartitionId;
use ottla_wire::{DecodeError, ProduceRequest, TopicKey};

use super::File;
use crate::{
    connection::{Call, PendingResponse},
    context::RequestContext,
    telemetry::Risk,
};
use entry::{Entry, State};

mod entry;
mod response;
mod schemas;
mod topics;
mod transaction;
mod validate;

/// A step in checking a Produce request. Each step may reject the batches of some partitions.
#[derive(Clone, Copy)]
enum Stage {
    /// Authorizes and looks up the partitions. Waits briefly if this broker's metadata may be older
    /// than the client's.
    Resolve,
    /// Checks each batch. Waits for a blocking thread if there is much to decompress.
    Validate,
    CheckSchemas,
    VerifyTransaction,
}

const STAGES: &[Stage] = &[
    Stage::Resolve,
    Stage::Validate,
    Stage::CheckSchemas,
    Stage::VerifyTransaction,
];

struct Produce {
    /// The decoded request. [`Stage::Resolve`] moves its topics into `topics` and `entries`.
    request: ProduceRequest,
    topics: Vec<TopicKey>,
    /// One entry per partition of the request, in its order.
    entries: Vec<Entry>,
    stages_left: &'static [Stage],
    record_errors_left: usize,
    /// The partition on which the response may carry a metadata refresh hint. Set only for an
    /// idempotent producer without transactions, which can safely resend its in-flight requests.
    hint_partition: Option<PartitionId>,
}

/// Decodes a Produce request and queues its batches on their partitions.
pub(super) fn admit(cx: RequestContext, body: BytesMut) -> Result<Call<File>, DecodeError> {
    let mut produce = Produce::new(ProduceRequest::decode(body, cx.version())?);
    if let Some(throttle) = &cx.throttle {
        throttle.charge(QuotaKind::Produce, cx.frame_bytes as f64);
    }
    Ok(match produce.advance(&cx) {
        None => Call::Admitted(produce.enqueue(cx)),
        Some(stage) => Call::Admitting(Box::pin(produce.finish(cx, stage))),
    })
}

impl Produce {
    fn new(request: ProduceRequest) -> Produce {
        Produce {
            request,
            topics: Vec::new(),
            entries: Vec::new(),
            stages_left: STAGES,
            record_errors_left: validate::RECORD_ERRORS_MAX,
            hint_partition: None,
        }
    }

    /// Returns `None` if the request's `acks` is invalid.
    fn acks(&self) -> Option<Acks> {
        match self.request.acks {
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            -1 => Some(Acks::All),
            _ => None,
        }
    }

    /// Runs the remaining stages until one has to wait, and returns that stage. Returns `None` when
    /// all stages are done.
    fn advance(&mut self, cx: &RequestContext) -> Option<Stage> {
        while let Some(&stage) = self.stages_left.split_off_first() {
            let is_done = match stage {
                Stage::Resolve => self.try_resolve(cx),
                Stage::Validate => self.try_validate(cx.broker().time().timestamp, cx.version()),
                Stage::CheckSchemas => self.schema_checks().next().is_none(),
                Stage::VerifyTransaction => self.transactional_batches().next().is_none(),
            };
            if !is_done {
                return Some(stage);
            }
        }
        None
    }

    /// Completes a stage that has to wait. Returns `None` if the connection must be closed.
    async fn complete(mut self, cx: &RequestContext, stage: Stage) -> Option<Produce> {
        let log = |error: &JoinError| tracing::error!(%error, "validate batches");
        match stage {
            Stage::Resolve => {
                self.resolve_after_wait(cx).await;
                Some(self)
            }
            Stage::Validate => self.validate_on_thread(cx).await.inspect_err(log).ok(),
            Stage::CheckSchemas => self.check_schemas(cx).await.inspect_err(log).ok(),
            Stage::VerifyTransaction => {
                self.verify_transaction(cx).await;
                (!cx.is_abandoned()).then_some(self)
            }
        }
    }

    /// Runs `stage` and all later stages, then queues the batches.
    async fn finish(mut self, cx: RequestContext, stage: Stage) -> Option<PendingResponse<File>> {
        let mut waiting = Some(stage);
        while let Some(stage) = waiting {
            self = self.complete(&cx, stage).await?;
            waiting = self.advance(&cx);
        }
        Some(self.enqueue(cx))
    }

    /// Queues all batches immediately and returns a future that waits for their acknowledgements.
    fn enqueue(mut self, cx: RequestContext) -> PendingResponse<File> {
        if let Some(rights) = &cx.rights {
            rights.on_write_under_way();
        }
        let mut batches = Vec::with_capacity(self.entries.len());
        for entry in &mut self.entries {
            if let State::Rejected(_, Some((id, header))) = &entry.state {
                cx.broker().record_rejected(&BatchTarget::Id(*id), header);
            }
            batches.extend(entry.take_for_append());
        }
        let Some(acks) = self.acks().filter(|_| !batches.is_empty()) else {
            return Box::pin(async move { self.respond(&cx, Vec::new()) });
        };
        match acks {
            Acks::None => cx.peer.client.note(Risk::Acks0),
            Acks::Leader => cx.peer.client.note(Risk::Acks1),
            Acks::All if batches[0].header.producer_id < 0 => {
                cx.peer.client.note(Risk::NoIdempotence)
            }
            Acks::All => {}
        }
        if batches[0].header.producer_id >= 0
            && self.request.transactional_id.is_none()
            && let Some(State::Queued(id)) = self.entries.first().map(|entry| &entry.state)
        {
            self.hint_partition = Some(*id);
        }
        let deadline = cx.deadline(self.request.timeout_ms);
        let produced = cx.broker().produce(batches, acks, deadline);
        Box::pin(async move { self.respond(&cx, produced.await) })
    }
}
