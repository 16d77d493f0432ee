//! The calls of a backup round, in the encoding of ADR 2.

use serde::{Deserialize, Serialize};

use ottla_bucket::Part;
use ottla_types::PartitionId;

use crate::context::BackupStatus;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Cut {
        number: u64,
        step: Step,
    },
    /// Uploads the records below the cut.
    Upload {
        number: u64,
    },
    Published(BackupStatus),
}

/// Which topics are read. A record depends only on those of its own step and of later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    Transactions,
    Offsets,
    Records,
    Schemas,
}

impl Step {
    pub(super) const ALL: [Step; 4] = [
        Step::Transactions,
        Step::Offsets,
        Step::Records,
        Step::Schemas,
    ];
}

/// The reply to every call, which is empty except for [`Call::Upload`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(super) part: Part,
    /// The partitions that have a log on the broker, but could not be included.
    pub(super) unknown: Vec<PartitionId>,
}
