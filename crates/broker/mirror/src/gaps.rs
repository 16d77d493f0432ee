//! Describes the gaps in a mirror: data that the source removed before it was copied. A gap is
//! reported until an operator accepts it.

use std::collections::BTreeSet;

use ottla_metadata::{Gap, Image};

use crate::topics::COPY_AGAIN;

/// Returns a message with a remedy for each gap in a mirror. Only the metadata is read, so this
/// works while the source is down.
pub fn gap_problems(image: &Image, mirror: &str) -> BTreeSet<String> {
    let accept = format!("`ottla mirror accept-gaps {mirror}`");
    let problem = |topic: &str, gap: &Gap| match gap {
        Gap::Records => format!(
            "the source has deleted records of {topic} before they were copied: {accept} accepts that"
        ),
        Gap::PossibleMarker => format!(
            "the source may have compacted a transaction in {topic} before its end was copied: if the copy was never \
             further behind than the source's delete.retention.ms at the time, run {accept}, or else {COPY_AGAIN}"
        ),
        Gap::Unknown => format!(
            "the recovered controllers may have forgotten a gap in the copy: if no broker has logged a warning about a gap, run {accept}"
        ),
    };
    let mut problems = BTreeSet::new();
    for (_, topic) in image.topics_of_mirror(mirror) {
        problems.extend(
            topic
                .gaps
                .iter()
                .map(|gap| problem(&topic.source_name, gap)),
        );
    }
    problems
}
