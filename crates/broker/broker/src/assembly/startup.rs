//! Broker startup: register, recover the logs, catch up with metadata, and wait to be unfenced.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use ottla_events::{Kind, Severity};
use ottla_metadata::{Command, ConfigResource, DirectoryEpoch, Image, Registration};
use ottla_storage::{LogDir, LogDirError, MissingLog};
use ottla_types::PartitionId;

use super::Parts;
use crate::{
    api::BrokerState,
    assembly::{
        log_dirs::hand_over_journals,
        recovery::{self, Recovered},
    },
    config::authorizers::{self, MissingAuthorizer},
    handle::Shared,
    mailbox::Input,
};

impl Parts {
    /// Requests a registration that reports whether the previous shutdown may have lost data
    /// (guarantee `leader-completeness`).
    pub(crate) fn register(&self, incarnation: Uuid) {
        let config = &self.shared.config;
        let opened = || self.disks.iter().map(|disk| &disk.opened);
        let default_mode = self.shared.settings.load().defaults.for_replicas.flush_mode;
        let power_cut = opened().any(|opened| {
            !opened.clean_shutdown && opened.boot_id_changed && !opened.new_directory
        });
        let (severity, how) = if opened().all(|opened| opened.new_directory) {
            (Severity::Info, "with an empty log directory")
        } else if power_cut {
            (Severity::Warning, "after an unclean shutdown and a reboot")
        } else if opened().any(|opened| !opened.clean_shutdown && !opened.new_directory) {
            (Severity::Warning, "after an unclean shutdown")
        } else {
            (Severity::Info, "after a clean shutdown")
        };
        config
            .events
            .record_own(Kind::Node, severity, &format!("started {how}"));
        self.shared.controller_client.register(Registration {
            broker_id: config.broker_id,
            cluster_id: config.server.cluster_id.clone(),
            formation_id: opened().find_map(|opened| opened.formation_id),
            incarnation,
            replaces: opened()
                .map(|opened| opened.previous_broker_epoch)
                .max()
                .flatten(),
            directory_ids: opened().map(|opened| opened.directory_id).collect(),
            endpoints: config.endpoints.clone(),
            replication_address: config.replication_address.clone(),
            rack: config.server.broker_rack.clone(),
            supported_levels: config.server.cluster.supported_levels,
            unclean: opened().all(|opened| opened.new_directory),
            damaged: BTreeSet::new(),
            unopened: BTreeSet::new(),
            missing: BTreeSet::new(),
            unwritten: BTreeSet::new(),
            power_cut: power_cut.then_some(default_mode),
            default_flush_mode: default_mode,
            directory_epoch: DirectoryEpoch {
                recorded: opened()
                    .map(|opened| opened.recorded_broker_epoch)
                    .max()
                    .flatten(),
                will_record: true,
                stale: false,
            },
            directory_epochs: opened()
                .filter(|_| self.disks.len() > 1)
                .map(|opened| opened.recorded_broker_epoch)
                .collect(),
            // The controller client fills in the offline directories for each attempt.
            offline_directories: Vec::new(),
        });
    }

    /// Recovers the logs of the disks that `recovered` lacks, and hands them to the shards. Blocks,
    /// and retries transient errors until `stop` is cancelled.
    pub(crate) fn recover(
        &self,
        stop: &CancellationToken,
        recovered: &mut Recovered,
    ) -> Result<(), LogDirError> {
        let Shared {
            config,
            router,
            clock,
            ..
        } = &*self.shared;
        if recovered.disks == 0 {
            recovered.has_old_files = LogDir::migrate(&Vec::from_iter(
                self.disks.iter().map(|disk| &*disk.log_dir),
            ))?;
            hand_over_journals(&self.disks)?;
        }
        self.disks[recovered.disks..].iter().try_for_each(|disk| {
            let number = disk.number;
            let log_dir = &*disk.log_dir;
            match recovery::recover(config, number, log_dir, router, clock, stop, recovered) {
                // This disk has failed. Skip it, and recover the remaining disks.
                Err(_) if log_dir.failed() && self.disks.len() > 1 => {
                    recovered.disks += 1;
                    Ok(())
                }
                result => result,
            }
        })
    }

