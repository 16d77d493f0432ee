//! Prints a file descriptor as `.proto` text.
//!
//! Records identify their message by its position in the descriptor, where map entries and groups
//! also count. Messages are therefore printed where compiling the text gives them the same position.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax,
};

use super::guard::NESTING_MAX;
use super::literal::{self, quote};
use crate::error::SchemaError;
use crate::limits::{SCHEMA_BYTES_MAX, at_most};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

type Printed = Result<(), SchemaError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Canonical,
    /// With imports, fields and reservations sorted.
    Normalized,
    /// Without extensions, extension ranges and custom options.
    WithoutExtensions,
}

pub(super) fn print(file: &FileDescriptor, style: Style) -> Result<String, SchemaError> {
    let proto2 = file.syntax() == Syntax::Proto2;
    let mut printer = Printer {
        text: String::new(),
        depth: 0,
        style,
        proto2,
    };
    printer.file(file)?;
    Ok(printer.text.trim_end().to_owned() + "\n")
}

struct Printer {
    text: String,
    depth: usize,
    style: Style,
    proto2: bool,
}

/// The messages of a file or message that are not yet printed, each with its position.
struct Scope {
    pending: VecDeque<(usize, MessageDescriptor)>,
    next_position: usize,
}

impl Scope {
    fn new<'a>(
        messages: impl Iterator<Item = MessageDescriptor>,
        fields: impl Iterator<Item = &'a FieldDescriptorProto>,
    ) -> Self {
        let groups = fields.filter(|field| field.r#type() == Type::Group);
        let groups: BTreeSet<_> = groups
            .map(|field| field.type_name().trim_start_matches('.'))
            .collect();
        let declared = messages.enumerate().filter(|(_, message)| {
            !message.is_map_entry() && !groups.contains(message.full_name())
        });
        Self {
            pending: declared.collect(),
            next_position: 0,
        }
    }
}

impl Printer {
    fn file(&mut self, file: &FileDescriptor) -> Printed {
        let proto = file.file_descriptor_proto();
        self.line(format!(
            "syntax = \"proto{}\";",
            if self.proto2 { 2 } else { 3 }
        ))?;
        if !proto.package().is_empty() {
            self.line(format!("package {};", proto.package()))?;
        }
        self.blank_line();
        let imports = (0..).zip(&proto.dependency).map(|(index, name)| {
            let modifiers = [
                (&proto.public_dependency, "public "),
                (&proto.weak_dependency, "weak "),
            ];
            let modifier = modifiers
                .iter()
                .find(|(indexes, _)| indexes.contains(&index));
            format!("{}{}", modifier.map_or("", |(_, word)| word), quote(name))
        });
        self.statements("import", imports.collect())?;
        self.blank_line();
        self.options(&file.options())?;
        self.blank_line();
        let scope = Scope::new(file.messages(), proto.extension.iter());
        self.definitions(scope, file.extensions().collect(), file.enums().collect())?;
        file.services()
            .try_for_each(|service| self.service(&service))
    }

    fn definitions(
        &mut self,
        mut scope: Scope,
        extensions: Vec<ExtensionDescriptor>,
        enums: Vec<EnumDescriptor>,
    ) -> Printed {
        for extension in extensions {
            if self.style != Style::WithoutExtensions {
                self.reserve_positions(&mut scope, usize::from(extension.is_group()))?;
                self.open(format!(
                    "extend .{}",
                    extension.containing_message().full_name()
                ))?;
                self.field(
                    extension.field_descriptor_proto(),
                    &extension.kind(),
                    &extension.options(),
                )?;
                self.close()?;
            }
        }
        for (_, message) in scope.pending {
            self.message(format!("message {}", message.name()), &message)?;
        }
        enums.iter().try_for_each(|each| self.enumeration(each))
    }

    /// Prints the messages that precede the next `count` map entries or groups.
    fn reserve_positions(&mut self, scope: &mut Scope, count: usize) -> Printed {
        while count > 0
            && scope
                .pending
                .front()
                .is_some_and(|(position, _)| *position <= scope.next_position)
            && let Some((_, message)) = scope.pending.pop_front()
        {
            self.message(format!("message {}", message.name()), &message)?;
            scope.next_position += 1;
        }
        scope.next_position += count;
        Ok(())
    }

    fn message(&mut self, header: String, message: &MessageDescriptor) -> Printed {
        let proto = message.descriptor_proto();
        self.open(header)?;
        self.options(&message.options())?;
        let numbers = |start, end: i32| range(start, end.saturating_sub(1), FIELD_NUMBER_MAX);
        let reserved = proto
            .reserved_range
            .iter()
            .map(|each| numbers(each.start(), each.end()));
        self.statements(
            "reserved",
            message
                .reserved_names()
                .map(quote)
                .chain(reserved)
                .collect(),
        )?;
        let mut scope = Scope::new(
            message.child_messages(),
            proto.field.iter().chain(&proto.extension),
        );
        let mut printed_oneofs = BTreeSet::new();
        for field in self.ordered(message.fields().collect()) {
            let oneof = field
                .containing_oneof()
                .filter(|oneof| !oneof.is_synthetic());
            let fields = match &oneof {
                Some(oneof) if !printed_oneofs.insert(oneof.name().to_owned()) => continue,
                Some(oneof) => self.ordered(oneof.fields().collect()),
                None => vec![field],
            };
            let implicit = fields
                .iter()
                .filter(|field| field.is_map() || field.is_group());
            self.reserve_positions(&mut scope, implicit.count())?;
            if let Some(oneof) = &oneof {
                self.open(format!("oneof {}", oneof.name()))?;
                self.options(&oneof.options())?;
            }
            for field in fields {
                self.field(
                    field.field_descriptor_proto(),
                    &field.kind(),
                    &field.options(),
                )?;
            }
            if oneof.is_some() {
                self.close()?;
            }
        }
        if self.style != Style::WithoutExtensions {
            let ranges = proto
                .extension_range
                .iter()
                .map(|each| numbers(each.start(), each.end()));
            self.statements("extensions", ranges.collect())?;
        }
        self.definitions(
            scope,
            message.child_extensions().collect(),
            message.child_enums().collect(),
        )?;
        self.close()
    }

