//! A test harness: one coordinator with a log whose appends can be delayed or failed.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use uuid::Uuid;

use ottla_types::{MonotonicMs, PartitionIndex, TopicId, WallClockMs};

use crate::{
    CommitKind, CommitPartition, CommitRequest, CommitTopic, CommittedTopic, Coordinator, Effect,
    FetchOffsetsRequest, GenerationId, GroupError, GroupRules, HeartbeatRequest, JoinRequest,
    Joined, Now, OffsetsRecord, PersistToken, Protocol, Reply, ReplyToken, StateBudget,
    SyncRequest, Synced, Topics,
};

pub(super) const GROUP: &str = "g";
pub(super) const SESSION_MS: u64 = 10_000;
pub(super) const REBALANCE_MS: u64 = 60_000;
pub(super) const DELAY_MS: u64 = 3_000;

/// Topics by name, each with ten partitions.
#[derive(Clone, Debug, Default)]
pub(crate) struct TestTopics(pub(super) BTreeMap<String, TopicId>);

impl TestTopics {
    pub(super) fn with(names: &[&str]) -> TestTopics {
        let mut topics = TestTopics::default();
        for name in names {
            topics.create(name);
        }
        topics
    }

    pub(super) fn create(&mut self, name: &str) {
        let seed = self
            .0
            .values()
            .map(|id| id.uuid().as_u128())
            .max()
            .unwrap_or(0)
            + 1;
        self.0.insert(
            name.to_owned(),
            TopicId::new(Uuid::from_u128(seed)).unwrap(),
        );
    }
}

impl Topics for TestTopics {
    fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.0.get(name).copied()
    }

    fn partition_count(&self, name: &str) -> i32 {
        self.0.get(name).map_or(0, |_| 10)
    }

    fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        self.0
            .iter()
            .find(|(_, id)| **id == topic_id)
            .map(|(name, _)| name.as_str())
    }
}

/// The outcome that a test chooses for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppendOutcome {
    Committed,
    /// The append is rejected and nothing is written.
    Rejected,
    /// The records are committed, but the append reports a failure.
    Unknown,
}

pub(super) struct World {
    pub(super) rules: GroupRules,
    pub(super) coordinator: Coordinator,
    /// The budget of the coordinators that follow a failover.
    pub(super) budget: StateBudget,
    pub(super) now: Now,
    pub(super) topics: TestTopics,
    /// Every committed record.
    pub(super) log: Vec<OffsetsRecord>,
    /// Appends whose outcome is not known yet.
    pub(super) appends: VecDeque<(PersistToken, Vec<OffsetsRecord>)>,
    /// Whether appends are committed immediately.
    pub(super) auto_commit: bool,
    pub(super) replies: BTreeMap<ReplyToken, Reply>,
    pub(super) request_count: u64,
}

impl World {
    pub(super) fn new() -> World {
        let rules = GroupRules {
            initial_rebalance_delay_ms: DELAY_MS,
            ..GroupRules::default()
        };
        World::with_rules(rules)
    }

    pub(super) fn with_rules(rules: GroupRules) -> World {
        let mut world = World {
            coordinator: Coordinator::new(rules.clone()),
            budget: StateBudget::default(),
            rules,
            now: Now {
                monotonic: MonotonicMs(1_000),
                wall: WallClockMs(1_700_000_000_000),
                uncertainty_ms: 0,
            },
            topics: TestTopics::with(&["t", "u"]),
            log: Vec::new(),
            appends: VecDeque::new(),
            auto_commit: true,
            replies: BTreeMap::new(),
            request_count: 0,
        };
        world.coordinator.activate(world.now);
        world
    }

    pub(super) fn token(&mut self) -> ReplyToken {
        self.request_count += 1;
        ReplyToken(self.request_count)
    }

    /// Performs effects until none is left.
    pub(super) fn settle(&mut self) {
        loop {
            let effects = self.coordinator.take_effects();
            if effects.is_empty() && (!self.auto_commit || self.appends.is_empty()) {
                return;
            }
            for effect in effects {
                match effect {
                    Effect::Reply(token, reply) => {
                        let earlier = self.replies.insert(token, reply);
                        assert_eq!(earlier, None, "two responses to {token:?}");
                    }
                    Effect::Persist(token, records) => self.appends.push_back((token, records)),
                }
            }
            while self.auto_commit && !self.appends.is_empty() {
                self.finish_append(AppendOutcome::Committed);
            }
        }
    }

