//! Reads raft log entries of protocol versions 1 and 2, which kept the live brokers inside the command.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::{Deserialize, de::DeserializeOwned};

use ottla_types::BrokerId;

use super::layout::{BadValue, decode};
use super::types::{Entry, LogId, Proposal};

#[derive(Deserialize)]
struct OldEntry<T> {
    log_id: LogId,
    payload: OldPayload<T>,
}

#[derive(Deserialize)]
enum OldPayload<T> {
    Normal(OldProposal<T>),
}

#[derive(Deserialize)]
enum OldProposal<T> {
    Command(T),
}

#[derive(Deserialize)]
struct LiveField {
    #[serde(default)]
    live: BTreeSet<BrokerId>,
}

/// Decodes a stored log entry in the current format or the old one.
pub(super) fn decode_entry(bytes: &[u8]) -> Result<Entry, BadValue> {
    decode("entry", bytes).or_else(|error| upgrade(bytes).ok_or(error))
}

/// Decodes an old entry twice: once for the command, and once for its `live` field alone.
fn upgrade(bytes: &[u8]) -> Option<Entry> {
    let (log_id, command) = decode_old(bytes)?;
    let (_, variant) = decode_old::<BTreeMap<String, LiveField>>(bytes)?;
    let live = variant.into_values().next()?.live;
    let payload = EntryPayload::Normal(Proposal::Apply { command, live });
    Some(Entry { log_id, payload })
}

fn decode_old<T: DeserializeOwned>(bytes: &[u8]) -> Option<(LogId, T)> {
    let entry: OldEntry<T> = decode("entry", bytes).ok()?;
    let OldPayload::Normal(OldProposal::Command(command)) = entry.payload;
    Some((entry.log_id, command))
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use uuid::Uuid;

    use ottla_metadata::{Command, DeleteTopic, TopicRef, encode};
    use ottla_types::BrokerEpoch;

    use super::*;
    use crate::raft::types::log_id;

    #[derive(Serialize)]
    enum OldCommand {
        FailDirectories {
            broker_id: i32,
            broker_epoch: i64,
            directories: Vec<Uuid>,
            live: Vec<i32>,
        },
        DeleteTopics {
            topics: Vec<DeleteTopic>,
        },
    }

    /// Encodes an entry through openraft's own type, with the old proposal as its payload.
    fn old_entry(command: &OldCommand) -> Vec<u8> {
        let entry = encode(&Entry {
            log_id: log_id(3, 9),
            payload: EntryPayload::Normal(Proposal::Activate),
        });
        let head = entry
            .strip_suffix(&encode(&Proposal::Activate)[1..])
            .unwrap();
        [head, &encode(&BTreeMap::from([("Command", command)]))[1..]].concat()
    }

    #[test]
    fn an_old_entry_keeps_its_command_and_its_live_brokers() {
        let directories = vec![Uuid::from_u128(u128::MAX)];
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name("t".to_owned()),
            delay: None,
        }];
        for (old, command, live) in [
            (
                OldCommand::FailDirectories {
                    broker_id: 1,
                    broker_epoch: 0,
                    directories: directories.clone(),
                    live: vec![2, 3],
                },
                Command::FailDirectories {
                    broker_id: BrokerId(1),
                    broker_epoch: BrokerEpoch::ZERO,
                    directories,
                },
                [2, 3].map(BrokerId).into(),
            ),
            (
                OldCommand::DeleteTopics {
                    topics: topics.clone(),
                },
                Command::DeleteTopics { topics },
                BTreeSet::new(),
            ),
        ] {
            let bytes = old_entry(&old);
            let entry = decode_entry(&bytes).unwrap();
            assert_eq!(entry.log_id, log_id(3, 9));
            assert_eq!(
                entry.payload,
                EntryPayload::Normal(Proposal::Apply { command, live })
            );
            assert_eq!(decode_entry(&encode(&entry)), Ok(entry));
            assert!(decode_entry(&bytes[..bytes.len() - 1]).is_err());
        }
    }
}
