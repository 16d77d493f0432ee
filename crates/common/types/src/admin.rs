//! The states, modes and actions that Ottla's own admin APIs carry as strings (ADR 37).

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
        /// Changes its options.
        Alter = "alter",
        /// Stops copying.
        Pause = "pause",
        /// Continues copying, which also cancels a promotion.
        Resume = "resume",
        /// Accepts the loss of the records that the source deleted before they were copied.
        AcceptGaps = "accept-gaps",
        /// Begins a promotion.
        Promote = "promote",
        /// Deletes the mirror, and its topics unless they were promoted.
        Delete = "delete",
    }
);

named_enum!(
    /// Whether a promotion waits for the source, and which of the copied records it keeps.
    PromotionMode {
        /// Waits until the source is quiet.
        Planned = "planned",
        /// Takes the last cut, without the source.
        Forced = "forced",
        /// Like `Forced`, but takes whatever has been copied.
        Incomplete = "incomplete",
    }
);

named_enum!(
    /// A mirror's state as DescribeMirrors reports it, without the mode of a promotion.
    MirrorStage {
        /// It follows the source.
        Copying = "copying",
        /// It copies nothing until it is resumed.
        Paused = "paused",
        /// A promotion has begun.
        Promoting = "promoting",
        /// Its topics are writable. This is final.
        Promoted = "promoted",
    }
);

named_enum!(
    /// Whether a partition's move cannot be made, is in progress, or has yet to start.
    MoveState {
        /// It cannot be made.
        Blocked = "blocked",
        /// It is in progress.
        Moving = "moving",
        /// It has yet to start.
        Planned = "planned",
    }
);

named_enum!(
    /// A condition of a broker that placement and elections respect. It outlasts restarts, also on new
    /// disks, which cannot be told from disks that are not mounted.
    BrokerFlag {
        /// It leads only if no other replica can, and is not declared lost.
        Maintenance = "maintenance",
        /// Its replicas move away. It is removed once it has none and has stopped.
        Decommissioning = "decommissioning",
        /// It has been down for `ottla.balancer.repair.delay.ms`. Ends when it is unfenced.
        Lost = "lost",
        /// `cordoned.log.dirs` covers all its working directories (KIP-1066). The broker sets this.
        Cordoned = "cordoned",
    }
);

named_enum!(
    /// Why a broker, or one of its disks, is demoted.
    DemotionCause {
        /// Its syncs take much longer than those of the other brokers.
        SlowDisk = "slow disk",
        /// A write or a sync does not end.
        HungDisk = "hung disk",
        /// A shard handles no messages.
        Blocked = "blocked",
        /// Round trips to or from it take much longer than those between the other brokers.
        SlowResponses = "slow responses",
        /// Calls to or from it get no response.
        Unreachable = "unreachable",
    }
);

impl DemotionCause {
    /// Returns whether something makes no progress at all.
    pub const fn is_hang(self) -> bool {
        match self {
            DemotionCause::HungDisk | DemotionCause::Blocked | DemotionCause::Unreachable => true,
            DemotionCause::SlowDisk | DemotionCause::SlowResponses => false,
        }
    }

    /// Returns whether this is a hang and `other` is not.
    pub const fn outweighs(self, other: DemotionCause) -> bool {
        self.is_hang() && !other.is_hang()
    }
}

named_enum!(
    /// What keeps a running broker from doing its work, from worst to least.
    DegradationKind {
        /// A call to one of its disks has hung for a session timeout.
        StalledDisk = "stalled disk",
        /// One of its shards has handled nothing for a session timeout.
        Blocked = "blocked",
        /// The controller has demoted it.
        Demoted = "demoted",
        /// The controller has demoted one of its several disks.
        DemotedDisk = "demoted disk",
    }
);

named_enum!(
    /// What a broker's own load can use up.
    SaturatedResource {
        /// The bandwidth or the operations of a log directory.
        Disk = "disk",
        /// Its cores, or the CPU quota of its container.
        Cpu = "cpu",
        /// The bandwidth of its network interface.
        Network = "network",
    }
);

named_enum!(
    /// Whether one node's pings reach another, from worst to best.
    LinkState {
        /// A ping has had no response for a session timeout.
        Silent = "silent",
        /// No ping has ended yet, or the present one is late.
        Unknown = "unknown",
        /// The pings get responses.
        Up = "up",
    }
);

named_enum!(
    /// What the balancer reports of a broker. One that is simply up has no condition.
    BrokerCondition {
        /// It is fenced or shutting down, or has an offline log directory.
        Down = "down",
        /// It has no disk space.
        Full = "full",
        /// It has lost its roles for lack of progress: see [`DemotionCause`].
        Demoted = "demoted",
        /// One of its several disks is demoted.
        DemotedDisk = "demoted disk",
        /// It has [`BrokerFlag::Maintenance`].
        Maintenance = "maintenance",
        /// It has [`BrokerFlag::Decommissioning`].
        Decommissioning = "decommissioning",
        /// It has [`BrokerFlag::Lost`].
        Lost = "lost",
        /// It has [`BrokerFlag::Cordoned`].
        Cordoned = "cordoned",
        /// No other broker gets a response from it.
        Unreachable = "unreachable",
        /// One of its disks has failed.
        FailedDisk = "failed disk",
        /// It is decommissioning, and has no replicas left.
        Drained = "drained",
        /// It is decommissioning, but stays registered while it is a voter.
        Voter = "voter",
        /// It is decommissioning, and has logs of deleted topics, which are not moved.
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
