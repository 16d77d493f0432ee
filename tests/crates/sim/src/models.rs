//! What clients were told, and what the logs may therefore contain. Nothing here knows the cluster.

pub(crate) mod group_promises;
pub(crate) mod journal;
pub(crate) mod ledger;
pub(crate) mod originals;
pub(crate) mod promises;
pub(crate) mod standby;
