//! Checks whether one Protobuf file can read the data of another ("Updating a Message Type" in the
//! language guide). Messages are matched by name, and fields by number. An imported message is
//! compared only if a field uses it.

use std::collections::{BTreeSet, VecDeque};

use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::messages::type_name;
use crate::compatibility::Incompatibility;

pub(super) fn compare(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Incompatibility> {
    let read = reader.package_name();
    let written = writer.package_name();
    if read != written {
        let reason = format!("the reader's package is {read:?} and the writer's is {written:?}");
        return vec![Incompatibility::new("PACKAGE_CHANGED", reason)];
    }
    let messages = writer.parent_pool().all_messages();
    let own =
        messages.filter(|message| message.parent_file() == *writer && !message.is_map_entry());
    let mut check = Check {
        queue: own.collect(),
        found: Vec::new(),
    };
    let mut seen = BTreeSet::new();
    while let Some(written) = check.queue.pop_front() {
        let name = written.full_name();
        if seen.insert(name.to_owned()) {
            match reader.parent_pool().get_message_by_name(name) {
                Some(read) => check.message(&read, &written),
                None => check.report("MESSAGE_REMOVED", name, "the reader lacks this message"),
            }
        }
    }
    check.found
}

struct Check {
    /// The writer's messages that remain to be compared.
    queue: VecDeque<MessageDescriptor>,
    found: Vec<Incompatibility>,
}

impl Check {
    fn message(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        // Payloads do not contain oneof names. So a writer's oneof still exists if the reader has a
        // oneof of that name, or has one of its fields in any oneof.
        let names = reader.oneofs().map(|oneof| oneof.name().to_owned());
        let members = reader.fields().filter(|read| oneof_of(read).is_some());
        let renamed = members.filter_map(|read| oneof_of(&writer.get_field(read.number())?));
        let oneofs: BTreeSet<_> = names
            .chain(renamed.map(|oneof| oneof.name().to_owned()))
            .collect();
        for written in writer.fields() {
            let read = reader.get_field(written.number());
            let path = written.full_name();
            match &read {
                Some(read) => self.field(read, &written),
                None if written.is_required() => {
                    self.report(
                        "REQUIRED_FIELD_REMOVED",
                        path,
                        "the reader lacks this required field",
                    );
                }
                None => {}
            }
            if read.is_none()
                && oneof_of(&written).is_some_and(|oneof| oneofs.contains(oneof.name()))
            {
                self.report(
                    "ONEOF_FIELD_REMOVED",
                    path,
                    "the reader's oneof lacks this field",
                );
            }
        }
        for read in reader.fields().filter(FieldDescriptor::is_required) {
            if !writer
                .get_field(read.number())
                .is_some_and(|written| written.is_required())
            {
                self.report(
                    "REQUIRED_FIELD_ADDED",
                    read.full_name(),
                    "only the reader requires this field",
                );
            }
        }
        for oneof in reader.oneofs() {
            self.oneof(&oneof, writer);
        }
    }

    /// Checks one of the reader's oneofs. The reader keeps only one field of a oneof, so the writer
    /// must not be able to set two of its fields.
    fn oneof(&mut self, reader: &OneofDescriptor, writer: &MessageDescriptor) {
        let mut written = reader
            .fields()
            .filter_map(|field| writer.get_field(field.number()));
        let Some(first) = written.next() else { return };
        let shared = oneof_of(&first);
        if let Some(second) = written.find(|field| shared.is_none() || oneof_of(field) != shared) {
            let rule = match shared.or_else(|| oneof_of(&second)) {
                Some(_) => "FIELD_MOVED_TO_EXISTING_ONEOF",
                None => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            };
            let reason = format!(
                "the writer may set both {} and {}",
                first.name(),
                second.name()
            );
            self.report(rule, reader.full_name(), &reason);
        }
    }

    fn field(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        let read = reader.kind();
        let written = writer.kind();
        let path = reader.full_name();
        match (&read, &written) {
            (Kind::Message(read), Kind::Message(written)) if reader.is_map() && writer.is_map() => {
                for (read, written) in read.fields().zip(written.fields()) {
                    self.kind(&read.kind(), &written.kind(), path);
                }
            }
            _ if reader.is_group() != writer.is_group() => {
                self.report(
                    "FIELD_KIND_CHANGED",
                    path,
                    "the field is a group in only one schema",
                );
            }
            _ => self.kind(&read, &written, path),
        }
        if reader.is_list() != writer.is_list() && written.wire_type() != WireType::LengthDelimited
        {
            self.report(
                "FIELD_NUMERIC_LABEL_CHANGED",
                path,
                "the field is repeated in only one schema",
            );
        }
    }

    fn kind(&mut self, reader: &Kind, writer: &Kind, path: &str) {
        let rule = match (reader, writer) {
            (Kind::Message(read), Kind::Message(written))
                if read.full_name() == written.full_name() =>
            {
                return self.queue.push_back(written.clone());
            }
            (Kind::Message(_), Kind::Message(_)) => "FIELD_NAMED_TYPE_CHANGED",
            (Kind::Message(_), _) | (_, Kind::Message(_)) => "FIELD_KIND_CHANGED",
            _ if family(reader) == family(writer) => return,
            _ => "FIELD_SCALAR_KIND_CHANGED",
        };
        let read = type_name(reader);
        let written = type_name(writer);
        self.report(
            rule,
            path,
            &format!("reader type {read} cannot read {written}"),
        );
    }

    fn report(&mut self, rule: &'static str, path: &str, reason: &str) {
        self.found
            .push(Incompatibility::new(rule, reason).within(path));
    }
}

/// Returns the field's oneof, unless it is the synthetic oneof of a proto3 `optional` field.
fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field
        .containing_oneof()
        .filter(|oneof| !oneof.is_synthetic())
}

/// Returns one fixed type for all scalar types that have the same wire encoding as `kind`.
fn family(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}
