//! Runs with several clusters: an operator moves applications to a mirror or to a restored cluster.
//!
//! Each cluster is a [`World`] with its own faults, and all share one virtual time. After each move,
//! a consumer reads everything, and `model.rs` compares that with what the applications were told.

mod applications;
mod clusters;
mod consumer;
mod groups;
mod model;
mod operator;
mod promotions;
mod restores;

use std::pin::pin;

use futures::FutureExt as _;

use self::{
    clusters::Clusters,
    operator::{Checked, Operator},
};
use crate::{mix::Recovery, world::World};

/// Plays the run that `report` has the parameters of. No broker starts in `report`: it collects the
/// traces and violations of all clusters.
pub(crate) fn run(report: &mut World) {
    let clusters = Clusters::new(report.trace.has_lines());
    let mut script = pin!(play(Operator::new(report.params.clone(), &clusters)));
    while report.violations.is_empty() {
        let result = script.as_mut().now_or_never();
        clusters.advance(report);
        if let Some(result) = result {
            return report.found(result.err().into_iter().collect());
        }
    }
}

async fn play(mut operator: Operator<'_>) -> Checked<()> {
    operator.create_topics().await?;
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
