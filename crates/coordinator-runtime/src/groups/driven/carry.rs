//! The work of a driven owner, and how its outcomes come back.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use ottla_storage::Files;
use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId};

use crate::{
    FetchRequest, ProduceError, ROUND_WAIT,
    driven::{PendingConfirmation, PendingProduce},
    groups::{
        checkpoints::DiskJob,
        owner::{Event, Work},
        tail::{self, Position, understand},
        write::{acks, appended},
    },
};

use super::DrivenGroups;

const ROUND_WAIT_MS: u64 = ROUND_WAIT.as_secs() * 1_000;

/// An append that waits for its replicas.
pub(super) struct Appending {
    pub(super) id: PartitionId,
    pub(super) number: u64,
    pub(super) deadline: MonotonicMs,
    pub(super) pending: PendingProduce,
}

/// Who is asked whether this broker leads.
pub(super) enum Asked {
    Replicas {
        answer: PendingConfirmation,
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
                let pending = self.around.produce(vec![entry], acks());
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
                let answer = self.around.confirm(id, epoch);
                let until = self.around.now().0.plus_ms(ROUND_WAIT_MS);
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
        let broker = self.around.clone();
        move || broker.partition_dir(id)
    }

    fn on_disk(&self, read: Option<u64>, job: impl FnOnce(&dyn Files) -> Event + Send + 'static) {
        let (broker, done) = (self.around.clone(), Arc::clone(&self.done));
        self.around.submit_io(move || {
            let event = job(broker.files());
            done.lock().push((read, event));
        });
    }

    /// Everything that has happened since the last time, in a fixed order.
    pub(super) fn collect(&mut self) {
        let image = self.around.image();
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
        let now = self.around.now().0;
        let ready = &mut self.ready;
        self.appends.retain(|append| {
            let late = || (now >= append.deadline).then(|| vec![Err(ProduceError::TimedOut)]);
            let Some(results) = append.pending.take().or_else(late) else {
                return true;
            };

            ready.push_back(appended(append.id, append.number, results));
            false
        });
    }

    /// As [`crate::BrokerHandle::confirm_leadership`].
    fn collect_confirmations(&mut self) {
        let (now, image) = (self.around.now().0, self.around.image());
        let (ready, me) = (&mut self.ready, self.around.broker_id());
        self.confirming.retain_mut(|asking| {
            let mut leads = (now >= asking.deadline).then_some(false);
            match &mut asking.asked {
                Asked::Replicas { answer, until } => match answer.take() {
                    Some(Some(confirmed)) => leads = Some(confirmed),
                    None if now < *until => {}
                    Some(None) | None => {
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
        let now = self.around.now().0;
        let Some(reading) = &mut self.reading else {
            return;
        };
        let due = || now >= reading.deadline || self.around.is_fetch_ready(&reading.request);
        if reading.number.is_some() || !due() {
            return;
        }
        self.next_read += 1;
        let number = Some(self.next_read);
        reading.number = number;
        let broker = self.around.clone();
        let (request, positions) = (reading.request.clone(), reading.positions.clone());
        self.on_disk(number, move |_| {
            let wanted = broker.fetch(&request).into_iter().zip(positions.values());
            let answers = wanted.map(|(partition, position)| {
                let tailed = understand(partition.id, position.offset, partition.result);
                (partition.id, tailed)
            });
            Event::Tailed(answers.collect())
        });
    }
}
