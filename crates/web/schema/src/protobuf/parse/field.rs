//! Parses a field, a map or a group.

use super::{Parser, Place, Result};
use crate::error::{ensure, invalid};
use crate::protobuf::descriptor::{
    Field, Label, Message, Options, Syntax, Type, camel_case, keyword,
};
use crate::protobuf::literal::escape;

impl Parser<'_> {
    /// Parses a field. A group or map field also adds its implicit message to `siblings`.
    pub(super) fn field(&mut self, place: Place, siblings: &mut Vec<Message>) -> Result<Field> {
        let label = self.label(place)?;
        let mut field = Field::default();
        let mut entry = None;
        if self.tokens.token == "map" && self.tokens.following() == "<" {
            ensure(label.is_none(), "a map cannot have a label")?;
            ensure(
                place == Place::Message,
                "a map cannot be an extension or in a oneof",
            )?;
            entry = Some(self.map_types()?);
        } else {
            let needs_label = self.syntax == Syntax::Proto2 && place != Place::Oneof;
            ensure(
                label.is_some() || !needs_label,
                "a proto2 field must have a label",
            )?;
            if self.syntax == Syntax::Proto2 && self.tokens.eat("group")? {
                field.set_kind(Type::Group);
            } else {
                field = self.field_type()?;
            }
        }
        field.set_label(label.unwrap_or(Label::Optional));
        field.proto3_optional = self.syntax == Syntax::Proto3 && label == Some(Label::Optional);
        field.name = self.tokens.identifier()?.to_owned();
        self.tokens.expect("=")?;
        field.number = self.tokens.integer()?;
        field.options = self.bracketed(Some(&mut field))?;
        if field.kind() == Type::Group {
            let capital = field
                .name
                .starts_with(|first: char| first.is_ascii_uppercase());
            ensure(
                capital,
                "the name of a group must start with a capital letter",
            )?;
            siblings.push(self.message(field.name.clone())?);
            field.type_name.clone_from(&field.name);
            field.name.make_ascii_lowercase();
            return Ok(field);
        }
        if let Some(types) = entry {
            siblings.push(map_entry(&mut field, types));
        }
        self.tokens.expect(";")?;
        Ok(field)
    }

    fn label(&mut self, place: Place) -> Result<Option<Label>> {
        let label = match self.tokens.token {
            "optional" => Label::Optional,
            "required" => Label::Required,
            "repeated" => Label::Repeated,
            _ => return Ok(None),
        };
        let allowed = match label {
            Label::Optional => self.syntax <= Syntax::Proto3,
            Label::Required => self.syntax == Syntax::Proto2 && place != Place::Extend,
            Label::Repeated => true,
        };
        if !allowed || place == Place::Oneof {
            return Err(invalid(format!(
                "this field cannot be {}",
                self.tokens.token
            )));
        }
        self.tokens.advance()?;
        Ok(Some(label))
    }

    fn field_type(&mut self) -> Result<Field> {
        let mut field = Field::default();
        let word = self.tokens.token;
        match Type::from_str_name(&format!("TYPE_{}", word.to_ascii_uppercase())) {
            Some(kind) if keyword(kind) == word && !matches!(kind, Type::Message | Type::Enum) => {
                ensure(kind != Type::Group, "a group is not allowed here")?;
                field.set_kind(kind);
                self.tokens.advance()?;
            }
            _ => field.type_name = self.tokens.dotted_name()?,
        }
        Ok(field)
    }

    fn map_types(&mut self) -> Result<[Field; 2]> {
        self.tokens.expect("map")?;
        self.tokens.expect("<")?;
        let key = self.field_type()?;
        let valid =
            key.kind.is_some() && !matches!(key.kind(), Type::Float | Type::Double | Type::Bytes);
        ensure(
            valid,
            "the key of a map must be an integer, a bool or a string",
        )?;
        self.tokens.expect(",")?;
        let value = self.field_type()?;
        self.tokens.expect(">")?;
        Ok([key, value])
    }

    /// Parses a field's default, and returns it in the form that a descriptor stores.
    pub(super) fn default_value(&mut self, field: &Field) -> Result<Vec<u8>> {
        ensure(
            self.syntax != Syntax::Proto3,
            "a proto3 field cannot have a default",
        )?;
        let tokens = &mut self.tokens;
        let text = match field.kind.map(|_| field.kind()) {
            Some(Type::String) => return tokens.bytes(),
            Some(Type::Bytes) => escape(&tokens.bytes()?),
            Some(Type::Float | Type::Double) => {
                format!("{:?}", tokens.float::<f64>()?).to_lowercase()
            }
            Some(Type::Int32 | Type::Sint32 | Type::Sfixed32) => {
                tokens.integer::<i32>()?.to_string()
            }
            Some(Type::Int64 | Type::Sint64 | Type::Sfixed64) => {
                tokens.integer::<i64>()?.to_string()
            }
            Some(Type::Uint32 | Type::Fixed32) => tokens.integer::<u32>()?.to_string(),
            Some(Type::Uint64 | Type::Fixed64) => tokens.integer::<u64>()?.to_string(),
            _ => tokens.identifier()?.to_owned(),
        };
        Ok(text.into_bytes())
    }
}

/// Turns the map field `field` into a repeated field of entries, and returns the entry message.
fn map_entry(field: &mut Field, mut types: [Field; 2]) -> Message {
    field.set_label(Label::Repeated);
    field.type_name = camel_case(&format!("_{}", field.name)) + "Entry";
    let options = field.options.iter().flat_map(|options| &options.source);
    let features: Vec<_> = options
        .filter(|text| text.starts_with("features"))
        .cloned()
        .collect();
    let with = |source: Vec<String>| {
        (!source.is_empty()).then(|| Options {
            source,
            ..Options::default()
        })
    };
    for (part, (name, number)) in types.iter_mut().zip([("key", 1), ("value", 2)]) {
        part.name = name.to_owned();
        part.number = number;
        part.options = with(features.clone());
        part.set_label(Label::Optional);
    }
    Message {
        name: field.type_name.clone(),
        fields: types.into(),
        options: with(vec!["map_entry = true".to_owned()]),
        ..Message::default()
    }
}
