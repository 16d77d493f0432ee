//! Adds the data of invocation lines and single-line events to the history's tables.

use crate::format::{Action, FormatError, Line, Op, Phase, Place};

use super::{
    AdminCall, Configs, FaultMark, GroupOffset, NO_EPOCH, NO_OFFSET, NO_PARTITION, Ownership, Send,
    builder::{Builder, Invocation, LineContext},
};

impl Builder {
    /// Stores an invocation's data and returns what its completion line needs to know.
    pub(super) fn fill_invoke(
        &mut self,
        at: LineContext,
        operation: u32,
        line: &Line<'_>,
    ) -> Result<Invocation, FormatError> {
        let places = line.partitions.as_deref().unwrap_or_default();
        match line.op {
            Op::Send => self.fill_sends(at, operation, line),
            Op::CommitOffset | Op::ShareFinish | Op::CommittedOffset | Op::SharePoll => {
                let group = self.text(at, "group", line.group.as_deref().unwrap_or_default())?;
                if line.op != Op::CommittedOffset {
                    self.fill_offsets(at, operation, line.op, group, places)?;
                }
                Ok(Invocation::Group(group))
            }
            Op::ListOffsets if line.spec == Some(crate::format::Spec::Latest) => {
                Ok(Invocation::LatestOffsets)
            }
            Op::Admin => self.fill_admin(at, operation, line),
            Op::CommitTransaction => self
                .end_transaction(at, Some(operation))
                .map(|()| Invocation::Other),
            Op::ListOffsets
            | Op::Poll
            | Op::FinalRead
            | Op::BeginTransaction
            | Op::AbortTransaction
            | Op::Assign
            | Op::Subscribe
            | Op::Seek
            | Op::CrashClient
            | Op::Ownership
            | Op::Fault
            | Op::Event => Ok(Invocation::Other),
        }
    }

    fn fill_sends(
        &mut self,
        at: LineContext,
        operation: u32,
        line: &Line<'_>,
    ) -> Result<Invocation, FormatError> {
        let first = to_index(at, "sends", self.history.sends.len())?;
        let sends = line.sends.as_deref().unwrap_or_default();
        if sends.is_empty() {
            return Err(at.error("sends", "must contain at least one record"));
        }
        for (number, send) in sends.iter().enumerate() {
            if send.offset.is_some() {
                let field = format!("sends[{number}].offset");
                return Err(at.error(field, "not allowed in an invocation"));
            }
            let topic = self.topic(at, "sends", &send.topic)?;
            let value = self.value(at, "sends", &send.value.0)?;
            let key = match &send.key {
                Some(key) => Some(self.text(at, "sends", &key.0)?),
                None if send.tombstone => {
                    return Err(at.error(
                        format!("sends[{number}].key"),
                        "missing: a tombstone needs it",
                    ));
                }
                None => None,
            };
            let partition = match send.partition {
                Some(partition) => self.history.topics.partition(topic, partition),
                None => NO_PARTITION,
            };
            self.history.sends.push(Send {
                operation,
                topic,
                partition,
                value,
                key,
                is_tombstone: send.tombstone,
                offset: NO_OFFSET,
                epoch: NO_EPOCH,
            });
        }
        let count = to_index(at, "sends", sends.len())?;
        Ok(Invocation::Sends { first, count })
    }

    /// Stores the offsets of a commit or of a share group operation.
    pub(super) fn fill_offsets(
        &mut self,
        at: LineContext,
        operation: u32,
        op: Op,
        group: u32,
        places: &[Place<'_>],
    ) -> Result<(), FormatError> {
        for (number, place) in places.iter().enumerate() {
            let Some(offset) = place.offset else {
                return Err(at.error(format!("partitions[{number}].offset"), "missing"));
            };
            let partition = self.place(at, "partitions", &place.topic, place.partition)?;
            let table = if op == Op::CommitOffset {
                &mut self.history.commits
            } else {
                &mut self.history.shares
            };
            table.push(GroupOffset {
                operation,
                group,
                partition,
                offset,
            });
        }
        Ok(())
    }

    fn fill_admin(
        &mut self,
        at: LineContext,
        operation: u32,
        line: &Line<'_>,
    ) -> Result<Invocation, FormatError> {
        let index = to_index(at, "op", self.history.admin.len())?;
        let name = self.text(at, "name", line.name.as_deref().unwrap_or_default())?;
        let action = line.action.unwrap_or(Action::Describe);
        if action == Action::Configure && line.configs.is_none() {
            return Err(at.error("configs", "missing: `configure` needs it"));
        }
        if matches!(action, Action::Delete | Action::Describe) && line.configs.is_some() {
            return Err(at.error("configs", format!("`{action}` takes no configs")));
        }
        let configs = self.configs(at, line)?;
        self.history.admin.push(AdminCall {
            operation,
            action,
            name,
            configs,
            exists: None,
        });
        Ok(Invocation::Admin(index))
    }

    pub(super) fn configs(
        &mut self,
        at: LineContext,
        line: &Line<'_>,
    ) -> Result<Configs, FormatError> {
        let mut configs = Configs::new();
        for (key, value) in line.configs.iter().flatten() {
            let key = self.text(at, "configs", key)?;
            let value = match value {
                Some(value) => Some(self.text(at, "configs", value)?),
                None => None,
            };
            configs.insert(key, value);
        }
        Ok(configs)
    }

    /// Stores a single-line transaction, ownership, fault or cluster event.
    pub(super) fn fill_single(
        &mut self,
        at: LineContext,
        line: &Line<'_>,
    ) -> Result<(), FormatError> {
        match line.op {
            Op::Ownership => {
                let group = self.text(at, "group", line.group.as_deref().unwrap_or_default())?;
                let partitions = self.places(at, "partitions", &line.partitions)?;
                let Some(change) = line.change else {
                    return Err(at.error("change", "missing"));
                };
                self.history.ownership.push(Ownership {
                    process: at.process,
                    line: at.line_number(),
                    time: at.time,
                    group,
                    change,
                    partitions,
                });
            }
            Op::Fault => {
                let fault = self.text(at, "fault", line.fault.as_deref().unwrap_or_default())?;
                let target = match &line.target {
                    Some(target) => Some(self.text(at, "target", target)?),
                    None => None,
                };
                self.history.faults.push(FaultMark {
                    time: at.time,
                    fault,
                    target,
                    phase: line.phase.unwrap_or(Phase::Probe),
                    in_force: line.in_force,
                });
            }
            Op::Event => {
                if let Some(event) = line.event {
                    *self.history.events.entry(event).or_default() += 1;
                }
            }
            Op::BeginTransaction => self.begin_transaction(at)?,
            Op::AbortTransaction => self.end_transaction(at, None)?,
            Op::Send
            | Op::Poll
            | Op::SharePoll
            | Op::ShareFinish
            | Op::CommitTransaction
            | Op::Assign
            | Op::Subscribe
            | Op::Seek
            | Op::CommitOffset
            | Op::CommittedOffset
            | Op::ListOffsets
            | Op::FinalRead
            | Op::Admin
            | Op::CrashClient => {}
        }
        Ok(())
    }
}

/// Converts a table length to `u32`, failing if the history is too large.
pub(super) fn to_index(at: LineContext, field: &str, length: usize) -> Result<u32, FormatError> {
    u32::try_from(length).map_err(|_| at.error(field, "exceeds the limit of 2^32 entries"))
}
