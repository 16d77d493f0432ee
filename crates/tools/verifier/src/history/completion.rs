//! Adds the data of an operation's completion line to the history's tables.

use crate::format::{Action, FormatError, Line, Op, Place};

use super::{
    FinalRead, GroupOffset, LogEnd, NO_EPOCH, NO_OFFSET, NO_PARTITION, Outcome, Poll, Read, Step,
    builder::{Builder, Invocation, LineContext, Open},
    fill::to_index,
};

impl Builder {
    pub(super) fn fill_completion(
        &mut self,
        at: LineContext,
        open: Open,
        outcome: Outcome,
        line: &Line<'_>,
    ) -> Result<(), FormatError> {
        let places = line.partitions.as_deref().unwrap_or_default();
        let is_ok = outcome == Outcome::Ok;
        match (line.op, open.invocation) {
            (Op::Send, Invocation::Sends { first, count }) => {
                self.complete_sends(at, first, count, outcome, line)
            }
            (Op::Poll, _) => self.complete_poll(at, open, line),
            (Op::CommittedOffset, Invocation::Group(group)) if is_ok => {
                for place in places {
                    let partition = self.place(at, "partitions", &place.topic, place.partition)?;
                    self.history.committed.push(GroupOffset {
                        operation: open.operation,
                        group,
                        partition,
                        offset: place.offset.unwrap_or(NO_OFFSET),
                    });
                }
                Ok(())
            }
            (Op::ListOffsets, Invocation::LatestOffsets) if is_ok => {
                for (number, place) in places.iter().enumerate() {
                    let Some(offset) = place.offset else {
                        return Err(at.error(format!("partitions[{number}].offset"), "missing"));
                    };
                    let partition = self.place(at, "partitions", &place.topic, place.partition)?;
                    self.history.log_ends.push(LogEnd {
                        operation: open.operation,
                        partition,
                        offset,
                    });
                }
                Ok(())
            }
            (Op::FinalRead, _) => self.complete_final_read(at, open, places),
            (Op::Admin, Invocation::Admin(index)) if is_ok => self.complete_admin(at, index, line),
            (Op::SharePoll, Invocation::Group(group)) => {
                self.fill_offsets(at, open.operation, line.op, group, places)
            }
            _ => Ok(()),
        }
    }

    fn complete_sends(
        &mut self,
        at: LineContext,
        first: u32,
        count: u32,
        outcome: Outcome,
        line: &Line<'_>,
    ) -> Result<(), FormatError> {
        let Some(sends) = &line.sends else {
            return Ok(());
        };
        if sends.len() != count as usize {
            let message = format!("{} records completed, {count} sent", sends.len());
            return Err(at.error("sends", message));
        }
        for (number, reported) in sends.iter().enumerate() {
            let field = |name: &str| format!("sends[{number}].{name}");
            let topic = self.topic(at, "sends", &reported.topic)?;
            let value = self.history.values.find(&reported.value.0);
            let reported_partition = reported
                .partition
                .map(|partition| self.history.topics.partition(topic, partition));
            let send = &mut self.history.sends[first as usize + number];
            if value != Some(send.value) || topic != send.topic {
                return Err(at.error(field("value"), "is not the record that was sent"));
            }
            match reported_partition {
                Some(partition) if send.partition == NO_PARTITION => send.partition = partition,
                Some(partition) if send.partition != partition => {
                    return Err(at.error(field("partition"), "is not where the record was sent to"));
                }
                None if send.partition == NO_PARTITION && outcome == Outcome::Ok => {
                    return Err(at.error(field("partition"), "missing: `ok` requires it"));
                }
                Some(_) | None => {}
            }
            send.offset = reported.offset.unwrap_or(NO_OFFSET);
            send.epoch = reported.epoch.unwrap_or(NO_EPOCH);
        }
        Ok(())
    }

    fn complete_poll(
        &mut self,
        at: LineContext,
        open: Open,
        line: &Line<'_>,
    ) -> Result<(), FormatError> {
        let first = to_index(at, "polls", self.history.reads.len())?;
        for polled in line.polls.iter().flatten() {
            let partition = self.place(at, "polls", &polled.topic, polled.partition)?;
            for record in &polled.records {
                let value = self.value(at, "polls", &record.value.0)?;
                self.history.reads.push(Read {
                    operation: open.operation,
                    partition,
                    value,
                    epoch: record.epoch.unwrap_or(NO_EPOCH),
                    offset: record.offset,
                });
            }
        }
        let rebalanced = self.places(at, "rebalanced", &line.rebalanced)?;
        let poll = to_index(at, "polls", self.history.polls.len())?;
        self.history.steps.push(Step::Poll(poll));
        self.history.polls.push(Poll {
            operation: open.operation,
            reads: (first, to_index(at, "polls", self.history.reads.len())?),
            rebalanced,
        });
        Ok(())
    }

    fn complete_admin(
        &mut self,
        at: LineContext,
        index: u32,
        line: &Line<'_>,
    ) -> Result<(), FormatError> {
        let is_describe = self.history.admin[index as usize].action == Action::Describe;
        if !is_describe {
            let reported = [
                ("exists", line.exists.is_some()),
                ("configs", line.configs.is_some()),
            ];
            return match reported.iter().find(|(_, is_present)| *is_present) {
                Some((field, _)) => Err(at.error(*field, "only `describe` returns this")),
                None => Ok(()),
            };
        }
        let Some(exists) = line.exists else {
            return Err(at.error("exists", "missing: `describe` requires it"));
        };
        let configs = self.configs(at, line)?;
        let call = &mut self.history.admin[index as usize];
        call.exists = Some(exists);
        call.configs = configs;
        Ok(())
    }

    fn complete_final_read(
        &mut self,
        at: LineContext,
        open: Open,
        places: &[Place<'_>],
    ) -> Result<(), FormatError> {
        for (number, place) in places.iter().enumerate() {
            let (Some(start), Some(end)) = (place.start, place.end) else {
                let field = format!("partitions[{number}]");
                return Err(at.error(field, "`start` and `end` are needed"));
            };
            if start > end {
                let field = format!("partitions[{number}].start");
                return Err(at.error(field, format!("{start} is after the end, {end}")));
            }
            let partition = self.place(at, "partitions", &place.topic, place.partition)?;
            self.history.final_reads.push(FinalRead {
                operation: open.operation,
                partition,
                start,
                end,
            });
        }
        Ok(())
    }
}
