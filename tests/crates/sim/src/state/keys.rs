//! The records of a run with compaction.

use ottla_records::{BatchBuilder, Codec};

use crate::{
    params::{CompactionParams, Micros, Params, SECOND},
    rng::Rng,
};

/// Draws keys, tombstones and codecs.
pub(crate) struct Keys {
    pub(crate) params: CompactionParams,
    pub(crate) rng: Rng,
}

impl Keys {
    pub(crate) fn new(params: &Params) -> Option<Keys> {
        Some(Keys {
            params: params.compaction.filter(|_| !params.mix.has_recovery())?,
            rng: Rng::new(params.seed ^ 0x6b65_7973),
        })
    }

    pub(crate) fn codec(&mut self) -> Codec {
        [Codec::None, Codec::None, Codec::None, Codec::Snappy][self.rng.index(4)]
    }

    /// Adds a keyed record. Keys go out of use over time, so that no later write hides a lost value
    /// or a missed tombstone.
    pub(crate) fn push(
        &mut self,
        builder: &mut BatchBuilder,
        now: Micros,
        timestamp: i64,
        value: &[u8],
    ) {
        let key = now / (SECOND / 4) + self.rng.below(self.params.keys);
        let value = (!self.rng.chance(self.params.tombstones)).then_some(value);
        let unique = self.rng.draw().to_be_bytes();
        builder.push(
            timestamp,
            Some(&key.to_be_bytes()),
            value,
            &[("id", Some(&unique))],
        );
    }
}
