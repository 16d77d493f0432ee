//! The owner alone, one step after another: what must not fall between two events of one step.

use std::{collections::VecDeque, sync::Arc};

use tokio::{sync::oneshot, time::Instant};

use ottla_coordinator::Now;
use ottla_types::{MonotonicMs, WallClockMs};

use super::{cluster::*, hosting::*};
use crate::groups::{
    GroupError, GroupsConfig, OFFSETS_TOPIC, OffsetsLog,
    checkpoints::DiskJob,
    handle::{ReplyTo, Request},
    owner::{Event, Owner, Work},
    write::{acks, appended},
};

struct Steps {
    log: Arc<dyn OffsetsLog>,
    owner: Owner,
    now: Now,
}

impl Steps {
    /// The first broker, which leads the one offsets partition.
    async fn new(cluster: &Arc<Cluster>) -> Steps {
        cluster.create_topic(OFFSETS_TOPIC, 1);
        let log = cluster.log_of(BROKERS[0]);
        let replicas = Arc::clone(&log);
        let status_of = Box::new(move |id| replicas.replica_status(id));
        let config = GroupsConfig {
            initial_rebalance_delay_ms: 0,
            ..GroupsConfig::default()
        };
        let now = Now {
            monotonic: MonotonicMs(1_000),
            wall: WallClockMs(1_000),
        };
        let owner = Owner::new(BROKERS[0], status_of, config, now, Arc::default());
        let image = Event::Image(log.image());
        let mut steps = Steps { log, owner, now };
        steps.run(image).await;
        steps
    }

    /// One event with all that follows from it.
    async fn run(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for work in self.owner.step(self.now, event) {
                match work {
                    Work::Append { number, entry, .. } => {
                        let id = entry.id;
                        let append = self.log.produce(vec![entry], acks(), Instant::now());
                        events.push_back(appended(id, number, append.await));
                    }
                    Work::Confirm { id, epoch, .. } => {
                        events.push_back(Event::Confirmed(id, epoch, true));
                    }
                    Work::ReadCheckpoint(id) => {
                        events.push_back(Event::Disk(DiskJob::Read(id, None)));
                    }
                    Work::WriteCheckpoint(..) | Work::Tail { .. } | Work::StopTail => {}
                }
            }
        }
    }

    async fn ask<T>(&mut self, request: impl FnOnce(ReplyTo<T>) -> Request) -> Answer<T> {
        let (reply, mut answer) = oneshot::channel();
        self.run(Event::Requests(vec![request(reply)])).await;
        answer.try_recv().ok()
    }
}

/// None if there is none yet.
type Answer<T> = Option<Result<T, GroupError>>;

#[tokio::test]
async fn a_sync_is_answered_though_the_leadership_ends_in_the_step_that_serves_it() {
    let cluster = Cluster::new();
    let mut steps = Steps::new(&cluster).await;
    let join = |member_id| {
        let request = join_request(member_id);
        move |reply| Request::Join(request, "1".to_owned(), reply)
    };
    let given = steps.ask(join(None)).await;
    let Some(Err(GroupError::MemberIdRequired { member_id })) = given else {
        panic!("{given:?}")
    };
    let joined = steps.ask(join(Some(member_id))).await.unwrap().unwrap();
    for ends in [false, true] {
        // The owner looks at its replicas again.
        steps.now.monotonic = steps.now.monotonic.plus_ms(500);
        if ends {
            cluster.lead(BROKERS[1]);
        }
        let request = sync_request(&joined);
        let synced = steps.ask(|reply| Request::Sync(request, reply)).await;
        match synced {
            Some(Ok(_)) if !ends => {}
            Some(Err(GroupError::NotCoordinator)) if ends => {}
            other => panic!("{other:?}"),
        }
    }
}
