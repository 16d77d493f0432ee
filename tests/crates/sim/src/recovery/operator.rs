//! The simulated operator's steps that promotions and restores share: waiting, commands,
//! complications and checks.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use uuid::Uuid;

use ottla_client::TopicPartition;
use ottla_coordinator::StateTopic;
use ottla_invariants::Violation;
use ottla_metadata::{Command, CreateTopic, DeleteTopic, Outcome, TopicRef};
use ottla_types::{TopicId, WallClockMs};

use super::{
    applications::{self, FRAGILE, SharedModel, TABLE, TOPICS},
    clusters::{Cluster, Clusters},
    consumer,
    groups::STATE_PARTITIONS,
    model::{Claim, Group, Log, View},
};
use crate::{
    cluster::{
        crashes::End,
        tasks::{Sim, until},
    },
    mix::{Factor, FaultKind, Recovery},
    net::Place,
    params::{HUNG, MS, Micros, Origin, Params, SECOND, true_time},
    rng::Rng,
    world::World,
};

/// How long any step may take. A period of faults lasts ten seconds at most.
const PATIENCE: Micros = 100 * SECOND;
const PATIENCE_WITHOUT_FAULTS: Micros = 15 * SECOND;
/// How often a failed read is tried. A consumer can miss a tombstone that expires while it reads,
/// but not in every attempt.
const READS_MAX: usize = 3;

pub(super) type Checked<T> = Result<T, Violation>;

