//! Describes history lines in plain text, as evidence for findings.

use crate::{
    finding::Witness,
    history::{History, NO_EPOCH, NO_OFFSET, Outcome, Read},
    log::{Entry, Source},
};

impl History {
    pub(crate) fn value_name(&self, value: u32) -> String {
        format!("{:?}", self.values.get(value))
    }

    /// Describes the outcome of a send.
    pub(crate) fn send_witness(&self, send: u32) -> Witness {
        let send = &self.sends[send as usize];
        let operation = self.operation(send.operation);
        let process = self.process_of(send.operation);
        let value = self.value_name(send.value);
        let place = place(send.offset, send.epoch);
        let says = match operation.outcome {
            Outcome::Ok => format!("{process} sent {value}: ok{place}"),
            Outcome::Fail => {
                let error = self.error_of(send.operation);
                format!("{process} sent {value}: failed{error}")
            }
            Outcome::Info => format!("{process} sent {value}: outcome unknown{place}"),
        };
        Witness {
            line: operation.completed_line,
            says,
        }
    }

    /// Describes the invocation of a send.
    pub(crate) fn invocation_witness(&self, send: u32) -> Witness {
        let send = &self.sends[send as usize];
        let operation = self.operation(send.operation);
        let process = self.process_of(send.operation);
        Witness {
            line: operation.invoked_line,
            says: format!("{process} begins to send {}", self.value_name(send.value)),
        }
    }

    /// Describes a record that a poll returned.
    pub(crate) fn read_witness(&self, read: &Read) -> Witness {
        let value = self.value_name(read.value);
        let place = place(read.offset, read.epoch);
        self.witness(read.operation, &format!("read {value}{place}"))
    }

    pub(crate) fn entry_witness(&self, entry: &Entry) -> Witness {
        match entry.source {
            Source::Read(read) => self.read_witness(&self.reads[read as usize]),
            Source::Send(send) => self.send_witness(send),
        }
    }

    /// Attaches a description to an operation's completion line.
    pub(crate) fn witness(&self, operation: u32, description: &str) -> Witness {
        Witness {
            line: self.operation(operation).completed_line,
            says: format!("{} {description}", self.process_of(operation)),
        }
    }

    /// Returns the operation's error formatted as `: ERROR`, or an empty string.
    pub(crate) fn error_of(&self, operation: u32) -> String {
        match self.errors.get(&operation) {
            Some(error) => format!(": {}", self.texts.get(*error)),
            None => String::new(),
        }
    }
}

fn place(offset: u64, epoch: u32) -> String {
    match (offset, epoch) {
        (NO_OFFSET, _) => String::new(),
        (offset, NO_EPOCH) => format!(" at offset {offset}"),
        (offset, epoch) => format!(" at offset {offset}, epoch {epoch}"),
    }
}
