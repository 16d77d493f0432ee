//! The simulated operator mirrors the active cluster, handles complications as the migration guide
//! says, and promotes the mirror (guarantee `consistent-mirror`).

use std::rc::Rc;

use uuid::Uuid;

use ottla_broker::cluster_job_broker;
use ottla_client::TopicPartition;
use ottla_config::Accepts;
use ottla_invariants::Violation;
use ottla_metadata::{
    Command, ElectLeaders, ElectionKind, MirrorChange, MirrorCommand, MirrorOptions, MirrorState,
    Outcome, PromotionMode,
};
use ottla_mirror::MirrorStatus;

use super::{
    applications::{self, FRAGILE, TABLE},
    clusters::Cluster,
    model::{Claim, Group, View},
    operator::{Checked, Operator},
};
use crate::{
    cluster::crashes::End,
    mix::{FaultKind, Feature, Recovery},
    params::{MS, Micros, SECOND},
    state::{clients::TOPIC, mirrors::SourceLink, transactions::OUTPUT_TOPIC},
    world::World,
};

const MIRROR: &str = "move";
/// A topic without records, which the source can recreate.
const SCRATCH: &str = "scratch";

/// What `ottla mirror status` shows.
#[derive(Debug)]
struct Shown {
    status: MirrorStatus,
    age: Option<Micros>,
}

