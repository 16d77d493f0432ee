//! The broker lifecycle: registration, unfencing, controlled shutdown, fencing and removal.
//!
//! # Invariants
//! * A broker id has one live incarnation, and an older one never replaces a newer one (C-8).
//! * The command that takes a broker out of service also ends its leaderships and elects their
//!   successors. A restart therefore ends every leadership.

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, Level};
use uuid::Uuid;

use super::Draft;
use crate::elections::offline::{self, DirectoryChange};
use crate::elections::{
    absent, elect, electable, forget_report, leave, leave_blank, leave_damaged, leave_failed,
    leave_missing, leave_unclean, update_partitions, update_partitions_with_id,
};
use crate::reassignment::complete;
use crate::{
    BrokerFlag, BrokerRecord, CommandError, DirectoryEpoch, Outcome, Record, Registration,
};

/// The state in which a restarted broker found its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DataState {
    /// All previously stored data is intact.
    Clean,
    /// Some previously stored data may be lost.
    Unclean,
    /// The previous log directories are missing or were replaced by an older copy.
    Replaced,
}

impl Draft<'_> {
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
        // With several directories, each replica is judged by the one that holds it (ADR 47).
        let change = former.as_ref().filter(|former| {
            let had_several =
                former.known_directories().len() > 1 && self.image.level() >= Level::V2;
            had_several || !registration.directory_epochs.is_empty()
        });
        let former_directory_ids = change.map_or_else(Vec::new, |former| {
            former.directories_except(&registration.directory_ids)
        });
        let change = change.map(|former| DirectoryChange::between(former, registration));
        let stale = former
            .as_ref()
            .is_some_and(|former| is_older_copy(former, registration));
        // A directory that returns after an older copy ran in its place has the lower epoch too.
        let is_awaited = || {
            let partitions = self.image.partitions();
            let mut logs = partitions.flat_map(|(_, record)| &record.absent_logs);
            logs.any(|log| log.is_back(registration))
        };
        let directory_epoch = DirectoryEpoch {
            stale: stale && !is_awaited(),
            // After a restore of the controllers, the directory replaces its epoch by a lower one.
            recorded: (registration.directory_epochs.iter().copied())
                .fold(registration.directory_epoch.recorded, Ord::min)
                .min(Some(broker_epoch)),
            ..registration.directory_epoch
        };
        let flags = former.as_ref().map(|former| former.flags.clone());
        self.emit(Record::Broker(BrokerRecord {
            flags: flags.unwrap_or_default(),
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
        // A broker that was not registered has replicas only in deleted topics.
        if let Some(former) = &former {
            let (before, now) = (&former.directory_ids, &registration.directory_ids);
            let end = if change.is_some() {
                DataState::Clean
            } else if stale || !share_a_directory(before, now) {
                DataState::Replaced
            } else if registration.unclean || as_set(before) != as_set(now) {
                // If the set of log directories changed, any replica may be missing.
                DataState::Unclean
            } else {
                DataState::Clean
            };
            self.restart_replicas(
                former,
                registration,
                broker_epoch,
                end,
                change.as_ref(),
                live,
            );
            let replaced = (end == DataState::Replaced).then_some(former.as_ref());
            self.distrust_retained_logs(
                registration,
                broker_epoch,
                end == DataState::Clean && change.is_none_or(|change| !change.has_outdated),
                replaced,
            );
        } else {
            self.distrust_retained_logs(registration, broker_epoch, false, None);
        }
        Outcome::Registered { broker_epoch }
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
        // A directory that has lost its identity starts afresh, whatever else it holds.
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
    fn restart_replicas(
        &mut self,
        former: &BrokerRecord,
        registration: &Registration,
        broker_epoch: BrokerEpoch,
        end: DataState,
        change: Option<&DirectoryChange>,
        live: &BTreeSet<BrokerId>,
    ) {
        let broker_id = registration.broker_id;
        let electable = electable(self.image, live);
        let lost_its_tail = |topic: &str| {
            registration.power_cut.is_some_and(|unset| {
                self.image.flush_mode(topic, broker_id, unset) == FlushMode::Page
            })
        };
        let changed = update_partitions_with_id(
            self.image,
            |record| record.replicas.contains(&broker_id),
            |topic, id, rules, record| {
                let min_isr = rules.min_isr_of(record);
                forget_report(record, broker_id);
                offline::on_registration(record, former, registration, broker_epoch);
                if let Some(change) = change {
                    change.mark(record, former, registration);
                }
                // What an offline replica is worth does not depend on the directories in use.
                let is_offline = record.is_offline_on(broker_id);
                let end = if is_offline { DataState::Clean } else { end };
                let lost_records = (registration.unclean && !is_offline)
                    || registration.damaged.contains(&id)
                    || lost_its_tail(&topic.name);
                let is_missing = registration.missing.contains(&id);
                absent::recognize(
                    record,
                    registration,
                    broker_epoch,
                    lost_records || is_missing,
                );
                let unclean = end != DataState::Clean || lost_records;
                let is_last = record.leader.is_none_or(|leader| leader == broker_id);
                if end == DataState::Replaced && is_last && !active(Mutant::UncleanStaysEligible) {
                    absent::remember(record, former);
                }
                if record.awaits_all_logs() {
                    // The replica stays a candidate: its report will show what it has.
                    if end == DataState::Replaced {
                        record.refilling.insert(broker_id);
                    }
                    if end == DataState::Replaced || registration.damaged.contains(&id) {
                        record.lose_recovered_replica(broker_id);
                    }
                } else if end == DataState::Replaced && !active(Mutant::UncleanStaysEligible) {
                    leave_blank(record, broker_id, min_isr, live);
                } else if registration.damaged.contains(&id)
                    && !active(Mutant::UncleanStaysEligible)
                {
                    let unset = registration.default_flush_mode;
                    let mode = self.image.flush_mode(&topic.name, broker_id, unset);
                    leave_damaged(record, broker_id, min_isr, mode, live);
                } else if unclean && !active(Mutant::UncleanStaysEligible) {
                    leave_unclean(record, broker_id, min_isr, live);
                } else if !registration.offline_directories.is_empty() {
                    let unset = registration.default_flush_mode;
                    let mode = self.image.flush_mode(&topic.name, broker_id, unset);
                    leave_failed(record, broker_id, min_isr, mode, live);
                } else if is_missing {
                    leave_missing(record, broker_id, min_isr, self.compares_logs(), live);
                } else {
                    leave(record, broker_id, min_isr, live);
                }
                elect(record, &electable, min_isr, rules.unclean_leader_election);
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
        if broker.in_controlled_shutdown {
            let reason = format!("broker {broker_id} is shutting down");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if broker.fenced {
            let mut unfenced = broker.clone();
            unfenced.fenced = false;
            unfenced.flags.remove(&BrokerFlag::Lost);
            unfenced.directory_epoch.stale = false;
            // Only a ready broker is known to have persisted its epoch. Expecting it earlier would
            // make a crash during registration look like a restored directory.
            if broker.directory_epoch.will_record {
                unfenced.directory_epoch.recorded = Some(broker_epoch);
            }
            self.emit(Record::Broker(unfenced));
        }
        // The broker requested unfencing over its heartbeat stream, so it is live.
        let mut live = live.clone();
        live.insert(broker_id);
        let electable = electable(self.image, &live);
        let broker = self.image.broker(broker_id);
        let changed = update_partitions(
            self.image,
            |record| record.wants_leader() && record.replicas.contains(&broker_id),
            |_, rules, record| {
                if let Some(broker) = broker {
                    absent::reinstate(record, broker);
                }
                let min_isr = rules.min_isr_of(record);
                elect(record, &electable, min_isr, rules.unclean_leader_election);
                complete(record, &electable, rules);
            },
        );
        self.emit_partitions(changed);
        Outcome::Done
    }

    /// Moves all leaderships off a stopping broker. Partitions without another candidate become
    /// leaderless immediately, so the shutdown does not wait for them (C-7).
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

    /// Unregisters a broker that is fenced and holds no replicas (C-7). Kafka also accepts one with
    /// replicas, which is decommissioned instead.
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
        if replicas > 0 && self.image.level() >= Level::V2 {
            let requested = self.request_flag(broker_id, BrokerFlag::Decommissioning, true, live);
            return requested.map_or_else(Outcome::Refused, |()| Outcome::Done);
        }
        if replicas > 0 {
            let reason =
                format!("broker {broker_id} still holds replicas of {replicas} partitions");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if broker.has(BrokerFlag::Decommissioning) {
            // A node whose broker is refused exits, which would cost the quorum a voter.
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
        let electable = electable(self.image, live);
        let changed = update_partitions(
            self.image,
            |record| record.involves(broker_id),
            |_, rules, record| {
                let min_isr = rules.min_isr_of(record);
                leave(record, broker_id, min_isr, live);
                elect(record, &electable, min_isr, rules.unclean_leader_election);
            },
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

/// Checks that a new process may take the place of the registered one (C-8).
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
    // Anything but a restart in place waits for the fencing: the broker may only be reconnecting.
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

/// Returns whether the log directory holds an older broker epoch than it is known to have persisted
///
fn is_older_copy(former: &BrokerRecord, registration: &Registration) -> bool {
    let (known, found) = (former.directory_epoch, registration.directory_epoch);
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
