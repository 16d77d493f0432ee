//! Metrics of the node's background tasks, by name.

use std::{collections::BTreeMap, fmt};

use ottla_tasks::TaskStatus;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{counter_family, gauge_family};

pub(super) fn encode(
    encoder: &mut DescriptorEncoder,
    tasks: &BTreeMap<&str, TaskStatus>,
) -> fmt::Result {
    let labelled = || {
        tasks
            .iter()
            .map(|(name, status)| ([("task", *name)], status))
    };
    gauge_family(
        encoder,
        "ottla_task_running",
        "Background tasks of this name that run, and are neither done nor waiting for a restart.",
        labelled().map(|(labels, status)| (labels, status.running)),
    )?;
    counter_family(
        encoder,
        "ottla_task_restarts_total",
        "Restarts of a background task after a panic.",
        labelled().map(|(labels, status)| (labels, status.restarts)),
    )
}
