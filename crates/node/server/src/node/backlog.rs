//! The reason that `/readyz` gives while a broker's replicas have not caught up.

use ottla_metadata::{Backlog, Image};
use ottla_types::PartitionId;

/// The number of partitions that a reason names.
const NAMED_MAX: usize = 5;

/// Counts the replicas of a backlog, and names the first ones if `with_names` is set.
pub(super) fn describe(backlog: &Backlog, image: &Image, with_names: bool) -> String {
    let kinds = [
        (&backlog.fetching, "replicas that are not in the ISR yet"),
        (
            &backlog.leaderless,
            "replicas that lost their log and have no leader to fetch from",
        ),
        (&backlog.damaged, "replicas with corrupt or missing records"),
    ];
    let reasons = kinds.iter().filter(|(ids, _)| !ids.is_empty());
    let reasons = reasons.map(|(ids, problem)| {
        let names = if with_names {
            list(ids, image)
        } else {
            String::new()
        };
        format!("{problem}: {}{names}", ids.len())
    });
    let remedy = (!backlog.leaderless.is_empty()).then(|| {
        "if no other disk will return, see `ottla topic elect-leaders --unclean`".to_owned()
    });
    reasons.chain(remedy).collect::<Vec<_>>().join("; ")
}

fn list(ids: &[PartitionId], image: &Image) -> String {
    let name = |id: &PartitionId| {
        let topic = image.topic_name(id.topic_id).unwrap_or_default();
        format!("{topic}-{}", id.partition)
    };
    let mut names: Vec<String> = ids.iter().take(NAMED_MAX).map(name).collect();
    if ids.len() > NAMED_MAX {
        names.push("...".to_owned());
    }
    format!(" ({})", names.join(", "))
}
