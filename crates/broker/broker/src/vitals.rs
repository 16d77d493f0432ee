//! Probes this broker's disks, shards and links. The heartbeats carry the results to the controller,
//! which compares them with those of the other brokers (P-24, ADR 58).

mod disks;
mod links;

use std::{sync::Arc, time::Duration};

use crate::{disk::PROBE_INTERVAL_MS, handle::Shared};

pub(crate) use {disks::watch_disk, links::watch_links};

/// Measures how long the shards take to handle a message.
pub(crate) async fn watch_shards(shared: Arc<Shared>) {
    let (clock, gauge) = (&shared.clock, &shared.gauges.shards);
    loop {
        gauge.lock().begin(clock.now());
        shared.wait_for_shards().await;
        gauge.lock().end(clock.now());
        clock.sleep(Duration::from_millis(PROBE_INTERVAL_MS)).await;
    }
}
