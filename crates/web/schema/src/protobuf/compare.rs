//! Checks whether one Protobuf file can read the data of another ("Updating a Message Type" in the
//! language guide). Messages are matched by name, and fields by number. An imported message is
//! compared only if a field uses it. A change that the guide calls compatible is refused if it
//! alters values.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::compile::Compiled;
use super::messages::type_name;
use super::values;
use crate::compatibility::Incompatibility;
use crate::limits::StepLimit;

pub(super) fn compare(reading: &Compiled, writing: &Compiled) -> Vec<Incompatibility> {
    let reader = &reading.lowered;
    let writer = &writing.lowered;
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
        reading,
        writing,
        queue: own.collect(),
        enums: BTreeSet::new(),
        budget: StepLimit::SEARCH,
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
    if !check.budget.spend(0) {
        return vec![Incompatibility::too_complex()];
    }
    check.found
}

struct Check<'a> {
    reading: &'a Compiled,
    writing: &'a Compiled,
    /// The writer's messages that remain to be compared.
    queue: VecDeque<MessageDescriptor>,
    /// The reader's types and the writer's enums that have been compared, by name. Many fields may
    /// use one large enum.
    enums: BTreeSet<(String, String)>,
    /// Bounds the comparisons of enum values.
    budget: StepLimit,
    found: Vec<Incompatibility>,
}

impl Check<'_> {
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
            self.report_change(values::moved_field(reader, &written), path);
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
        self.extensions(reader, writer);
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

    /// Compares the types of the field numbers that are extensions in at least one schema.
    fn extensions(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let extensions = reader.extensions().map(|read| (read.number(), read.kind()));
        let extensions = BTreeMap::from_iter(extensions);
        for written in writer.fields() {
            if let Some(read) = extensions.get(&written.number()) {
                self.kind(read, &written.kind(), written.full_name());
            }
        }
        for written in writer.extensions() {
            let field = reader.get_field(written.number()).map(|read| read.kind());
            if let Some(read) = field.as_ref().or(extensions.get(&written.number())) {
                self.kind(read, &written.kind(), written.full_name());
            }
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
        let reported = self.found.len();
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
        if self.found.len() == reported {
            let change = values::lost_elements(reader, writer).or_else(|| {
                values::changed_default((self.reading, reader), (self.writing, writer))
            });
            self.report_change(change, path);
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
            _ if family(reader) == family(writer) => return self.scalar(reader, writer, path),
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

    /// Compares two scalar or enum types that have the same wire encoding.
    fn scalar(&mut self, reader: &Kind, writer: &Kind, path: &str) {
        if let Kind::Enum(written) = writer {
            let is_new = self.enums.insert((type_name(reader), type_name(writer)));
            if !is_new || !self.budget.spend(written.values().len()) {
                return;
            }
        }
        self.report_change(values::changed_scalar(reader, writer), path);
    }

    fn report_change(&mut self, change: Option<Incompatibility>, path: &str) {
        self.found.extend(change.map(|change| change.within(path)));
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
