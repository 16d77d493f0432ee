//! The states, modes and actions that Ottla's own admin APIs carry as strings
//! (crates/gateway/admin/src/service.rs).

use serde::{Deserialize, Serialize};

use crate::name::names;

macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        names!($name { $($variant = $text,)+ });
    };
}

named_enum!(
    /// What an AlterMirror request does.
    MirrorAction {
        /// Starts a new mirror.
        Create = "create",
        /// Changes the mirror's options.
        Alter = "alter",
        /// Stops copying from the source until the mirror is resumed.
        Pause = "pause",
        /// Continues copying, which also cancels a promotion.
        Resume = "resume",
        /// Accepts the loss of the records that the source deleted before they were copied.
        AcceptGaps = "accept-gaps",
        /// Begins a promotion, which ends the copying and makes the mirror's topics writable.
        Promote = "promote",
        /// Deletes the mirror, and its topics unless they were promoted.
        Delete = "delete",
    }
);

named_enum!(
    /// Whether a promotion waits for the source, and which of the copied records it keeps.
    PromotionMode {
        /// Waits until writes to the source have stopped and all its records are copied.
        // Early stores of level 2 may have this mode, which also changed the ACLs of the source.
        #[serde(alias = "BlockWriters")]
        Planned = "planned",
        /// Does not wait for the source. Truncates the copies to the last consistent cut, at which
        /// every transaction is whole or absent.
        Forced = "forced",
        /// Does not wait for the source, and keeps all copied records, even without a consistent
        /// cut.
        Incomplete = "incomplete",
    }
);

named_enum!(
    /// A mirror's state as DescribeMirrors reports it, without the mode of a promotion.
    MirrorStage {
        /// The mirror copies new records from its source.
        Copying = "copying",
        /// The mirror copies nothing until it is resumed.
        Paused = "paused",
        /// A promotion has begun.
        Promoting = "promoting",
        /// The mirror's topics are writable. This state is final.
        Promoted = "promoted",
    }
);

named_enum!(
    /// Whether a partition's move cannot be made, is in progress, or has yet to start.
    MoveState {
        /// The move cannot be made at present.
        Blocked = "blocked",
        /// The move is in progress.
        Moving = "moving",
        /// The move has not started yet.
        Planned = "planned",
    }
);

named_enum!(
    /// A flag on a broker that affects replica placement and leader elections. It survives
    /// restarts,
/// even with empty disks, because a new disk cannot be told from a disk that is not mounted.
    BrokerFlag {
        /// The broker leads a partition only if no other replica can, and is never declared lost.
        Maintenance = "maintenance",
        /// The broker's replicas are moved away. It is unregistered once it has none and has
        /// stopped.
        Decommissioning = "decommissioning",
        /// The broker has been down for `ottla.balancer.repair.delay.ms`. Unfencing clears the
        /// flag.
        Lost = "lost",
        /// `cordoned.log.dirs` covers all the broker's working log directories (KIP-1066). The
        /// broker sets this flag itself.
        Cordoned = "cordoned",
    }
);

named_enum!(
    /// Why a broker, or one of its disks, is demoted.
    DemotionCause {
        /// The disk's syncs take much longer than those of the other brokers.
        SlowDisk = "slow disk",
        /// A write or a sync does not complete.
        HungDisk = "hung disk",
        /// One of the broker's shard threads has stopped handling messages.
        Blocked = "blocked",
        /// Round trips to or from the broker take much longer than those between the other brokers.
        SlowResponses = "slow responses",
        /// Calls to or from the broker get no response.
        Unreachable = "unreachable",
    }
);

impl DemotionCause {
    /// Returns whether the broker or disk makes no progress at all, as opposed to being slow.
    pub const fn is_hang(self) -> bool {
        match self {
            DemotionCause::HungDisk | DemotionCause::Blocked | DemotionCause::Unreachable => true,
            DemotionCause::SlowDisk | DemotionCause::SlowResponses => false,
        }
    }

