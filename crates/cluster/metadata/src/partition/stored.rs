//! The form in which a partition's state is stored and sent, with a list for each kind of member.
//!
//! # Invariants
//! * Encoding a decoded record gives the same bytes. A stored record that the in-memory state
//!   cannot represent exactly is rejected; no controller produces such a record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use uuid::Uuid;

use ottla_types::{BrokerId, LeaderEpoch, PartitionEpoch, TopicId};

use super::inherited::Inherited;
use super::leadership::{AbsentLog, Leadership, ReportedLog, Vacancy};
use super::replicas::{ReplicaState, Replicas};
use super::{PartitionRecord as State, Placement};
use crate::{DiskFault, LogComparison, MissedMarker, MissedOutage, Promotion, RestoreSource};

/// The stored form of a [`crate::PartitionRecord`], whose methods describe the fields. Tests use it
/// to write down a state. Lists of members are in the order of `replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecord {
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub elr: Vec<BrokerId>,
    pub last_known_elr: Vec<BrokerId>,
    pub reported_logs: Vec<ReportedLog>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_logs: Vec<AbsentLog>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[serde(rename = "refilling")]
    pub rereplicating: BTreeSet<BrokerId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered_isr: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_faults: BTreeMap<BrokerId, DiskFault>,
    pub adding_replicas: Vec<BrokerId>,
    pub removing_replicas: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removals: BTreeMap<BrokerId, LeaderEpoch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<Uuid>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_epoch: Option<LeaderEpoch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_topic_id: Option<TopicId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicas_pinned: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub managed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancing: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_replicas: Option<u16>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_brokers: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undeleted: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed_markers: Vec<MissedMarker>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoring: Option<Box<RestoreSource>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Box<Promotion>>,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub recovering: bool,
    pub possible_loss: bool,
    pub last_unclean_epoch: Option<LeaderEpoch>,
    pub leader_was_stale: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uncompared: BTreeMap<BrokerId, MissedOutage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "challenge")]
    pub log_comparison: Option<Box<LogComparison>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_found_unwritten: bool,
}

/// A stored partition that contradicts itself, for example with an ISR member that is no replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("inconsistent partition state: {0:?}")]
pub struct InvalidPartition(Box<PartitionRecord>);

impl From<&State> for PartitionRecord {
    fn from(state: &State) -> PartitionRecord {
        let inherited = state.inherited();
        let faults = state.disk_faults().map(|(id, fault)| (id, fault.clone()));
        let outages = state.replicas.iter().filter_map(|replica| {
            Some((replica.broker_id, replica.missed_outage.as_deref()?.clone()))
        });
        PartitionRecord {
            replicas: state.replicas().to_vec(),
            isr: state.isr().to_vec(),
            elr: state.elr().to_vec(),
            last_known_elr: state.last_known_elr().to_vec(),
            reported_logs: state.reported_logs().to_vec(),
            absent_logs: state.absent_logs().to_vec(),
            rereplicating: state.rereplicating().iter().copied().collect(),
            recovered_isr: state.recovered_isr().to_vec(),
            disk_faults: faults.collect(),
            adding_replicas: state.adding_replicas.clone(),
            removing_replicas: state.removing_replicas.clone(),
            removals: state.removals.clone(),
            imported_from: inherited.imported_from,
            imported_epoch: inherited.imported_epoch,
            former_topic_id: inherited.former_topic_id,
            replicas_pinned: state.replicas_pinned(),
            managed: state.managed(),
            balancing: state.balancing(),
            wanted_replicas: state.wanted_replicas(),
            awaits_brokers: state.awaits_brokers(),
            undeleted: inherited.undeleted,
            missed_markers: inherited.missed_markers.clone(),
            restoring: state.restoring().copied().map(Box::new),
            promotion: inherited.promotion.clone(),
            leader: state.leader(),
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            recovering: state.recovering,
            possible_loss: state.possible_loss,
            last_unclean_epoch: state.last_unclean_epoch,
            leader_was_stale: state.leader_was_stale(),
            was_found_unwritten: state.was_found_unwritten(),
            uncompared: outages.collect(),
            log_comparison: state.log_comparison().cloned().map(Box::new),
        }
    }
}

impl TryFrom<PartitionRecord> for State {
    type Error = InvalidPartition;

    fn try_from(stored: PartitionRecord) -> Result<State, InvalidPartition> {
        let inherited = Inherited {
            imported_from: stored.imported_from,
            imported_epoch: stored.imported_epoch,
            former_topic_id: stored.former_topic_id,
            undeleted: stored.undeleted,
            missed_markers: stored.missed_markers.clone(),
            promotion: stored.promotion.clone(),
        };
        let state = State {
            replicas: stored.replica_states(),
            leadership: stored.leadership(),
            leader_epoch: stored.leader_epoch,
            partition_epoch: stored.partition_epoch,
            recovering: stored.recovering,
            possible_loss: stored.possible_loss,
            last_unclean_epoch: stored.last_unclean_epoch,
            adding_replicas: stored.adding_replicas.clone(),
            removing_replicas: stored.removing_replicas.clone(),
            removals: stored.removals.clone(),
            placement: Placement {
                is_pinned: stored.replicas_pinned,
                is_managed: stored.managed,
                is_balancing: stored.balancing,
                wanted_replicas: stored.wanted_replicas,
                awaits_brokers: stored.awaits_brokers,
            },
            inherited: inherited.unless_empty(),
        };
        if PartitionRecord::from(&state) == stored {
            Ok(state)
        } else {
            Err(InvalidPartition(Box::new(stored)))
        }
    }
}

impl PartitionRecord {
    fn replica_states(&self) -> Replicas {
        let mut replicas = Replicas::default();
        replicas.assign(self.replicas.clone());
        for &id in &self.rereplicating {
            replicas.set_state(id, ReplicaState::Rereplicating);
        }
        for &id in &self.elr {
            replicas.set_state(id, ReplicaState::Eligible);
        }
        for &id in &self.isr {
            replicas.set_state(id, ReplicaState::InSync);
        }
        replicas.set_last_known(&self.last_known_elr);
        for (&id, fault) in &self.disk_faults {
            replicas.set_disk_fault(id, Some(fault.clone()));
        }
        for (&id, outage) in &self.uncompared {
            replicas.update(id, |replica| {
                replica.missed_outage = Some(Box::new(outage.clone()));
            });
        }
        replicas
    }

    fn leadership(&self) -> Leadership {
        let mut leadership = match (self.leader, &self.restoring) {
            (Some(leader), _) => Leadership::Led(leader),
            (None, Some(source)) => Leadership::Restoring(source.clone()),
            (None, None) => Leadership::Vacant(Box::new(Vacancy {
                reported_logs: self.reported_logs.clone(),
                absent_logs: Vec::new(),
                recovered_isr: self.recovered_isr.clone(),
                leader_was_stale: self.leader_was_stale,
                was_found_unwritten: self.was_found_unwritten,
                log_comparison: self.log_comparison.as_deref().cloned(),
            })),
        };
        leadership.update_absent_logs(|logs| logs.clone_from(&self.absent_logs));
        leadership
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        PartitionRecord::from(self).serialize(output)
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<State, D::Error> {
        State::try_from(PartitionRecord::deserialize(input)?).map_err(D::Error::custom)
    }
}
