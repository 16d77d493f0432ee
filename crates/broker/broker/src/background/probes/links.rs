//! Pings every other broker in service, through the same listener that replication uses.
//!
//! # Invariant
//! A network link is measured only while both brokers are in service, and its gauge is reset
//! afterwards. Pings that a broker missed while it was down therefore never count against it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};

use ottla_metadata::{BrokerRecord, Image, detector::Gauge};
use ottla_types::{BrokerEpoch, BrokerId};

use crate::{
    handle::Shared,
    replication::replica_fetcher::{Fetchers, ping::Pinger},
};

/// The minimum interval between pings. If the peer pauses for longer than this, some ping arrives
/// during the pause and measures the rest of it.
const INTERVAL_MIN_MS: u64 = 150;
/// In a large cluster the ping interval is this much per broker, up to [`SLOT_MS`].
const INTERVAL_PER_BROKER_MS: u64 = 20;
/// Each period of this length is represented by its slowest ping, so that a peer that pauses once a
/// second counts as slow.
const SLOT_MS: u64 = 1_000;

/// One registration of another broker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    broker_id: BrokerId,
    epoch: BrokerEpoch,
}

pub(crate) async fn watch_links(shared: Arc<Shared>, fetchers: Arc<Fetchers>) {
    let mut watched = BTreeSet::new();
    let mut watches = FuturesUnordered::new();
    loop {
        let new_peer = |image: &Image, watched: &BTreeSet<BrokerId>| {
            peers(&shared, image).find(|peer| !watched.contains(&peer.broker_id))
        };
        while let Some(peer) = new_peer(&shared.image.load(), &watched) {
            watched.insert(peer.broker_id);
            watches.push(watch(&shared, &fetchers, peer));
        }
        let ended = tokio::select! {
            biased;
            Some(ended) = watches.next() => ended,
            () = shared.image.until(|image| new_peer(image, &watched).is_some()) => continue,
        };
        watched.remove(&ended);
    }
}

fn peers<'a>(shared: &'a Shared, image: &'a Image) -> impl Iterator<Item = Peer> + 'a {
    let peer = |record: &Arc<BrokerRecord>| Peer {
        broker_id: record.broker_id,
        epoch: record.epoch,
    };
    image
        .brokers
        .values()
        .map(peer)
        .filter(move |peer| is_watched(shared, image, *peer))
}

fn is_watched(shared: &Shared, image: &Image, peer: Peer) -> bool {
    let serves = |broker_id, epoch: Option<BrokerEpoch>| {
        image
            .broker(broker_id)
            .is_some_and(|record| record.in_service() && Some(record.epoch) == epoch)
    };
    peer.broker_id != shared.config.broker_id
        && serves(
            shared.config.broker_id,
            shared.controller_client.broker_epoch(),
        )
        && serves(peer.broker_id, Some(peer.epoch))
}

/// Pings `peer` until either broker leaves service, and returns the peer's id.
async fn watch(shared: &Shared, fetchers: &Fetchers, peer: Peer) -> BrokerId {
    let links = &shared.gauges.links;
    links.lock().insert(peer.broker_id, Gauge::new(SLOT_MS));
    tokio::select! {
        biased;
        () = shared.image.until(|image| !is_watched(shared, image, peer)) => {}
        () = ping_forever(shared, fetchers, peer.broker_id) => {}
    }
    links.lock().remove(&peer.broker_id);
    peer.broker_id
}

async fn ping_forever(shared: &Shared, fetchers: &Fetchers, peer: BrokerId) {
    let clock = &shared.clock;
    let limit = Duration::from_millis(shared.config.server.cluster.broker_session_timeout_ms);
    let record = |change: fn(&mut Gauge, _)| {
        if let Some(gauge) = shared.gauges.links.lock().get_mut(&peer) {
            change(gauge, clock.now());
        }
    };
    let mut pinger = Pinger::new(peer);
    loop {
        record(Gauge::begin);
        pinger.connect(fetchers).await;
        let ping = clock.timeout_at(clock.instant() + limit, pinger.ping(fetchers));
        // The ping succeeds only if a needed replica stream is up too. The old ping connection may
        // still work although new connections fail, for example after a certificate has expired.
        if matches!(ping.await, Ok(true)) && (!fetchers.follows(peer) || fetchers.is_up(peer)) {
            record(Gauge::end);
        }
        let brokers = shared.image.load().brokers.len() as u64;
        let interval_ms = (brokers * INTERVAL_PER_BROKER_MS).clamp(INTERVAL_MIN_MS, SLOT_MS);
        clock.tick(Duration::from_millis(interval_ms)).await;
    }
}
