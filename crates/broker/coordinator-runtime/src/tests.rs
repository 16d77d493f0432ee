//! Tests of races within one step of the runtime. The simulator's scenarios test the runtime on
//! whole brokers.

use std::{convert::Infallible, fmt::Display, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use ottla_broker::{Produced, ReplicaRole, ReplicaStatus};
use ottla_coordinator::{Coordinator, CoordinatorError, Effect, Now, PersistToken, ReplyToken};
use ottla_metadata::{Image, Record, StoredPartition};
use ottla_types::{
    BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId, PartitionIndex, TopicId, WallClockMs,
};

use crate::{
    Call, Context, Entry, Event, PendingResponse, Request, Runtime, RuntimeConfig, Served,
    StateMachine, Ticket, Work,
    groups::{GroupError, GroupsConfig, OFFSETS_TOPIC},
    replay_read::{ReadOutcome, ReplayResult},
};

/// Obtains an id through an outbound request, stores it, and replies with all stored ids.
#[derive(Default)]
struct Ids {
    stored: Vec<u8>,
    effects: Vec<Effect<u8, Result<Vec<u8>, GroupError>, ReplyToken>>,
}

impl StateMachine for Ids {
    const NAME: &'static str = "ids";
    const CHECKPOINT_FORMAT: ottla_format::Format = ottla_format::GROUP_CHECKPOINT;
    type Config = GroupsConfig;
    type Record = u8;
    type Reply = Result<Vec<u8>, GroupError>;
    type Error = GroupError;
    type Outbound = ReplyToken;
    type Completion = (ReplyToken, u8);
    type Metrics = ();

    fn runtime_config(config: &GroupsConfig) -> RuntimeConfig {
        Coordinator::runtime_config(config)
    }

    fn new(_: &GroupsConfig, _: ottla_coordinator::StateBudget) -> Ids {
        Ids::default()
    }

    fn encode(id: &u8) -> Option<(Bytes, Option<Bytes>)> {
        Some((vec![*id].into(), Some(Bytes::new())))
    }

    fn decode(key: &[u8], _: Option<&[u8]>) -> Result<Option<u8>, impl Display> {
        Ok::<_, Infallible>(key.first().copied())
    }

    fn apply(&mut self, _: Now, entry: Entry<u8>) {
        if let Entry::Record(id) = entry {
            self.stored.push(id);
        }
    }

    fn snapshot_after(&self, after: Option<&str>) -> Option<(&str, Vec<u8>)> {
        after.is_none().then(|| ("", self.stored.clone()))
    }

    fn activate(&mut self, _: Context<'_>, _: LeaderEpoch) {}

    fn deactivate(&mut self) {}

    fn take_effects(&mut self) -> Vec<Effect<u8, Self::Reply, ReplyToken>> {
        std::mem::take(&mut self.effects)
    }

    fn on_completed(&mut self, _: Context<'_>, (token, id): (ReplyToken, u8)) {
        self.effects
            .push(Effect::Persist(PersistToken(token.0), vec![id]));
    }

    fn on_persisted(
        &mut self,
        _: Context<'_>,
        token: PersistToken,
        result: Result<(), CoordinatorError>,
    ) {
        let reply = result.map(|()| self.stored.clone()).map_err(Into::into);
        self.effects.push(Effect::Reply(ReplyToken(token.0), reply));
    }
}

struct Allocate;

impl Call<Ids> for Allocate {
    type Response = Vec<u8>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        ""
    }

    fn serve(self, ids: &mut Ids, _: Context<'_>, token: ReplyToken) -> Served<Ids, Vec<u8>> {
        ids.effects.push(Effect::Send(token));
        Served::Deferred(Some)
    }
}

/// A runtime that leads one empty partition, and whose appends and confirmations succeed at once.
struct Steps {
    runtime: Runtime<Ids>,
    replica: Arc<Mutex<ReplicaStatus>>,
    image: Arc<Image>,
    now: Now,
    outbound: Vec<(Ticket, ReplyToken)>,
}

impl Steps {
    fn new() -> Steps {
        let replica = Arc::new(Mutex::new(ReplicaStatus {
            role: ReplicaRole::Leader,
            epoch_start_offset: Some(Offset::ZERO),
            ..ReplicaStatus::default()
        }));
        let status = Arc::clone(&replica);
        let now = Now {
            monotonic: MonotonicMs(1),
            wall: WallClockMs(1),
            uncertainty_ms: 0,
        };
        let runtime = Runtime::new(
            BrokerId(1),
            move |_| Some(status.lock().clone()),
            GroupsConfig::default(),
            now,
        );
        let mut steps = Steps {
            runtime,
            replica,
            image: image(LeaderEpoch::ZERO),
            now,
            outbound: Vec::new(),
        };
        steps.announce_image();
        steps
    }

    fn announce_image(&mut self) {
        self.run(Event::Image(Arc::clone(&self.image)));
    }

    /// Starts a new leader epoch on the broker, without an event for the runtime.
    fn elect_again(&mut self) {
        let epoch = LeaderEpoch::saturating(2);
        self.replica.lock().leader_epoch = epoch;
        self.image = image(epoch);
    }

    fn run(&mut self, event: Event<Ids>) {
        for work in self.runtime.step(self.now, event) {
            match work {
                Work::Append(ticket, ..) => {
                    let produced = Produced {
                        acks: ottla_broker::Acks::All,
                        base_offset: Offset::ZERO,
                        leader_epoch: self.replica.lock().leader_epoch,
                        log_append_time: None,
                        log_start_offset: Offset::ZERO,
                    };
                    self.run(Event::Appended(ticket, Ok(produced)));
                }
                Work::Confirm(ticket, ..) => self.run(Event::Confirmed(ticket, true)),
                Work::Send(ticket, token) => self.outbound.push((ticket, token)),
                Work::Disk(job) => self.run(Event::Disk(job.skipped())),
                Work::Read(_) | Work::Metrics(()) => {}
            }
        }
    }

    fn allocate(&mut self) -> PendingResponse<Vec<u8>, GroupError> {
        let (request, response) = Request::call(Allocate);
        self.run(Event::Requests {
            requests: vec![request],
            image: Arc::clone(&self.image),
        });
        response
    }

    /// Completes the oldest outbound request.
    fn complete(&mut self, id: u8) {
        let (ticket, token) = self.outbound.remove(0);
        self.run(Event::Completed(ticket, (token, id)));
    }
}

fn image(leader_epoch: LeaderEpoch) -> Arc<Image> {
    let topic_id = TopicId::new(uuid::Uuid::from_u128(9)).unwrap();
    let partition = StoredPartition {
        replicas: vec![BrokerId(1)],
        isr: vec![BrokerId(1)],
        leader: Some(BrokerId(1)),
        leader_epoch,
        ..Default::default()
    };
    let mut image = Image::default();
    image.apply(&Record::Topic {
        topic_id,
        name: OFFSETS_TOPIC.to_owned(),
        owner: String::new(),
    });
    image.apply(&Record::Partition {
        id: PartitionId {
            topic_id,
            partition: PartitionIndex(0),
        },
        state: partition.try_into().unwrap(),
    });
    Arc::new(image)
}

#[test]
fn a_completion_reaches_only_the_leadership_that_sent_the_request() {
    let mut steps = Steps::new();
    let mut deposed = steps.allocate();
    steps.elect_again();
    steps.announce_image();
    assert_eq!(deposed.take(), Some(Err(GroupError::NotCoordinator)));

    let mut stored = steps.allocate();
    steps.complete(1);
    steps.complete(2);
    assert_eq!(stored.take(), Some(Ok(vec![2])));
}

#[test]
fn a_call_that_overtakes_the_event_of_an_image_is_served_with_that_image() {
    let mut steps = Steps::new();
    steps.elect_again();
    let mut stored = steps.allocate();
    steps.announce_image();
    steps.complete(1);
    assert_eq!(stored.take(), Some(Ok(vec![1])));
}

#[test]
fn a_call_gets_a_response_if_the_leadership_ends_in_the_same_step() {
    let mut steps = Steps::new();
    // The next step polls the replica's role.
    steps.now.monotonic = steps.now.monotonic.plus_ms(500);
    steps.replica.lock().role = ReplicaRole::Follower;
    assert_eq!(
        steps.allocate().take(),
        Some(Err(GroupError::NotCoordinator))
    );
}

#[test]
fn the_state_is_loaded_again_if_the_log_has_diverged_or_has_lost_unapplied_tombstones() {
    let cases = [
        (ReadOutcome::Batches(Vec::new()), 1, true),
        (ReadOutcome::Batches(Vec::new()), 2, false),
        (ReadOutcome::Diverged, 0, false),
    ];
    for (outcome, purged_offset, is_kept) in cases {
        let mut steps = Steps::new();
        steps.allocate();
        let id = steps.outbound[0].0.partition;
        steps.complete(7);
        steps.replica.lock().purged_offset = Offset::saturating(purged_offset);
        steps.run(Event::Replayed(vec![ReplayResult {
            id,
            from: Offset::saturating(1),
            outcome,
        }]));
        assert_eq!(
            steps
                .runtime
                .machine("")
                .is_some_and(|ids| ids.stored == [7]),
            is_kept
        );
    }
}

#[test]
fn a_new_leader_does_not_serve_records_that_its_log_has_lost() {
    let mut steps = Steps::new();
    steps.allocate();
    let id = steps.outbound[0].0.partition;
    steps.complete(7);
    // The replica's log is empty, as after a truncation.
    steps.elect_again();
    steps.announce_image();
    assert!(steps.runtime.machine("").is_none());

    steps.run(Event::Replayed(vec![ReplayResult {
        id,
        from: Offset::saturating(1),
        outcome: ReadOutcome::Diverged,
    }]));
    steps.announce_image();
    let mut stored = steps.allocate();
    steps.complete(8);
    assert_eq!(stored.take(), Some(Ok(vec![8])));
}
