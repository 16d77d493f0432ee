//! Tests outbound requests with a second, minimal state machine.

use std::{convert::Infallible, fmt::Display};

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use ottla_coordinator::{Coordinator, CoordinatorError, Effect, Now, PersistToken, ReplyToken};
use ottla_types::LeaderEpoch;

use super::{client::eventually, cluster::*};
use crate::{
    Call, Context, Entry, RuntimeConfig, Served, Service, StateMachine,
    groups::{GroupError, GroupsConfig, OFFSETS_TOPIC},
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
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        ""
    }

    fn serve(self, ids: &mut Ids, _: Context<'_>, token: ReplyToken) -> Served<Ids, Vec<u8>> {
        ids.effects.push(Effect::Send(token));
        Served::Deferred(Some)
    }
}

#[tokio::test]
async fn a_completion_reaches_only_the_leadership_that_sent_the_request() {
    let cluster = Cluster::new();
    cluster.create_topic(OFFSETS_TOPIC, 1);
    let (sender, mut outbound) = mpsc::channel(2);
    let send = move |token| {
        let (complete, completion) = oneshot::channel();
        sender.try_send(complete).unwrap();
        completion.map(move |id| (token, id.unwrap())).boxed()
    };
    let (broker, config) = (cluster.broker(BROKERS[0]), GroupsConfig::default());
    let service = Service::<Ids>::start_with_sender(broker, config, CancellationToken::new(), send);
    let handle = service.handle();
    eventually(|| handle.scan(|ids| ids.stored.clone())).await;

    let (deposed, stale) = tokio::join!(handle.call(Allocate), async {
        let request = outbound.recv().await.unwrap();
        cluster.lead(BROKERS[0]);
        request
    });
    assert_eq!(deposed, Err(GroupError::NotCoordinator));

    let (stored, ()) = tokio::join!(handle.call(Allocate), async {
        let request = outbound.recv().await.unwrap();
        stale.send(1).unwrap();
        request.send(2).unwrap();
    });
    assert_eq!(stored, Ok(vec![2]));
    service.stop().await;
}
