//! The broker lifecycle: registration, unfencing, controlled shutdown, fencing and removal.
//!
//! # Invariants
//! * A broker id has one live incarnation, and an older one never replaces a newer one (guarantee
//!   `unique-node-identity`).
//! * The command that takes a broker out of service also ends its leaderships and elects their
//!   successors. A restart therefore ends every leadership (guarantee `epoch-fencing`).

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use super::MetadataDelta;
use crate::decision::Decision;
use crate::elections::electable;
use crate::partition::{DataState, DirectoryChange, Event, FoundLog, ReplicaEvent, Restart};
use crate::{
    BrokerFlag, BrokerRecord, CommandError, DirectoryEpoch, Outcome, Record, Registration,
};

impl MetadataDelta<'_> {
    /// Registers a broker. It stays fenced until it reports that it is ready.
    pub(super) fn register_broker(
        &mut self,
        index: u64,
        registration: &Registration,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if let Err(error) = self.check_registration(registration) {
            return Outcome::Refused(error);
        }
        let broker_id = registration.broker_id;
        let former = self.image.brokers.get(&broker_id).cloned();
        if let Some(former) = &former {
            if is_same_process(former, registration) {
                // This is a retry of a registration whose response was lost.
                return Outcome::Registered {
                    broker_epoch: former.epoch,
                };
            }
            if let Err(error) = check_succession(former, registration, live) {
                return Outcome::Refused(error);
            }
        }
        let broker_epoch = BrokerEpoch::saturating(i64::try_from(index).unwrap_or(i64::MAX));
        // If the broker has or had several log directories, data loss is decided per replica, by
        // the directory that holds the replica (docs/internals/storage.md#several-disks).
        let change = former.as_ref().filter(|former| {
            let had_several = former.known_directories().len() > 1
                && Decision::JudgeFormerDisksPerReplica.applies_at(self.image.level());
            had_several || !registration.directory_epochs.is_empty()
        });
        let former_directory_ids = change.map_or_else(Vec::new, |former| {
            former.directories_except(&registration.directory_ids)
        });
        let change =
            change.map(|former| DirectoryChange::between(former, registration, self.image.level()));
        let stale = former
            .as_ref()
            .is_some_and(|former| is_older_copy(former, registration));
        let directory_epoch = self.directory_epoch(registration, broker_epoch, stale);
        let flags = former.as_ref().map(|former| former.flags.clone());
        self.emit(Record::Broker(BrokerRecord {
            flags: flags.unwrap_or_default(),
            demotions: Vec::new(),
            broker_id,
            epoch: broker_epoch,
            incarnation: registration.incarnation,
            directory_ids: registration.directory_ids.clone(),
            former_directory_ids,
            endpoints: registration.endpoints.clone(),
            replication_address: registration.replication_address.clone(),
            rack: registration.rack.clone(),
            supported_levels: registration.supported_levels,
            fenced: true,
            in_controlled_shutdown: false,
            offline_directories: registration.offline_directories.clone(),
            no_space: false,
            default_flush_mode: registration.default_flush_mode,
            directory_epoch,
        }));
        let data = match &former {
            None => DataState::Unclean,
            Some(_) if change.is_some() => DataState::Clean,
            Some(former) => data_state(former, registration, stale),
        };
        let restart = Restart {
            former: former.as_deref(),
            registration,
            broker_epoch,
            data,
            change,
            level: self.image.level(),
        };
        // A broker that was not registered has replicas only in soft-deleted topics.
        if former.is_some() {
            self.restart_replicas(&restart, live);
        }
        self.distrust_soft_deleted_logs(&restart);
        Outcome::Registered { broker_epoch }
    }

    /// Returns the directory epoch to store for a registration. `is_older_copy` says whether the
    /// broker's log directory is an older copy of the one that was registered before.
    fn directory_epoch(
        &self,
        registration: &Registration,
        broker_epoch: BrokerEpoch,
        is_older_copy: bool,
    ) -> DirectoryEpoch {
        // An older copy of the directory may have run in place of the original, and stored a newer
        // broker epoch. The returning original then has the lower epoch, but is not stale.
        let is_awaited = || {
            let partitions = self.image.partitions();
            let mut logs = partitions.flat_map(|(_, record)| record.absent_logs());
            logs.any(|log| log.is_back(registration))
        };
        DirectoryEpoch {
            stale: is_older_copy && !is_awaited(),
            // After the controllers were restored from a backup, the new broker epoch can be lower
            // than the stored one, and the broker overwrites it. So expect no more than the new
            // epoch.
            recorded: registration
                .directory_epochs
                .iter()
                .copied()
                .fold(registration.directory_epoch.recorded, Ord::min)
                .min(Some(broker_epoch)),
            ..registration.directory_epoch
        }
    }

    fn check_registration(&self, registration: &Registration) -> Result<(), CommandError> {
        if let (Some(ours), Some(theirs)) = (&self.image.cluster_id, &registration.cluster_id)
            && ours != theirs
        {
            return Err(CommandError::InconsistentClusterId {
                expected: ours.clone(),
            });
        }
        // A quorum that was formed again from empty disks has no metadata for this broker's logs.
        if registration
            .formation_id
            .is_some_and(|theirs| self.image.formation() != Some(theirs))
        {
            return Err(CommandError::ForgottenByControllers);
        }
        // Skip this check if the broker reports that all its replicas may have lost data, as with a
        // new log directory: none of its logs is trusted anyway.
        let recorded = registration.directory_epoch.recorded;
        if !registration.unclean
            && recorded.is_some_and(|epoch| !self.image.quorum.descends_from_issuer(epoch))
        {
            return Err(CommandError::OtherRecovery);
        }
        self.check_not_retired(registration)?;
        if registration.broker_id.get() < 0 {
            let reason = format!("broker id {} is negative", registration.broker_id);
            return Err(CommandError::InvalidRequest(reason));
        }
        let supported = registration.supported_levels.check(self.image.level());
        supported.map_err(CommandError::UnsupportedLevel)
    }

    /// Updates the ISR, ELR and leader of a restarted broker's partitions, depending on whether it
    /// may have lost data.
    fn restart_replicas(&mut self, restart: &Restart<'_>, live: &BTreeSet<BrokerId>) {
        let registration = restart.registration;
        let broker_id = registration.broker_id;
        let changed = self.changed_partitions(
            &electable(self.image, live),
            |record| record.replicas().contains(&broker_id),
            |topic, id, record, cx| {
                let log = FoundLog {
                    is_damaged: registration.damaged.contains(&id),
                    is_unopened: registration.unopened.contains(&id),
                    is_missing: registration.missing.contains(&id),
                    is_unwritten: registration.unwritten.contains(&id),
                    flush_mode: &|unset| self.image.flush_mode(&topic.name, broker_id, unset),
                };
                record.after(Event::Replica(
                    broker_id,
                    ReplicaEvent::Restarted(restart, log),
                    cx,
                ))
            },
        );
        self.emit_partitions(changed);
    }

    /// Fences a broker. Does nothing if the epoch is stale or the broker is already fenced.
    pub(super) fn fence_broker(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let Some(broker) = self.image.broker(broker_id) else {
            return Outcome::Done;
        };
        if broker.epoch != broker_epoch || broker.fenced {
            return Outcome::Done;
        }
        let fenced = BrokerRecord {
            fenced: true,
            ..broker.clone()
        };
        self.emit(Record::Broker(fenced));
        self.stop_replicas(broker_id, live);
        Outcome::Done
    }

    /// Unfences a broker and runs the leader elections that were waiting for it. The elections also
    /// run if the broker is already unfenced.
    pub(super) fn unfence_broker(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker,
            Err(error) => return Outcome::Refused(error),
        };
        if let Err(error) = broker.supported_levels.check(self.image.level()) {
            return Outcome::Refused(CommandError::UnsupportedLevel(error));
        }
        if broker.in_controlled_shutdown {
            let reason = format!("broker {broker_id} is shutting down");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if broker.fenced {
            let mut unfenced = broker.clone();
            unfenced.fenced = false;
            unfenced.flags.remove(&BrokerFlag::Lost);
            unfenced.directory_epoch.stale = false;
            // Only a broker that is ready is known to have stored its broker epoch on disk. If the
            // controller expected the epoch earlier, a crash during registration would look like a
            // directory that was restored from a backup.
            if broker.directory_epoch.will_record {
                unfenced.directory_epoch.recorded = Some(broker_epoch);
            }
            self.emit(Record::Broker(unfenced));
            self.mark_remote_logs_outdated_on(broker_id);
        }
        // The broker requested unfencing over its heartbeat stream, so it is live.
        let mut live = live.clone();
        live.insert(broker_id);
        let broker = &self.image.brokers[&broker_id];
        let electable = electable(self.image, &live);
        let is_stuck = |leader| electable.stuck.contains(&leader);
        let changed = self.changed_partitions(
            &electable,
            |record| {
                (record.wants_leader() || record.leader().is_some_and(is_stuck))
                    && record.replicas().contains(&broker_id)
            },
            |_, _, record, cx| {
                record.after(Event::Replica(
                    broker_id,
                    ReplicaEvent::Unfenced(broker),
                    cx,
                ))
            },
        );
        self.emit_partitions(changed);
        Outcome::Done
    }

    /// Moves all leaderships off a stopping broker. Partitions without another candidate become
    /// leaderless immediately, so the shutdown does not wait for them (guarantee
    /// `consistent-metadata`).
    pub(super) fn begin_controlled_shutdown(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker,
            Err(error) => return Outcome::Refused(error),
        };
        if !broker.in_controlled_shutdown {
            let leaving = BrokerRecord {
                in_controlled_shutdown: true,
                ..broker.clone()
            };
            self.emit(Record::Broker(leaving));
        }
        self.stop_replicas(broker_id, live);
        Outcome::Done
    }

    /// Unregisters a broker that is fenced and holds no replicas (guarantee `consistent-metadata`).
    /// Kafka also unregisters a broker that still has replicas; Ottla starts to decommission such a
    /// broker instead.
    pub(super) fn unregister_broker(
        &mut self,
        broker_id: BrokerId,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let Some(broker) = self.image.broker(broker_id) else {
            return Outcome::Refused(CommandError::BrokerNotRegistered(broker_id));
        };
        if !broker.fenced {
            let reason = format!("broker {broker_id} is running: stop it first");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        let replicas = self.image.partitions_of(broker_id).count();
        if replicas > 0 && Decision::DecommissionOnUnregister.applies_at(self.image.level()) {
            let requested = self.request_flag(broker_id, BrokerFlag::Decommissioning, true, live);
            return requested.map_or_else(Outcome::Refused, |()| Outcome::Done);
        }
        if replicas > 0 {
            let reason =
                format!("broker {broker_id} still holds replicas of {replicas} partitions");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if broker.has(BrokerFlag::Decommissioning) {
            // A combined node exits when its broker may not register, so the controller quorum
            // would lose a voter.
            if self.image.quorum.voters.contains_key(&broker_id) {
                let reason = format!("run `ottla quorum remove {broker_id}` first");
                return Outcome::Refused(CommandError::InvalidRequest(reason));
            }
            self.retire(broker.clone());
        }
        self.emit(Record::RemoveBroker { broker_id });
        self.unpin_internal_topics();
        Outcome::Done
    }

    /// Removes a broker from every ISR that has other members, and elects new leaders.
    fn stop_replicas(&mut self, broker_id: BrokerId, live: &BTreeSet<BrokerId>) {
        let changed = self.changed_partitions(
            &electable(self.image, live),
            |record| record.involves(broker_id),
            |_, _, record, cx| record.after(Event::Replica(broker_id, ReplicaEvent::Stopped, cx)),
        );
        self.emit_partitions(changed);
    }

    pub(super) fn current(
        &self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Result<&BrokerRecord, CommandError> {
        let broker = self.image.broker(broker_id);
        let broker = broker.ok_or(CommandError::BrokerNotRegistered(broker_id))?;
        if broker.epoch == broker_epoch {
            Ok(broker)
        } else {
            Err(CommandError::StaleBrokerEpoch)
        }
    }
}

/// Checks that a new process may replace the process that is registered under its broker id
/// (guarantee `unique-node-identity`).
fn check_succession(
    former: &BrokerRecord,
    registration: &Registration,
    live: &BTreeSet<BrokerId>,
) -> Result<(), CommandError> {
    if live.contains(&former.broker_id) {
        return Err(CommandError::BrokerIsRunning {
            broker_id: former.broker_id,
            broker_epoch: former.epoch,
            address: former.replication_address.clone(),
        });
    }
    // A process with other log directories or another address must wait until the registered broker
    // is fenced, because that broker may only be reconnecting.
    let is_in_place = share_a_directory(&former.directory_ids, &registration.directory_ids)
        && former.replication_address == registration.replication_address;
    if !former.fenced && !is_in_place {
        return Err(CommandError::DuplicateBroker(former.broker_id));
    }
    if registration.replaces != Some(former.epoch) {
        let present = former.epoch;
        return Err(CommandError::RegisteredSince { present });
    }
    Ok(())
}

/// Returns whether a restarted broker may have lost data, with one result for all its replicas.
fn data_state(former: &BrokerRecord, registration: &Registration, is_stale: bool) -> DataState {
    let before = &former.directory_ids;
    let now = &registration.directory_ids;
    if is_stale || !share_a_directory(before, now) {
        DataState::Replaced
    } else if registration.unclean || as_set(before) != as_set(now) {
        // If the set of log directories changed, any replica may be missing.
        DataState::Unclean
    } else {
        DataState::Clean
    }
}

/// Returns whether the log directory holds an older broker epoch than it is known to have persisted
/// (guarantee `stale-disks-detected`).
fn is_older_copy(former: &BrokerRecord, registration: &Registration) -> bool {
    let known = former.directory_epoch;
    let found = registration.directory_epoch;
    share_a_directory(&former.directory_ids, &registration.directory_ids)
        && (known.stale || found.recorded < known.recorded)
        && !active(Mutant::StaleDirectoryStaysEligible)
}

fn is_same_process(former: &BrokerRecord, registration: &Registration) -> bool {
    former.incarnation == registration.incarnation
        && as_set(&former.directory_ids) == as_set(&registration.directory_ids)
        && former.endpoints == registration.endpoints
        && former.replication_address == registration.replication_address
        && former.rack == registration.rack
}

/// Returns whether two registrations share a log directory, or a copy of one.
fn share_a_directory(former: &[Uuid], now: &[Uuid]) -> bool {
    former.iter().any(|directory| now.contains(directory)) || (former.is_empty() && now.is_empty())
}

fn as_set(directories: &[Uuid]) -> BTreeSet<Uuid> {
    directories.iter().copied().collect()
}
