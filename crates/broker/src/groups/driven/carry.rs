//! The work of a driven owner, and how its outcomes come back.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use tokio::sync::oneshot;

use ottla_storage::Files;
use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId};

use crate::{
    admission::Admission,
    api::{FetchRequest, ProduceError},
    completion::Completion,
    confirm::ROUND_WAIT,
    fetch::{fetch_at_once, has_answer},
    groups::{
        checkpoints::DiskJob,
        owner::{Event, Work},
        tail::{self, Position, understand},
        write::{acks, appended},
    },
    mailbox::{Confirmation, Input},
    offsets_log::partition_dir,
};

use super::DrivenGroups;

const ROUND_WAIT_MS: u64 = ROUND_WAIT.as_secs() * 1_000;

/// An append that waits for its replicas.
pub(super) struct Appending {
    pub(super) id: PartitionId,
    pub(super) number: u64,
    pub(super) deadline: MonotonicMs,
    pub(super) pending: Arc<Completion>,
}

/// Who is asked whether this broker leads.
pub(super) enum Asked {
    Replicas {
        answer: oneshot::Receiver<Confirmation>,
        until: MonotonicMs,
    },
    /// The controllers, with the next question or with the one under way.
    Controllers { under_way: bool },
    /// They have answered: the image of this index says.
    Image(u64),
}

/// A question whether this broker leads.
pub(super) struct Confirming {
    pub(super) id: PartitionId,
    pub(super) epoch: LeaderEpoch,
    pub(super) deadline: MonotonicMs,
    pub(super) asked: Asked,
}

/// A read of local replicas.
pub(super) struct Reading {
    pub(super) request: FetchRequest,
    pub(super) positions: BTreeMap<PartitionId, Position>,
    pub(super) deadline: MonotonicMs,
    /// The disk is at it.
    pub(super) number: Option<u64>,
}

impl DrivenGroups {
    pub(super) fn begin(&mut self, work: Work) {
        match work {
            Work::Append {
                number,
                entry,
                deadline,
            } => {
                let id = entry.id;
                let admission = Admission {
                    broker_id: self.around.config.broker_id,
                    closing: false,
                    registry: &self.around.registry,
                    image: &self.around.image,
                    router: &self.around.router,
                    metrics: &self.around.metrics,
                };
                let pending = admission.admit(vec![entry], acks());
                self.appends.push(Appending {
                    id,
                    number,
                    deadline,
                    pending,
                });
            }
            Work::Confirm {
                id,
                epoch,
                deadline,
            } => {
                let (reply, answer) = oneshot::channel();
                self.around.router.of(id).post(Input::Confirm {
                    id,
                    leader_epoch: epoch,
                    reply,
                });
                let until = self.around.clock.now().plus_ms(ROUND_WAIT_MS);
                self.confirming.push(Confirming {
                    id,
                    epoch,
                    deadline,
                    asked: Asked::Replicas { answer, until },
                });
            }
            Work::ReadCheckpoint(id) => {
                let dir = self.dir_of(id);
                self.on_disk(None, move |files| {
                    Event::Disk(DiskJob::read(files, dir(), id))
                });
            }
            Work::WriteCheckpoint(id, draft) => {
                let dir = self.dir_of(id);
                self.on_disk(None, move |files| {
                    Event::Disk(DiskJob::write(files, dir(), id, draft))
                });
            }
            Work::Tail {
                positions,
                deadline,
            } => {
                self.reading = Some(Reading {
                    request: tail::request(&positions, tokio::time::Instant::now()),
                    positions,
                    deadline,
                    number: None,
                });
            }
            Work::StopTail => self.reading = None,
        }
    }

    /// Where a partition's files are, asked when its turn at the disk comes.
    fn dir_of(&self, id: PartitionId) -> impl FnOnce() -> Option<PathBuf> + Send + use<> {
        let (config, registry) = (
            Arc::clone(&self.around.config),
            Arc::clone(&self.around.registry),
        );
        move || partition_dir(&config, &registry, id)
    }

