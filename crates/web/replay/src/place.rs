//! The name under which a job keeps how far it has got.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use md5::{Digest as _, Md5};
use ottla_client::{Admin, AdminError, CommittedOffset, TopicPartition};
use ottla_types::REPLAY_GROUP_PREFIX;

/// The committed offsets of a [`Place`].
pub type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// The kind of job that has a place.
#[derive(Clone, Copy, Debug)]
pub enum Job {
    /// A replay, which may be run again at any time. Its place does not expire.
    Replay,
    /// The re-send of offsets that the user has picked.
    Resend,
    /// The import of one file.
    Import,
}

/// The id of the consumer group that holds a job's offsets, and also its transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place(String);

impl Place {
    /// Returns the place of a job on `topic`. `target` and `conditions` tell it from the topic's
    /// other jobs.
    ///
    /// A change of this name would make every replay repeat its records.
    #[must_use]
    pub fn new(
        job: Job,
        topic: &str,
        target: Option<&str>,
        conditions: &BTreeSet<String>,
    ) -> Place {
        let prefix = match job {
            Job::Replay => REPLAY_GROUP_PREFIX,
            Job::Resend => "ottla-resend-",
            Job::Import => "ottla-import-",
        };
        let mut hash = Md5::new();
        let conditions = conditions.iter().map(String::as_str);
        for text in [target.unwrap_or_default()].into_iter().chain(conditions) {
            hash.update((text.len() as u64).to_be_bytes());
            hash.update(text);
        }
        let digest = u128::from_be_bytes(hash.finalize().into());
        Place(format!("{prefix}{topic}-{:016x}", digest >> 64))
    }

    /// Returns the group's id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the offsets, which a running job may move at any moment.
    ///
    /// # Errors
    /// The group's coordinator refused, or did not respond.
    pub async fn read(&self, admin: &Admin) -> Result<Offsets, AdminError> {
        admin.group_offsets(&self.0, None).await
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(target: Option<&str>, conditions: &[&str]) -> Place {
        let conditions = conditions.iter().map(ToString::to_string).collect();
        Place::new(Job::Replay, "dlq", target, &conditions)
    }

    #[test]
    fn a_place_keeps_its_name_in_every_release() {
        assert_eq!(
            place(None, &[]).as_str(),
            "ottla-replay-dlq-7dea362b3fac8e00"
        );
    }

    #[test]
    fn a_place_belongs_to_its_target_and_conditions_in_any_order() {
        assert_eq!(place(None, &["a", "b"]), place(None, &["b", "a"]));
        assert_ne!(place(None, &["a", "b"]), place(None, &["ab"]));
        assert_ne!(place(Some("a"), &[]), place(None, &["a"]));
    }
}
