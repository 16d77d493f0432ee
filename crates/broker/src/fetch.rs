//! Serves fetch requests from published partition views, without involving the shards.
//!
//! If too little data is available, the fetch registers as a waiter on its partitions and retries
//! when one of them advances.
//!
//! # Invariant
//! A fetch never returns records at or above the client's limit, such as the high watermark (P-41,
//! The limit is taken from the view before the file is read.

mod reading;
mod residency;

use std::sync::{Arc, atomic::Ordering};

use futures::future::join_all;
use tokio::time::Instant;

use ottla_metadata::Image;
use ottla_mutants::{Mutant, active};
use ottla_replication::lineage::{self, Position};
use ottla_types::Offset;

use crate::{
    api::{
        FetchAnswer, FetchError, FetchPartition, FetchRequest, FetchedPartition, FetchedRecords,
        Isolation, NotServed, Reader,
    },
    confirm::CONFIRMATION_WAIT,
    handle::BrokerHandle,
    view::{PartitionHandle, PartitionRegistry, View, Waiter},
};

use reading::{How, Read, Wanted};

/// The result of checking one fetched partition against its published view.
#[derive(Clone)]
enum Look {
    /// The partition has an error or a diverging epoch, which is returned without waiting.
    Done(Result<FetchedPartition, FetchError>),
    /// The fetch offset is valid, but no records are available yet.
    Empty(FetchedPartition),
    /// Records below `upper` can be read.
    Readable {
        answer: FetchedPartition,
        view: Arc<View>,
        upper: Offset,
    },
}

/// Guard for a waiting fetch. Dropping it retires the waiter and decrements the purgatory gauge.
struct Waiting<'a> {
    broker: &'a BrokerHandle,
    waiter: Arc<Waiter>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waiter.finish();
        self.broker
            .shared
            .registry
            .purgatory_size
            .fetch_sub(1, Ordering::Relaxed);
    }
}

impl BrokerHandle {
    /// Fetches records. Returns once `min_bytes` are available, the response is full, a partition
    /// has an error, or the deadline passes. An offset beyond the log end may take longer, because
    /// leadership is confirmed first.
    pub async fn fetch(&self, request: FetchRequest) -> Vec<FetchAnswer> {
        let mut answers = self.fetch_by_deadline(&request).await;
        self.confirm_ends(&request, &mut answers).await;
        for answer in &mut answers {
            if let Err(error) = &mut answer.result {
                *error = self.unless_removed(answer.id, error.clone());
            }
        }
        self.counted(&request, answers)
    }

    async fn fetch_by_deadline(&self, request: &FetchRequest) -> Vec<FetchAnswer> {
        let handles: Vec<Option<Arc<PartitionHandle>>> = request
            .partitions
            .iter()
            .map(|partition| self.shared.registry.get(partition.id))
            .collect();
        let may_wait = request.min_bytes > 0
            && !request.partitions.is_empty()
            && request.deadline > Instant::now();
        let (answers, done) = self.look_and_read(request, &handles).await;
        if done || !may_wait {
            return answers;
        }
        self.shared
            .registry
            .purgatory_size
            .fetch_add(1, Ordering::Relaxed);
        let waiting = Waiting {
            broker: self,
            waiter: Arc::new(Waiter::new(handles.len())),
        };
        loop {
            // Register before checking, so that an append between the two steps is not missed.
            for (slot, handle) in handles.iter().enumerate() {
                if let Some(handle) = handle {
                    handle.register(&waiting.waiter, slot);
                }
            }
            let (answers, done) = self.look_and_read(request, &handles).await;
            if done {
                return answers;
            }
            let woken = waiting.waiter.notify.notified();
            if tokio::time::timeout_at(request.deadline, woken)
                .await
                .is_err()
            {
                return answers;
            }
        }
    }