    /// Completes the oldest pending append with the given outcome.
    pub(super) fn finish_append(&mut self, outcome: AppendOutcome) {
        let Some((token, records)) = self.appends.pop_front() else {
            return;
        };
        let size =
            |record: &OffsetsRecord| record.encode().unwrap().1.map_or(0, |value| value.len());
        if records.iter().map(size).sum::<usize>() > self.rules.group_bytes_max {
            let result = Err(GroupError::RecordTooLarge);
            self.coordinator.on_persisted(self.now, token, result);
            return;
        }
        if outcome != AppendOutcome::Rejected {
            for record in records {
                self.log.push(record.clone());
                self.coordinator.apply(self.now, record);
            }
        }
        let result = match outcome {
            AppendOutcome::Committed => Ok(()),
            AppendOutcome::Rejected | AppendOutcome::Unknown => {
                Err(GroupError::CoordinatorNotAvailable)
            }
        };
        self.coordinator.on_persisted(self.now, token, result);
    }

    /// Advances the clocks by `ms` milliseconds, firing timers in order.
    pub(super) fn advance(&mut self, ms: u64) {
        let end = self.now.monotonic.plus_ms(ms);
        while let Some(at) = self.coordinator.next_deadline().filter(|at| *at <= end) {
            let step = at.ms_since(self.now.monotonic);
            self.tick(step);
            self.coordinator.on_time(self.now);
            self.settle();
        }
        self.tick(end.ms_since(self.now.monotonic));
    }

    fn tick(&mut self, ms: u64) {
        self.now.monotonic = self.now.monotonic.plus_ms(ms);
        self.now.wall.0 += i64::try_from(ms).unwrap();
    }

    /// Replaces the coordinator with a new one that replays the committed log.
    pub(super) fn fail_over(&mut self) {
        self.coordinator.deactivate();
        // In this harness, in-flight appends are lost on failover.
        self.appends.clear();
        self.settle();
        let mut successor = Coordinator::with_budget(self.rules.clone(), self.budget.clone());
        for record in &self.log {
            successor.apply(self.now, record.clone());
        }
        successor.activate(self.now);
        self.coordinator = successor;
    }

    pub(super) fn join(&mut self, request: &JoinRequest) -> ReplyToken {
        let token = self.token();
        let unique = format!("id{}", token.0);
        self.coordinator
            .join(self.now, request, &unique, &self.topics, token);
        self.settle();
        token
    }

