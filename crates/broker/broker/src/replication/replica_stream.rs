//! The leader's side of replica streams: the gRPC service and the open streams of all followers.
//!
//! # Invariants
//! * The bytes in flight on a stream never exceed its window, except for a single oversized frame.
//! * A stream sends frames in the order they were queued. Only offset updates are coalesced.
//! * Flow-control credit belongs to one stream and is discarded when that stream closes.

mod hello;

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::Status;
use tracing::{debug, info};

use ottla_controller_client::MetadataCache;
use ottla_partition::{AckInput, SubscribeInput};
use ottla_replication::FollowerReport;
use ottla_rpc::{
    block::Progress,
    convert,
    replication::{FollowerMessage, Hello, LeaderMessage, Subscribe},
    stream::{Messages, Replicate},
};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, StreamNumber, SubscriptionId};

use crate::{
    config::BrokerConfig,
    mailbox::{Input, Router},
    send_queue::{CATCH_UP_STREAM, FollowerStream, LIVE_STREAM, PING_STREAM, StreamSettings},
};

/// Maximum size of a message from a follower. It fits acknowledgements for 100,000 partitions and
/// bounds the memory used for decoding (guarantee `access-control`).
pub(crate) const FOLLOWER_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// How long a new high watermark may wait to be sent together with records. Sending it in a message
/// of its own costs the follower a wake-up of a network thread and a shard.
const OFFSETS_INTERVAL: Duration = Duration::from_millis(20);
/// A shorter [`OFFSETS_INTERVAL`] for clusters in which followers serve consumers (KIP-392), because
/// those consumers wait for the high watermark to reach the follower.
const SERVING_OFFSETS_INTERVAL: Duration = Duration::from_millis(5);

/// Closes a follower's send queue when its gRPC response stream is dropped.
struct StreamGuard {
    stream: Arc<FollowerStream>,
    streams: Arc<FollowerStreams>,
    kind: u32,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.streams.remove(self.kind, &self.stream);
    }
}