    /// Confirms leadership before returning OFFSET_OUT_OF_RANGE for an offset beyond the log end. A
    /// deposed leader may lack committed records, and the consumer would reset its offset and skip
    /// them (P-29).
    async fn confirm_ends(&self, request: &FetchRequest, answers: &mut [FetchAnswer]) {
        if !matches!(request.reader, Reader::Consumer { .. }) {
            return;
        }
        let asked = request.partitions.iter().zip(answers);
        let beyond = asked.filter(|(partition, answer)| {
            matches!(answer.result, Err(FetchError::OffsetOutOfRange { end, .. })
                if partition.offset > end)
        });
        let confirmations = beyond.map(|(partition, answer)| async move {
            if !self.ends_before(partition).await {
                answer.result = Err(NotServed::NotLeader(None).into());
            }
        });
        join_all(confirmations).await;
    }

    /// Returns whether this broker is the confirmed leader and its log ends before the fetch
    /// offset.
    async fn ends_before(&self, partition: &FetchPartition) -> bool {
        let Some(handle) = self.shared.registry.get(partition.id) else {
            return false;
        };
        // Recheck the log end offset, so that it comes from the same view as the epoch being
        // confirmed.
        let view = handle.view.load_full();
        let deadline = Instant::now() + CONFIRMATION_WAIT;
        partition.offset > view.log_end_offset
            && self
                .confirm_leadership(partition.id, view.leader_epoch, deadline)
                .await
    }

    fn counted(&self, request: &FetchRequest, answers: Vec<FetchAnswer>) -> Vec<FetchAnswer> {
        let metrics = &self.shared.metrics;
        for answer in &answers {
            match &answer.result {
                Ok(partition) if !matches!(request.reader, Reader::LocalReplica) => {
                    metrics.bytes_out.add_len(partition.records.len());
                }
                Ok(_) => {}
                Err(_) => metrics.failed_fetch_requests.one(),
            }
        }
        answers
    }

    /// Reads the currently available data. Also returns whether to respond without waiting for
    /// more.
    async fn look_and_read(
        &self,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
    ) -> (Vec<FetchAnswer>, bool) {
        let looks: Vec<Look> = request
            .partitions
            .iter()
            .zip(handles)
            .map(|(partition, handle)| match handle {
                Some(handle) => look(request, partition, handle),
                None => Look::Done(Err(self.not_hosted(partition.id).into())),
            })
            .collect();
        let urgent = looks.iter().any(|look| matches!(look, Look::Done(_)));
        let readable = looks
            .iter()
            .any(|look| matches!(look, Look::Readable { .. }));
        let Read { results, is_cut } = if readable {
            self.read(request, looks).await
        } else {
            Read {
                results: looks.into_iter().map(Look::without_records).collect(),
                is_cut: false,
            }
        };
        let bytes: usize = results
            .iter()
            .flatten()
            .map(|partition| partition.records.len())
            .sum();
        // If a size limit or segment boundary ended the read, waiting adds nothing. A lagging
        // consumer would otherwise get only one response per `fetch.max.wait.ms`.
        let full = bytes >= request.min_bytes || (is_cut && bytes > 0);
        let done = urgent || full || results.iter().any(Result::is_err);
        let ids = request.partitions.iter().map(|partition| partition.id);
        (
            ids.zip(results)
                .map(|(id, result)| FetchAnswer { id, result })
                .collect(),
            done,
        )
    }

    /// Reads the partitions that have data, in request order, within the request's byte limit.
    async fn read(&self, request: &FetchRequest, looks: Vec<Look>) -> Read {
        let wanted = Wanted::of(request);
        let how = if matches!(request.reader, Reader::LocalReplica) {
            How::Copied
        } else if let Some(read) = reading::read_at_once(&looks, &wanted) {
            return read;
        } else {
            How::Ranges
        };
        let count = looks.len();
        let job = move || reading::read_all(&looks, &wanted, how);
        let read = self.shared.io_pool.run(job).await.flatten();
        read.unwrap_or_else(|| Read {
            results: (0..count).map(|_| Err(FetchError::ShuttingDown)).collect(),
            is_cut: false,
        })
    }
}