    fn ordered(&self, mut fields: Vec<FieldDescriptor>) -> Vec<FieldDescriptor> {
        fields.sort_by(|left, right| match self.style {
            Style::Normalized => left.number().cmp(&right.number()),
            Style::Canonical | Style::WithoutExtensions => left.path().cmp(right.path()),
        });
        fields
    }

    fn field(
        &mut self,
        field: &FieldDescriptorProto,
        kind: &Kind,
        options: &DynamicMessage,
    ) -> Printed {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() => "optional ",
            Label::Optional if self.proto2 && field.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let (name, number) = (field.name(), field.number());
        let options = self.inline_options(literal::pseudo_options(field), options);
        match kind {
            Kind::Message(group) if field.r#type() == Type::Group => self.message(
                format!("{label}group {} = {number}{options}", group.name()),
                group,
            ),
            Kind::Message(entry) if entry.is_map_entry() && field.label() == Label::Repeated => {
                let types: Vec<_> = entry
                    .fields()
                    .map(|field| type_name(&field.kind()))
                    .collect();
                self.line(format!(
                    "map<{}> {name} = {number}{options};",
                    types.join(", ")
                ))
            }
            _ => self.line(format!(
                "{label}{} {name} = {number}{options};",
                type_name(kind)
            )),
        }
    }

    fn enumeration(&mut self, definition: &EnumDescriptor) -> Printed {
        self.open(format!("enum {}", definition.name()))?;
        self.options(&definition.options())?;
        let reserved = definition
            .reserved_ranges()
            .map(|each| range(*each.start(), *each.end(), i32::MAX));
        self.statements(
            "reserved",
            definition
                .reserved_names()
                .map(quote)
                .chain(reserved)
                .collect(),
        )?;
        let mut values: Vec<_> = definition.values().collect();
        values.sort_by(|left, right| left.path().cmp(right.path()));
        // The first value is the default, so it keeps its place.
        if let (Style::Normalized, [_, rest @ ..]) = (self.style, values.as_mut_slice()) {
            rest.sort_by_key(|value| value.number());
        }
        for value in values {
            let options = self.inline_options(Vec::new(), &value.options());
            self.line(format!("{} = {}{options};", value.name(), value.number()))?;
        }
        self.close()
    }

    fn service(&mut self, service: &ServiceDescriptor) -> Printed {
        self.open(format!("service {}", service.name()))?;
        self.options(&service.options())?;
        let parameter = |streaming, message: MessageDescriptor| {
            format!(
                "({}.{})",
                if streaming { "stream " } else { "" },
                message.full_name()
            )
        };
        for method in service.methods() {
            let input = parameter(method.is_client_streaming(), method.input());
            let output = parameter(method.is_server_streaming(), method.output());
            let header = format!("rpc {}{input} returns {output}", method.name());
            if self.option_list(&method.options()).is_empty() {
                self.line(header + ";")?;
            } else {
                self.open(header)?;
                self.options(&method.options())?;
                self.close()?;
            }
        }
        self.close()
    }

    fn options(&mut self, options: &DynamicMessage) -> Printed {
        self.option_list(options)
            .iter()
            .try_for_each(|option| self.line(format!("option {option};")))
    }

    fn inline_options(&self, mut all: Vec<String>, options: &DynamicMessage) -> String {
        all.extend(self.option_list(options));
        if all.is_empty() {
            String::new()
        } else {
            format!(" [{}]", all.join(", "))
        }
    }

    fn option_list(&self, options: &DynamicMessage) -> Vec<String> {
        literal::options(options, self.style != Style::WithoutExtensions)
    }

    /// Prints statements whose order has no meaning.
    fn statements(&mut self, keyword: &str, mut items: Vec<String>) -> Printed {
        if self.style == Style::Normalized {
            items.sort();
        }
        items
            .iter()
            .try_for_each(|item| self.line(format!("{keyword} {item};")))
    }

    fn open(&mut self, header: String) -> Printed {
        if self.text.ends_with(";\n") {
            self.blank_line();
        }
        self.line(header + " {")?;
        self.depth += 1;
        at_most(self.depth, NESTING_MAX, "levels of nesting")
    }

    fn close(&mut self) -> Printed {
        self.depth -= 1;
        self.line("}")
    }

    fn blank_line(&mut self) {
        if !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    fn line(&mut self, line: impl Display) -> Printed {
        self.text += &format!("{:indent$}{line}\n", "", indent = 2 * self.depth);
        at_most(self.text.len(), SCHEMA_BYTES_MAX, "bytes in canonical form")
    }
}

/// A scalar's keyword, or a fully qualified name.
pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(definition) => format!(".{}", definition.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

fn range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}