pub(super) struct Operator<'a> {
    params: Params,
    pub(super) clusters: &'a Clusters,
    pub(super) rng: Rng,
    pub(super) model: SharedModel,
    /// The cluster that the applications use.
    pub(super) active: Rc<Cluster>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(params: Params, clusters: &'a Clusters) -> Operator<'a> {
        Operator {
            active: clusters.start(params.clone(), World::form),
            rng: Rng::new(!params.seed),
            model: SharedModel::default(),
            params,
            clusters,
        }
    }

    pub(super) fn has(&self, factor: impl Into<Factor>) -> bool {
        self.params.mix.has(factor)
    }

    /// Draws the parameters of another cluster with the same features.
    pub(super) fn draw_params(&mut self) -> Params {
        let seed = self.rng.draw();
        match self.params.origin {
            Origin::Seed => Params::with_mix(seed, self.params.mix.clone()),
            Origin::Script => Params {
                seed,
                ..self.params.clone()
            },
        }
    }

    /// Traces a step, and counts it as a coverage point.
    pub(super) fn reach(&self, point: &'static str) {
        let trace = &mut self.active.world().trace;
        trace.line(self.clusters.now(), || format!("OPERATOR {point}"));
        trace.reach(point);
    }

    pub(super) async fn sleep(&self, duration: Micros) {
        let end = self.clusters.now() + duration;
        until(|| (self.clusters.now() >= end).then_some(())).await;
    }

    /// Chooses at random whether to take the harder of two variants of a procedure. A scenario
    /// always takes it.
    pub(super) fn takes_hard_way(&mut self, per_thousand: u64) -> bool {
        self.params.origin == Origin::Script || self.rng.chance(per_thousand)
    }

    /// Lets a random time of up to `longest` pass.
    pub(super) async fn idle(&mut self, longest: Micros) {
        let duration = self.rng.below(longest);
        self.sleep(duration).await;
    }

    /// Repeats `attempt` until it succeeds. If that takes too long, its last error violates
    /// `recovery-after-faults`.
    pub(super) async fn wait<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Checked<T> {
        let has_faults = self.params.origin == Origin::Seed;
        let deadline = self.clusters.now()
            + if has_faults {
                PATIENCE
            } else {
                PATIENCE_WITHOUT_FAULTS
            };
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(state) if self.clusters.now() > deadline => {
                    return Err(Violation::new(
                        "recovery-after-faults",
                        format!("the operator waits for {what}: {state}"),
                    ));
                }
                Err(_) => self.sleep(50 * MS).await,
            }
        }
    }

    pub(super) async fn wait_until(
        &self,
        what: &str,
        mut is_done: impl FnMut() -> bool,
    ) -> Checked<()> {
        self.wait(what, async || {
            is_done().then_some(()).ok_or_else(String::new)
        })
        .await
    }

    /// Waits until a cluster has no faults, and all its brokers and replicas are back.
    pub(super) async fn wait_for_calm(&self, cluster: &Cluster) -> Checked<()> {
        self.wait("all replicas", async || {
            let world = &mut *cluster.world();
            let image = world.controllers.image();
            let is_up = world.faults.ended
                && image.live_brokers().count() >= 3
                && world
                    .nodes
                    .iter()
                    .all(|node| !node.starting && node.hand_over.is_none());
            let behind = image.partitions().find(|(_, record)| {
                record.leader().is_none() || record.isr().len() < record.replicas().len()
            });
            (is_up && behind.is_none())
                .then_some(())
                .ok_or_else(|| format!("{behind:?}"))
        })
        .await
    }

    /// Runs a client of `cluster` to its end.
    pub(super) async fn run_client<T: 'static>(
        &self,
        cluster: &Cluster,
        what: &str,
        client: impl AsyncFnOnce(Sim) -> T + 'static,
    ) -> Checked<T> {
        let slot = Rc::new(Cell::new(None));
        let result = Rc::clone(&slot);
        cluster.world().spawn(Place::Clients, async move |sim| {
            slot.set(Some(client(sim).await))
        });
        self.wait(what, async || result.take().ok_or_else(String::new))
            .await
    }

    pub(super) async fn command(&self, cluster: &Cluster, command: Command) -> Outcome {
        until(|| cluster.world().controllers.active).await;
        cluster.world().commit(command).1
    }

    /// Creates the internal topics of a new cluster, once its brokers have started.
    pub(super) async fn set_up(&self, cluster: &Cluster) -> Checked<()> {
        self.wait_for_calm(cluster).await?;
        for (number, topic) in (1..).zip([StateTopic::Offsets, StateTopic::Transactions]) {
            cluster
                .world()
                .create_fixed_topic(topic.name(), number, STATE_PARTITIONS);
        }
        self.sleep(100 * MS).await;
        Ok(())
    }

    pub(super) async fn create_topics(&mut self) -> Checked<()> {
        self.set_up(&self.active).await?;
        for (name, partitions) in TOPICS {
            self.create_topic(name, partitions).await;
        }
        Ok(())
    }

    pub(super) async fn create_topic(&mut self, name: &str, partitions: i32) {
        let is_tiered = name != FRAGILE && self.rng.chance(700);
        let mut configs = if is_tiered {
            self.active.world().tiering_configs()
        } else {
            BTreeMap::new()
        };
        configs
            .extend((name == TABLE).then(|| ("cleanup.policy".to_owned(), "compact".to_owned())));
        configs.extend(
            self.params
                .page
                .then(|| ("flush.messages".to_owned(), "1000000".to_owned())),
        );
        let seed = self.rng.draw();
        let is_alone = name == FRAGILE && self.has(Recovery::OfflinePartition);
        let topic = CreateTopic {
            name: name.to_owned(),
            topic_id: TopicId::new(Uuid::from_u64_pair(9, seed)).expect("the id is not reserved"),
            partitions: Some(partitions),
            replication_factor: Some(if is_alone { 1 } else { 3 }),
            assignments: BTreeMap::new(),
            configs,
            seed,
            owner: String::new(),
        };
        self.command(
            &self.active,
            Command::CreateTopics {
                topics: vec![topic],
                validate_only: false,
            },
        )
        .await;
    }

    pub(super) async fn delete_topic(&self, cluster: &Cluster, name: &str) {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name(name.to_owned()),
            delay: None,
        }];
        self.command(cluster, Command::DeleteTopics { topics })
            .await;
    }

    /// Starts the applications under faults, and waits until they have written to every partition.
    pub(super) async fn start_applications(&mut self) -> Checked<()> {
        let end = |partition: &TopicPartition| self.model.borrow().end(partition);
        let before = BTreeMap::from_iter(
            applications::partitions().map(|partition| (partition.clone(), end(&partition))),
        );
        applications::start(&mut self.active.world(), &self.model);
        self.active.inject_faults();
        self.wait("the first records", async || {
            before
                .iter()
                .find(|(partition, known)| end(partition) == **known)
                .map_or(Ok(()), |(partition, _)| Err(partition.to_string()))
        })
        .await?;
        self.idle(4 * SECOND).await;
        Ok(())
    }

    /// Permanently kills the only replica of the fragile topic. Returns false if the topic has
    /// several replicas.
    pub(super) async fn take_partition_offline(&self) -> Checked<bool> {
        self.wait_for_calm(&self.active).await?;
        let lone = |world: &World| {
            let id = world.partition_id(FRAGILE, 0)?;
            world.leader_of(id).filter(|_| {
                world
                    .controllers
                    .image()
                    .partition(id)
                    .is_some_and(|record| record.replicas().len() == 1)
            })
        };
        let Some(node) = lone(&self.active.world()) else {
            return Ok(false);
        };
        self.reach(Recovery::OfflinePartition.name());
        self.active.world().end(node, End::Kill, HUNG);
        Ok(true)
    }

    /// Converts the timestamp of a consistent cut or restore point to the simulation time up to
    /// which it must be complete, unless the run has wrong clocks.
    pub(super) fn claimed_time(&self, time: WallClockMs) -> Micros {
        if self.has(FaultKind::ClockJump) || self.has(FaultKind::WrongClockAtStart) {
            return 0;
        }
        // Allow 2 s, because the cluster's clock drifts with the nodes' monotonic clocks.
        (time.0 - true_time(0).0 - 2_000).max(0).unsigned_abs() * MS
    }

    pub(super) async fn read_log(
        &self,
        cluster: &Cluster,
        partition: TopicPartition,
    ) -> Checked<Log> {
        self.run_client(
            cluster,
            &format!("a consumer of {partition}"),
            async move |sim| consumer::read(&sim, &partition).await,
        )
        .await
    }

    pub(super) async fn read_positions(
        &self,
        cluster: &Cluster,
        groups: Vec<Group>,
    ) -> Checked<BTreeMap<Group, i64>> {
        let mut positions = BTreeMap::new();
        for group in groups {
            let what = format!("the position of {}", group.id);
            positions.extend(
                self.run_client(cluster, &what, async move |sim| {
                    Some((group.clone(), group.position(&sim).await?))
                })
                .await?,
            );
        }
        Ok(positions)
    }

    /// Reads all partitions and groups, and compares them with what the promotion or restore has
    /// reported.
    pub(super) async fn check(
        &self,
        cluster: &Cluster,
        rule: &'static str,
        claim: &Claim,
    ) -> Checked<View> {
        let mut failure = String::new();
        for _ in 0..READS_MAX {
            let mut view = View::default();
            for partition in applications::partitions() {
                view.logs
                    .insert(partition.clone(), self.read_log(cluster, partition).await?);
            }
            let groups = Vec::from_iter(self.model.borrow().commits.keys().cloned());
            view.positions = self.read_positions(cluster, groups).await?;
            match self.model.borrow().check(&view, claim) {
                Ok(()) => return Ok(view),
                Err(what) => failure = what,
            }
            if !failure.ends_with("tombstone") {
                break;
            }
        }
        Err(Violation::new(
            rule,
            format!("cluster {}: {failure}", cluster.number),
        ))
    }

    /// Makes a cluster that has passed its check the active one, and destroys the previously active
    /// cluster.
    pub(super) fn move_to(&mut self, cluster: Rc<Cluster>, view: &View, claim: &Claim) {
        self.model.borrow_mut().continue_from(view, claim);
        // No cluster may issue a producer id that an earlier cluster has issued (guarantee
        // `ids-never-reused`).
        let given = std::mem::take(&mut self.active.world().clients.producer_ids.given);
        cluster.world().clients.producer_ids.given.extend(given);
        self.active = cluster;
    }

    /// Checks that the last cluster has kept everything.
    pub(super) async fn finish(&self) -> Checked<()> {
        applications::stop(&mut self.active.world());
        self.wait_for_calm(&self.active).await?;
        self.check(
            &self.active,
            "acked-records-survive",
            &Claim {
                complete_at: Micros::MAX,
                ..Claim::default()
            },
        )
        .await
        .map(drop)
    }
}