impl Look {
    fn without_records(self) -> Result<FetchedPartition, FetchError> {
        match self {
            Look::Done(result) => result,
            Look::Empty(answer) | Look::Readable { answer, .. } => Ok(answer),
        }
    }
}

fn look(request: &FetchRequest, partition: &FetchPartition, handle: &PartitionHandle) -> Look {
    let view = handle.view.load_full();
    match check(&view, request, partition) {
        Err(error) => Look::Done(Err(error)),
        Ok(()) => look_at(view, request, partition),
    }
}

/// Returns whether any requested partition has records or an error to return.
pub(crate) fn has_answer(registry: &PartitionRegistry, request: &FetchRequest) -> bool {
    request.partitions.iter().any(|partition| {
        let handle = registry.get(partition.id);
        handle.is_none_or(|handle| !matches!(look(request, partition, &handle), Look::Empty(_)))
    })
}

/// Reads one partition into memory on the calling thread, without waiting for new records.
pub(crate) fn fetch_at_once(
    registry: &PartitionRegistry,
    image: &Image,
    request: &FetchRequest,
    partition: &FetchPartition,
) -> Result<FetchedPartition, FetchError> {
    let Some(handle) = registry.get(partition.id) else {
        return Err(NotServed::not_hosted(image, partition.id).into());
    };
    let looks = vec![look(request, partition, &handle)];
    let wanted = Wanted {
        partitions: vec![(partition.offset, partition.max_bytes)],
        max_bytes: request.max_bytes,
    };
    let read = reading::read_all(&looks, &wanted, How::Copied);
    let result = read.and_then(|mut read| read.results.pop());
    result.unwrap_or(Err(FetchError::ShuttingDown))
}

/// Checks that the replica is online and that its role and leader epoch permit the fetch.
fn check(
    view: &View,
    request: &FetchRequest,
    partition: &FetchPartition,
) -> Result<(), FetchError> {
    if view.failed || view.reader.is_none() {
        return Err(FetchError::Storage);
    }
    let epoch = partition.current_leader_epoch;
    Ok(match request.reader {
        Reader::Consumer { .. } => view.check_leader(epoch),
        Reader::Debug | Reader::LocalReplica => view.check_epoch(epoch),
    }?)
}

fn look_at(view: Arc<View>, request: &FetchRequest, partition: &FetchPartition) -> Look {
    let upper = match request.reader {
        Reader::Debug => view.log_end_offset,
        Reader::Consumer { .. } if active(Mutant::FetchBeyondHighWatermark) => view.log_end_offset,
        Reader::LocalReplica => view.high_watermark,
        Reader::Consumer { .. } => match request.isolation {
            Isolation::ReadUncommitted => view.high_watermark,
            Isolation::ReadCommitted => view.last_stable_offset(),
        },
    };
    let answer = FetchedPartition {
        high_watermark: view.high_watermark,
        last_stable_offset: view.last_stable_offset(),
        log_start_offset: view.log_start_offset,
        records: FetchedRecords::Empty,
        diverging: None,
        aborted: Vec::new(),
    };
    let out_of_range = || {
        let (log_start, end) = (view.log_start_offset, view.log_end_offset);
        Look::Done(Err(FetchError::OffsetOutOfRange { log_start, end }))
    };
    if let Some(epoch) = partition.last_fetched_epoch {
        match lineage::compare(
            &view.epochs,
            view.log_start_offset,
            view.log_end_offset,
            Some(epoch),
            partition.offset,
        ) {
            // If the epoch history cannot verify the position, only the offset range check below
            // applies.
            Position::Matches | Position::OutOfRange => {}
            Position::Diverges { epoch, end } => {
                let diverging = Some((epoch, end));
                return Look::Done(Ok(FetchedPartition {
                    diverging,
                    ..answer
                }));
            }
        }
    }
    if partition.offset < view.log_start_offset || partition.offset > view.log_end_offset {
        return out_of_range();
    }
    if partition.offset >= upper {
        return Look::Empty(answer);
    }
    Look::Readable {
        answer,
        view,
        upper,
    }
}
