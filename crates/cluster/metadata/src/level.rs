//! The finalized level of `ottla.version`, and the level that each command and record needs
//! (docs/internals/metadata.md#feature-levels).
//!
//! # Invariants
//! * The level never decreases.
//! * Every unfenced broker supports the finalized level. Registering an older broker and finalizing a
//!   newer level are both commands, so whichever comes second is refused. A migration fences instead.
//! * No command or record that needs a higher level than the finalized one is proposed or emitted,
//!   except for the command that migrates.
//! * `apply` keeps its behaviour for level 1, because a stored metadata log may begin at that
//!   level.

use ottla_types::Level;

use crate::{
    Command, CommandError, ConfigResource::ClientMetrics, Image, MirrorChange, MirrorCommand,
    QuorumCommand, Record, ScramChange,
};

impl Image {
    /// Returns the finalized level: the highest whose formats may be written.
    pub fn level(&self) -> Level {
        let finalized = self.features.get(Level::FEATURE);
        finalized.copied().map_or(Level::V1, Level)
    }

    /// # Errors
    /// The cluster has not finalized `level` yet.
    pub fn require_level(&self, level: Level) -> Result<(), CommandError> {
        if level > self.level() {
            return Err(CommandError::LevelNotFinalized(level));
        }
        Ok(())
    }

    /// # Errors
    /// Some node may be unable to decode or apply `command`.
    pub fn check_level_of(&self, command: &Command) -> Result<(), CommandError> {
        match command {
            // Only controllers see commands, and they have all been asked.
            Command::Migrate { .. } => Ok(()),
            command => self.require_level(command.since()),
        }
    }

    /// Checks that `level` may be finalized. `obstacles` describes the controllers that prevent it.
    ///
    /// # Errors
    /// `level` is below the finalized level, or a broker or controller is not known to support it.
    pub fn check_upgrade(
        &self,
        level: Level,
        mut obstacles: Vec<String>,
    ) -> Result<(), CommandError> {
        let finalized = self.level();
        if level < finalized {
            return Err(CommandError::InvalidUpdateVersion(format!(
                "ottla.version cannot be lowered from {finalized} to {level}: nodes may already hold \
                 data of level {finalized}"
            )));
        }
        for broker in self.brokers.values() {
            let id = broker.broker_id;
            let supported = broker.supported_levels;
            if supported.check(level).is_err() {
                let hint = " (it is fenced: start it with the new version, or unregister it)";
                let hint = if broker.fenced { hint } else { "" };
                obstacles.push(format!("broker {id} supports {supported}{hint}"));
            }
        }
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(CommandError::InvalidUpdateVersion(format!(
            "ottla.version cannot be raised to {level}: {}",
            obstacles.join("; ")
        )))
    }
}

impl Command {
    /// Returns the lowest feature level at which every node can decode and apply this command. A
    /// field that was added in a later level needs its own match arm, for commands that set the
    /// field.
    pub fn since(&self) -> Level {
        match self {
            Command::Quorum(command) => command.since(),
            Command::Mirror(MirrorCommand {
                change: MirrorChange::Create(options) | MirrorChange::SetOptions(options),
                ..
            }) if options.limits_access => Level::V3,
            Command::Balance(..) | Command::Remote(..) | Command::Mirror(..) => Level::V2,
            Command::ReportReplicas { .. } | Command::CompareLogs { .. } => Level::V2,
            Command::SetDemotions { .. } => Level::V2,
            Command::ReportRollback { .. } | Command::ReportClone(..) => Level::V5,
            Command::Migrate { .. } => Level::V5,
            Command::AlterScram { changes, .. }
                if changes
                    .iter()
                    .any(|(_, change)| matches!(change, ScramChange::List(..))) =>
            {
                Level::V5
            }
            Command::ReportLogs { logs, .. }
                if logs
                    .iter()
                    .any(|log| log.log_start_offset.is_some() || log.commits.is_some()) =>
            {
                Level::V2
            }
            Command::AlterConfigs { alterations, .. }
                if alterations
                    .iter()
                    .any(|alteration| matches!(alteration.resource, ClientMetrics(_))) =>
            {
                Level::V2
            }
            Command::RegisterBroker(registration) if !registration.unopened.is_empty() => Level::V4,
            Command::RegisterBroker(registration) if !registration.unwritten.is_empty() => {
                Level::V3
            }
            Command::RegisterBroker(registration) if !registration.directory_epochs.is_empty() => {
                Level::V2
            }
            Command::Barrier
            | Command::AlterScram { .. }
            | Command::Bootstrap { .. }
            | Command::UpdateFeatures { .. }
            | Command::Activate { .. }
            | Command::RegisterBroker(..)
            | Command::FenceBroker { .. }
            | Command::UnfenceBroker { .. }
            | Command::BeginControlledShutdown { .. }
            | Command::FailDirectories { .. }
            | Command::ReportSpace { .. }
            | Command::ReportLogs { .. }
            | Command::ReportDamage { .. }
            | Command::ReportStaleLeaders { .. }
            | Command::UnregisterBroker { .. }
            | Command::CreateTopics { .. }
            | Command::DeleteTopics { .. }
            | Command::UndeleteTopic(..)
            | Command::PurgeTopics(..)
            | Command::RecordMissedMarkers(..)
            | Command::DeclareInternalTopics(..)
            | Command::CreatePartitions { .. }
            | Command::ImportStrays { .. }
            | Command::AlterConfigs { .. }
            | Command::AlterPartition { .. }
            | Command::CreateAcls(..)
            | Command::DeleteAcls(..)
            | Command::AlterQuotas(..)
            | Command::ElectLeaders { .. }
            | Command::AlterPartitionReassignments { .. }
            | Command::AdvanceCounters { .. }
            | Command::AllocateProducerIds { .. } => Level::V1,
        }
    }
}

