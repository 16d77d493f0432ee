//! Metrics of mirrors. Only the broker that coordinates the mirrors exports them.

use std::fmt;

use ottla_broker::BrokerHandle;
use ottla_metadata::MirrorState;
use ottla_mirror::{MirrorStatus, Mirrors};
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::gauge_family;

#[derive(Debug, Default)]
pub(crate) struct MirrorMetrics {
    name: String,
    is_promoted: bool,
    lag_records: Option<u64>,
    lag_ms: Option<u64>,
    problems: usize,
}

impl MirrorMetrics {
    /// Reads the metrics of all mirrors. A mirror without a status yet has an unknown lag and one
    /// problem.
    pub(crate) fn of(mirrors: Option<&Mirrors>, broker: Option<&BrokerHandle>) -> Vec<Self> {
        let Some((mirrors, broker)) = mirrors.filter(|mirrors| mirrors.runs_rounds()).zip(broker)
        else {
            return Vec::new();
        };
        let statuses = mirrors.own_statuses();
        let image = broker.image();
        let all = image.mirrors.iter().map(|(name, mirror)| {
            let status = statuses.get(name);
            MirrorMetrics {
                name: name.clone(),
                is_promoted: mirror.state == MirrorState::Promoted,
                lag_records: status.and_then(MirrorStatus::lag_records),
                lag_ms: status.and_then(|status| status.lag_ms(broker.time().timestamp)),
                problems: status.map_or(1, |status| status.problems.len()),
            }
        });
        all.collect()
    }

    fn labels(&self) -> [(&str, &str); 1] {
        [("mirror", &self.name)]
    }
}

pub(super) fn encode(encoder: &mut DescriptorEncoder, all: &[MirrorMetrics]) -> fmt::Result {
    if all.is_empty() {
        return Ok(());
    }
    let open = || all.iter().filter(|mirror| !mirror.is_promoted);
    let or_infinite = |lag: Option<u64>| lag.map_or(f64::INFINITY, |lag| lag as f64);
    gauge_family(
        encoder,
        "ottla_mirror_lag_records",
        "Offsets that a mirror's source has, and that are not committed here; infinite if unknown.",
        open().map(|mirror| (mirror.labels(), or_infinite(mirror.lag_records))),
    )?;
    gauge_family(
        encoder,
        "ottla_mirror_lag_seconds",
        "Age of the consistent cut to which a forced promotion would return; infinite if unknown.",
        open().map(|mirror| (mirror.labels(), or_infinite(mirror.lag_ms) / 1000.0)),
    )?;
    gauge_family(
        encoder,
        "ottla_mirror_problems",
        "Problems of a mirror that need an operator.",
        all.iter().map(|mirror| (mirror.labels(), mirror.problems)),
    )
}
