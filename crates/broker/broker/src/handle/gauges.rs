//! The latency gauges of a broker's shards and network links, which the probe tasks update
//! (docs/internals/replication.md#slow-nodes).
//!
//! # Invariant
//! Reading the gauges waits for no disk, shard or runtime, so a heartbeat can still report that one
//! of those hangs.

use std::{collections::BTreeMap, sync::atomic::AtomicU64};

use parking_lot::Mutex;

use ottla_metadata::detector::{DiskReading, Gauge, NodeLoad, Probes};
use ottla_types::{BrokerId, MonotonicMs};

use crate::disk::{Disks, PROBE_INTERVAL_MS};

pub(crate) struct Gauges {
    /// The latency of the home shard of each shard group.
    pub(crate) shards: Vec<Mutex<Gauge>>,
    /// The ping latency to each other broker in service.
    pub(crate) links: Mutex<BTreeMap<BrokerId, Gauge>>,
    pub(crate) load: Mutex<NodeLoad>,
    /// The index of the last image in which the broker or one of its disks was demoted, or zero.
    pub(crate) demoted_at: AtomicU64,
}

impl Gauges {
    pub(crate) fn new(shards: usize) -> Gauges {
        Gauges {
            shards: Vec::from_iter((0..shards).map(|_| Mutex::new(Gauge::new(PROBE_INTERVAL_MS)))),
            links: Mutex::default(),
            load: Mutex::default(),
            demoted_at: AtomicU64::new(0),
        }
    }

    pub(crate) fn read(&self, disks: &Disks, now: MonotonicMs) -> Probes {
        let working = disks.iter().filter(|disk| !disk.log_dir.failed());
        let disks = working.map(|disk| DiskReading {
            directory_id: disk.opened.directory_id,
            path: disk.describe(),
            reading: disk.reading(now),
            load: *disk.load.lock(),
        });
        let shards = self.shards.iter().map(|gauge| gauge.lock().read(now));
        let slowest = shards.max_by_key(|reading| (reading.waiting_ms, reading.typical_ms()));
        let mut probes = Probes {
            disks: disks.collect(),
            shards: slowest.unwrap_or_default(),
            links: BTreeMap::new(),
            load: *self.load.lock(),
        };
        for (peer, gauge) in self.links.lock().iter() {
            probes.links.insert(*peer, gauge.read(now));
        }
        probes
    }
}