    fn on_disk(&self, read: Option<u64>, job: impl FnOnce(&dyn Files) -> Event + Send + 'static) {
        let (files, done) = (
            Arc::clone(&self.around.config.files),
            Arc::clone(&self.done),
        );
        self.around.io_pool.submit(move || {
            let event = job(files.as_ref());
            done.lock().push((read, event));
        });
    }

    /// Everything that has happened since the last time, in a fixed order.
    pub(super) fn collect(&mut self) {
        let image = self.around.image.load_full();
        if self.image_index != Some(image.index) {
            self.image_index = Some(image.index);
            self.ready.push_back(Event::Image(image));
        }
        self.collect_appends();
        self.collect_confirmations();
        let done = std::mem::take(&mut *self.done.lock());
        for (read, event) in done {
            let running = self.reading.as_ref().and_then(|r| r.number);
            if read.is_some() && read != running {
                continue; // Nobody wants it any more.
            }
            if read.is_some() {
                self.reading = None;
            }
            self.ready.push_back(event);
        }
        self.read_if_there_is_news();
        let requests = std::mem::take(&mut self.inbox);
        if !requests.is_empty() {
            self.ready.push_back(Event::Requests(requests));
        }
    }

    fn collect_appends(&mut self) {
        let now = self.around.clock.now();
        let ready = &mut self.ready;
        self.appends.retain(|append| {
            let late = || (now >= append.deadline).then(|| vec![Err(ProduceError::TimedOut)]);
            let Some(results) = append.pending.take_if_done().or_else(late) else {
                return true;
            };
            append.pending.abandon();
            ready.push_back(appended(append.id, append.number, results));
            false
        });
    }

    /// As [`crate::BrokerHandle::confirm_leadership`].
    fn collect_confirmations(&mut self) {
        let (now, image) = (self.around.clock.now(), self.around.image.load_full());
        let (ready, me) = (&mut self.ready, self.around.config.broker_id);
        self.confirming.retain_mut(|asking| {
            let mut leads = (now >= asking.deadline).then_some(false);
            match &mut asking.asked {
                Asked::Replicas { answer, until } => match answer.try_recv() {
                    Ok(Confirmation::Leads) => leads = Some(true),
                    Ok(Confirmation::NotLeader) | Err(oneshot::error::TryRecvError::Closed) => {
                        leads = Some(false);
                    }
                    Err(oneshot::error::TryRecvError::Empty) if now < *until => {}
                    Ok(Confirmation::AskController) | Err(oneshot::error::TryRecvError::Empty) => {
                        asking.asked = Asked::Controllers { under_way: false };
                    }
                },
                Asked::Image(index) if image.index >= *index => {
                    leads = Some(image.partition(asking.id).is_some_and(|record| {
                        record.leader == Some(me) && record.leader_epoch == asking.epoch
                    }));
                }
                Asked::Controllers { .. } | Asked::Image(_) => {}
            }
            if let Some(leads) = leads {
                ready.push_back(Event::Confirmed(asking.id, asking.epoch, leads));
            }
            leads.is_none()
        });
    }

    fn read_if_there_is_news(&mut self) {
        let now = self.around.clock.now();
        let Some(reading) = &mut self.reading else {
            return;
        };
        let due = || now >= reading.deadline || has_answer(&self.around.registry, &reading.request);
        if reading.number.is_some() || !due() {
            return;
        }
        self.next_read += 1;
        let number = Some(self.next_read);
        reading.number = number;
        let (registry, image) = (
            Arc::clone(&self.around.registry),
            self.around.image.load_full(),
        );
        let (request, positions) = (reading.request.clone(), reading.positions.clone());
        self.on_disk(number, move |_| {
            let read = |partition| fetch_at_once(&registry, &image, &request, partition);
            let wanted = request.partitions.iter().zip(positions.values());
            let answers = wanted.map(|(partition, position)| {
                let tailed = understand(partition.id, position.offset, read(partition));
                (partition.id, tailed)
            });
            Event::Tailed(answers.collect())
        });
    }
}
