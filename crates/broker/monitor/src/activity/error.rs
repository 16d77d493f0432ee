//! An error that a client was sent.

use ottla_access::{Operation, Resource, ResourceType};
use ottla_types::MonotonicMs;

const NAME_CHARACTERS_MAX: usize = 256;
const REASON_CHARACTERS_MAX: usize = 400;

/// What an error means for a consumer. The gateway derives it from the API and the error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The ACLs deny this operation on the error's resource.
    Denied(Operation),
    MissingTopic,
    /// The coordinator does not admit the client to the group, and will not on a retry.
    JoinRefused,
    /// A fetch fails for another reason than its offset or a change of the leader.
    FetchRefused,
    /// The group's offsets are part of an open transaction (KIP-447).
    UnstableOffsets,
    /// A share consumer has acknowledged a record that it no longer held.
    LockExpired,
    Other,
}

/// An error in a response, with the reason that the broker knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError {
    pub kind: ErrorKind,
    /// The name of the API, such as `Produce`.
    pub api: String,
    /// The name of the error code, such as `INVALID_TIMESTAMP`.
    pub code: String,
    /// The type and the name of what the error is about, if the response or the denial says so.
    pub resource: Option<(ResourceType, String)>,
    /// Empty if the code says it all.
    pub reason: String,
}

/// An error, and how often one connection has got it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecentError {
    /// The last occurrence. Earlier ones may have had another reason.
    pub error: ClientError,
    pub count: u64,
    /// On the clock of [`ActivityLog::now`](crate::ActivityLog::now).
    pub last_at: MonotonicMs,
}

impl ClientError {
    /// Creates an error, with the resource's name and the reason shortened.
    pub fn new(
        kind: ErrorKind,
        api: &str,
        code: &str,
        resource: Option<Resource<'_>>,
        reason: &str,
    ) -> ClientError {
        let shorten = |text: &str, characters| text.chars().take(characters).collect();
        ClientError {
            kind,
            api: api.to_owned(),
            code: code.to_owned(),
            resource: resource
                .map(|resource| (resource.kind, shorten(resource.name, NAME_CHARACTERS_MAX))),
            reason: shorten(reason, REASON_CHARACTERS_MAX),
        }
    }

    pub fn resource(&self) -> Option<Resource<'_>> {
        let (kind, name) = self.resource.as_ref()?;
        Some(Resource { kind: *kind, name })
    }

    pub(crate) fn topic(&self) -> Option<&str> {
        let topic = self
            .resource()
            .filter(|resource| resource.kind == ResourceType::Topic);
        Some(topic?.name)
    }

    pub(super) fn denies_group(&self) -> bool {
        matches!(
            (self.kind, &self.resource),
            (ErrorKind::Denied(_), Some((ResourceType::Group, _)))
        )
    }

    /// Returns whether two errors differ at most in their reason.
    pub fn is_repeated_by(&self, other: &ClientError) -> bool {
        (&self.api, &self.code, &self.resource) == (&other.api, &other.code, &other.resource)
    }

    pub(super) fn bytes(&self) -> usize {
        256 + self.resource().map_or(0, |resource| resource.name.len()) + self.reason.len()
    }
}
