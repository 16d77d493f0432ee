//! What of a command only the active controller knows.

use std::collections::BTreeSet;

use ottla_types::BrokerId;

use crate::Command;

impl Command {
    /// The brokers with a live stream, where the command elects among them: the active controller
    /// fills them in, whatever the sender wrote there.
    pub fn live_mut(&mut self) -> Option<&mut BTreeSet<BrokerId>> {
        match self {
            Command::RegisterBroker(registration) => Some(&mut registration.live),
            Command::FenceBroker { live, .. }
            | Command::UnfenceBroker { live, .. }
            | Command::BeginControlledShutdown { live, .. }
            | Command::FailDirectories { live, .. }
            | Command::ReportSpace { live, .. }
            | Command::ReportLogs { live, .. }
            | Command::ReportDamage { live, .. }
            | Command::ReportStaleLeaders { live, .. }
            | Command::CreateTopics { live, .. }
            | Command::CreatePartitions { live, .. }
            | Command::ImportStrays { live, .. }
            | Command::AlterPartition { live, .. }
            | Command::ElectLeaders { live, .. }
            | Command::AlterPartitionReassignments { live, .. } => Some(live),
            Command::Barrier
            | Command::Bootstrap { .. }
            | Command::UnregisterBroker { .. }
            | Command::DeleteTopics { .. }
            | Command::AlterConfigs { .. }
            | Command::AdvanceCounters { .. }
            | Command::AllocateProducerIds { .. } => None,
        }
    }
}
