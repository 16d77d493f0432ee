//! Hosted groups of a driven broker: the same owner, whose work is carried by hand.

mod carry;

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use ottla_coordinator::Now;
use ottla_metadata::Command;
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId};

use crate::driven::DrivenHandle;

use super::{
    CommitRequest, CommittedTopic, FetchOffsetsRequest, FetchedTopic, GroupDescription, GroupError,
    HeartbeatRequest, JoinRequest, Joined, LeaveRequest, SyncRequest, Synced,
    checkpoints::DiskJob,
    handle::{ReplyTo, Request, coordinator_of},
    hosted::Role,
    owner::{Event, Owner},
};

use carry::{Appending, Asked, Confirming, Reading};

/// An answer of a group's coordinator that may not be there yet.
pub struct PendingGroup<T>(oneshot::Receiver<Result<T, GroupError>>);

impl<T> PendingGroup<T> {
    /// The answer, once it is there.
    #[must_use]
    pub fn take(&mut self) -> Option<Result<T, GroupError>> {
        match self.0.try_recv() {
            Ok(answer) => Some(answer),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => {
                Some(Err(GroupError::CoordinatorNotAvailable))
            }
        }
    }
}

/// An offsets partition whose groups this broker coordinates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Coordination {
    /// The partition.
    pub id: PartitionId,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
    /// Everything below has been applied.
    pub applied: Offset,
}

/// What the disk has done, with the number of the read that it was.
type Done = (Option<u64>, Event);

/// Hosted groups without a task: whoever drives them decides when they take their turns.
pub struct DrivenGroups {
    owner: Owner,
    around: DrivenHandle,
    inbox: Vec<Request>,
    /// The last image that the owner was given.
    image_index: Option<u64>,
    appends: Vec<Appending>,
    confirming: Vec<Confirming>,
    reading: Option<Reading>,
    next_read: u64,
    done: Arc<Mutex<Vec<Done>>>,
    ready: VecDeque<Event>,
}

fn now(broker: &DrivenHandle) -> Now {
    let (monotonic, wall) = broker.now();
    Now { monotonic, wall }
}

impl DrivenGroups {
    /// Hosts groups on a driven broker.
    pub fn new(around: DrivenHandle, config: super::GroupsConfig) -> DrivenGroups {
        let (replicas, id) = (around.clone(), around.broker_id());
        let status_of = Box::new(move |id| replicas.replica_status(id));
        DrivenGroups {
            owner: Owner::new(id, status_of, config, now(&around), Arc::default()),
            around,
            inbox: Vec::new(),
            image_index: None,
            appends: Vec::new(),
            confirming: Vec::new(),
            reading: None,
            next_read: 0,
            done: Arc::default(),
            ready: VecDeque::new(),
        }
    }

    /// When something is due of which nobody brings word.
    fn next_deadline(&self) -> MonotonicMs {
        let appends = self.appends.iter().map(|append| append.deadline);
        let confirming = self.confirming.iter().map(|asked| match asked.asked {
            Asked::Replicas { until, .. } => until.min(asked.deadline),
            Asked::Controllers { .. } | Asked::Image(_) => asked.deadline,
        });
        let reading = self
            .reading
            .iter()
            .filter(|reading| reading.number.is_none());
        appends
            .chain(confirming)
            .chain(reading.map(|reading| reading.deadline))
            .fold(self.owner.next_wake(), MonotonicMs::min)
    }

    /// Which broker coordinates the group, as far as this one knows.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable`.
    pub fn find_coordinator(&self, group_id: &str) -> Result<BrokerId, GroupError> {
        coordinator_of(&self.around.image(), group_id)
    }

    /// As [`crate::GroupsHandle::join`]; `unique` makes a new member's id unique.
    #[must_use]
    pub fn join(&mut self, request: JoinRequest, unique: String) -> PendingGroup<Joined> {
        self.ask(|reply| Request::Join(request, unique, reply))
    }

    /// As [`crate::GroupsHandle::sync`].
    #[must_use]
    pub fn sync(&mut self, request: SyncRequest) -> PendingGroup<Synced> {
        self.ask(|reply| Request::Sync(request, reply))
    }