    pub(super) fn joined(&self, token: ReplyToken) -> Result<Joined, GroupError> {
        match self.replies.get(&token) {
            Some(Reply::Join(result)) => result.clone(),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    /// Obtains a member id for a new dynamic member and sends its second JoinGroup.
    pub(super) fn new_member(&mut self, client_id: &str) -> (String, ReplyToken) {
        let token = self.join(&join_request(client_id));
        let Err(GroupError::MemberIdRequired { member_id }) = self.joined(token) else {
            panic!("no member id")
        };
        let again = JoinRequest {
            member_id: Some(member_id.clone()),
            ..join_request(client_id)
        };
        (member_id, self.join(&again))
    }

    pub(super) fn rejoin(&mut self, member_id: &str) -> ReplyToken {
        let client_id = member_id.split('-').next().unwrap();
        let request = JoinRequest {
            member_id: Some(member_id.to_owned()),
            ..join_request(client_id)
        };
        self.join(&request)
    }

    pub(super) fn sync(&mut self, request: &SyncRequest) -> ReplyToken {
        let token = self.token();
        self.coordinator
            .sync(self.now, request, &self.topics, token);
        self.settle();
        token
    }

    pub(super) fn synced(&self, token: ReplyToken) -> Result<Synced, GroupError> {
        match self.replies.get(&token) {
            Some(Reply::Sync(result)) => result.clone(),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    pub(super) fn heartbeat(&mut self, joined: &Joined) -> Result<(), GroupError> {
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation: Some(joined.generation),
            member_id: joined.member_id.clone(),
            group_instance_id: None,
        };
        let result = self.coordinator.heartbeat(self.now, &request);
        self.settle();
        result
    }

    /// Creates a stable group of dynamic members, with the first as leader.
    pub(super) fn stable(&mut self, client_ids: &[&str]) -> Vec<Joined> {
        let tokens: Vec<_> = client_ids.iter().map(|id| self.new_member(id).1).collect();
        self.advance(2 * DELAY_MS);
        let joined: Vec<Joined> = tokens.iter().map(|t| self.joined(*t).unwrap()).collect();
        self.sync_all(&joined);
        joined
    }

    /// Sends SyncGroup for all members, the leader last, and checks their assignments.
    pub(super) fn sync_all(&mut self, joined: &[Joined]) {
        let (leaders, followers): (Vec<_>, Vec<_>) = joined
            .iter()
            .partition(|joined| joined.member_id == joined.leader);
        let mut tokens = Vec::new();
        for joined in followers.into_iter().chain(leaders) {
            tokens.push((joined, self.sync(&sync_request(joined))));
        }
        for (joined, token) in tokens {
            let assignment = self.synced(token).unwrap().assignment;
            assert_eq!(
                assignment,
                assignment_of(joined.generation, &joined.member_id)
            );
        }
    }

    pub(super) fn commit(&mut self, request: &CommitRequest) -> ReplyToken {
        let token = self.token();
        self.coordinator
            .commit_offsets(self.now, request, CommitKind::Plain, &self.topics, token);
        self.settle();
        token
    }

    pub(super) fn committed(&self, token: ReplyToken) -> Result<Vec<CommittedTopic>, GroupError> {
        match self.replies.get(&token) {
            Some(Reply::Commit(result)) => result.clone(),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    /// Returns the group's committed offset for partition 0 of a topic.
    pub(super) fn offset(&self, topic: &str) -> Option<i64> {
        let request = FetchOffsetsRequest {
            group_id: GROUP.to_owned(),
            member: None,
            topics: Some(vec![(topic.to_owned(), vec![PartitionIndex(0)])]),
            require_stable: false,
        };
        let fetched = self.coordinator.fetch_offsets(&request, &self.topics);
        fetched[0].partitions[0]
            .committed
            .as_ref()
            .map(|committed| committed.offset)
    }
}

/// Encodes a consumer protocol subscription to the given topics.
pub(super) fn subscription(topics: &[&str]) -> Bytes {
    let mut out = vec![0, 0];
    out.extend(i32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        out.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
        out.extend(topic.as_bytes());
    }
    out.extend([255; 4]);
    out.into()
}

pub(super) fn protocol(name: &str, topics: &[&str]) -> Protocol {
    Protocol {
        name: name.to_owned(),
        metadata: subscription(topics),
    }
}

pub(super) fn join_request(client_id: &str) -> JoinRequest {
    JoinRequest {
        group_id: GROUP.to_owned(),
        member_id: None,
        group_instance_id: None,
        client_id: client_id.to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: i32::try_from(SESSION_MS).unwrap(),
        rebalance_timeout_ms: Some(i32::try_from(REBALANCE_MS).unwrap()),
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol("range", &["t"])],
        member_id_required: true,
        skip_assignment_supported: true,
    }
}

pub(super) fn assignment_of(generation: GenerationId, member_id: &str) -> Bytes {
    format!("{generation}/{member_id}").into_bytes().into()
}

pub(super) fn sync_request(joined: &Joined) -> SyncRequest {
    let assign = |member_id: &String| {
        (
            member_id.clone(),
            assignment_of(joined.generation, member_id),
        )
    };
    SyncRequest {
        group_id: GROUP.to_owned(),
        generation: Some(joined.generation),
        member_id: joined.member_id.clone(),
        group_instance_id: None,
        protocol_type: Some(joined.protocol_type.clone()),
        protocol: Some(joined.protocol.clone()),
        assignments: joined
            .members
            .iter()
            .map(|member| assign(&member.member_id))
            .collect(),
    }
}

pub(super) fn commit_request(joined: Option<&Joined>, topic: &str, offset: i64) -> CommitRequest {
    CommitRequest {
        group_id: GROUP.to_owned(),
        generation: joined.map(|joined| joined.generation),
        member_id: joined.map(|joined| joined.member_id.clone()),
        group_instance_id: None,
        member_epoch_supported: true,
        retention_ms: None,
        topics: vec![CommitTopic {
            name: topic.to_owned(),
            partitions: vec![CommitPartition {
                partition: PartitionIndex(0),
                offset,
                leader_epoch: None,
                metadata: String::new(),
            }],
        }],
    }
}
