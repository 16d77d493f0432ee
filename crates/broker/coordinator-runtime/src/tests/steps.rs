//! Drives the sans-IO runtime directly, to test races within a single step.

use std::{collections::VecDeque, sync::Arc};

use tokio::time::Instant;

use ottla_coordinator::{Coordinator, Joined, Now};
use ottla_types::{MonotonicMs, WallClockMs};

use super::{client::commit_request, cluster::*, hosting::*};
use crate::{
    BrokerAccess, Call, Event, Request, Runtime, Work,
    groups::{GroupError, GroupsConfig, JoinGroup, OFFSETS_TOPIC},
};

struct Steps {
    log: Arc<dyn BrokerAccess>,
    runtime: Runtime<Coordinator>,
    now: Now,
    /// The result of each leadership confirmation.
    leads: bool,
}

impl Steps {
    /// Creates a runtime on the broker that leads the only offsets partition.
    async fn new(cluster: &Arc<Cluster>) -> Steps {
        cluster.create_topic(OFFSETS_TOPIC, 1);
        let log = cluster.broker(BROKERS[0]);
        let replicas = Arc::clone(&log);
        let status_of = Box::new(move |id| replicas.replica_status(id));
        let config = GroupsConfig {
            initial_rebalance_delay_ms: 0,
            offsets_retention_ms: 60_000,
            ..GroupsConfig::default()
        };
        let now = Now {
            monotonic: MonotonicMs(1_000),
            wall: WallClockMs(1_000),
            uncertainty_ms: 0,
        };
        let runtime = Runtime::new(BROKERS[0], status_of, config, now);
        let image = Event::Image(log.image());
        let mut steps = Steps {
            log,
            runtime,
            now,
            leads: true,
        };
        steps.run(image).await;
        steps
    }

    /// Feeds an event to the runtime and completes all resulting work.
    async fn run(&mut self, event: Event<Coordinator>) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for work in self.runtime.step(self.now, event) {
                match work {
                    Work::Append(ticket, entry, acks, _) => {
                        let result = self.log.produce(entry, acks, Instant::now()).await;
                        events.push_back(Event::Appended(ticket, result));
                    }
                    Work::Confirm(ticket, ..) => {
                        events.push_back(Event::Confirmed(ticket, self.leads));
                    }
                    Work::Disk(job) => events.push_back(Event::Disk(job.skipped())),
                    Work::Tail(_) | Work::Metrics(_) => {}
                }
            }
        }
    }

    async fn send<C: Call<Coordinator>>(&mut self, call: C) -> Response<C::Response> {
        let (request, mut response) = Request::call(call);
        self.run(Event::Requests(vec![request])).await;
        response.take()
    }

    async fn join(&mut self) -> Joined {
        let join = |member_id| JoinGroup::new(join_request(member_id));
        let given = self.send(join(None)).await;
        let Some(Err(GroupError::MemberIdRequired { member_id })) = given else {
            panic!("{given:?}")
        };
        self.send(join(Some(member_id))).await.unwrap().unwrap()
    }

    /// Advances the clock from one wake-up to the next, so that no stall extends the sessions.
    async fn pass_ms(&mut self, ms: u64) {
        let end = self.now.monotonic.plus_ms(ms);
        while self.now.monotonic < end {
            self.now.monotonic = self.runtime.next_wake();
            self.run(Event::Time).await;
        }
    }
}

/// A call's result, or `None` if the response has not been sent yet.
type Response<T> = Option<Result<T, GroupError>>;

#[tokio::test]
async fn a_sync_gets_a_response_if_leadership_ends_in_the_same_step() {
    let cluster = Cluster::new();
    let mut steps = Steps::new(&cluster).await;
    let joined = steps.join().await;
    for ends in [false, true] {
        // Advance the clock so that the next step polls the replica's role.
        steps.now.monotonic = steps.now.monotonic.plus_ms(500);
        if ends {
            cluster.lead(BROKERS[1]);
        }
        let request = sync_request(&joined);
        let synced = steps.send(request).await;
        match synced {
            Some(Ok(_)) if !ends => {}
            Some(Err(GroupError::NotCoordinator)) if ends => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn g10_a_coordinator_that_is_cut_off_expires_no_member() {
    let cluster = Cluster::new();
    let mut steps = Steps::new(&cluster).await;
    let joined = steps.join().await;
    steps.send(sync_request(&joined)).await.unwrap().unwrap();
    let written = cluster.produced_batches();
    steps.leads = false;
    steps.pass_ms(120_000).await;
    assert_eq!(cluster.produced_batches(), written);
    steps.leads = true;
    steps.pass_ms(1_000).await;
    assert!(cluster.produced_batches() > written);
}

#[tokio::test]
async fn no_offset_expires_while_a_restore_holds_retention() {
    for is_held in [true, false] {
        let cluster = Cluster::new();
        cluster.create_topic("orders", 1);
        let mut steps = Steps::new(&cluster).await;
        steps.runtime = steps.runtime.hold_expiry(move || is_held);
        steps
            .send(commit_request("orders", 0, 7))
            .await
            .unwrap()
            .unwrap();
        let written = cluster.produced_batches();
        steps.now.wall = WallClockMs(3_600_000);
        steps.pass_ms(601_000).await;
        assert_eq!(cluster.produced_batches() == written, is_held);
    }
}
