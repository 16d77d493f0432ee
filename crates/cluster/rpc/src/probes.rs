//! Conversions between a broker's measurements and the messages of `proto/controller.proto`.

use std::collections::BTreeMap;

use ottla_metadata::detector::{DiskLoad, DiskReading, NodeLoad, Probes, Reading, Recent, Work};
use ottla_types::BrokerId;

use crate::{
    controller::{self as proto, probes, reading},
    convert::{self, Malformed},
};

impl From<Probes> for proto::Probes {
    fn from(measured: Probes) -> Self {
        let disk = |disk: DiskReading| probes::Disk {
            directory_id: convert::uuid_bytes(disk.directory_id),
            path: disk.path,
            reading: Some(disk.reading.into()),
            transferred_bytes: Some(disk.load.bytes.into()),
            operations: Some(disk.load.operations.into()),
        };
        proto::Probes {
            disks: measured.disks.into_iter().map(disk).collect(),
            shards: Some(measured.shards.into()),
            links: measured.links.into_iter().map(link).collect(),
            network_bytes: Some(measured.load.network_bytes.into()),
            cpu_ms_per_s: measured.load.cpu_ms_per_s,
            runnable_ms_per_s: measured.load.runnable_ms_per_s,
        }
    }
}

impl TryFrom<proto::Probes> for Probes {
    type Error = Malformed;

    fn try_from(message: proto::Probes) -> Result<Self, Malformed> {
        let mut measured = Probes {
            shards: convert::required(message.shards, "shards")?.into(),
            load: NodeLoad {
                network_bytes: work(message.network_bytes)?,
                cpu_ms_per_s: message.cpu_ms_per_s,
                runnable_ms_per_s: message.runnable_ms_per_s,
            },
            ..Probes::default()
        };
        for disk in message.disks {
            measured.disks.push(DiskReading {
                directory_id: convert::uuid(&disk.directory_id, "directory_id")?,
                path: disk.path,
                reading: convert::required(disk.reading, "reading")?.into(),
                load: DiskLoad {
                    bytes: work(disk.transferred_bytes)?,
                    operations: work(disk.operations)?,
                },
            });
        }
        measured.links = readings(message.links)?;
        Ok(measured)
    }
}

impl From<BTreeMap<BrokerId, Reading>> for proto::VoterLinks {
    fn from(measured: BTreeMap<BrokerId, Reading>) -> Self {
        let links = measured.into_iter().map(link).collect();
        proto::VoterLinks { links }
    }
}

impl TryFrom<proto::VoterLinks> for BTreeMap<BrokerId, Reading> {
    type Error = Malformed;

    fn try_from(message: proto::VoterLinks) -> Result<Self, Malformed> {
        readings(message.links)
    }
}

fn link((peer, reading): (BrokerId, Reading)) -> probes::Link {
    probes::Link {
        broker_id: peer.get(),
        reading: Some(reading.into()),
    }
}

fn readings(links: Vec<probes::Link>) -> Result<BTreeMap<BrokerId, Reading>, Malformed> {
    let mut readings = BTreeMap::new();
    for link in links {
        let peer = convert::required(BrokerId::new(link.broker_id), "broker_id")?;
        readings.insert(peer, convert::required(link.reading, "reading")?.into());
    }
    Ok(readings)
}

impl From<Reading> for proto::Reading {
    fn from(Reading { recent, waiting_ms }: Reading) -> Self {
        let recent = recent.map(|recent| reading::Recent {
            least_ms: recent.least_ms,
            median_ms: recent.median_ms,
            high_ms: recent.high_ms,
        });
        proto::Reading { recent, waiting_ms }
    }
}

impl From<proto::Reading> for Reading {
    fn from(proto::Reading { recent, waiting_ms }: proto::Reading) -> Self {
        let recent = recent.map(|recent| Recent {
            least_ms: recent.least_ms,
            median_ms: recent.median_ms,
            high_ms: recent.high_ms,
        });
        Reading { recent, waiting_ms }
    }
}

impl From<Work> for probes::Work {
    fn from(work: Work) -> Self {
        probes::Work {
            per_s: work.per_s,
            baseline_per_s: work.baseline_per_s,
        }
    }
}

fn work(message: Option<probes::Work>) -> Result<Work, Malformed> {
    convert::required(message, "work").map(|work| Work {
        per_s: work.per_s,
        baseline_per_s: work.baseline_per_s,
    })
}
