//! Listing, describing and deleting groups and their offsets.

pub(crate) mod alter_share_group_offsets;
pub(crate) mod delete_groups;
pub(crate) mod delete_share_group_offsets;
pub(crate) mod describe_groups;
pub(crate) mod describe_members;
pub(crate) mod describe_share_group_offsets;
pub(crate) mod diagnose_groups;
pub(crate) mod list_groups;
mod membership;
pub(crate) mod offset_delete;
pub(crate) mod streams_group_describe;
pub(crate) mod topology_description;
