//! The rounds with which a test of an application begins, so that its first minute has each of the
//! faults that expose the common bugs.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::{
    fault::{KINDS, Round},
    proxy::InUse,
    scenario,
};

/// Whether a round can show anything about the clients that were seen so far.
type Applies = fn(&InUse) -> bool;

/// The opening rounds, in stages. The stages are played in order, and the rounds within a stage in
/// random order.
const STAGES: [&[(&str, Applies)]; 4] = [
    // Only a crash before the group's first commit shows what `auto.offset.reset` does.
    &[("kill app:before-commit for 500ms", |used| {
        !used.groups.is_empty()
    })],
    &[
        ("kill app:after-commit for 500ms", |_| true),
        ("kill app:before-write for 500ms", |used| {
            used.has_acknowledgement && !used.has_state_topic
        }),
        // A restore first looks up the end of its topic, and then fetches. Either can get no answer.
        (
            "kill app:before-write for 500ms and freeze leader for 6s at start",
            |used| used.has_state_topic,
        ),
        (
            "stop app for 500ms and freeze leader for 4s at fetch",
            |used| used.has_state_topic,
        ),
        ("kill all for 6s", |used| !used.has_fragile_client),
        ("freeze all for 6s", |used| used.has_fragile_client),
        ("kill coordinator for 2s", |used| used.has_fragile_client),
        // The fault lasts 11 s, because a leader that has lost contact with the quorum delays
        // the acks=1 responses of a topic without fsync for 9 s
        // (docs/internals/replication.md#no-worse-than-kafka).
        ("isolate leader for 11s", |used| used.has_weak_acks),
        ("lost-ack app for 1s", |used| used.has_acknowledgement),
    ],
    &[(
        "stop app for 500ms and freeze leader for 4s at start",
        |used| !used.has_state_topic,
    )],
    // These rounds come last: an instance is allowed to exit after them, which would also excuse a
    // crash in the following round.
    &[
        ("freeze app:before-commit for 5s", |used| {
            !used.groups.is_empty()
        }),
        ("abort app for 1s", |used| used.handles_aborts),
    ],
];

/// The opening rounds that have not been played yet.
pub(crate) struct Opening(Vec<(Round, Applies)>);

impl Opening {
    /// Shuffles the opening rounds with `seed`. If `hold` is set, each round's last fault lasts that
    /// long.
    pub(crate) fn new(seed: u64, hold: Option<Duration>) -> Opening {
        let mut random = StdRng::seed_from_u64(seed);
        let mut rounds = Vec::new();
        for stage in STAGES {
            let mut stage = stage.to_vec();
            stage.shuffle(&mut random);
            for (line, applies) in stage {
                let (_, mut round) = scenario::parse(line, KINDS)
                    .expect("a valid line")
                    .remove(0);
                if let Some(fault) = round.faults.last_mut() {
                    fault.duration = hold.unwrap_or(fault.duration);
                }
                let wait = Duration::from_millis(100 * random.random_range(10..=20));
                rounds.push((Round { wait, ..round }, applies));
            }
        }
        Opening(rounds)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Round) -> bool) {
        self.0.retain(|(round, _)| keep(round));
    }

    pub(crate) fn has_round_for(&self, in_use: &InUse) -> bool {
        self.0.iter().any(|(_, applies)| applies(in_use))
    }

    /// Removes and returns the first round that applies.
    pub(crate) fn deal(&mut self, in_use: &InUse) -> Option<Round> {
        let index = self.0.iter().position(|(_, applies)| applies(in_use))?;
        Some(self.0.remove(index).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_round_is_played_only_once_a_client_uses_what_it_tests() {
        let mut opening = Opening::new(1, None);
        let mut in_use = InUse::default();
        assert_eq!(std::iter::from_fn(|| opening.deal(&in_use)).count(), 3);
        in_use.has_weak_acks = true;
        assert_eq!(
            opening.deal(&in_use).unwrap().to_string(),
            "isolate leader for 11s"
        );
    }
}
