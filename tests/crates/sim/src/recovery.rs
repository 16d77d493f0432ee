//! Runs with several clusters: an operator moves applications to a mirror or to a restored cluster.
//!
//! Each cluster is a [`World`] with its own faults, and all share one virtual time. After each
//! move, a consumer reads everything, and `model.rs` compares the result with the responses that
//! the applications received.

mod applications;
mod clusters;
mod consumer;
mod groups;
mod model;
mod operator;
mod promotions;
mod restores;

use std::{pin::pin, rc::Rc};

use futures::FutureExt as _;

use ottla_config::Accepts;

use self::{
    clusters::Clusters,
    operator::{Checked, Operator},
};
use crate::{mix::Recovery, world::World};

/// Executes a run with several clusters, using the parameters of `report`. No broker starts in
/// `report`: it only collects the traces and violations of all clusters.
pub(crate) fn run(report: &mut World) {
    drive(report, play);
}

/// Returns a mirror cluster that has lost its source, and has copied records beyond its last
/// consistent cut. Returns `None` after a violation.
pub(crate) fn orphaned_standby(report: &mut World) -> Option<World> {
    drive(report, async |mut operator| {
        operator.start_applications().await?;
        Ok(operator.orphan_standby().await?.into_world())
    })
}

/// Returns a cluster that begins to restore a backup, or `None` after a violation.
pub(crate) fn restoring_cluster(report: &mut World) -> Option<World> {
    drive(report, async |mut operator| {
        operator.start_applications().await?;
        let original = Rc::clone(&operator.active);
        operator.wait_for_backup(&original).await?;
        let (cluster, _) = operator.restore(&original, Accepts::Complete).await?;
        Ok(cluster.into_world())
    })
}

/// Runs all clusters until the operator's `steps` end. They begin with one cluster that has its
/// topics.
fn drive<T>(report: &mut World, steps: impl AsyncFnOnce(Operator<'_>) -> Checked<T>) -> Option<T> {
    let clusters = Clusters::new(report.trace.has_lines());
    let mut operator = Operator::new(report.params.clone(), &clusters);
    let mut steps = pin!(async move {
        operator.create_topics().await?;
        steps(operator).await
    });
    while report.violations.is_empty() {
        let result = steps.as_mut().now_or_never();
        clusters.advance(report);
        match result {
            Some(Ok(value)) => return Some(value),
            Some(Err(violation)) => report.found(vec![violation]),
            None => {}
        }
    }
    None
}

async fn play(mut operator: Operator<'_>) -> Checked<()> {
    let mut moves = Vec::from_iter(
        Recovery::MOVES
            .iter()
            .copied()
            .filter(|kind| operator.has(*kind)),
    );
    while !moves.is_empty() {
        operator.start_applications().await?;
        if operator.has(Recovery::RestoreTopic) {
            operator.restore_topic().await?;
        }
        match moves.swap_remove(operator.rng.index(moves.len())) {
            Recovery::RestoreCluster => operator.restore_cluster().await?,
            promotion => operator.migrate(promotion).await?,
        }
    }
    operator.start_applications().await?;
    operator.finish().await
}
