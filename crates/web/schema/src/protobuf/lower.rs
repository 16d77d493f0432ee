//! Rewrites ("lowers") a file for prost-reflect, which does not support editions. Each edition
//! feature that affects payloads becomes the label, type or option that has the same meaning in
//! proto2 or proto3.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;

use super::descriptor::{
    Enum, FIELD_NUMBER_MAX, Field, File, Label, Message, Options, Syntax, Type, flag, qualify,
};
use crate::error::{SchemaError, ensure, invalid};

type Result<T = ()> = std::result::Result<T, SchemaError>;

// Field numbers in the options messages.
const FILE_FEATURES: u32 = 50;
const MESSAGE_FEATURES: u32 = 12;
const FIELD_FEATURES: u32 = 21;
const ENUM_FEATURES: u32 = 7;
const MAP_ENTRY: u32 = 7;
const LEGACY_JSON_CONFLICTS: u32 = 11;
const PACKED: u32 = 2;
const ALLOW_ALIAS: u32 = 2;

// Enum values of the edition features in `descriptor.proto`.
const IMPLICIT: i32 = 2;
const LEGACY_REQUIRED: i32 = 3;
const CLOSED: i32 = 2;
const EXPANDED: i32 = 2;
const NOT_VERIFIED: i32 = 3;
const DELIMITED: i32 = 2;
const BEST_EFFORT: i32 = 2;

/// The fields of `FeatureSet` that affect payloads. Zero stands for the default of editions 2023
/// and 2024.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Features {
    #[prost(int32, tag = "1")]
    presence: i32,
    #[prost(int32, tag = "2")]
    enum_type: i32,
    #[prost(int32, tag = "3")]
    repeated_encoding: i32,
    #[prost(int32, tag = "4")]
    utf8_validation: i32,
    #[prost(int32, tag = "5")]
    message_encoding: i32,
    #[prost(int32, tag = "6")]
    json_format: i32,
}

/// What lowered files no longer say about their `string` and `bytes` fields, by full name.
#[derive(Debug, Default)]
pub(super) struct TextFields {
    /// The string fields whose values need not be valid UTF-8.
    pub(super) unverified: BTreeSet<String>,
    pub(super) defaults: BTreeMap<String, Vec<u8>>,
}

/// Lowers a file, and adds its fields to `texts`.
pub(super) fn lower(mut file: File, syntax: Syntax, texts: &mut TextFields) -> Result<File> {
    let mut lowering = Lowering {
        syntax,
        texts,
        fits_proto3: syntax != Syntax::Proto2,
    };
    let mut defaults = Features::default();
    match syntax {
        Syntax::Proto2 => {
            defaults.enum_type = CLOSED;
            defaults.repeated_encoding = EXPANDED;
            defaults.json_format = BEST_EFFORT;
        }
        Syntax::Proto3 => defaults.presence = IMPLICIT,
        Syntax::Edition2023 | Syntax::Edition2024 => {}
    }
    let features = lowering.inherit(defaults, &file.options, FILE_FEATURES)?;
    ensure(
        features.presence != LEGACY_REQUIRED,
        "fields cannot be required by default",
    )?;
    lowering.definitions(
        &file.package,
        features,
        &mut file.messages,
        &mut file.enums,
        &mut file.extensions,
    )?;
    // A file that is not valid as proto3 is lowered to proto2, where every field has presence. The
    // only effect is that JSON omits absent fields.
    file.syntax = if lowering.fits_proto3 {
        "proto3"
    } else {
        "proto2"
    }
    .to_owned();
    file.options = None;
    file.services.clear();
    Ok(file)
}

struct Lowering<'a> {
    syntax: Syntax,
    texts: &'a mut TextFields,
    /// Whether prost-reflect accepts the file as proto3.
    fits_proto3: bool,
}