    /// Returns whether this cause is more severe than `other`: a hang, where `other` is slowness.
    pub const fn outweighs(self, other: DemotionCause) -> bool {
        self.is_hang() && !other.is_hang()
    }
}

named_enum!(
    /// Why a running broker is degraded. The variants are ordered from most to least severe.
    DegradationKind {
        /// An operation on one of the broker's disks has hung for a session timeout.
        StalledDisk = "stalled disk",
        /// One of the broker's shard threads has handled no message for a session timeout.
        Blocked = "blocked",
        /// The controller has demoted the broker for being slow or partly unreachable.
        Demoted = "demoted",
        /// The controller has demoted one disk of a broker that has several.
        DemotedDisk = "demoted disk",
    }
);

named_enum!(
    /// A resource that a broker's own workload can saturate.
    SaturatedResource {
        /// The bandwidth or the operations of a log directory.
        Disk = "disk",
        /// The broker's cores, or the CPU quota of its container.
        Cpu = "cpu",
        /// The bandwidth of the broker's network interface.
        Network = "network",
    }
);

named_enum!(
    /// Whether one node's pings reach another, from worst to best.
    LinkState {
        /// A ping has had no response for a session timeout.
        Silent = "silent",
        /// No ping has completed yet, or the response to the current ping is late.
        Unknown = "unknown",
        /// The pings get responses.
        Up = "up",
    }
);

named_enum!(
    /// A condition of a broker, as the balancer reports it. A healthy broker has none.
    BrokerCondition {
        /// The broker is fenced or shutting down, or has an offline log directory.
        Down = "down",
        /// The broker has no free disk space.
        Full = "full",
        /// The broker has lost its leaderships for being slow or unreachable: see
        /// [`DemotionCause`].
        Demoted = "demoted",
        /// One disk of a broker that has several is demoted.
        DemotedDisk = "demoted disk",
        /// The broker is in maintenance mode ([`BrokerFlag::Maintenance`]).
        Maintenance = "maintenance",
        /// The broker's replicas are being moved away ([`BrokerFlag::Decommissioning`]).
        Decommissioning = "decommissioning",
        /// The broker has been down long enough to be replaced ([`BrokerFlag::Lost`]).
        Lost = "lost",
        /// The broker accepts no new replicas ([`BrokerFlag::Cordoned`]).
        Cordoned = "cordoned",
        /// No other broker gets a response from this broker.
        Unreachable = "unreachable",
        /// One of the broker's disks has failed.
        FailedDisk = "failed disk",
        /// The broker is being decommissioned, and has no replicas left.
        Drained = "drained",
        /// The broker is being decommissioned, but stays registered because its node is a voter of
        /// the controller quorum.
        Voter = "voter",
        /// The broker is being decommissioned, but still has logs of soft-deleted topics, which are
        /// not moved.
        HasDeletedTopics = "has deleted topics",
    }
);

impl From<BrokerFlag> for BrokerCondition {
    fn from(flag: BrokerFlag) -> BrokerCondition {
        match flag {
            BrokerFlag::Maintenance => BrokerCondition::Maintenance,
            BrokerFlag::Decommissioning => BrokerCondition::Decommissioning,
            BrokerFlag::Lost => BrokerCondition::Lost,
            BrokerFlag::Cordoned => BrokerCondition::Cordoned,
        }
    }
}

impl BrokerCondition {
    /// Returns whether this condition is among the names that a node has reported.
    pub fn is_in(self, names: &[impl std::ops::Deref<Target = str>]) -> bool {
        names.iter().any(|name| &**name == self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_parses_to_its_value_and_an_unknown_one_is_an_error() {
        let condition = BrokerCondition::FailedDisk;
        assert_eq!(condition.name().parse(), Ok(condition));
        let error = "Promoted".parse::<MirrorStage>().unwrap_err();
        assert_eq!(
            error.to_string(),
            "\"Promoted\" is unknown to this version of Ottla"
        );
    }
}
