//! Streams groups (KIP-1071): the coordinator derives tasks from the application's topology and
//! assigns them. A member is one stream thread, and a process is one instance of the application.
//!
//! # Invariants
//! * All members have the same topology. Only the first member of an empty group can replace it.
//! * A new target has tasks only if all topics exist with the right partition counts.

mod assignor;
mod description;
mod endpoints;
mod topology;

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::MonotonicMs;

use crate::{
    GroupError, MembershipKey, Now, Topics,
    memory::{heap, names},
};

pub use self::{
    description::{Description, DescriptionUpdate, Node},
    endpoints::{Endpoint, Endpoints, TopicPartitions},
    topology::{InternalTopic, Layout, Status, Subtopology, Topology, TopologyError},
};

use self::assignor::Tasks;
use super::{Assigned, JOIN_EPOCH, MemberHeartbeat, Membership, Role, Unit, Units};

/// A StreamsGroupHeartbeat request, apart from its [`MemberHeartbeat`]. `None` means unchanged.
#[derive(Clone, Debug, Default)]
pub struct StreamsRequest {
    /// The validated topology of a joining member.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member runs: role, subtopology id and partitions.
    pub tasks: Option<Vec<(Role, String, Vec<i32>)>>,
    /// The member's `application.server`.
    pub endpoint: Option<Endpoint>,
    /// The member's `client.tag.*` configs.
    pub client_tags: Option<Arc<BTreeMap<String, String>>>,
    /// Whether the member asks all instances to stop.
    pub shutdown: bool,
    /// The group's `streams.num.standby.replicas`.
    pub standby_replicas: usize,
    /// The group's `streams.initial.rebalance.delay.ms`.
    pub initial_delay_ms: u64,
    /// Whether the member can be asked for the topology's description.
    pub can_describe: bool,
}

/// The content of a successful StreamsGroupHeartbeat response (KIP-1071).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsAssigned {
    pub assigned: Assigned,
    /// The conditions that currently apply to the group, such as missing source topics.
    pub statuses: Vec<Status>,
    pub topology: Arc<Topology>,
    /// The partition counts with which the caller creates missing internal topics.
    pub layout: Arc<Layout>,
    /// The partitions of each application instance, for interactive queries.
    pub endpoints: Arc<Endpoints>,
    /// The member's `client.tag.*` configs.
    pub client_tags: Arc<BTreeMap<String, String>>,
    /// Whether the member should send the topology's description.
    pub needs_description: bool,
}

/// The state of a streams group that is not written to the log. A heartbeat rebuilds it after a
/// failover.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamsState {
    pub(super) layout: Arc<Layout>,
    /// A cache of each instance's partitions. `None` after a change of members, assignments or
    /// topics.
    pub(super) endpoints: Option<Arc<Endpoints>>,
    pub(super) topology_bytes: usize,
    /// An upper bound on the memory of `endpoints`.
    pub(super) input_bytes: usize,
    standby_replicas: usize,
    /// The end of the initial rebalance delay.
    delayed_until: MonotonicMs,
    description: Option<Arc<Description>>,
    pub(super) description_bytes: usize,
    request_description_at: MonotonicMs,
}

impl Membership {
    pub(crate) fn streams_heartbeat(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        request: &StreamsRequest,
        topics: &dyn Topics,
    ) -> Result<StreamsAssigned, GroupError> {
        let owned = self.owned_tasks(beat, request)?;
        let beat = &MemberHeartbeat {
            owned,
            ..beat.clone()
        };
        self.admit_thread(now, beat, request)?;
        let mut statuses = Vec::new();
        if beat.epoch >= JOIN_EPOCH {
            self.update_tasks(now, beat, request.standby_replicas, topics)?;
            let is_delayed = self.header.epoch > self.header.target_epoch;
            statuses.extend(is_delayed.then_some(Status::AssignmentDelayed));
            statuses.extend(self.streams.layout.problem.clone());
            statuses.extend(self.header.shutdown.then_some(Status::Shutdown));
        }
        let mut assigned = self.reconcile(now, beat)?;
        if assigned.units.is_some() {
            self.streams.endpoints = None;
        } else if let (Some(owned), Some(member)) = (&beat.owned, self.members.get(&beat.member_id))
        {
            // Repeat the assignment if the member reports different tasks: it may have missed a
            // response.
            assigned.units = Some(member.assigned().collect()).filter(|units| units != owned);
        }
        let member = self.members.get(&beat.member_id);
        Ok(StreamsAssigned {
            client_tags: member
                .map(|member| Arc::clone(&member.profile.client_tags))
                .unwrap_or_default(),
            needs_description: request.can_describe
                && beat.epoch >= JOIN_EPOCH
                && self.request_description(now),
            assigned,
            statuses,
            topology: Arc::clone(&self.header.topology),
            layout: Arc::clone(&self.streams.layout),
            endpoints: self.endpoints(),
        })
    }

    fn owned_tasks(
        &self,
        beat: &MemberHeartbeat,
        request: &StreamsRequest,
    ) -> Result<Option<Units>, GroupError> {
        if beat.epoch == JOIN_EPOCH {
            return Ok(Some(Units::new()));
        }
        // Ignore the tasks of an unknown member. They may belong to an earlier topology, and the
        // member must get UNKNOWN_MEMBER_ID instead of an error about its tasks.
        let is_member = beat.epoch > JOIN_EPOCH && self.members.contains_key(&beat.member_id);
        let Some(tasks) = request.tasks.as_ref().filter(|_| is_member) else {
            return Ok(None);
        };
        let subtopologies = &self.header.topology.subtopologies;
        let mut owned = Units::new();
        for (role, id, partitions) in tasks {
            let index = subtopologies.binary_search_by_key(&id, |sub| &sub.id);
            let index = index
                .map_err(|_| GroupError::InvalidRequest("a task has an unknown subtopology"))?;
            let role = *role;
            let source = index as u128;
            owned.extend(partitions.iter().map(|&partition| Unit {
                role,
                source,
                partition,
            }));
        }
        Ok(Some(owned))
    }