impl Lowering<'_> {
    fn definitions(
        &mut self,
        scope: &str,
        features: Features,
        messages: &mut [Message],
        enums: &mut [Enum],
        extensions: &mut Vec<Field>,
    ) -> Result {
        for message in messages {
            self.message(&qualify(scope, &message.name), features, message)?;
        }
        for definition in enums {
            let result = self.enumeration(features, definition);
            result.map_err(|error| error.within(qualify(scope, &definition.name)))?;
        }
        // Drop extensions with numbers above the normal maximum. They occur only in a MessageSet,
        // whose items are read as unknown fields.
        extensions.retain(|extension| extension.number <= FIELD_NUMBER_MAX);
        extensions
            .iter_mut()
            .try_for_each(|extension| self.field(scope, features, extension, false))
    }

    fn message(&mut self, name: &str, outer: Features, message: &mut Message) -> Result {
        let features = self.inherit(outer, &message.options, MESSAGE_FEATURES);
        let features = features.map_err(|error| error.within(name))?;
        if features
            != (Features {
                json_format: features.json_format,
                ..outer
            })
        {
            return Err(invalid("a message cannot set the features of its fields").within(name));
        }
        let entries = message
            .messages
            .iter()
            .filter(|nested| nested.is_map_entry());
        let entries: BTreeSet<_> = entries
            .map(|entry| format!(".{name}.{}", entry.name))
            .collect();
        let is_entry = message.is_map_entry();
        let mut folded = BTreeSet::new();
        for field in &mut message.fields {
            self.fits_proto3 &= folded.insert(field.name.replace('_', "").to_ascii_lowercase());
            let in_map = is_entry || entries.contains(&field.type_name);
            self.field(name, features, field, in_map)?;
        }
        if features.json_format == BEST_EFFORT
            || flag(&message.options, LEGACY_JSON_CONFLICTS) == Some(true)
        {
            // A field whose JSON name conflicts with another field's name keeps only its own name
            // in JSON.
            let mut taken: BTreeSet<_> = message
                .fields
                .iter()
                .map(|field| field.name.clone())
                .collect();
            for field in &mut message.fields {
                if !taken.insert(field.json_name().to_owned()) {
                    field.json_name = Some(field.name.clone());
                }
            }
        }
        message.options = is_entry.then(|| only(MAP_ENTRY, true));
        message
            .oneofs
            .iter_mut()
            .for_each(|oneof| oneof.options = None);
        message
            .extension_ranges
            .iter_mut()
            .for_each(|range| range.options = None);
        self.definitions(
            name,
            features,
            &mut message.messages,
            &mut message.enums,
            &mut message.extensions,
        )
    }

    fn field(&mut self, scope: &str, outer: Features, field: &mut Field, in_map: bool) -> Result {
        let features = self.field_features(outer, field, in_map);
        let features = features.map_err(|error| error.within(qualify(scope, &field.name)))?;
        let repeated = field.label() == Label::Repeated;
        let packed = flag(&field.options, PACKED).unwrap_or(features.repeated_encoding != EXPANDED);
        field.options = repeated.then(|| only(PACKED, packed));
        if matches!(field.kind(), Type::String | Type::Bytes)
            && let Some(default) = &mut field.default_value
        {
            // Clear the default: payloads do not depend on it, and the schema text is printed from
            // the original file, not the lowered file.
            let name = qualify(scope, &field.name);
            self.texts.defaults.insert(name, std::mem::take(default));
        }
        if field.kind() == Type::String && features.utf8_validation == NOT_VERIFIED {
            self.texts.unverified.insert(qualify(scope, &field.name));
        }
        if self.syntax < Syntax::Edition2023 || in_map {
            return Ok(());
        }
        if field.kind() == Type::Message && features.message_encoding == DELIMITED {
            field.set_kind(Type::Group);
        }
        if features.presence == LEGACY_REQUIRED {
            field.set_label(Label::Required);
        }
        field.proto3_optional = features.presence != IMPLICIT && !repeated && field.oneof.is_none();
        Ok(())
    }

    fn field_features(&self, outer: Features, field: &Field, in_map: bool) -> Result<Features> {
        let own = self.inherit(Features::default(), &field.options, FIELD_FEATURES)?;
        let features = self.inherit(outer, &field.options, FIELD_FEATURES)?;
        let repeated = field.label() == Label::Repeated;
        let is_message = field.kind() == Type::Message;
        let plain = !repeated && field.oneof.is_none() && field.extendee.is_empty();
        let implicit = plain && features.presence == IMPLICIT;
        ensure(
            field.default_value.is_none() || !(repeated || implicit),
            "this field cannot have a default",
        )?;
        ensure(
            self.syntax < Syntax::Edition2023 || flag(&field.options, PACKED).is_none(),
            "editions replace packed with features.repeated_field_encoding",
        )?;
        let misplaced = (own.presence != 0 && !plain)
            || (own.presence == IMPLICIT && is_message)
            || (own.repeated_encoding != 0 && !repeated && !in_map)
            || (own.utf8_validation != 0 && field.kind() != Type::String && !in_map)
            || (own.message_encoding != 0 && (!is_message || in_map))
            || (own.enum_type, own.json_format) != (0, 0);
        ensure(!misplaced, "a feature does not apply to this field")?;
        Ok(features)
    }

    fn enumeration(&mut self, outer: Features, definition: &mut Enum) -> Result {
        let features = self.inherit(outer, &definition.options, ENUM_FEATURES)?;
        let starts_at_zero = definition
            .values
            .first()
            .is_none_or(|value| value.number == 0);
        ensure(
            starts_at_zero || features.enum_type == CLOSED,
            "the first value of an open enum must be 0",
        )?;
        self.fits_proto3 &= starts_at_zero;
        definition.options =
            flag(&definition.options, ALLOW_ALIAS).map(|value| only(ALLOW_ALIAS, value));
        definition
            .values
            .iter_mut()
            .for_each(|value| value.options = None);
        Ok(())
    }

    /// Returns `features`, overridden by the features that are set in the option with the field
    /// number `number`.
    fn inherit(
        &self,
        mut features: Features,
        options: &Option<Options>,
        number: u32,
    ) -> Result<Features> {
        for encoded in options.iter().flat_map(|options| options.values(number)) {
            ensure(
                self.syntax >= Syntax::Edition2023,
                "only editions have features",
            )?;
            features.merge_length_delimited(encoded).map_err(invalid)?;
        }
        Ok(features)
    }
}

/// Returns options in which only the boolean option `number` is set.
fn only(number: u32, value: bool) -> Options {
    let mut options = Options::default();
    prost::encoding::bool::encode(number, &value, &mut options.encoded);
    options
}

#[cfg(test)]
mod tests {
    use crate::protobuf::Protobuf;

    #[test]
    fn string_and_bytes_defaults_are_printed_but_not_lowered() {
        let text = "message M { optional string s = 1 [default = 'one'];
            optional bytes b = 2 [default = 'two']; }";
        let (canonical, schema) = Protobuf::parse(text, &[]).unwrap();
        assert!(canonical.contains("\"one\"") && canonical.contains("\"two\""));
        let fields = &schema.file.lowered.file_descriptor_proto().message_type[0].field;
        let defaults = Vec::from_iter(fields.iter().map(|field| field.default_value()));
        assert_eq!(defaults, ["", ""]);
    }
}