impl Operator<'_> {
    /// Moves the applications to a mirror, by this kind of promotion if that is not refused.
    pub(super) async fn migrate(&mut self, promotion: Recovery) -> Checked<()> {
        let mut standby = self.create_standby().await?;
        let mut complete_at = self.wait_caught_up(&standby).await?;
        self.check_groups(&standby, complete_at).await?;
        if self.has(Recovery::UncleanElection) {
            self.elect_uncleanly().await?;
        }
        if self.has(Recovery::Backlog) {
            self.build_backlog(&standby).await;
            if self.rng.chance(500) {
                complete_at = self.wait_caught_up(&standby).await?;
            }
        }
        if self.has(Recovery::RestoreStandby) {
            self.wait_for_backup(&standby).await?;
            standby = self.restore(&standby, Accepts::Complete).await?.0;
            self.reach(Recovery::RestoreStandby.name());
        }
        let forced = match promotion {
            Recovery::ForcedPromotion => self.force(&standby, complete_at).await?,
            _ => None,
        };
        let claim = match forced {
            Some(claim) => claim,
            None => self.promote(&standby).await?,
        };
        let view = self.check(&standby, "consistent-mirror", &claim).await?;
        if claim.complete_at == Micros::MAX {
            self.compare_with_source(&view).await?;
        }
        self.change(&standby, MirrorChange::Delete(None)).await;
        self.move_to(standby, &view, &claim);
        self.reach(if claim.complete_at == Micros::MAX {
            Recovery::PlannedPromotion.name()
        } else {
            promotion.name()
        });
        Ok(())
    }

    /// Mirrors the active cluster, until a stuck topic has kept the consistent cut from advancing
    /// for a while.
    pub(super) async fn orphan_standby(&mut self) -> Checked<Rc<Cluster>> {
        let standby = self.create_standby().await?;
        self.hold_up_a_topic(&standby).await?;
        applications::stop(&mut standby.world());
        self.active.world().source_link = SourceLink::Cut;
        self.sleep(SECOND).await;
        Ok(standby)
    }

    async fn create_standby(&mut self) -> Checked<Rc<Cluster>> {
        let standby = self.clusters.start(self.draw_params(), World::form);
        standby.source.replace(Rc::downgrade(&self.active));
        self.set_up(&standby).await?;
        let topics = self
            .has(Recovery::SelectTopic)
            .then(|| [OUTPUT_TOPIC, TABLE, FRAGILE].join("|"));
        self.change(
            &standby,
            MirrorChange::Create(MirrorOptions {
                topics,
                ..MirrorOptions::default()
            }),
        )
        .await;
        standby.inject_faults();
        applications::start_on_standby(&mut standby.world(), standby.number, &self.model);
        if self.has(Recovery::SelectTopic) {
            self.wait_caught_up(&standby).await?;
            self.reach(Recovery::SelectTopic.name());
            self.change(&standby, MirrorChange::SetOptions(MirrorOptions::default()))
                .await;
        }
        Ok(standby)
    }

    /// Performs a planned promotion, which must lose no record.
    async fn promote(&mut self, standby: &Cluster) -> Checked<Claim> {
        applications::stop(&mut self.active.world());
        applications::stop(&mut standby.world());
        self.active.inject_faults();
        standby.inject_faults();
        self.set_state(standby, MirrorState::Promoting(PromotionMode::Planned))
            .await;
        self.wait("a planned promotion", async || {
            if is_promoted(standby) {
                Ok(())
            } else {
                Err(format!("{:?}", self.repair(standby).await))
            }
        })
        .await?;
        Ok(claim_of(standby, Micros::MAX))
    }

    /// Loses the source, and forces a promotion at the last consistent cut. If the mirror has no
    /// consistent cut, the source comes back.
    async fn force(&mut self, standby: &Cluster, complete_at: Micros) -> Checked<Option<Claim>> {
        if self.has(Recovery::StuckTopic) || self.has(Recovery::OfflinePartition) {
            self.hold_up_a_topic(standby).await?;
        } else {
            self.active.inject_faults();
        }
        standby.inject_faults();
        self.idle(4 * SECOND).await;
        self.active.world().source_link = SourceLink::Cut;
        applications::stop(&mut self.active.world());
        self.idle(2 * SECOND).await;
        applications::stop(&mut standby.world());
        // Wait first: an offset commit that arrived after the promotion would be safe only with its
        // client's leader epoch (KIP-320).
        self.wait_for_calm(standby).await?;
        self.sleep(200 * MS).await;
        standby.inject_faults();
        self.idle(4 * SECOND).await;
        let time = || standby.image(|image| image.mirror_cut(MIRROR).time);
        if self
            .set_state(standby, MirrorState::Promoting(PromotionMode::Forced))
            .await
            == Outcome::Done
        {
            self.wait("a forced promotion", async || {
                (is_promoted(standby) || time().is_none())
                    .then_some(())
                    .ok_or_else(|| format!("{:?}", shown(standby)))
            })
            .await?;
        }
        if let Some(time) = time().filter(|_| is_promoted(standby)) {
            // The operator's consumer sends no leader epoch, so it could read from a leader with
            // old metadata.
            self.wait_for_calm(standby).await?;
            self.sleep(SECOND).await;
            return Ok(Some(claim_of(
                standby,
                complete_at.max(self.claimed_time(time)),
            )));
        }
        if !self.has(FaultKind::DeleteRecords) && !self.has(FaultKind::RecoverQuorum) {
            return Err(Violation::new(
                "consistent-mirror",
                "the mirror has lost its cut".to_owned(),
            ));
        }
        self.reach("a forced promotion was refused");
        let world = &mut *self.active.world();
        world.source_link = SourceLink::Open;
        (0..world.nodes.len()).for_each(|node| world.start(node));
        Ok(None)
    }

    /// Keeps the mirror from copying one topic, and waits until the consistent cut of the other
    /// topics has advanced.
    async fn hold_up_a_topic(&mut self, standby: &Cluster) -> Checked<()> {
        self.set_state(standby, MirrorState::Copying).await;
        self.wait_for_calm(&self.active).await?;
        self.wait_for_calm(standby).await?;
        self.create_topic(SCRATCH, 1).await;
        self.wait_caught_up(standby).await?;
        if !self.take_partition_offline().await? {
            self.reach(Recovery::StuckTopic.name());
            if self.takes_hard_way(700) {
                self.active.world().source_link = SourceLink::Denies(FRAGILE);
            } else {
                self.delete_topic(&self.active, SCRATCH).await;
                self.create_topic(SCRATCH, 1).await;
            }
        }
        self.sleep(3 * SECOND).await;
        // Compaction of the source's `__transaction_state` can hide which partitions share a
        // transaction.
        let tied = (!self.has(Feature::Compaction)).then(|| TopicPartition::new(OUTPUT_TOPIC, 0));
        for partition in tied.into_iter().chain([TopicPartition::new(TOPIC, 1)]) {
            let end = self.model.borrow().end(&partition);
            let id = standby
                .world()
                .partition_id(&partition.topic, partition.partition);
            let has_moved = || {
                standby.image(|image| {
                    image.mirror_cut(MIRROR).time.is_none()
                        || id
                            .and_then(|id| image.mirror_bounds(id))
                            .is_some_and(|bounds| bounds.end.get() >= end)
                })
            };
            self.wait(&format!("the cut of {partition}"), async || {
                has_moved()
                    .then_some(())
                    .ok_or_else(|| format!("{:?}", shown(standby)))
            })
            .await
            .map_err(|late| Violation::new("consistent-mirror", late.what))?;
        }
        Ok(())
    }

    async fn build_backlog(&mut self, standby: &Cluster) {
        self.reach(Recovery::Backlog.name());
        if self.rng.chance(500) {
            self.set_state(standby, MirrorState::Paused).await;
        } else {
            self.active.world().source_link = SourceLink::Cut;
        }
        if self.takes_hard_way(200) {
            self.sleep(12 * SECOND).await;
        } else {
            self.idle(12 * SECOND).await;
        }
        self.active.world().source_link = SourceLink::Open;
        self.set_state(standby, MirrorState::Copying).await;
    }

    /// Elects a leader at the source that lacks the records of the last few seconds.
    async fn elect_uncleanly(&mut self) -> Checked<()> {
        let is_unseen = self.takes_hard_way(500);
        let source = &self.active;
        self.wait_for_calm(source).await?;
        self.reach(Recovery::UncleanElection.name());
        self.model
            .borrow_mut()
            .lossy
            .insert(TopicPartition::new(TOPIC, 0));
        let id = source.world().partitions[0];
        let stale = source.world().leader_of(id).expect("the cluster is calm");
        source.world().end(stale, End::Kill, 3 * SECOND);
        self.sleep(2_900 * MS).await;
        if is_unseen {
            source.world().source_link = SourceLink::Cut;
        }
        let nodes = 0..source.world().nodes.len();
        nodes
            .filter(|node| *node != stale)
            .for_each(|node| source.world().end(node, End::Kill, 4 * SECOND));
        self.sleep(3 * SECOND).await;
        let request = ElectLeaders {
            kind: ElectionKind::Unclean,
            partitions: Some(vec![(TOPIC.to_owned(), id.partition)]),
        };
        self.command(source, Command::ElectLeaders { request })
            .await;
        self.wait_for_calm(source).await?;
        if is_unseen {
            // Wait until the new leader's log has grown beyond the end of the mirror's copy.
            self.sleep(5 * SECOND).await;
            source.world().source_link = SourceLink::Open;
        }
        Ok(())
    }

    /// Checks that a mirror which has caught up has the group offsets too, unless a quorum recovery
    /// may have rewound its metadata.
    async fn check_groups(&self, standby: &Cluster, complete_at: Micros) -> Checked<()> {
        // Skip share groups: reading one's position would make it a local group that the mirror no
        // longer updates.
        let is_checked = |group: &&Group| {
            ["readers0", "idle0"].contains(&group.id.as_str())
                && !self.has(FaultKind::RecoverQuorum)
        };
        let groups = Vec::from_iter(
            self.model
                .borrow()
                .commits
                .keys()
                .filter(is_checked)
                .cloned(),
        );
        let view = View {
            positions: self.read_positions(standby, groups).await?,
            ..View::default()
        };
        self.model
            .borrow()
            .check(
                &view,
                &Claim {
                    complete_at,
                    ..Claim::default()
                },
            )
            .map_err(|what| {
                Violation::new(
                    "consistent-mirror",
                    format!("the mirror has caught up, but {what}"),
                )
            })
    }

    /// Compares with the source cluster those partitions that the model cannot check.
    async fn compare_with_source(&self, view: &View) -> Checked<()> {
        let lossy = self.model.borrow().lossy.clone();
        for partition in lossy {
            let theirs = self
                .read_log(&self.active, partition.clone())
                .await?
                .records;
            if let Some((offset, _)) = view.logs[&partition]
                .records
                .iter()
                .find(|(offset, serial)| theirs.get(offset) != Some(serial))
            {
                return Err(Violation::new(
                    "consistent-mirror",
                    format!("offset {offset} of {partition} differs from the source's"),
                ));
            }
        }
        Ok(())
    }

    /// Does what `ottla mirror status --wait` does, and returns the time up to which all is copied.
    async fn wait_caught_up(&self, standby: &Cluster) -> Checked<Micros> {
        let began = self.clusters.now();
        self.wait("the mirror to catch up", async || {
            let waited = self.clusters.now() - began;
            let shown = self.repair(standby).await;
            // Allow for the drift between the clocks of the source and the mirror.
            let is_done = shown.as_ref().is_some_and(|Shown { status, age }| {
                status.problems.is_empty()
                    && status.waiting_for.is_none()
                    && age.is_some_and(|age| age + age / 20 + 100 * MS < waited)
            });
            is_done.then_some(began).ok_or_else(|| format!("{shown:?}"))
        })
        .await
    }

    /// Reads the status, and follows the advice in its problems.
    async fn repair(&self, standby: &Cluster) -> Option<Shown> {
        let shown = shown(standby)?;
        let before = standby.image(|image| image.index);
        for problem in &shown.status.problems {
            if problem.contains("accept-gaps") {
                self.reach("a gap was accepted");
                self.change(standby, MirrorChange::AcceptGaps).await;
            } else if problem.contains("has recreated") {
                self.delete_topic(standby, SCRATCH).await;
            } else if problem.ends_with("to copy it again")
                && let Some((topic, _)) = problem.split_once('-')
            {
                let may_differ = match topic {
                    TOPIC => self.has(Recovery::UncleanElection),
                    OUTPUT_TOPIC | FRAGILE => false,
                    _ => self.has(Feature::Compaction),
                };
                if !may_differ {
                    standby.world().violated(
                        "consistent-mirror",
                        format!("a good copy is to be deleted: {problem}"),
                    );
                }
                self.reach("a topic was copied again");
                self.delete_topic(standby, topic).await;
            }
        }
        if standby.image(|image| image.index) != before {
            self.sleep(3 * SECOND).await;
        }
        Some(shown)
    }

    async fn set_state(&self, standby: &Cluster, state: MirrorState) -> Outcome {
        self.change(standby, MirrorChange::SetState(state)).await
    }

    async fn change(&self, standby: &Cluster, change: MirrorChange) -> Outcome {
        // The mirror's random id determines where the cluster's producer ids begin.
        let random = [(); 2].map(|()| standby.world().rng.draw());
        let id = standby.image(|image| {
            image
                .mirrors
                .get(MIRROR)
                .map_or(Uuid::from_u64_pair(random[0], random[1]), |mirror| {
                    mirror.id
                })
        });
        self.command(
            standby,
            Command::Mirror(MirrorCommand {
                name: MIRROR.to_owned(),
                id,
                change,
            }),
        )
        .await
    }
}

fn shown(standby: &Cluster) -> Option<Shown> {
    let world = standby.world();
    let runner = cluster_job_broker(world.controllers.image())?;
    let node = world
        .nodes
        .iter()
        .find(|node| node.id == runner && !node.paused)?;
    let status = node
        .mirrors
        .as_ref()?
        .mirrors
        .own_statuses()
        .remove(MIRROR)?;
    let age = status
        .lag_ms(node.broker.as_ref()?.handle().time().timestamp)
        .map(|ms| ms * MS);
    Some(Shown { status, age })
}

fn is_promoted(standby: &Cluster) -> bool {
    standby.image(|image| image.mirrors[MIRROR].state == MirrorState::Promoted)
}

fn claim_of(standby: &Cluster, complete_at: Micros) -> Claim {
    let end = |partition: TopicPartition| {
        let id = standby
            .world()
            .partition_id(&partition.topic, partition.partition)?;
        standby.image(|image| {
            Some((
                partition,
                image
                    .partition(id)?
                    .inherited()
                    .promotion
                    .as_ref()?
                    .bounds
                    .end
                    .get(),
            ))
        })
    };
    Claim {
        ends: applications::partitions().filter_map(end).collect(),
        complete_at,
    }
}
