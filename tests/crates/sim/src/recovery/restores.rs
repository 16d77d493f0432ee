//! The operator restores a cluster or a topic from the bucket (guarantee `consistent-restore`).

use std::{collections::BTreeSet, rc::Rc};

use uuid::Uuid;

use ottla_bucket::{Bucket, names};
use ottla_client::TopicPartition;
use ottla_config::{Accepts, RestoreConfig};
use ottla_invariants::Violation;
use ottla_metadata::{Command, PointId, RemoteCommand, Restoration};
use ottla_remote::{prepare_restoration, verify};
use ottla_types::PartitionId;

use super::{
    applications::{self, FRAGILE},
    clusters::Cluster,
    model::{Claim, Ends, View},
    operator::{Checked, Operator},
};
use crate::{
    cluster::{
        crashes::End,
        tasks::{Delivery, Sim},
    },
    faults::quorum::release_retention,
    mix::Recovery,
    params::{Micros, Origin, Params, SECOND},
    state::{bucket::direct, clients::TOPIC, transactions::OUTPUT_TOPIC},
    world::World,
};

/// How many new restore points to wait for. The first may have begun before the wait, and the
/// second may be the delayed write of a failed backup.
const NEW_POINTS: usize = 3;

impl Operator<'_> {
    /// Loses the active cluster, and moves the applications to a restored one.
    pub(super) async fn restore_cluster(&mut self) -> Checked<()> {
        if self.has(Recovery::DamagedObject) {
            self.damage_object().await?;
        }
        let complete_at = self.wait_for_backup(&self.active).await?;
        let input = TopicPartition::new(TOPIC, 1);
        let mut healthy_end = None;
        if self.has(Recovery::OfflinePartition) && self.take_partition_offline().await? {
            self.idle(4 * SECOND).await;
            healthy_end = Some(self.model.borrow().end(&input));
            self.wait_for_points(&self.active, |_| true).await?;
        } else {
            self.active.inject_faults();
            self.idle(5 * SECOND).await;
        }
        applications::stop(&mut self.active.world());
        let (cluster, mut claim) = self
            .restore(
                &Rc::clone(&self.active),
                healthy_end.map_or(Accepts::Complete, |_| Accepts::Incomplete),
            )
            .await?;
        if Some(claim.ends[&input]) < healthy_end {
            return Err(Violation::new(
                "consistent-restore",
                format!("an offline partition has held up {input}"),
            ));
        }
        claim.complete_at = claim.complete_at.max(complete_at);
        let view = self.check(&cluster, "consistent-restore", &claim).await?;
        self.move_to(cluster, &view, &claim);
        self.reach(Recovery::RestoreCluster.name());
        Ok(())
    }

    /// Starts a cluster that takes over the bucket of `original`, which stops within a few seconds.
    pub(super) async fn restore(
        &mut self,
        original: &Cluster,
        accepts: Accepts,
    ) -> Checked<(Rc<Cluster>, Claim)> {
        let bucket = bucket_of(original);
        let prepare = |time| {
            direct(prepare_restoration(
                &bucket,
                &RestoreConfig {
                    is_takeover: true,
                    time,
                    accepts,
                    broker_ids: BTreeSet::new(),
                },
                None,
            ))
        };
        // If the restore is refused, its error names the time of the last complete restore point.
        let last_complete = points(&bucket).into_iter().rfind(|point| point.is_complete);
        let restoration = prepare(None).or_else(|_| prepare(last_complete.map(|point| point.time)));
        let restoration = restoration.map_err(|error| {
            Violation::new("consistent-restore", format!("the restore fails: {error}"))
        })?;
        // The new brokers' retention settings would delete everything, unless the restore pauses
        // retention.
        let point = restoration.restored.point;
        let is_held = self.takes_hard_way(500);
        let params = Params {
            brokers: original.world().nodes.len(),
            retention_bytes: is_held.then_some(1),
            ..self.draw_params()
        };
        let cluster = self.clusters.start(params, |world, number| {
            world.objects.store = original.world().objects.store.clone();
            world.objects.direct = bucket.clone();
            load(world, number, restoration);
        });
        let end = |partition: TopicPartition| {
            let id = cluster
                .world()
                .partition_id(&partition.topic, partition.partition)?;
            let source = cluster.image(|image| Some(image.partition(id)?.restoring()?.point))?;
            Some((partition, end_in(&bucket, source, id)))
        };
        let claim = Claim {
            ends: applications::partitions().filter_map(end).collect(),
            complete_at: if point.is_complete {
                self.claimed_time(point.time)
            } else {
                0
            },
        };
        cluster.source.replace(original.source.borrow().clone());
        cluster.inject_faults();
        if cluster.world().params.origin == Origin::Seed && self.rng.chance(300) {
            self.reach("the original ran on after a takeover");
            self.idle(4 * SECOND).await;
        }
        original.world().done = true;
        if !is_held {
            self.command(&cluster, release_retention()).await;
        }
        Ok((cluster, claim))
    }

    /// Restores the output of the transactions beside the original, while the applications run.
    pub(super) async fn restore_topic(&mut self) -> Checked<()> {
        let complete_at = self.wait_for_backup(&self.active).await?;
        let cluster = &self.active;
        cluster.inject_faults();
        let (name, point) = self
            .run_client(cluster, "the restore of a topic", request_restore)
            .await?;
        let mut view = View::default();
        let mut ends = Ends::new();
        for original in
            applications::partitions().filter(|partition| &*partition.topic == OUTPUT_TOPIC)
        {
            let id = cluster
                .world()
                .partition_id(OUTPUT_TOPIC, original.partition)
                .expect("nobody deletes the topic");
            ends.insert(original, end_in(&bucket_of(cluster), point, id));
        }
        for original in ends.keys() {
            view.logs.insert(
                original.clone(),
                self.read_log(
                    cluster,
                    TopicPartition::new(name.as_str(), original.partition),
                )
                .await?,
            );
        }
        let claim = Claim {
            ends,
            complete_at: complete_at.max(self.claimed_time(point.time)),
        };
        self.model
            .borrow()
            .check(&view, &claim)
            .map_err(|what| Violation::new("consistent-restore", format!("{name}: {what}")))?;
        self.reach(Recovery::RestoreTopic.name());
        self.delete_topic(cluster, &name).await;
        Ok(())
    }

    /// Waits until the backup has every record that is acknowledged now, and returns the current
    /// time.
    pub(super) async fn wait_for_backup(&self, cluster: &Cluster) -> Checked<Micros> {
        let began = self.clusters.now();
        self.wait_for_points(cluster, |point| point.is_complete)
            .await
            .map(|()| began)
    }

    async fn wait_for_points(
        &self,
        cluster: &Cluster,
        counts: fn(&PointId) -> bool,
    ) -> Checked<()> {
        let bucket = bucket_of(cluster);
        let known = points(&bucket).pop();
        let mut new = BTreeSet::new();
        self.wait("restore points", async || {
            new.extend(
                points(&bucket)
                    .into_iter()
                    .filter(|point| Some(*point) > known)
                    .filter(counts),
            );
            (new.len() >= NEW_POINTS)
                .then_some(())
                .ok_or_else(|| problems(&cluster.world()))
        })
        .await
    }

    /// Damages a segment whose records the brokers still have, and waits until the backup is intact
    /// again.
    async fn damage_object(&mut self) -> Checked<()> {
        let is_shortened = self.rng.chance(500);
        let cluster = &self.active;
        let bucket = bucket_of(&self.active);
        let id = cluster
            .world()
            .partition_id(FRAGILE, 0)
            .expect("nobody deletes the topic");
        // A restored cluster has its older records only in the bucket, so it could not upload them
        // again.
        if cluster.image(|image| image.restored.is_some()) {
            return Ok(());
        }
        let first_segment = || {
            let manifest =
                direct(bucket.get_manifest(id, &cluster.image(|image| image.remote_log(id))?))
                    .ok()?;
            Some(names::segment(
                id,
                direct(bucket.get_segments(id, &manifest))
                    .ok()?
                    .first()?
                    .data
                    .id,
            ))
        };
        let name = self
            .wait("an uploaded segment", async || {
                first_segment().ok_or_else(String::new)
            })
            .await?;
        cluster
            .world()
            .objects
            .store
            .contents
            .lock()
            .objects
            .entry(name.clone())
            .and_modify(|object| {
                let mut bytes = object.to_vec();
                if is_shortened {
                    bytes.truncate(100);
                } else {
                    bytes[100] ^= 1;
                }
                *object = bytes.into();
            });
        self.reach(Recovery::DamagedObject.name());
        // The leader's audits of the bucket only sample the bytes, and a new leader's audit begins
        // with the first segment.
        let leader = cluster.world().leader_of(id).filter(|_| !is_shortened);
        leader
            .into_iter()
            .for_each(|node| cluster.world().end(node, End::Kill, SECOND));
        self.wait_until("the repair of an object", || {
            first_segment().is_some_and(|first| first != name)
        })
        .await
        .map_err(|late| Violation::new("consistent-restore", late.what))?;
        self.wait_for_backup(cluster).await?;
        let newest = points(&bucket)
            .pop()
            .and_then(|id| direct(bucket.get_point(id)).ok());
        let error = newest.and_then(|point| direct(verify(&bucket, &point)).1.pop());
        error.map_or(Ok(()), |error| {
            Err(Violation::new("consistent-restore", error.to_string()))
        })
    }
}

