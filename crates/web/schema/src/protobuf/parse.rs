//! Parses a `.proto` text into the descriptor that protoc's parser builds. Names stay as they are
//! written, and options stay text.

mod field;

use std::collections::BTreeSet;

use super::descriptor::{
    EDITION_2023, EDITION_2024, Enum, EnumValue, Field, File, Message, Method, Oneof, Options,
    Range, Service, Syntax, VISIBILITY_EXPORT, VISIBILITY_LOCAL,
};
use super::guard::{NESTING_MAX, RANGES_MAX};
use super::tokens::Tokens;
use crate::error::{SchemaError, ensure, invalid};
use crate::limits::{ELEMENTS_MAX, SCHEMA_BYTES_MAX, at_most};

type Result<T = ()> = std::result::Result<T, SchemaError>;

/// A placeholder for the end of a message's range that ends with `max`. The real value depends on
/// an option, which is not known yet.
pub(super) const OPEN_END: i32 = -1;

pub(super) fn parse(text: &str) -> Result<File> {
    let mut parser = Parser {
        tokens: Tokens::new(text)?,
        syntax: Syntax::Proto2,
        depth: 0,
        statements: 0,
        copied_bytes: 0,
    };
    let file = parser.file();
    file.map_err(|error| error.within(parser.tokens.location()))
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    syntax: Syntax,
    depth: usize,
    statements: usize,
    /// The size of the options that were copied to each range of an `extensions` statement.
    copied_bytes: usize,
}

/// Where a field is declared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Message,
    Oneof,
    Extend,
}

