//! A follower whose cleanly elected leader lacks committed records, for example because the leader
//! was restored from a volume snapshot.
//!
//! # Invariant
//! The follower keeps its log and acknowledges nothing to that leader.

use tracing::error;

use ottla_link::Report;
use ottla_replication::lineage;
use ottla_types::{LeaderEpoch, Offset};

use crate::{env::Env, mailbox::FrameInput};

use super::{Now, Partition};

/// Pause before the next subscription, which repeats the report if the leader is still the same.
const RETRY_MS: u64 = 500;

/// What a follower needs to judge and report a truncation.
#[derive(Default)]
pub(super) struct TruncationGuard {
    /// From the partition's metadata.
    pub(super) last_unclean_epoch: Option<LeaderEpoch>,
    /// Whether this replica is in the ISR or the ELR, and so must keep every committed record.
    pub(super) is_electable: bool,
    /// The leader epoch of the last refusal: retries are not logged or counted.
    refused_in: Option<LeaderEpoch>,
}

impl Partition {
    pub(super) fn would_lose_committed(&self, to: Offset) -> bool {
        let committed = self.replica.marks().log_start_offset..self.replica.high_watermark();
        let unclean = self.truncation_guard.last_unclean_epoch;
        lineage::loses_committed_records(&self.epochs, committed, to, unclean)
    }

    /// Keeps the log, and asks the controller to remove the leader that sent `frame`.
    pub(super) fn refuse_truncation(
        &mut self,
        env: &Env,
        now: Now,
        frame: &FrameInput,
        to: Offset,
    ) {
        let leader_epoch = frame.facts.leader_epoch;
        if self.truncation_guard.refused_in.replace(leader_epoch) != Some(leader_epoch) {
            env.metrics.truncations_refused.one();
            error!(topic = %self.topic, partition = %self.id.partition, leader = %frame.leader,
                %leader_epoch, %to, high_watermark = %self.replica.high_watermark(),
                "leader lacks committed records: refusing to truncate them");
        }
        env.link.report(Report::StaleLeader(self.id, leader_epoch));
        self.replica.back_off(now.at, RETRY_MS);
    }
}