    pub(super) async fn start_up(
        self: Arc<Self>,
        recovery: impl Future<Output = Option<Recovered>>,
    ) {
        let controller_client = &self.shared.controller_client;
        self.advance_state(BrokerState::Recovering);
        let Some(recovered) = recovery.await else {
            return;
        };
        let Some(mut recovered) = self.adopt_held_logs(recovered).await else {
            return;
        };
        controller_client.reregister_with_damage(&recovered.damaged);
        let image = self.current_image().await;
        crate::background::rollbacks::detect(&self.shared, &self.disks, &image);
        self.report_unopened_logs(&image, &mut recovered);
        let missing_logs = self.report_missing_logs(&image, &recovered.found);
        controller_client.open_feed();
        controller_client.fed().await;
        if let Err(refusal) = self.check_authorizer() {
            let _ = self.shared.start_error.set(refusal.to_string());
            return;
        }
        self.report_stale_directory();
        self.persist_cluster_id().await;
        recovered.counters.report(&self.shared).await;
        self.publish_static_configs().await;
        controller_client.set_ready();
        let unfenced = controller_client
            .session()
            .wait_for(|state| state.unfenced)
            .await
            .is_ok();
        if unfenced && self.advance_state(BrokerState::Running) {
            info!("running");
            if recovered.has_old_files && missing_logs == 0 {
                self.finish_migration().await;
            }
        }
    }

    /// Removes the files of an old release once every partition has a leader. Until then, an operator
    /// may bring back a log that needs them (guarantee `no-unrequested-deletion`).
    async fn finish_migration(&self) {
        let broker_id = self.shared.config.broker_id;
        let is_led = |image: &Image| {
            let mut partitions = image.partitions_of(broker_id);
            partitions.all(|(_, record)| record.leader().is_some())
        };
        self.shared.controller_client.metadata().until(is_led).await;
        let disks = Arc::clone(&self.disks);
        let remove = move || {
            for disk in disks.iter().filter(|disk| !disk.log_dir.failed()) {
                if let Err(error) = disk.log_dir.finish_migration() {
                    warn!(%error, "remove the files of an old release");
                }
            }
        };
        self.shared.io_pool.run(remove).await;
    }

    /// Call this before the cluster id is persisted, so that a refused broker still counts as new at
    /// its next start.
    fn check_authorizer(&self) -> Result<(), MissingAuthorizer> {
        let mut opened = self.disks.iter().map(|disk| &disk.opened);
        let is_new = opened.all(|opened| opened.formation_id.is_none());
        let image = self.shared.controller_client.metadata().load();
        authorizers::check_authorizer(&image, &self.shared.config.server, is_new)
    }

    /// Publishes in the metadata this broker's internal topics and the static configs that other
    /// nodes need, before any client is served. Retries until it succeeds.
    async fn publish_static_configs(&self) {
        let controller_client = &self.shared.controller_client;
        let config = &self.shared.config;
        let image = self.shared.image.load_full();
        let broker_id = config.broker_id;
        let specs = &config.internal_topics;
        if !specs.iter().all(|spec| image.is_declared(broker_id, spec)) {
            self.declare(Command::DeclareInternalTopics(broker_id, specs.clone()))
                .await;
        }
        let file = ConfigResource::BrokerFile(broker_id);
        let values = &config.declared_configs;
        let alterations = image.declaration(&file, values);
        if alterations.is_empty() {
            return;
        }
        let alter = |alterations| Command::AlterConfigs {
            alterations,
            validate_only: false,
        };
        let raises_min_isr = alterations
            .iter()
            .any(|alteration| alteration.resource != file);
        self.declare(alter(alterations)).await;
        if raises_min_isr {
            info!("made this broker's min.insync.replicas the cluster's default");
            controller_client
                .metadata()
                .until(|image| image.configs_of(&file) == Some(values))
                .await;
            if let Some(raise) = controller_client
                .metadata()
                .load_full()
                .raise_min_isr_to_files()
            {
                self.declare(alter(vec![raise])).await;
            }
        }
    }

