//! Models of the responses that clients received, and of what the logs may therefore contain. These
//! modules do not depend on the simulated cluster.

pub(crate) mod group_promises;
pub(crate) mod journal;
pub(crate) mod ledger;
pub(crate) mod originals;
pub(crate) mod promises;
pub(crate) mod standby;
