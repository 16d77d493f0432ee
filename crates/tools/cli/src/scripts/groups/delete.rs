//! `kafka-consumer-groups --delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_client::{AdminError, BrokerError, ErrorCode, TopicPartition};

use super::lookup::slices;
use crate::{
    failure::Exit,
    scripts::{
        error::{Error, Exception, Result},
        java::{say, table},
        options::Options,
    },
    session::Session,
};

/// Fails unless every error is GROUP_ID_NOT_FOUND. Kafka's tool exits with 0 for a group that does
/// not exist, and users' clean-up scripts rely on that exit code.
fn outcome<'a>(mut errors: impl Iterator<Item = &'a AdminError>) -> Result {
    let is_not_found = |error: &AdminError| match error {
        AdminError::Rejected(error) => error.code == ErrorCode::GroupIdNotFound,
        _ => false,
    };
    if errors.all(is_not_found) {
        return Ok(());
    }
    Err(Error::Reported(Exit::Failed))
}

pub(super) async fn groups(session: &Session, groups: &[String]) -> Result {
    let mut deleted = Vec::new();
    let mut failed = BTreeMap::new();
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    for (group, result) in session.admin.delete_groups(&names).await {
        match result {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => drop(failed.insert(group, error)),
        }
    }
    let deleted = deleted.join(", ");
    if failed.is_empty() {
        return say(&format!(
            "Deletion of requested consumer groups ({deleted}) was successful."
        ));
    }
    say("\nError: Deletion of some consumer groups failed:")?;
    for (group, error) in &failed {
        let error = Exception::from(error.clone());
        say(&format!(
            "* Group '{group}' could not be deleted due to: {error}"
        ))?;
    }
    if !deleted.is_empty() {
        say(&format!(
            "\nThese consumer groups were deleted successfully: {deleted}"
        ))?;
    }
    outcome(failed.values())
}

pub(super) async fn offsets(options: &Options, session: &Session, group: &str) -> Result {
    let mut results = BTreeMap::<TopicPartition, Result<(), AdminError>>::new();
    let mut partitions = Vec::new();
    for slice in slices(options)? {
        let name = slice.topic.as_str();
        let mut numbers = slice.partitions.unwrap_or_default();
        if numbers.is_empty() {
            let metadata = session.admin.describe_topics(Some(&[name])).await?;
            let topic = metadata.topics.get(name);
            numbers.extend(topic.iter().flat_map(|topic| topic.partitions.keys()));
            if numbers.is_empty() {
                let code = topic
                    .and_then(|topic| topic.error)
                    .unwrap_or(ErrorCode::UnknownTopicOrPartition);
                results.insert(
                    TopicPartition::new(name, -1),
                    Err(BrokerError {
                        code,
                        message: None,
                    }
                    .into()),
                );
            }
        }
        partitions.extend(
            numbers
                .into_iter()
                .map(|number| TopicPartition::new(name, number)),
        );
    }
    let response = session.admin.delete_group_offsets(group, &partitions).await;
    say(&match &response {
        Ok(deleted) if deleted.values().all(Result::is_ok) => {
            format!("Request succeeded for deleting offsets from group {group}.")
        }
        Ok(_) => {
            "\nError: Encountered some partition-level error, see the follow-up details.".to_owned()
        }
        Err(error) => format!("\nError: {}", Exception::from(error.clone()).message),
    })?;
    match &response {
        Ok(deleted) => results.extend(
            deleted
                .iter()
                .map(|(key, result)| (key.clone(), result.clone().map_err(Into::into))),
        ),
        Err(error) => results.extend(partitions.into_iter().map(|key| (key, Err(error.clone())))),
    }
    let mut rows = Vec::from_iter(results.iter().map(|(key, result)| {
        let number = if key.partition < 0 {
            "-".to_owned()
        } else {
            key.partition.to_string()
        };
        let status = match result.clone() {
            Ok(()) => "Successful".to_owned(),
            Err(error) => format!("Error: {}", Exception::from(error)),
        };
        vec![key.topic.to_string(), number, status]
    }));
    // Kafka sorts the partition numbers as text.
    rows.sort();
    let columns = [("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)];
    say(&format!("\n{}", table(&columns, &["TOPIC"], &rows)))?;
    outcome(results.values().filter_map(|result| result.as_ref().err()))
}