impl QuorumCommand {
    fn since(&self) -> Level {
        match self {
            QuorumCommand::AddVoter { .. }
            | QuorumCommand::RemoveVoter { .. }
            | QuorumCommand::SetVoters(..)
            | QuorumCommand::Recover { .. } => Level::V1,
            QuorumCommand::Unregister(_) => Level::V2,
        }
    }
}

impl Record {
    /// Returns the lowest feature level at which every node can decode this record.
    pub fn since(&self) -> Level {
        match self {
            Record::Partition { state, .. } | Record::SoftDeletedPartition { state, .. }
                if state.awaits_brokers() =>
            {
                Level::V5
            }
            Record::Mirror(_, Some(mirror))
                if mirror.options.limits_access || !mirror.found.is_empty() =>
            {
                Level::V3
            }
            Record::Rollback(..) | Record::Cloned(..) | Record::CloneCuts(..) => Level::V5,
            Record::Decommissioned { .. }
            | Record::RemoteLog { .. }
            | Record::Mirror(..)
            | Record::MirrorCut(..)
            | Record::MirroredTopic(..)
            | Record::Restored(_)
            | Record::Config {
                resource: ClientMetrics(_),
                ..
            }
            | Record::Bucket(_) => Level::V2,
            Record::ScramUser(_, Some(user))
                if !(user.created.is_empty() && user.listed.is_empty()) =>
            {
                Level::V5
            }
            Record::Quorum(quorum) if !quorum.unregistered.is_empty() => Level::V2,
            Record::Broker(broker) if !broker.flags.is_empty() => Level::V2,
            Record::Broker(broker) if !broker.former_directory_ids.is_empty() => Level::V2,
            Record::Broker(broker) if !broker.demotions.is_empty() => Level::V2,
            Record::Partition { state, .. } | Record::SoftDeletedPartition { state, .. }
                if state.was_found_unwritten() =>
            {
                Level::V3
            }
            Record::Partition { state, .. } if state.has_level_2_fields() => Level::V2,
            Record::SoftDeletedPartition { state, .. } if state.has_disk_faults() => Level::V2,
            Record::Cluster { .. }
            | Record::History(..)
            | Record::Quorum(..)
            | Record::Topic { .. }
            | Record::InternalTopic { .. }
            | Record::SoftDeleteTopic(..)
            | Record::SoftDeletedPartition { .. }
            | Record::MissedMarker(..)
            | Record::RemoveTopic { .. }
            | Record::Partition { .. }
            | Record::Acl(..)
            | Record::RemoveAcl(..)
            | Record::Quotas(..)
            | Record::Broker(..)
            | Record::RemoveBroker { .. }
            | Record::Config { .. }
            | Record::ScramUser(..)
            | Record::ScramDecoyKey(..)
            | Record::ProducerIds { .. }
            | Record::Feature { .. } => Level::V1,
        }
    }
}