    fn admit_thread(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        request: &StreamsRequest,
    ) -> Result<(), GroupError> {
        let is_first = self.members.is_empty();
        if is_first {
            self.check_size(&request.topology)?;
            let others = self.memory_bytes() - self.streams.topology_bytes;
            self.check_memory(others + request.topology.as_deref().map_or(0, topology_bytes))?;
        } else if request
            .topology
            .as_ref()
            .is_some_and(|topology| *topology != self.header.topology)
        {
            return Err(GroupError::InvalidRequest(
                "the topology differs from the group's: stop all instances before changing it",
            ));
        }
        self.admit(now, beat, |profile| {
            profile.endpoint = request.endpoint.clone().or(profile.endpoint.take());
            if let Some(tags) = &request.client_tags {
                profile.client_tags = Arc::clone(tags);
            }
        })?;
        if is_first {
            self.header.topology = request.topology.clone().unwrap_or_default();
            self.streams.topology_bytes = topology_bytes(&self.header.topology);
            self.streams.delayed_until = now.monotonic.plus_ms(request.initial_delay_ms);
            // Ask for the description again: the application may have changed even if its topics
            // have not.
            self.streams.description = None;
            self.streams.description_bytes = 0;
            self.streams.request_description_at = now.monotonic;
            self.recheck();
        }
        if is_first || (request.shutdown && !self.header.shutdown) {
            self.header.shutdown = request.shutdown;
            self.changes.insert(MembershipKey::Header);
        }
        Ok(())
    }

    fn update_tasks(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        standby_replicas: usize,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        self.recheck |= self.streams.standby_replicas != standby_replicas;
        self.streams.standby_replicas = standby_replicas;
        if self.recheck {
            let layout = self
                .header
                .topology
                .layout(&|name| topics.partition_count(name));
            if layout != *self.streams.layout {
                self.reserve_tasks(&layout)?;
                self.streams.layout = Arc::new(layout);
                self.streams.endpoints = None;
            }
        }
        if now.monotonic >= self.streams.delayed_until {
            self.update_target(
                now,
                beat.settings.assignment_interval_ms,
                Membership::assign_tasks,
            )?;
        }
        Ok(())
    }

    /// Checks that a layout's tasks fit into the memory limit, before the assignor spends time on
    /// them.
    fn reserve_tasks(&mut self, layout: &Layout) -> Result<(), GroupError> {
        let topology = &self.header.topology;
        let usable = |count: Option<i32>| {
            let count = count.filter(|_| layout.problem.is_none());
            usize::try_from(count.unwrap_or(0)).unwrap_or(0)
        };
        let subtopologies = topology.subtopologies.iter();
        let tasks = subtopologies.map(|sub| usable(sub.task_count(&layout.partitions)));
        let inputs = topology
            .inputs()
            .map(|name| usable(layout.partitions.get(name).copied()) * (80 + heap(name.len())));
        let input_bytes: usize = inputs.sum();
        let bytes = self.bytes_with(self.members.len(), self.member_bytes, tasks.sum());
        self.check_memory((bytes + input_bytes).saturating_sub(self.streams.input_bytes))?;
        self.streams.input_bytes = input_bytes;
        Ok(())
    }

    fn assign_tasks(&self) -> Vec<Units> {
        let Layout {
            partitions,
            problem,
        } = &*self.streams.layout;
        let tasks = Vec::from_iter(self.header.topology.subtopologies.iter().map(|sub| {
            Tasks {
                count: sub
                    .task_count(partitions)
                    .filter(|_| problem.is_none())
                    .unwrap_or(0),
                is_stateful: !sub.changelogs.is_empty(),
            }
        }));
        let members = Vec::from_iter(self.members.values().map(|member| {
            (
                member.profile.process_id.as_deref().unwrap_or_default(),
                &member.target,
            )
        }));
        assignor::assign(&tasks, &members, self.streams.standby_replicas)
    }

    fn endpoints(&mut self) -> Arc<Endpoints> {
        Arc::clone(self.streams.endpoints.get_or_insert_with(|| {
            let mut tasks = BTreeMap::<_, Units>::new();
            for member in self.members.values() {
                if let Some(endpoint) = &member.profile.endpoint {
                    tasks.entry(endpoint).or_default().extend(member.assigned());
                }
            }
            Arc::new(Endpoints::new(
                tasks,
                &self.header.topology,
                &self.streams.layout,
            ))
        }))
    }
}

/// Returns the estimated memory of a topology, including its record and its partition counts.
pub(super) fn topology_bytes(topology: &Topology) -> usize {
    let subtopologies = topology.subtopologies.iter().map(|sub| {
        let internal = sub.changelogs.iter().chain(&sub.repartition_sources);
        let internal = internal.map(|(name, topic)| {
            1_024 + heap(name.len()) + names(topic.configs.keys()) + names(topic.configs.values())
        });
        let joined = sub.copartitioned.iter().map(|set| 320 + names(set.iter()));
        size_of_val(sub)
            + heap(sub.id.len())
            + names(sub.sources.iter())
            + names(sub.repartition_sinks.iter())
            + internal.chain(joined).sum::<usize>()
    });
    2 * subtopologies.sum::<usize>()
}
