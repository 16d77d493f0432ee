//! Prints a file descriptor as `.proto` text.
//!
//! Records identify their message by its position in the descriptor, where map entries and groups
//! also count. Messages are therefore printed where compiling the text gives them the same
//! position.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use super::compile::{Compiled, decode_options};
use super::descriptor::{
    Enum, Field, Label, Message, Options, Range, Service, Syntax, Type, VISIBILITY_EXPORT,
    VISIBILITY_LOCAL, keyword, qualify,
};
use super::literal::{self, Literals, quote};
use crate::error::{SchemaError, ensure, invalid};
use crate::limits::{SCHEMA_BYTES_MAX, at_most};

type Printed<T = ()> = Result<T, SchemaError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Canonical,
    /// The canonical text with imports, fields and reservations sorted.
    Normalized,
    /// The canonical text without extensions, extension ranges and custom options.
    WithoutExtensions,
}

pub(super) fn print(file: &Compiled, style: Style) -> Printed<String> {
    let mut printer = Printer {
        file,
        text: String::new(),
        depth: 0,
        style,
    };
    printer.file()?;
    Ok(printer.text.trim_end().to_owned() + "\n")
}

struct Printer<'a> {
    file: &'a Compiled,
    text: String,
    depth: usize,
    style: Style,
}

/// The messages that are declared directly in a file or in a message.
struct Scope<'a> {
    name: String,
    /// The map entry messages, by type name. Like `groups`, they are printed as part of their
    /// field.
    entries: BTreeMap<String, &'a Message>,
    groups: BTreeMap<String, &'a Message>,
    /// The ordinary messages that are not printed yet, each with its position in the descriptor.
    pending: VecDeque<(usize, &'a Message)>,
    next_position: usize,
}

impl<'a> Scope<'a> {
    fn new(
        name: String,
        messages: &'a [Message],
        fields: impl Iterator<Item = &'a Field>,
    ) -> Printed<Self> {
        let mut group_names = BTreeSet::new();
        for field in fields.filter(|field| field.kind() == Type::Group) {
            ensure(
                group_names.insert(&field.type_name),
                "two groups have the same message",
            )?;
        }
        let mut entries = BTreeMap::new();
        let mut groups = BTreeMap::new();
        let mut pending = VecDeque::new();
        for (position, message) in messages.iter().enumerate() {
            let type_name = format!(".{}", qualify(&name, &message.name));
            if group_names.contains(&type_name) {
                groups.insert(type_name, message);
            } else if message.is_map_entry() {
                entries.insert(type_name, message);
            } else {
                pending.push_back((position, message));
            }
        }
        Ok(Self {
            name,
            entries,
            groups,
            pending,
            next_position: 0,
        })
    }

    /// The map entry or group that `field` declares.
    fn declared_by(&self, field: &Field) -> Option<&'a Message> {
        match (field.kind(), field.label()) {
            (Type::Group, _) => self.groups.get(&field.type_name).copied(),
            (_, Label::Repeated) => self.entries.get(&field.type_name).copied(),
            _ => None,
        }
    }
}

