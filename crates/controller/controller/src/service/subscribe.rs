//! The metadata stream to one broker: a snapshot if it is far behind, then each record as soon as
//! it is applied. Records are encoded once and shared by all streams.
//!
//! # Invariant
//! The indices on a stream only increase, and no record between them is skipped.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use ottla_metadata::Position;
use ottla_rpc::{
    controller::{MetadataUpdate, SubscribeRequest},
    convert,
};

use super::{ControllerService, ResponseStream};
use crate::{
    cluster::{Update, no_records},
    leadership::Active,
};

/// The number of updates queued for a slow broker. It later catches up from the buffer of recent
/// records.
const UPDATES_MAX: usize = 64;

type Sender = mpsc::Sender<Result<MetadataUpdate, Status>>;

impl ControllerService {
    /// Rejects a broker that has seen metadata which this quorum lacks, with `DATA_LOSS` (guarantee
    /// `safe-quorum-recovery`).
    pub(super) async fn check_history(
        &self,
        active: &Active,
        request: &SubscribeRequest,
    ) -> Result<(), Status> {
        let Ok(activation) = convert::uuid(&request.activation, "activation") else {
            return Ok(());
        };
        let changed_index = request.changed_index;
        let index = request.from_index;
        let position = Position {
            activation,
            changed_index,
            index,
        };
        if self.cluster.has_passed(position) {
            return Ok(());
        }
        // A deposed controller also lacks metadata that brokers have seen. Commit an entry in this
        // term to prove that this controller is still the leader.
        if self.quorum.barrier().await.is_err() || self.quorum.state().term != active.term {
            return Err(Status::unavailable("the leadership ended"));
        }
        let broker_id = request.broker_id;
        tracing::error!(
            broker_id,
            index,
            "a broker has seen metadata that this quorum lacks"
        );
        Err(Status::data_loss(format!(
            "the metadata went back in time: the controllers lack the entry at index {index}, \
             which this broker has seen. If they run on the wrong disk or an old copy, correct \
             that first. Starting this broker again accepts their metadata"
        )))
    }

    pub(super) fn open_subscription(
        &self,
        active: Arc<Active>,
        from_index: u64,
    ) -> ResponseStream<MetadataUpdate> {
        let (updates, receiver) = mpsc::channel(UPDATES_MAX);
        let service = self.clone();
        self.tasks.spawn(async move {
            let ended = tokio::select! {
                () = service.shutdown.cancelled() => "the controller stops",
                () = active.ended.cancelled() => "the leadership ended",
                () = service.push_updates(&updates, from_index) => return,
            };
            // Ignore a full or closed channel: the end of the stream also makes the broker
            // reconnect.
            let _ = updates.try_send(Err(Status::unavailable(ended)));
        });
        Box::pin(ReceiverStream::new(receiver))
    }

    async fn push_updates(&self, updates: &Sender, mut at: u64) {
        let mut index = self.cluster.index_changes();
        let mut first = true;
        loop {
            let applied = *index.borrow_and_update();
            if applied > at || (first && applied == at) {
                let Some(reached) = self.push(updates, at).await else {
                    return;
                };
                at = reached.max(at);
                first = false;
            }
            tokio::select! {
                () = updates.closed() => return,
                changed = index.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Sends all metadata changes after index `at`, and returns the index reached.
    async fn push(&self, updates: &Sender, at: u64) -> Option<u64> {
        match self.cluster.update_from(at) {
            Update::Records { entries, index } => {
                let last = entries.last().map(|(last, _)| *last);
                for (entry, records) in entries {
                    self.send(updates, entry, None, records).await?;
                }
                if last != Some(index) {
                    self.send(updates, index, None, no_records()).await?;
                }
                Some(index)
            }
            Update::Image(image) => {
                let index = image.index;
                let encoding = tokio::task::spawn_blocking(move || image.encode_for_brokers());
                let image = Bytes::from(encoding.await.ok()?);
                self.send(updates, index, Some(image), no_records()).await?;
                Some(index)
            }
        }
    }

    async fn send(
        &self,
        updates: &Sender,
        index: u64,
        image: Option<Bytes>,
        records: Bytes,
    ) -> Option<()> {
        let update = MetadataUpdate {
            index,
            image,
            records,
            applied_index: self.cluster.index(),
            active_controller_id: self.quorum.me().node_id.get(),
            fence_causes: self.sessions.fence_causes(),
        };
        updates.send(Ok(update)).await.ok()
    }
}