    async fn declare(&self, command: Command) {
        let shared = &self.shared;
        let deadline = || shared.clock.instant() + Duration::from_secs(5);
        while let Err(error) = shared
            .controller_client
            .execute(command.clone(), deadline())
            .await
        {
            warn!(%error, "declare static settings, retrying");
            shared.clock.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Moves the broker to a later lifecycle state. Returns `false` if it had already reached it.
    pub(crate) fn advance_state(&self, state: BrokerState) -> bool {
        self.shared.state.fetch_max(state as u8, SeqCst) < state as u8
    }

    /// Waits for an image that includes the current registration.
    pub(super) async fn current_image(&self) -> Arc<Image> {
        let controller_client = &self.shared.controller_client;
        let is_current = |image: &Image| {
            let epoch = controller_client.broker_epoch();
            epoch.is_some_and(|epoch| image.index >= epoch.get().unsigned_abs())
        };
        controller_client.metadata().until(is_current).await;
        controller_client.metadata().load_full()
    }

    /// Reports the logs that could not be opened, as unknown if a later attempt can show whether they
    /// are whole, and otherwise as damaged (docs/internals/replication.md#unknown-logs).
    fn report_unopened_logs(&self, image: &Image, recovered: &mut Recovered) {
        for (id, _) in image.partitions_of(self.shared.config.broker_id) {
            let topic = image.topic_name(id.topic_id).unwrap_or_default();
            if !recovered.inaccessible.is_empty()
                && let Some(&disk) = recovered.inaccessible.get(&(topic.into(), id.partition))
                && recovered.found.insert(id)
            {
                recovered.unopened.insert(id, disk);
                let topic = topic.into();
                let shard = self.shared.router.of(id);
                shard.post(Input::Unopened { disk, id, topic });
            }
        }
        let mut unknown = Vec::new();
        let mut damaged = Vec::new();
        for (&id, &disk) in &recovered.unopened {
            // A later attempt would not know what a journal has lost, or that the log may have come from
            // an absent disk. On a failed disk, the next attempt is part of a start, which checks that.
            let log_dir = &self.disks[disk].log_dir;
            let topic = image.topic_name(id.topic_id).unwrap_or_default();
            let may_be_moved = !log_dir.failed() && !log_dir.has_record_of(topic, id);
            let may_lack_entries = recovered.incomplete_journals.contains(&disk)
                || (may_be_moved && self.lacks_a_journal(image));
            if may_lack_entries {
                damaged.push(id);
            } else {
                self.shared.unopened_logs.insert(id, disk);
                unknown.push(id);
            }
        }
        let controller_client = &self.shared.controller_client;
        controller_client.reregister_with_unopened(&unknown);
        controller_client.reregister_with_damage(&damaged);
    }

    /// Reports each replica that is in the ISR or ELR but has no directory (guarantee
    /// `stale-disks-detected`). This must precede the first image, for which the shards would
    /// create an empty log in its place. Returns how many of them may have had records.
    fn report_missing_logs(&self, image: &Image, found: &BTreeSet<PartitionId>) -> usize {
        let controller_client = &self.shared.controller_client;
        let broker_id = self.shared.config.broker_id;
        let has_strays = self.disks.iter().any(|disk| disk.log_dir.stray_count() > 0);
        let mut missing = Vec::new();
        let mut lost = Vec::new();
        let mut unwritten = Vec::new();
        for (id, record) in image.partitions_of(broker_id) {
            // The disk may have proof that the missing log had records. Without such proof, the log
            // may never have been created.
            let had_records = || {
                let mut disks = self.disks.iter();
                disks.any(|disk| disk.log_dir.judge_missing_log(id) == MissingLog::Vanished)
            };
            let is_electable = record.expects_log_on(broker_id)
                || (record.restore_may_have_ended() && had_records());
            // The log of a partition that is being imported may still be in its stray directory.
            let awaits_import = has_strays && record.inherited().imported_from.is_some();
            // The log of an offline replica may be intact on a disk that is absent.
            let is_awaited = awaits_import || record.is_offline_on(broker_id);
            let topic = image.topic_name(id.topic_id).unwrap_or_default();
            if record.is_offline_on(broker_id) && record.leader().is_none() && !found.contains(&id)
            {
                error!(%topic, partition = %id.partition,
                    "partition has no leader, and its log is missing, or in a log directory that is absent or has failed");
            }
            if !is_electable || found.contains(&id) || is_awaited {
                continue;
            }
            if self.was_never_written(image, id) {
                warn!(%topic, partition = %id.partition,
                    "partition directory was never created, unless this volume was restored from an older snapshot");
                unwritten.push(id);
            } else {
                error!(%topic, partition = %id.partition,
                    "partition directory is missing: its records are lost unless another replica has them");
                if had_records() {
                    lost.push(id);
                } else {
                    missing.push(id);
                }
            }
        }
        let count = missing.len() + lost.len();
        self.shared.metrics.damaged_replicas_found.add_len(count);
        controller_client.reregister_with_damage(&lost);
        missing.extend(&unwritten);
        controller_client.reregister_without(&missing, &unwritten);
        count
    }

    /// Returns whether a replica without a directory has lost nothing, as when the broker crashed
    /// before it had created the log. Every disk on which the log could be must confirm that.
    fn was_never_written(&self, image: &Image, id: PartitionId) -> bool {
        let config = &self.shared.config;
        let own = image.broker(config.broker_id);
        let has_all_disks = config.unusable_dirs.is_empty()
            && own.is_some_and(|own| own.former_directory_ids.is_empty());
        let began_empty = image.partition(id).is_some_and(|record| {
            let inherited = record.inherited();
            record.is_complete_on(config.broker_id)
                && !inherited.undeleted
                && inherited.imported_from.is_none()
        });
        has_all_disks
            && began_empty
            && self
                .disks
                .iter()
                .all(|disk| disk.log_dir.judge_missing_log(id) == MissingLog::NeverWritten)
    }

    /// Alerts the operator if the controller found the log directory to be an older copy (guarantee
    /// `stale-disks-detected`).
    fn report_stale_directory(&self) {
        let image = self.shared.controller_client.metadata().load();
        let broker = image.broker(self.shared.config.broker_id);
        if broker.is_some_and(|broker| broker.directory_epoch.stale) {
            self.shared.metrics.stale_directories.inc();
            let paths = self
                .disks
                .iter()
                .map(|disk| disk.log_dir.path().display().to_string());
            error!(path = %Vec::from_iter(paths).join(","),
                "log directory is an older copy: its replicas cannot lead until they have caught up");
        }
    }

    /// Persists the cluster id (guarantee `unique-node-identity`) and the machine's boot id in the
    /// log directories.
    async fn persist_cluster_id(&self) {
        let image = self.shared.controller_client.metadata().load_full();
        let Some(cluster_id) = image.cluster_id.clone() else {
            return;
        };
        let disks = Arc::clone(&self.disks);
        let broker_id = self.shared.config.broker_id;
        let write = move |log_dir: &LogDir| {
            log_dir.set_cluster(&cluster_id, image.formation_id)?;
            log_dir.forget_missing_logs(|id| {
                let record = image.partition(id);
                record.is_some_and(|record| record.is_offline_on(broker_id))
            });
            // The old boot id is the evidence of a power failure. Replace it only now that the
            // controller has accepted the registration (guarantee `leader-completeness`).
            log_dir.confirm_boot()
        };
        let write_all = move || {
            // One directory's error must not keep the others from being written.
            let written = Vec::from_iter(disks.iter().map(|disk| write(&disk.log_dir)));
            Result::<(), LogDirError>::from_iter(written)
        };
        let write = self.shared.io_pool.run(write_all);
        if let Some(Err(error)) = write.await {
            warn!(%error, "persist cluster id and boot id");
        }
    }
}
