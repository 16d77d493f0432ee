//! Performs what the replication state machine decides.

use tracing::info;

use ottla_link::Report;
use ottla_mutants::{Mutant, active};
use ottla_replication::Effect;

use super::{Now, Partition, inherit::UnfitLog};
use crate::env::Env;

impl Partition {
    pub(super) fn perform(&mut self, env: &Env, now: Now) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.perform_one(env, now, effect);
            }
        }
    }

    fn perform_one(&mut self, env: &Env, now: Now, effect: Effect) {
        match effect {
            Effect::BecameLeader {
                leader_epoch,
                start,
            } => {
                self.follow(env, None);
                self.follower.no_space = false;
                self.begin_epoch(leader_epoch, start);
                env.metrics.became_leader.inc();
                info!(topic = %self.handle.topic, partition = %self.id.partition, %leader_epoch, %start,
                    "became leader");
                // Records appended as a follower cannot be committed until they are flushed.
                self.start_flush_in_mode_ack(env);
            }
            Effect::LeadershipContinues {
                leader_epoch,
                start,
            } => {
                self.begin_epoch(leader_epoch, start);
                info!(topic = %self.handle.topic, partition = %self.id.partition, %leader_epoch, %start,
                    "continuing as leader in a new epoch");
            }
            Effect::LeadershipEnded => self.on_leadership_ended(now),
            Effect::BecameFollower {
                leader,
                leader_epoch,
            } => {
                info!(topic = %self.handle.topic, partition = %self.id.partition, %leader_epoch, ?leader,
                    "became follower");
                self.drop_empty_epochs(env);
                if active(Mutant::TruncateToOwnHighWatermark) {
                    self.truncate(env, now, self.replica.high_watermark());
                }
                self.start_flush_in_mode_ack(env);
                self.follow(env, leader.filter(|leader| *leader != env.config.broker_id));
                self.changes.readable = true;
            }
            Effect::FitLog(fit) => self.fit_log(env, now, fit),
            Effect::LogUnfit => self.fail(env, &UnfitLog),
            Effect::HighWatermark(_) => {
                self.changes.view = true;
                self.changes.readable = true;
                self.changes.marks = true;
            }
            Effect::ProposeIsr(proposal) => env.link.report(Report::Isr(self.id, proposal)),
            Effect::IsrChanged { joined, left } => {
                env.metrics.isr_expands.add_len(joined.len());
                env.metrics.isr_shrinks.add_len(left.len());
                info!(topic = %self.handle.topic, partition = %self.id.partition, ?joined, ?left,
                    "isr changed");
                self.changes.view = true;
            }
            Effect::Subscribe {
                leader,
                leader_epoch,
                subscription,
            } => {
                self.subscribe(env, now, leader, leader_epoch, subscription);
            }
            Effect::Acknowledge => self.follower.ack_due = true,
        }
    }
}
