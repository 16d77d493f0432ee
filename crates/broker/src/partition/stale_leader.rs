//! Protects a follower from a cleanly elected leader that lacks committed records, for example
//! because the leader was restored from a volume snapshot.
//!
//! # Invariant
//! The follower keeps its log and acknowledges nothing to that leader.

use tracing::error;

use ottla_link::Report;
use ottla_replication::lineage;
use ottla_types::Offset;

use crate::{env::Env, mailbox::FrameInput};

use super::{Now, Partition};

/// Delay before resubscribing to a leader that lacks committed records. Each attempt reports that
/// leader to the controller again.
const RETRY_MS: u64 = 500;

impl Partition {
    pub(super) fn would_lose_committed(&self, to: Offset) -> bool {
        let committed = self.replica.marks().log_start_offset..self.replica.high_watermark();
        let unclean = self.metadata.last_unclean_epoch;
        lineage::loses_committed_records(&self.epochs, committed, to, unclean)
    }

    /// Skips the truncation and requests that the controller remove the leader that sent `frame`.
    pub(super) fn reject_truncation(
        &mut self,
        env: &Env,
        now: Now,
        frame: &FrameInput,
        to: Offset,
    ) {
        let leader_epoch = frame.header.leader_epoch;
        if self.follower.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            env.metrics.truncations_refused.inc();
            error!(topic = %self.handle.topic, partition = %self.id.partition, leader = %frame.leader,
                %leader_epoch, %to, high_watermark = %self.replica.high_watermark(),
                "leader lacks committed records: refusing to truncate them");
        }
        env.link.report(Report::StaleLeader(self.id, leader_epoch));
        self.replica.back_off(now.at, RETRY_MS);
    }
}
