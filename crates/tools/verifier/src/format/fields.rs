//! The required and optional fields of a history line, for each operation and stage.

use super::{FormatError, Kind, Line, Op};

/// The stage of an operation that a history line records, which determines the allowed fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The operation starts.
    Invoke,
    /// The operation succeeded.
    Ok,
    /// The operation failed, or its outcome is unknown.
    NotOk,
    /// The event is recorded as a single line, with no separate completion.
    Single,
}

/// The names of the required fields and of the optional fields.
type Fields = (&'static [&'static str], &'static [&'static str]);

/// A predicate that tests whether a history line has a particular field.
type IsPresent = fn(&Line<'_>) -> bool;

/// The operation-specific fields of a history line, each with its presence test.
const FIELDS: &[(&str, IsPresent)] = &[
    ("error", |line| line.error.is_some()),
    ("sends", |line| line.sends.is_some()),
    ("idempotent", |line| line.idempotent.is_some()),
    ("polls", |line| line.polls.is_some()),
    ("rebalanced", |line| line.rebalanced.is_some()),
    ("partitions", |line| line.partitions.is_some()),
    ("topics", |line| line.topics.is_some()),
    ("group", |line| line.group.is_some()),
    ("spec", |line| line.spec.is_some()),
    ("change", |line| line.change.is_some()),
    ("action", |line| line.action.is_some()),
    ("name", |line| line.name.is_some()),
    ("exists", |line| line.exists.is_some()),
    ("configs", |line| line.configs.is_some()),
    ("fault", |line| line.fault.is_some()),
    ("phase", |line| line.phase.is_some()),
    ("target", |line| line.target.is_some()),
    ("in_force", |line| line.in_force.is_some()),
    ("seen", |line| line.seen.is_some()),
    ("event", |line| line.event.is_some()),
];

impl Op {
    /// Returns whether the operation is recorded as one line instead of an invocation and a
    /// completion.
    pub const fn is_single(self) -> bool {
        match self {
            Self::Send
            | Self::Poll
            | Self::SharePoll
            | Self::ShareFinish
            | Self::CommitOffset
            | Self::CommittedOffset
            | Self::ListOffsets
            | Self::FinalRead
            | Self::CommitTransaction
            | Self::Admin => false,
            Self::Assign
            | Self::Subscribe
            | Self::Seek
            | Self::CrashClient
            | Self::Ownership
            | Self::Fault
            | Self::BeginTransaction
            | Self::AbortTransaction
            | Self::Event => true,
        }
    }

    const fn fields(self, stage: Stage) -> Fields {
        match (self, stage) {
            (Self::Send, Stage::Invoke | Stage::Ok) => (&["sends"], &["idempotent"]),
            (Self::Send, _) => (&[], &["sends", "idempotent", "error"]),
            (Self::Poll, Stage::Invoke) => (&[], &[]),
            (Self::Poll, Stage::Ok) => (&["polls"], &["rebalanced"]),
            (Self::Poll, _) => (&[], &["polls", "rebalanced", "error"]),
            (Self::ShareFinish | Self::CommitOffset | Self::CommittedOffset, Stage::Invoke) => {
                (&["group", "partitions"], &[])
            }
            (Self::SharePoll, Stage::Invoke) => (&["group"], &[]),
            (Self::ListOffsets, Stage::Invoke) => (&["spec", "partitions"], &[]),
            (
                Self::CommittedOffset | Self::ListOffsets | Self::FinalRead | Self::SharePoll,
                Stage::Ok,
            ) => (&["partitions"], &[]),
            (Self::FinalRead | Self::CommitTransaction, Stage::Invoke) => (&[], &[]),
            (Self::Admin, Stage::Invoke) => (&["action", "name"], &["configs"]),
            (Self::Admin, Stage::Ok) => (&[], &["exists", "configs"]),
            (Self::ShareFinish | Self::CommitOffset | Self::CommitTransaction, Stage::Ok) => {
                (&[], &[])
            }
            (
                Self::ShareFinish
                | Self::CommitOffset
                | Self::CommittedOffset
                | Self::ListOffsets
                | Self::FinalRead
                | Self::CommitTransaction
                | Self::SharePoll
                | Self::Admin,
                _,
            ) => (&[], &["error"]),
            (Self::Assign | Self::Seek, _) => (&["partitions"], &[]),
            (Self::Subscribe, _) => (&["topics"], &["group"]),
            (Self::CrashClient | Self::BeginTransaction | Self::AbortTransaction, _) => (&[], &[]),
            (Self::Ownership, _) => (&["group", "change", "partitions"], &[]),
            (Self::Fault, _) => (&["fault", "phase"], &["target", "in_force", "seen"]),
            (Self::Event, _) => (&["event"], &["partitions", "seen"]),
        }
    }
}

impl Line<'_> {
    /// Validates the line's kind and fields, and returns the stage of the operation that it
    /// records.
    ///
    /// # Errors
    /// The kind or the presence of an id does not fit the operation, a required field is missing,
    /// or a field is not allowed. The error names `line` and the field.
    pub fn stage(&self, line: u64) -> Result<Stage, FormatError> {
        let kind = self.kind;
        let op = self.op;
        let wrong =
            |field: &str, message: String| Err(FormatError::new(line, field.to_owned(), message));
        let stage = match (op.is_single(), kind) {
            (true, Kind::Info) => Stage::Single,
            (true, Kind::Invoke | Kind::Ok | Kind::Fail) => {
                return wrong("kind", format!("`{op}` is one line of kind `info`"));
            }
            (false, Kind::Invoke) => Stage::Invoke,
            (false, Kind::Ok) => Stage::Ok,
            (false, Kind::Fail | Kind::Info) => Stage::NotOk,
        };
        if op.is_single() && self.id.is_some() {
            return wrong("id", format!("`{op}` is one line and has no id"));
        }
        if !op.is_single() && self.id.is_none() {
            return wrong(
                "id",
                format!("`{op}` needs an id, which joins its two lines"),
            );
        }
        let (required, optional) = op.fields(stage);
        for (name, is_present) in FIELDS {
            let present = is_present(self);
            if !present && required.contains(name) {
                return wrong(name, format!("missing: `{op}` of kind `{kind}` needs it"));
            }
            if present && !required.contains(name) && !optional.contains(name) {
                return wrong(name, format!("`{op}` of kind `{kind}` does not allow it"));
            }
        }
        Ok(stage)
    }
}
