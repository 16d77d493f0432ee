//! Takes ISR proposals of many partitions to the controller, and brings each one's answer back.
//!
//! # Invariants
//! * Each proposal is sent once and answered once; anything but a clear decision is `Unknown`,
//!   and the partition sends it again.
//! * An answer reaches the partition only after the image has: configs before it bind.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{debug, warn};

use ottla_metadata::{AlterPartition, AlterPartitionError, Command, Outcome, PartitionRecord};
use ottla_replication::{IsrAnswer, IsrProposal};
use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use crate::{
    damage_reporter::DamageReporter,
    log_reporter::LogReporter,
    mailbox::{Input, Router},
    metadata_link::LinkHandle,
};

/// How long one attempt may take before its outcome counts as unknown.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Proposals in one command.
const BATCH_MAX: usize = 4_096;

/// Where shards leave their proposals.
#[derive(Default)]
pub(crate) struct IsrProposer {
    queue: Mutex<Vec<(PartitionId, IsrProposal)>>,
    notify: Notify,
    /// What goes to the controller beside proposals.
    pub(crate) logs: LogReporter,
    pub(crate) damage: DamageReporter,
}

impl IsrProposer {
    pub(crate) fn propose(&self, id: PartitionId, proposal: IsrProposal) {
        self.queue.lock().push((id, proposal));
        self.notify.notify_one();
    }

    /// What one command may carry of what waits.
    pub(crate) fn take(&self) -> Vec<(PartitionId, IsrProposal)> {
        let mut queue = self.queue.lock();
        let count = queue.len().min(BATCH_MAX);
        queue.drain(..count).collect()
    }

    /// The task.
    pub(crate) async fn run(&self, link: LinkHandle, router: Arc<Router>) {
        tokio::join!(
            self.run_proposals(&link, &router),
            self.logs.run(&link),
            self.damage.run(&link)
        );
    }

    /// One command in flight, everything that gathered meanwhile in the next.
    async fn run_proposals(&self, link: &LinkHandle, router: &Router) {
        loop {
            let batch = self.take();
            if batch.is_empty() {
                self.notify.notified().await;
                continue;
            }
            self.send(link, router, batch).await;
        }
    }

    async fn send(
        &self,
        link: &LinkHandle,
        router: &Router,
        batch: Vec<(PartitionId, IsrProposal)>,
    ) {
        let decided = match link.broker_epoch() {
            Some(broker_epoch) => {
                let command = command(link.broker_id(), broker_epoch, &batch);
                link.execute_once(command, ATTEMPT_TIMEOUT).await
            }
            None => None,
        };
        let decided = match decided {
            Some((index, outcome @ Outcome::AlteredPartitions(_))) => {
                let reached = link.wait_for_image(index, ATTEMPT_TIMEOUT).await;
                reached.then_some(outcome)
            }
            decided => decided.map(|(_, outcome)| outcome),
        };
        answer(router, batch, decided);
    }
}

/// The command that takes the proposals to the controller.
pub(crate) fn command(
    broker_id: BrokerId,
    broker_epoch: BrokerEpoch,
    batch: &[(PartitionId, IsrProposal)],
) -> Command {
    let partitions = batch.iter().map(|(id, proposal)| AlterPartition {
        id: *id,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        isr: proposal.isr.clone(),
        recovered: proposal.recovered,
    });
    Command::AlterPartition {
        broker_id,
        broker_epoch,
        partitions: partitions.collect(),
        live: std::collections::BTreeSet::new(),
    }
}

/// Brings each proposal its answer, once the image has what was decided; `None` if nobody knows.
pub(crate) fn answer(
    router: &Router,
    batch: Vec<(PartitionId, IsrProposal)>,
    decided: Option<Outcome>,
) {
    let mut answers = match decided {
        Some(Outcome::AlteredPartitions(answers)) => answers,
        Some(outcome) => {
            debug!(?outcome, "isr proposals refused");
            Vec::new()
        }
        None => Vec::new(),
    };
    for (id, proposal) in batch {
        let at = answers.iter().position(|(answered, _)| *answered == id);
        let answer = at.map(|at| answers.swap_remove(at).1);
        answer_one(router, id, proposal, answer);
    }
}

fn answer_one(
    router: &Router,
    id: PartitionId,
    proposal: IsrProposal,
    answer: Option<Result<PartitionRecord, AlterPartitionError>>,
) {
    let answer = match answer {
        Some(Ok(record)) => IsrAnswer::Committed {
            partition_epoch: record.partition_epoch,
            isr: record.isr,
        },
        Some(Err(
            error @ (AlterPartitionError::IneligibleReplica(_) | AlterPartitionError::Invalid(_)),
        )) => {
            warn!(%id, %error, "isr proposal refused");
            IsrAnswer::Refused
        }
        Some(Err(
            AlterPartitionError::UnknownPartition
            | AlterPartitionError::FencedLeaderEpoch { .. }
            | AlterPartitionError::InvalidUpdateVersion { .. },
        )) => IsrAnswer::Outdated,
        Some(Err(AlterPartitionError::ControllerBehind)) | None => IsrAnswer::Unknown,
    };
    router.of(id).post(Input::IsrAnswered {
        id,
        proposal,
        answer,
    });
}
