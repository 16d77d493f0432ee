//! Reconciles the logs of a clone, which were copied from the original at different times.
//!
//! Each leader reports where the original's records end, to which the group coordinators lower the
//! original's offsets. The transaction coordinators end the original's transactions that they know, as
//! after a restore. When all of them have, each leader aborts those that are still open in its logs
//! (guarantee `transactions-time-out`).
//!
//! # Invariants
//! * A log is examined only once it is final: its leader has committed all that it took over.
//! * No leader aborts a transaction that a coordinator may still commit (guarantee
//!   `atomic-transactions`).

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use ottla_broker::{Acks, AppendCondition, BrokerHandle, ProduceEntry};
use ottla_coordinator::transaction::TxnCoordinator;
use ottla_metadata::{CloneCut, CloneReport, Cloned, Command, Image};
use ottla_records::EndTransaction;
use ottla_types::{LeaderEpoch, PartitionId};

use crate::handle::Handle;

/// The minimum time between two passes over the partitions.
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of cuts in one report, which keeps it far below the size limit of a command.
const REPORTED_CUTS_MAX: usize = 10_000;

/// Does this broker's part for the partitions that it leads, now or later. Returns at once unless the
/// cluster is a clone.
pub(crate) async fn settle(broker: BrokerHandle, transactions: Handle<TxnCoordinator>) {
    broker.wait_live().await;
    loop {
        let image = broker.image();
        let Some(cloned) = &image.cloned else { return };
        let pass = Pass {
            broker: &broker,
            transactions: &transactions,
            image: &image,
            cloned,
        };
        if pass.run().await {
            let index = image.index;
            broker.metadata().until(|next| next.index > index).await;
        }
        sleep(PAUSE).await;
    }
}

struct Pass<'a> {
    broker: &'a BrokerHandle,
    transactions: &'a Handle<TxnCoordinator>,
    image: &'a Arc<Image>,
    cloned: &'a Cloned,
}

impl Pass<'_> {
    /// Returns whether nothing is left to do until the metadata changes.
    async fn run(&self) -> bool {
        let own = self.broker.broker_id();
        let led = Vec::from_iter(self.image.partitions_of(own).filter(|(id, record)| {
            record.leader() == Some(own)
                && !record.recovering()
                && !self.image.clone_cuts_of(*id).is_empty()
        }));
        let mut report = CloneReport::default();
        let mut coordinators = Vec::new();
        let mut is_done = true;
        for (id, record) in led {
            let epoch = record.leader_epoch();
            let Some(unstable) = self.broker.unstable_offsets(id, epoch) else {
                is_done = false;
                continue;
            };
            let mut cuts = self.image.clone_cuts_of(id).iter();
            if let Some(&open) = cuts.find(|cut| cut.end.is_none()) {
                let found = self.find_end(id, epoch, open).await;
                report.cuts.extend(found.map(|cut| (id, cut)));
                is_done = false;
            } else if self.cloned.busy_coordinators.contains(&id) {
                coordinators.push(id);
                is_done = false;
            } else if self.cloned.busy_coordinators.is_empty() && !unstable.is_empty() {
                is_done &= self.abort_orphans(id).await;
            }
        }
        report.cuts.truncate(REPORTED_CUTS_MAX);
        if !coordinators.is_empty() {
            report.coordinators = self.finished(coordinators).await.unwrap_or_default();
        }
        if report != CloneReport::default() {
            let command = Command::ReportClone(report);
            if let Err(error) = self.broker.execute(command, Instant::now() + TIMEOUT).await {
                warn!(%error, "report the logs of the clone, retrying");
            }
        }
        is_done
    }

    async fn find_end(
        &self,
        id: PartitionId,
        epoch: LeaderEpoch,
        cut: CloneCut,
    ) -> Option<CloneCut> {
        let lookup = self
            .broker
            .offset_for_leader_epoch(id, Some(epoch), cut.last_epoch);
        let (_, end) = lookup.await.ok()??;
        let end = Some(end);
        Some(CloneCut { end, ..cut })
    }

    /// Returns those of this broker's `coordinators` that have loaded their final log, and have no open
    /// transaction of the original's.
    async fn finished(&self, mut coordinators: Vec<PartitionId>) -> Option<Vec<PartitionId>> {
        let applied = self.transactions.applied().await.ok()?;
        let image = Arc::clone(self.image);
        let open = self.transactions.scan(move |coordinator| {
            let mut ids = coordinator.unfinished().map(|(txn, _)| txn.producer.id);
            Vec::from_iter(ids.find(|id| image.predates_restore(*id)))
        });
        if !open.await.ok()?.is_empty() {
            return None;
        }
        // The scan has covered only the coordinators that led all along.
        let now = self.broker.image();
        coordinators.retain(|&id| {
            let epoch = |image: &Image| Some(image.partition(id)?.leader_epoch());
            let end = self.image.clone_cuts_of(id).last().and_then(|cut| cut.end);
            applied.get(&id).copied() >= end && epoch(&now) == epoch(self.image)
        });
        Some(coordinators)
    }

    /// Aborts the open transactions of the original's producers. Returns whether none is left.
    async fn abort_orphans(&self, id: PartitionId) -> bool {
        let Ok(mut orphans) = self.broker.describe_producers(id).await else {
            return false;
        };
        orphans.retain(|producer| {
            producer.transaction_start_offset.is_some()
                && self.image.predates_restore(producer.producer_id)
        });
        if orphans.is_empty() {
            return true;
        }
        let topic = self.image.topic_name(id.topic_id).unwrap_or_default();
        info!(%topic, partition = %id.partition, transactions = orphans.len(),
            "aborting the original's transactions that no coordinator of the clone knows");
        let now = self.broker.time().timestamp;
        let markers = Vec::from_iter(orphans.iter().map(|producer| {
            let end = EndTransaction {
                commit: false,
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
            };
            ProduceEntry::marker(
                id,
                producer.producer_id,
                producer.producer_epoch,
                end,
                now,
                AppendCondition::None,
            )
        }));
        let deadline = Instant::now() + TIMEOUT;
        let results = self.broker.produce(markers, Acks::All, deadline).await;
        results.iter().all(Result::is_ok)
    }
}