impl Parser<'_> {
    fn file(&mut self) -> Result<File> {
        let mut file = File::default();
        self.syntax(&mut file)?;
        while !self.tokens.token.is_empty() {
            self.count_statement()?;
            if self.definition(&mut file.messages, &mut file.enums, &mut file.extensions)?
                || self.common(&mut file.options)?
            {
                continue;
            }
            if self.tokens.eat("service")? {
                file.services.push(self.service()?);
            } else if self.tokens.eat("import")? {
                self.import(&mut file)?;
            } else if file.package.is_empty() && self.tokens.eat("package")? {
                file.package = self.tokens.dotted_name()?;
                self.tokens.expect(";")?;
            } else {
                return Err(self.tokens.expected("a declaration such as 'message'"));
            }
        }
        Ok(file)
    }

    fn syntax(&mut self, file: &mut File) -> Result {
        let word @ ("syntax" | "edition") = self.tokens.token else {
            return Ok(());
        };
        self.tokens.advance()?;
        self.tokens.expect("=")?;
        let (syntax, name, edition) = match (word, self.tokens.string()?.as_str()) {
            ("syntax", "proto2") => (Syntax::Proto2, "", 0),
            ("syntax", "proto3") => (Syntax::Proto3, "proto3", 0),
            ("edition", "2023") => (Syntax::Edition2023, "editions", EDITION_2023),
            ("edition", "2024") => (Syntax::Edition2024, "editions", EDITION_2024),
            (_, other) => return Err(invalid(format!("unknown {word} {other:?}"))),
        };
        self.syntax = syntax;
        file.syntax = name.to_owned();
        file.edition = edition;
        self.tokens.expect(";")
    }

    fn import(&mut self, file: &mut File) -> Result {
        let position = u32::try_from(file.imports.len()).map_err(invalid)?;
        let mut imports = &mut file.imports;
        if self.tokens.eat("public")? {
            file.public_imports.push(position);
        } else if self.syntax < Syntax::Edition2024 && self.tokens.eat("weak")? {
            file.weak_imports.push(position);
        } else if self.syntax >= Syntax::Edition2024 && self.tokens.eat("option")? {
            imports = &mut file.option_imports;
        }
        imports.push(self.tokens.string()?);
        self.tokens.expect(";")
    }

    /// Parses a message, an enum or an `extend` block, if one is next.
    fn definition(
        &mut self,
        messages: &mut Vec<Message>,
        enums: &mut Vec<Enum>,
        extensions: &mut Vec<Field>,
    ) -> Result<bool> {
        let mut visibility = 0;
        if self.syntax >= Syntax::Edition2024
            && let word @ ("local" | "export") = self.tokens.token
            && matches!(self.tokens.following(), "message" | "enum")
        {
            visibility = if word == "local" {
                VISIBILITY_LOCAL
            } else {
                VISIBILITY_EXPORT
            };
            self.tokens.advance()?;
        }
        if self.tokens.eat("message")? {
            let name = self.tokens.identifier()?.to_owned();
            messages.push(Message {
                visibility,
                ..self.message(name)?
            });
        } else if self.tokens.eat("enum")? {
            enums.push(Enum {
                visibility,
                ..self.enumeration()?
            });
        } else if self.tokens.eat("extend")? {
            let extendee = self.tokens.dotted_name()?;
            self.block(&mut |parser| {
                let field = parser.field(Place::Extend, messages)?;
                let extendee = extendee.clone();
                extensions.push(Field { extendee, ..field });
                Ok(())
            })?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn message(&mut self, name: String) -> Result<Message> {
        let mut message = Message {
            name,
            ..Message::default()
        };
        self.block(&mut |parser| parser.member(&mut message))?;
        // In proto3, each `optional` field gets a synthetic oneof of its own.
        let fields = message.fields.iter().map(|field| &field.name);
        let oneofs = message.oneofs.iter().map(|oneof| &oneof.name);
        let mut names: BTreeSet<_> = fields.chain(oneofs).cloned().collect();
        for field in message
            .fields
            .iter_mut()
            .filter(|field| field.proto3_optional)
        {
            let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
            while !names.insert(name.clone()) {
                name.insert(0, 'X');
                at_most(
                    name.len() - field.name.len(),
                    NESTING_MAX,
                    "fields of one name",
                )?;
            }
            field.oneof = u32::try_from(message.oneofs.len()).ok();
            message.oneofs.push(Oneof {
                name,
                options: None,
            });
        }
        Ok(message)
    }

    fn member(&mut self, message: &mut Message) -> Result {
        if self.definition(
            &mut message.messages,
            &mut message.enums,
            &mut message.extensions,
        )? || self.common(&mut message.options)?
        {
            Ok(())
        } else if self.tokens.eat("reserved")? {
            self.reserved(
                &mut message.reserved_names,
                &mut message.reserved_ranges,
                false,
            )
        } else if self.tokens.eat("extensions")? {
            let first = message.extension_ranges.len();
            self.ranges(&mut message.extension_ranges, false)?;
            let start = self.tokens;
            let options = self.bracketed(None)?;
            for range in &mut message.extension_ranges[first..] {
                self.copied_bytes += self.tokens.since(&start).len();
                at_most(
                    self.copied_bytes,
                    SCHEMA_BYTES_MAX,
                    "bytes in canonical form",
                )?;
                range.options.clone_from(&options);
            }
            self.tokens.expect(";")
        } else if self.tokens.eat("oneof")? {
            let name = self.tokens.identifier()?.to_owned();
            let mut options = None;
            let oneof = u32::try_from(message.oneofs.len()).ok();
            let before = message.fields.len();
            self.block(&mut |parser| {
                if parser.tokens.token != "option" || !parser.common(&mut options)? {
                    let field = parser.field(Place::Oneof, &mut message.messages)?;
                    message.fields.push(Field { oneof, ..field });
                }
                Ok(())
            })?;
            message.oneofs.push(Oneof { name, options });
            ensure(message.fields.len() > before, "a oneof must have a field")
        } else {
            let field = self.field(Place::Message, &mut message.messages)?;
            message.fields.push(field);
            Ok(())
        }
    }

    fn enumeration(&mut self) -> Result<Enum> {
        let name = self.tokens.identifier()?.to_owned();
        let mut definition = Enum {
            name,
            ..Enum::default()
        };
        self.block(&mut |parser| {
            if parser.common(&mut definition.options)? {
                return Ok(());
            }
            if parser.tokens.eat("reserved")? {
                return parser.reserved(
                    &mut definition.reserved_names,
                    &mut definition.reserved_ranges,
                    true,
                );
            }
            let name = parser.tokens.identifier()?.to_owned();
            parser.tokens.expect("=")?;
            let number = parser.tokens.integer()?;
            let options = parser.bracketed(None)?;
            definition.values.push(EnumValue {
                name,
                number,
                options,
            });
            parser.tokens.expect(";")
        })?;
        Ok(definition)
    }

    fn reserved(
        &mut self,
        names: &mut Vec<String>,
        ranges: &mut Vec<Range>,
        in_enum: bool,
    ) -> Result {
        if self
            .tokens
            .token
            .starts_with(|first: char| first.is_ascii_digit() || first == '-')
        {
            self.ranges(ranges, in_enum)?;
            return self.tokens.expect(";");
        }
        loop {
            self.count_statement()?;
            names.push(match self.syntax {
                Syntax::Proto2 | Syntax::Proto3 => self.tokens.string()?,
                Syntax::Edition2023 | Syntax::Edition2024 => self.tokens.identifier()?.to_owned(),
            });
            if !self.tokens.eat(",")? {
                return self.tokens.expect(";");
            }
        }
    }

    fn ranges(&mut self, ranges: &mut Vec<Range>, in_enum: bool) -> Result {
        loop {
            self.count_statement()?;
            let start: i32 = self.tokens.integer()?;
            let last = match self.tokens.eat("to")? {
                true if self.tokens.eat("max")? => None,
                true => Some(self.tokens.integer()?),
                false => Some(start),
            };
            let positive = in_enum || (start > 0 && last != Some(i32::MAX));
            ensure(
                positive && last.is_none_or(|last| start <= last),
                "the range is invalid",
            )?;
            let end = if in_enum {
                last.unwrap_or(i32::MAX)
            } else {
                last.map_or(OPEN_END, |last| last + 1)
            };
            ranges.push(Range {
                start,
                end,
                options: None,
            });
            at_most(ranges.len(), RANGES_MAX, "ranges in a message or enum")?;
            if !self.tokens.eat(",")? {
                return Ok(());
            }
        }
    }

    fn service(&mut self) -> Result<Service> {
        let name = self.tokens.identifier()?.to_owned();
        let mut service = Service {
            name,
            ..Service::default()
        };
        self.block(&mut |parser| {
            if !parser.common(&mut service.options)? {
                service.methods.push(parser.method()?);
            }
            Ok(())
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Result<Method> {
        let mut method = Method::default();
        self.tokens.expect("rpc")?;
        method.name = self.tokens.identifier()?.to_owned();
        (method.streams_input, method.input) = self.parameter()?;
        self.tokens.expect("returns")?;
        (method.streams_output, method.output) = self.parameter()?;
        if !self.tokens.eat(";")? {
            self.block(&mut |parser| {
                ensure(parser.common(&mut method.options)?, "expected an option")
            })?;
        }
        Ok(method)
    }

    fn parameter(&mut self) -> Result<(bool, String)> {
        self.tokens.expect("(")?;
        let parameter = (self.tokens.eat("stream")?, self.tokens.dotted_name()?);
        self.tokens.expect(")")?;
        Ok(parameter)
    }

    /// Parses an option statement or an empty statement, if one is next.
    fn common(&mut self, options: &mut Option<Options>) -> Result<bool> {
        if self.tokens.eat("option")? {
            self.option(options)?;
            self.tokens.expect(";")?;
            return Ok(true);
        }
        self.tokens.eat(";")
    }

    /// Parses options in square brackets. `default` and `json_name` are stored in `field`.
    fn bracketed(&mut self, mut field: Option<&mut Field>) -> Result<Option<Options>> {
        let mut options = None;
        let mut more = self.tokens.eat("[")?;
        while more {
            self.count_statement()?;
            match (field.as_deref_mut(), self.tokens.token) {
                (Some(field), word @ ("default" | "json_name")) => {
                    self.tokens.advance()?;
                    self.tokens.expect("=")?;
                    let first = if word == "default" {
                        let value = self.default_value(field)?;
                        field.default_value.replace(value).is_none()
                    } else {
                        field.json_name.replace(self.tokens.string()?).is_none()
                    };
                    ensure(first, "the option is already set")?;
                }
                _ => self.option(&mut options)?,
            }
            more = self.tokens.eat(",")?;
            if !more {
                self.tokens.expect("]")?;
            }
        }
        Ok(options)
    }

    fn option(&mut self, options: &mut Option<Options>) -> Result {
        let start = self.tokens;
        loop {
            if self.tokens.eat("(")? {
                self.tokens.dotted_name()?;
                self.tokens.expect(")")?;
            } else {
                self.tokens.identifier()?;
            }
            if !self.tokens.eat(".")? {
                break;
            }
        }
        self.tokens.expect("=")?;
        self.tokens.skip_value()?;
        let source = self.tokens.since(&start).to_owned();
        options.get_or_insert_default().source.push(source);
        Ok(())
    }

    fn block(&mut self, statement: &mut dyn FnMut(&mut Self) -> Result) -> Result {
        self.tokens.expect("{")?;
        self.depth += 1;
        at_most(self.depth, NESTING_MAX + 2, "levels of braces")?;
        while !self.tokens.eat("}")? {
            if self.tokens.token.is_empty() {
                return Err(self.tokens.expected("'}'"));
            }
            self.count_statement()?;
            statement(self)?;
        }
        self.depth -= 1;
        Ok(())
    }

    fn count_statement(&mut self) -> Result {
        self.statements += 1;
        at_most(self.statements, 3 * ELEMENTS_MAX, "statements")
    }
}