impl Printer<'_> {
    fn file(&mut self) -> Printed {
        let file = &self.file.declared;
        self.line(match self.file.syntax {
            Syntax::Proto2 => r#"syntax = "proto2";"#,
            Syntax::Proto3 => r#"syntax = "proto3";"#,
            Syntax::Edition2023 => r#"edition = "2023";"#,
            Syntax::Edition2024 => r#"edition = "2024";"#,
        })?;
        if !file.package.is_empty() {
            self.line(format!("package {};", file.package))?;
        }
        self.blank_line();
        let imports = (0..).zip(&file.imports).map(|(index, name)| {
            let modifiers = [
                (&file.public_imports, "public "),
                (&file.weak_imports, "weak "),
            ];
            let modifier = modifiers
                .iter()
                .find(|(indexes, _)| indexes.contains(&index));
            format!("{}{}", modifier.map_or("", |(_, word)| word), quote(name))
        });
        self.statements("import", imports.collect())?;
        self.statements(
            "import option",
            file.option_imports.iter().map(|name| quote(name)).collect(),
        )?;
        self.blank_line();
        self.options("File", &file.options)?;
        self.blank_line();
        let scope = Scope::new(file.package.clone(), &file.messages, file.extensions.iter())?;
        self.definitions(scope, &file.extensions, &file.enums)?;
        file.services
            .iter()
            .try_for_each(|service| self.service(service))
    }

    fn definitions(
        &mut self,
        mut scope: Scope<'_>,
        extensions: &[Field],
        enums: &[Enum],
    ) -> Printed {
        for extension in extensions {
            if self.style != Style::WithoutExtensions {
                self.reserve_positions(&mut scope, usize::from(extension.kind() == Type::Group))?;
                self.open(format!("extend {}", extension.extendee))?;
                self.field(&scope, extension)?;
                self.close()?;
            }
        }
        for (_, message) in scope.pending {
            self.declared_message(&scope.name, message)?;
        }
        enums.iter().try_for_each(|each| self.enumeration(each))
    }

    /// Prints the messages that precede the next `count` map entries or groups.
    fn reserve_positions(&mut self, scope: &mut Scope<'_>, count: usize) -> Printed {
        while count > 0
            && scope
                .pending
                .front()
                .is_some_and(|(position, _)| *position <= scope.next_position)
            && let Some((_, message)) = scope.pending.pop_front()
        {
            self.declared_message(&scope.name, message)?;
            scope.next_position += 1;
        }
        scope.next_position += count;
        Ok(())
    }

    fn declared_message(&mut self, outer: &str, message: &Message) -> Printed {
        let header = format!("{}message {}", visibility(message.visibility), message.name);
        self.message(header, outer, message)
    }

    fn message(&mut self, header: String, outer: &str, message: &Message) -> Printed {
        self.open(header)?;
        self.options("Message", &message.options)?;
        let max = message.number_max();
        let numbers = |each: &Range| range(each.start, each.end.saturating_sub(1), max);
        self.reserved(
            &message.reserved_names,
            message.reserved_ranges.iter().map(numbers),
        )?;
        let all_fields = message.fields.iter().chain(&message.extensions);
        let mut scope = Scope::new(qualify(outer, &message.name), &message.messages, all_fields)?;
        self.fields(&mut scope, message)?;
        if self.style != Style::WithoutExtensions {
            let mut ranges = Vec::new();
            for each in &message.extension_ranges {
                let options = self.inline_options(Vec::new(), "ExtensionRange", &each.options)?;
                ranges.push(numbers(each) + &options);
                at_most(
                    ranges.iter().map(String::len).sum(),
                    SCHEMA_BYTES_MAX,
                    "bytes in canonical form",
                )?;
            }
            self.statements("extensions", ranges)?;
        }
        self.definitions(scope, &message.extensions, &message.enums)?;
        self.close()
    }

    fn fields(&mut self, scope: &mut Scope<'_>, message: &Message) -> Printed {
        let mut ordered: Vec<_> = message.fields.iter().collect();
        if self.style == Style::Normalized {
            ordered.sort_by_key(|field| field.number);
        }
        let oneof_of = |field: &Field| field.oneof.filter(|_| !field.proto3_optional);
        let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &field in &ordered {
            members.entry(oneof_of(field)).or_default().push(field);
        }
        for field in ordered {
            let oneof = oneof_of(field).and_then(|index| message.oneofs.get(index as usize));
            let fields = oneof.map_or(Some(vec![field]), |_| members.remove(&field.oneof));
            let Some(fields) = fields else { continue };
            let implicit = fields
                .iter()
                .filter_map(|field| scope.declared_by(field))
                .count();
            self.reserve_positions(scope, implicit)?;
            if let Some(oneof) = oneof {
                self.open(format!("oneof {}", oneof.name))?;
                self.options("Oneof", &oneof.options)?;
            }
            fields
                .iter()
                .try_for_each(|field| self.field(scope, field))?;
            if oneof.is_some() {
                self.close()?;
            }
        }
        Ok(())
    }

    fn field(&mut self, scope: &Scope<'_>, field: &Field) -> Printed {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional => "optional ",
            Label::Optional if self.file.syntax == Syntax::Proto2 && field.oneof.is_none() => {
                "optional "
            }
            Label::Optional => "",
        };
        let name = &field.name;
        let number = field.number;
        let options =
            self.inline_options(literal::pseudo_options(field), "Field", &field.options)?;
        match (scope.declared_by(field), field.kind()) {
            (Some(group), Type::Group) => self.message(
                format!("{label}group {} = {number}{options}", group.name),
                &scope.name,
                group,
            ),
            (None, Type::Group) => Err(invalid(format!("group {name} has no message beside it"))),
            (Some(entry), _) => {
                let types: Vec<_> = entry.fields.iter().map(type_name).collect();
                self.line(format!(
                    "map<{}> {name} = {number}{options};",
                    types.join(", ")
                ))
            }
            (None, _) => self.line(format!(
                "{label}{} {name} = {number}{options};",
                type_name(field)
            )),
        }
    }

    fn enumeration(&mut self, definition: &Enum) -> Printed {
        self.open(format!(
            "{}enum {}",
            visibility(definition.visibility),
            definition.name
        ))?;
        self.options("Enum", &definition.options)?;
        let ranges = definition.reserved_ranges.iter();
        self.reserved(
            &definition.reserved_names,
            ranges.map(|each| range(each.start, each.end, i32::MAX)),
        )?;
        let mut values: Vec<_> = definition.values.iter().collect();
        // An enum's first value is its default, so sorting leaves it in place.
        if let (Style::Normalized, [_, rest @ ..]) = (self.style, values.as_mut_slice()) {
            rest.sort_by_key(|value| value.number);
        }
        for value in values {
            let options = self.inline_options(Vec::new(), "EnumValue", &value.options)?;
            self.line(format!("{} = {}{options};", value.name, value.number))?;
        }
        self.close()
    }

    fn reserved(&mut self, names: &[String], ranges: impl Iterator<Item = String>) -> Printed {
        let quoted = self.file.syntax < Syntax::Edition2023;
        let names = names
            .iter()
            .map(|name| if quoted { quote(name) } else { name.clone() });
        self.statements("reserved", names.chain(ranges).collect())
    }

    fn service(&mut self, service: &Service) -> Printed {
        self.open(format!("service {}", service.name))?;
        self.options("Service", &service.options)?;
        let parameter =
            |streams, name: &str| format!("({}{name})", if streams { "stream " } else { "" });
        for method in &service.methods {
            let input = parameter(method.streams_input, &method.input);
            let output = parameter(method.streams_output, &method.output);
            let header = format!("rpc {}{input} returns {output}", method.name);
            if self.option_list("Method", &method.options)?.is_empty() {
                self.line(header + ";")?;
            } else {
                self.open(header)?;
                self.options("Method", &method.options)?;
                self.close()?;
            }
        }
        self.close()
    }

    fn options(&mut self, element: &str, options: &Option<Options>) -> Printed {
        let all = self.option_list(element, options)?;
        all.iter()
            .try_for_each(|option| self.line(format!("option {option};")))
    }

    fn inline_options(
        &self,
        mut all: Vec<String>,
        element: &str,
        options: &Option<Options>,
    ) -> Printed<String> {
        all.extend(self.option_list(element, options)?);
        Ok(if all.is_empty() {
            String::new()
        } else {
            format!(" [{}]", all.join(", "))
        })
    }

    fn option_list(&self, element: &str, options: &Option<Options>) -> Printed<Vec<String>> {
        let Some(options) = options else {
            return Ok(Vec::new());
        };
        let options = decode_options(self.file.lowered.parent_pool(), element, options)?;
        let with_custom = self.style != Style::WithoutExtensions;
        Literals::new(&self.file.shadowed, with_custom).options(&options)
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
        Ok(())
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
fn type_name(field: &Field) -> String {
    match field.type_name.as_str() {
        "" => keyword(field.kind()),
        name => name.to_owned(),
    }
}

fn visibility(value: i32) -> &'static str {
    match value {
        VISIBILITY_LOCAL => "local ",
        VISIBILITY_EXPORT => "export ",
        _ => "",
    }
}

fn range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last == max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}