    /// As [`crate::GroupsHandle::heartbeat`].
    #[must_use]
    pub fn heartbeat(&mut self, request: HeartbeatRequest) -> PendingGroup<()> {
        self.ask(|reply| Request::Heartbeat(request, reply))
    }

    /// As [`crate::GroupsHandle::leave`].
    #[must_use]
    pub fn leave(&mut self, request: LeaveRequest) -> PendingGroup<Vec<Result<(), GroupError>>> {
        self.ask(|reply| Request::Leave(request, reply))
    }

    /// As [`crate::GroupsHandle::commit_offsets`].
    #[must_use]
    pub fn commit_offsets(&mut self, request: CommitRequest) -> PendingGroup<Vec<CommittedTopic>> {
        self.ask(|reply| Request::Commit(request, reply))
    }

    /// As [`crate::GroupsHandle::fetch_offsets`] of one group.
    #[must_use]
    pub fn fetch_offsets(
        &mut self,
        request: FetchOffsetsRequest,
    ) -> PendingGroup<Vec<FetchedTopic>> {
        self.ask(|reply| Request::Fetch(request, reply))
    }

    /// As [`crate::GroupsHandle::describe`].
    #[must_use]
    pub fn describe(&mut self, group_id: &str) -> PendingGroup<GroupDescription> {
        self.ask(|reply| Request::Describe(group_id.to_owned(), reply))
    }

    fn ask<T>(&mut self, request: impl FnOnce(ReplyTo<T>) -> Request) -> PendingGroup<T> {
        let (reply, answer) = oneshot::channel();
        self.inbox.push(request(reply));
        PendingGroup(answer)
    }

    /// Whether this broker coordinates the group just now.
    #[must_use]
    pub fn coordinates(&mut self, group_id: &str) -> bool {
        self.owner.coordinator(group_id).is_ok()
    }

    /// The offsets partitions that this broker coordinates just now.
    #[must_use]
    pub fn coordinations(&self) -> Vec<Coordination> {
        let active = self.owner.partitions.values();
        let active = active.filter_map(|hosted| match hosted.role {
            Role::Active(leader_epoch) => Some(Coordination {
                id: hosted.id,
                leader_epoch,
                applied: hosted.position().map_or(Offset::ZERO, |at| at.offset),
            }),
            Role::Standby | Role::Loading(_) => None,
        });
        active.collect()
    }

    /// When hosted groups want a turn; at once if something has arrived.
    #[must_use]
    pub fn next_turn(&mut self) -> MonotonicMs {
        self.collect();
        if self.ready.is_empty() {
            self.next_deadline()
        } else {
            self.around.now().0
        }
    }

    /// One turn of hosted groups: one thing that has happened, or time.
    pub fn turn(&mut self) {
        self.collect();
        let event = self.ready.pop_front().unwrap_or(Event::Time);
        let now = now(&self.around);
        for work in self.owner.step(now, event) {
            self.begin(work);
        }
    }

    /// A question to the controllers on which it depends whether this broker still coordinates.
    #[must_use]
    pub fn take_question(&mut self) -> Option<Command> {
        let mut any = false;
        for asking in &mut self.confirming {
            if let Asked::Controllers { under_way } = &mut asking.asked {
                any |= !std::mem::replace(under_way, true);
            }
        }
        any.then_some(Command::Barrier)
    }

    /// The index at which the controllers have answered all questions that were taken; `None` if
    /// nobody knows.
    pub fn answer_question(&mut self, index: Option<u64>) {
        for asking in &mut self.confirming {
            if let Asked::Controllers { under_way: true } = asking.asked {
                asking.asked = match index {
                    Some(index) => Asked::Image(index),
                    None => Asked::Controllers { under_way: false },
                };
            }
        }
    }

    /// Answers everybody and writes the last checkpoints; the disk does its work at once.
    pub fn stop(&mut self) {
        self.owner.shut_down();
        // What was under way was done, or given up by whoever drove the disk.
        self.owner.is_writing = false;
        while let Some(super::owner::Work::WriteCheckpoint(id, draft)) =
            self.owner.last_checkpoint()
        {
            let dir = self.around.partition_dir(id);
            self.owner
                .on_disk_job(DiskJob::write(self.around.files(), dir, id, draft));
        }
    }
}