/// Does what the first controller of a restored cluster does.
fn load(world: &mut World, number: u32, restoration: Restoration) {
    let Restoration {
        restored,
        cluster_id,
        features,
        records,
    } = restoration;
    world.commit(Command::UpdateFeatures {
        levels: features.clone(),
        validate_only: false,
    });
    world.commit(Command::Remote(RemoteCommand::Restore(restored, records)));
    world.commit(Command::Bootstrap {
        cluster_id,
        features,
        formation_id: Uuid::from_u128(number.into()),
    });
}

/// Sends the restore request to random brokers until one succeeds. Returns the name of the new
/// topic, and its restore point.
async fn request_restore(sim: Sim) -> (String, PointId) {
    loop {
        let (node, name) = sim
            .with(|world| {
                (
                    world.rng.index(world.nodes.len()),
                    format!("restored{}", world.now),
                )
            })
            .await;
        let serve = async move |sim: Sim| {
            let remote = sim
                .with(move |world| Some(world.nodes[node].remote.as_ref()?.remote.clone()))
                .await?;
            let point = remote
                .restore_topic(OUTPUT_TOPIC, &name, None)
                .await
                .ok()?
                .point;
            Some((name, point))
        };
        if let Some(Some(begun)) = sim.request(node, Delivery::WhileAwaited, serve).await {
            return begun;
        }
        sim.sleep(SECOND).await;
    }
}

fn problems(world: &World) -> String {
    let remotes = world.nodes.iter().filter_map(|node| node.remote.as_ref());
    Vec::from_iter(remotes.flat_map(|remote| remote.remote.brief_status().problems)).join("; ")
}

fn bucket_of(cluster: &Cluster) -> Bucket {
    cluster.world().objects.direct.clone()
}

fn points(bucket: &Bucket) -> Vec<PointId> {
    direct(bucket.points()).expect("direct requests have no faults")
}

fn end_in(bucket: &Bucket, point: PointId, id: PartitionId) -> i64 {
    let point = direct(bucket.get_point(point)).expect("a point that is being restored is kept");
    point
        .partitions()
        .find(|(_, partition)| partition.id == id)
        .map_or(0, |(_, partition)| partition.end.get())
}
