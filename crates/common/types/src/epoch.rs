//! Leader, partition, broker and producer epochs.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! epoch {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            /// The first epoch.
            pub const ZERO: $name = $name(0);

            /// Creates an epoch. Returns `None` for a negative number, which means "no epoch" on
            /// the wire.
            pub const fn new(value: $inner) -> Option<$name> {
                if value < 0 { None } else { Some($name(value)) }
            }

            /// Creates an epoch, clamping a negative number to zero.
            pub const fn saturating(value: $inner) -> $name {
                $name(if value < 0 { 0 } else { value })
            }

            /// Returns the epoch as the integer used on the wire.
            pub const fn get(self) -> $inner {
                self.0
            }

            /// Returns the next epoch, saturating at the maximum.
            #[must_use]
            pub const fn next(self) -> $name {
                $name(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

epoch!(
    /// The epoch of a partition's leader, which fences a deposed leader (KIP-101, KIP-320).
    LeaderEpoch,
    i32
);
epoch!(
    /// The version of a partition's leader and ISR state, which fences a stale ISR change
    /// (KIP-497).
    PartitionEpoch,
    i32
);
epoch!(
    /// The epoch of a broker registration, which fences the broker's earlier incarnations
    /// (KIP-903).
    BrokerEpoch,
    i64
);
epoch!(
    /// The epoch of a producer id, which fences earlier producers with that id (KIP-98).
    ProducerEpoch,
    i16
);

impl LeaderEpoch {
    /// The smallest gap between two leader epochs that counts as a deliberate jump rather than a
    /// series of elections. The epoch jumps by at least twice this after a restore, a mirror's
    /// promotion, or a recovery from older metadata, so that no epoch is used twice (guarantees
    /// `safe-quorum-recovery` and `ids-never-reused`).
    pub const JUMP_MIN: u16 = 5_000;

    /// Returns whether this epoch follows `earlier` through ordinary elections: it is higher, by
    /// less than [`LeaderEpoch::JUMP_MIN`].
    pub fn follows_by_elections(self, earlier: LeaderEpoch) -> bool {
        (1..i32::from(LeaderEpoch::JUMP_MIN)).contains(&(self.get() - earlier.get()))
    }
}