/// Every stream that followers have open to this broker.
pub(crate) struct FollowerStreams {
    config: Arc<BrokerConfig>,
    router: Arc<Router>,
    by_follower: Mutex<HashMap<(BrokerId, u32), Arc<FollowerStream>>>,
    next_number: AtomicU64,
    image: MetadataCache,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl FollowerStreams {
    pub(crate) fn new(
        config: Arc<BrokerConfig>,
        router: Arc<Router>,
        image: MetadataCache,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> FollowerStreams {
        FollowerStreams {
            config,
            router,
            by_follower: Mutex::new(HashMap::new()),
            next_number: AtomicU64::new(1),
            image,
            tasks,
            shutdown,
        }
    }

    /// Returns the catch-up stream of the same follower and broker epoch as `live`, if one is open.
    pub(crate) fn catch_up_stream(
        &self,
        follower: BrokerId,
        incarnation: BrokerEpoch,
    ) -> Option<Arc<FollowerStream>> {
        let by_follower = self.by_follower.lock();
        let stream = by_follower.get(&(follower, CATCH_UP_STREAM))?;
        (stream.incarnation == incarnation).then(|| Arc::clone(stream))
    }

    pub(crate) fn open(&self, hello: &Hello) -> Result<Arc<FollowerStream>, Status> {
        let (follower, incarnation) =
            hello::check(hello, self.config.broker_id, &self.image.load())?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let stream = Arc::new(FollowerStream::new(
            StreamNumber(number),
            follower,
            incarnation,
            self.settings_for(hello),
        ));
        let mut by_follower = self.by_follower.lock();
        let slot = (follower, hello.lane);
        if by_follower
            .get(&slot)
            .is_some_and(|known| known.incarnation > incarnation)
        {
            return Err(hello::reject("a newer incarnation is connected"));
        }
        let old = by_follower.insert(slot, Arc::clone(&stream));
        drop(by_follower);
        if let Some(old) = old {
            self.end(hello.lane, &old);
        }
        Ok(stream)
    }

    fn settings_for(&self, hello: &Hello) -> StreamSettings {
        let replication = &self.config.server.replication;
        StreamSettings {
            window_bytes: if hello.lane == LIVE_STREAM {
                replication.replication_window_bytes
            } else {
                self.config.catch_up_window_bytes
            },
            offsets_interval: if replication.is_rack_aware {
                SERVING_OFFSETS_INTERVAL
            } else {
                OFFSETS_INTERVAL
            },
        }
    }

    pub(crate) fn remove(&self, kind: u32, stream: &Arc<FollowerStream>) {
        let mut by_follower = self.by_follower.lock();
        let slot = (stream.follower, kind);
        if by_follower
            .get(&slot)
            .is_some_and(|known| known.number == stream.number)
        {
            by_follower.remove(&slot);
        }
        drop(by_follower);
        self.end(kind, stream);
    }

    fn end(&self, kind: u32, stream: &Arc<FollowerStream>) {
        let ended = stream.close();
        if kind == LIVE_STREAM {
            let follower = stream.follower;
            let number = stream.number;
            self.router.post_all(|| Input::StreamClosed {
                follower,
                stream_number: number,
            });
            return;
        }
        // Partitions would wait forever for credit from a closed catch-up stream. Close the live
        // stream too, so that the follower resubscribes all partitions.
        let live = self
            .by_follower
            .lock()
            .get(&(stream.follower, LIVE_STREAM))
            .cloned();
        if let Some(live) = live.filter(|live| ended && live.incarnation == stream.incarnation) {
            live.close();
        }
    }

    pub(crate) fn receive(&self, stream: &Arc<FollowerStream>, message: FollowerMessage) {
        if message.credit_bytes > 0 {
            let follower = stream.follower;
            for id in stream.return_credit(message.credit_bytes) {
                self.router.of(id).post(Input::Credit { id, follower });
            }
        }
        for subscribe in &message.subscribe {
            self.receive_subscribe(stream, subscribe);
        }
        let acks = message.progress();
        let mut by_group = self.router.lists_by_group(acks.len());
        for ack in &acks {
            by_group[self.router.group_of(ack.subscription.id)].push(ack_input(stream, ack));
        }
        for (group, acks) in by_group.into_iter().enumerate() {
            if !acks.is_empty() {
                self.router.groups()[group].post_acks(acks);
            }
        }
    }

    fn receive_subscribe(&self, stream: &Arc<FollowerStream>, subscribe: &Subscribe) {
        let id = convert::partition_id(&subscribe.topic_id, subscribe.partition);
        let (Ok(id), Some(leader_epoch)) = (id, LeaderEpoch::new(subscribe.leader_epoch)) else {
            return;
        };
        let follower = stream.follower;
        let subscription = subscribe.subscription;
        let input = if subscribe.unsubscribe {
            Input::Unsubscribe {
                id,
                follower,
                subscription: SubscriptionId(subscription),
            }
        } else {
            Input::Subscribe(SubscribeInput {
                id,
                subscription: SubscriptionId(subscription),
                last_epoch: LeaderEpoch::new(subscribe.last_epoch),
                needs_producers: subscribe.needs_producers,
                report: FollowerReport {
                    broker_id: follower,
                    incarnation: stream.incarnation,
                    leader_epoch,
                    log_end_offset: Offset::saturating(subscribe.log_end_offset),

                    flushed_offset: Offset::saturating(subscribe.flushed_offset),
                    log_start_offset: subscribe.log_start_offset.and_then(Offset::new),
                    no_space: subscribe.no_space,
                    stalled: subscribe.stalled,
                },
                stream: Arc::<FollowerStream>::clone(stream),
            })
        };
        self.router.of(id).post(input);
    }
}

fn ack_input(stream: &FollowerStream, ack: &Progress) -> AckInput {
    AckInput {
        id: ack.subscription.id,
        subscription: ack.subscription.number,
        report: FollowerReport {
            broker_id: stream.follower,
            incarnation: stream.incarnation,
            leader_epoch: ack.subscription.leader_epoch,
            log_end_offset: ack.log_end_offset,
            flushed_offset: ack.flushed_offset,
            log_start_offset: ack.log_start_offset,
            no_space: ack.no_space,
            stalled: ack.stalled,
        },
        confirm: ack.confirm,
        serves_from: ack.serves_from,
    }
}

#[derive(Clone)]
pub(crate) struct ReplicationService {
    pub(crate) streams: Arc<FollowerStreams>,
}

impl Replicate for ReplicationService {
    type Outbound = Pin<Box<dyn Stream<Item = LeaderMessage> + Send>>;

    async fn replicate(
        self,
        mut inbound: Messages<FollowerMessage>,
    ) -> Result<Self::Outbound, Status> {
        let first = tokio::time::timeout(Duration::from_secs(5), inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the hello message"))??;
        let hello = first
            .and_then(|message| message.hello)
            .ok_or_else(|| Status::invalid_argument("the first message must be a hello"))?;
        let streams = Arc::clone(&self.streams);
        hello::await_registration(&hello, &streams.image).await;
        if hello.lane == PING_STREAM {
            hello::check(&hello, streams.config.broker_id, &streams.image.load())?;
            let responses = futures::stream::unfold(inbound, |mut pings| async move {
                pings.message().await.ok()??;
                Some((LeaderMessage::default(), pings))
            });
            let stopped = streams.shutdown.clone().cancelled_owned();
            return Ok(Box::pin(responses.take_until(stopped)));
        }
        let stream = streams.open(&hello).inspect_err(|status| {
            debug!(
                follower = hello.follower_id,
                reason = status.message(),
                "follower connection rejected"
            );
        })?;
        info!(follower = %stream.follower, stream = hello.lane, incarnation = %stream.incarnation,
            "follower connected");
        let kind = hello.lane;
        let reader = Arc::clone(&stream);
        let receiving = Arc::clone(&streams);
        let shutdown = self.streams.shutdown.clone();
        self.streams.tasks.spawn(async move {
            let read = async {
                while let Some(message) = inbound.message().await? {
                    receiving.receive(&reader, message);
                }
                Ok::<(), Status>(())
            };
            if let Some(Err(error)) = shutdown.run_until_cancelled(read).await {
                debug!(follower = %reader.follower, %error, "replica stream broke");
            }
            receiving.remove(kind, &reader);
        });
        let guard = StreamGuard {
            stream: Arc::clone(&stream),
            streams,
            kind,
        };
        let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
        let outbound = futures::stream::unfold((guard, timer), |(guard, mut timer)| async move {
            let message = guard.stream.next(timer.as_mut()).await?;
            Some((message, (guard, timer)))
        });
        Ok(Box::pin(outbound))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        hello::tests::{hello, image},
        *,
    };
    use ottla_partition::Stream as _;

    #[test]
    fn closing_the_catch_up_stream_closes_the_live_stream() {
        for first in [0, 1] {
            let streams = FollowerStreams::new(
                Arc::new(BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[])),
                Arc::new(Router::for_tests()),
                MetadataCache::new(image()),
                TaskTracker::new(),
                CancellationToken::new(),
            );
            // The follower opens both streams concurrently, so either may arrive first.
            let open = |kind| {
                streams
                    .open(&Hello {
                        lane: kind,
                        ..hello()
                    })
                    .unwrap()
            };
            let one = open(first);
            let other = open(1 - first);
            let (live, catch_up) = if first == 0 {
                (one, other)
            } else {
                (other, one)
            };
            streams.remove(1, &catch_up);
            assert!(live.is_closed(), "stream {first} was first");
            // Removing the old catch-up stream again must not close the new live stream.
            let live = open(0);
            streams.remove(1, &catch_up);
            assert!(!live.is_closed());
        }
    }
}
