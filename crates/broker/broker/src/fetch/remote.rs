//! Runs a fetch's downloads of the records below the local log start.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

use ottla_ledger::Tenant;
use ottla_partition::View;
use ottla_types::{Offset, PartitionId};

use super::ReadPlan;
use crate::{
    api::{
        FetchError, FetchRequest,
        remote::{RemoteBatches, RemoteReader, RemoteSource},
    },
    handle::BrokerHandle,
    policy::RemoteState,
};

/// Maximum number of partitions that one fetch downloads from the bucket concurrently.
const DOWNLOADS_MAX: usize = 16;

type Downloaded = Result<Arc<dyn RemoteBatches>, FetchError>;

/// The downloads of one fetch, by the position of their partition in the request.
#[derive(Default)]
pub(super) struct Downloads {
    running: Option<FuturesUnordered<BoxFuture<'static, (usize, Downloaded)>>>,
    /// The result of each started download, or `None` while it is still running.
    results: BTreeMap<usize, Option<Downloaded>>,
}

impl Downloads {
    /// Adds the downloaded chunks to their plans, and starts further downloads.
    pub(super) fn advance(
        &mut self,
        broker: &BrokerHandle,
        request: &FetchRequest,
        plans: &mut [ReadPlan],
    ) {
        let mut bytes = 0;
        for (slot, (plan, partition)) in plans.iter_mut().zip(&request.partitions).enumerate() {
            let ReadPlan::Remote { view, chunk, .. } = plan else {
                continue;
            };
            let running = self.running.get_or_insert_default();
            if running.len() < DOWNLOADS_MAX
                && bytes <= request.max_bytes
                && !self.results.contains_key(&slot)
            {
                let download = broker.read_remote(partition.id, view, partition.offset);
                running.push(download.map(move |result| (slot, result)).boxed());
                self.results.insert(slot, None);
            }
            while let Some((slot, result)) = running.next().now_or_never().flatten() {
                self.results.insert(slot, Some(result));
            }
            match self.results.get(&slot).cloned().flatten() {
                Some(Ok(found)) => bytes += chunk.insert(found).size_bytes(),
                Some(Err(error)) => *plan = ReadPlan::Done(Err(error)),
                None => {}
            }
        }
    }

    /// Completes when another download has ended; never if none is running.
    pub(super) async fn next(&mut self) {
        match self.running.as_mut().filter(|running| !running.is_empty()) {
            Some(running) => self.results.extend(
                running
                    .next()
                    .await
                    .map(|(slot, result)| (slot, Some(result))),
            ),
            None => std::future::pending().await,
        }
    }
}

impl BrokerHandle {
    /// Returns the reader of a partition's remote log, with the version that `view` shows. Downloads
    /// are charged to the topic's owner.
    pub(crate) fn remote_source(
        &self,
        id: PartitionId,
        view: &View,
    ) -> Option<(&dyn RemoteReader, RemoteSource)> {
        let image = self.shared.image.load();
        let source = RemoteSource {
            id,
            log: RemoteState::of(view)?.log,
            tenant: Tenant::named(&image.topics.get(&id.topic_id)?.owner),
        };
        Some((self.shared.config.remote_reader.as_deref()?, source))
    }

    /// Downloads the chunk with the first batch at or after `offset`.
    pub(crate) fn read_remote(
        &self,
        id: PartitionId,
        view: &View,
        offset: Offset,
    ) -> impl Future<Output = Downloaded> + Send + use<> {
        let source = self.remote_source(id, view);
        let read = source.map(|(reader, source)| reader.read(source, offset));
        async move {
            read.ok_or(FetchError::Storage)?
                .await
                .ok_or(FetchError::Storage)
        }
    }
}
