//! Finds the groups and partitions that `kafka-consumer-groups` acts on.

use std::collections::BTreeMap;

use ottla_client::{AdminError, ErrorCode, GroupDescription, GroupListing};

use crate::{
    items::TopicSlice,
    scripts::{
        error::{Error, Result},
        options::Options,
    },
    session::Session,
};

pub(super) fn failure_text(reason: &str) -> String {
    format!("\nError: Executing consumer group command failed due to {reason}")
}

/// Returns whether a group is a consumer group. The protocol type is empty if the group's consumers
/// assign partitions manually and only commit offsets.
fn is_consumer(protocol_type: &str) -> bool {
    matches!(protocol_type, "" | "consumer")
}

pub(super) async fn consumer_groups(session: &Session) -> Result<BTreeMap<String, GroupListing>> {
    session.warn_if_offline("__consumer_offsets").await;
    let mut groups = session.admin.list_groups().await?;
    groups.retain(|_, listing| is_consumer(&listing.protocol_type));
    Ok(groups)
}

/// Checks that a described group is a consumer group. `None` if there is no group of that name.
pub(super) fn consumer_group(
    name: &str,
    described: Result<GroupDescription, AdminError>,
) -> Result<Option<GroupDescription>> {
    match described {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => Ok(None),
        Err(error) => Err(error.into()),
        Ok(group) if is_consumer(&group.protocol_type) => Ok(Some(group)),
        Ok(group) => Err(Error::failed(format!(
            "{name} is not a consumer group ({}).",
            group.protocol_type
        ))),
    }
}

/// Parses the values of `--topic`.
pub(super) fn slices(options: &Options) -> Result<Vec<TopicSlice>> {
    let topics = options.values("topic").into_iter();
    topics
        .map(|text| text.parse().map_err(Error::Usage))
        .collect()
}
