//! The Rust code for one field: its type, default, schema entry and codec calls.

use heck::{ToSnakeCase, ToUpperCamelCase};

use crate::syntax::Declaration;

pub(crate) struct Field<'a> {
    source: &'a Declaration,
    pub(crate) name: String,
    pub(crate) rust_type: String,
    /// An expression for the default value.
    pub(crate) default: String,
}

/// Returns the Rust type of a Kafka primitive or struct.
fn element_type(kind: &str) -> String {
    match kind.trim_start_matches("[]") {
        "string" => "StrBytes".to_owned(),
        "bytes" => "Bytes".to_owned(),
        "uuid" => "Uuid".to_owned(),
        "uint16" => "u16".to_owned(),
        "float64" => "f64".to_owned(),
        other => other
            .strip_prefix("int")
            .map_or(other.to_owned(), |bits| format!("i{bits}")),
    }
}

impl Field<'_> {
    pub(crate) fn new(source: &Declaration) -> Field<'_> {
        let mut name = source.name.to_snake_case();
        if matches!(&*name, "match" | "type") {
            name.insert(0, '_');
        }
        let newtype = source.option("as").map(str::to_upper_camel_case);
        let mut rust_type = newtype.clone().unwrap_or_else(|| element_type(source.kind));
        if source.kind.starts_with("[]") {
            rust_type = format!("Vec<{rust_type}>");
        }
        let default = match (source.option("default"), newtype) {
            (Some("null"), _) => "None".to_owned(),
            (Some(value), Some(newtype)) => format!("{newtype}({value})"),
            (Some(value), None) => value.to_owned(),
            (None, _) if source.has("nullable") => format!("Some(<{rust_type}>::default())"),
            (None, _) => format!("<{rust_type}>::default()"),
        };
        if source.has("nullable") {
            rust_type = format!("Option<{rust_type}>");
        }
        Field {
            source,
            name,
            rust_type,
            default,
        }
    }

    /// Returns the field's entry in the table for the bounds check.
    pub(crate) fn schema(&self) -> String {
        let source = self.source;
        let element = element_type(self.source.kind);
        let is_struct = source.kind.contains(char::is_uppercase);
        let is_array = source.kind.starts_with("[]");
        let size = format!("size_of::<{element}>()");
        let kind = match source.kind {
            "string" if matches!(source.name, "MemberId" | "GroupInstanceId") => "String",
            "string" => "Name",
            "[]string" => "StringArray",
            "bytes" => "Bytes",
            _ if is_struct && is_array => &format!("StructArray({element}::SCHEMA, {size})"),
            _ if is_array => &format!("FixedArray({size})"),
            _ if source.has("nullable") => &format!("NullableStruct({element}::SCHEMA)"),
            _ if is_struct => &format!("Struct({element}::SCHEMA)"),
            _ => &format!("Fixed({size})"),
        };
        let (since, until) = source.versions();
        let tag = source
            .option("tag")
            .map_or("None".to_owned(), |tag| format!("Some({tag})"));
        format!("Field {{ kind: Kind::{kind}, since: {since}, until: {until}, tag: {tag} }},\n")
    }

    pub(crate) fn write(&self) -> String {
        let Field { name, default, .. } = self;
        let code = self.untagged_call("write", "out");
        if self.source.has("ignorable") || !code.starts_with("if ") {
            return code;
        }
        format!("{code} else if self.{name} != {default} {{ out.reject_field({name:?}); }}\n")
    }

    pub(crate) fn read(&self) -> String {
        self.untagged_call("read", "input")
    }

    /// Returns a tagged field's entry for `Encoder::tagged_fields`. A default value is omitted.
    pub(crate) fn write_tagged(&self) -> Option<String> {
        let Field { name, default, .. } = self;
        let tag = self.source.option("tag")?;
        let exists = self.exists("out");
        Some(format!(
            "({tag}, {exists} && self.{name} != {default}, &self.{name}),"
        ))
    }

    /// Returns a tagged field's entry for `Decoder::tagged_fields`.
    pub(crate) fn read_tagged(&self) -> Option<String> {
        let tag = self.source.option("tag")?;
        let exists = self.exists("input");
        Some(format!("({tag}, {exists}, &mut self.{}),", self.name))
    }

    fn untagged_call(&self, method: &str, codec: &str) -> String {
        let call = format!("self.{}.{method}({codec});\n", self.name);
        match ["tag", "since", "until"].map(|key| self.source.option(key)) {
            [Some(_), ..] => String::new(),
            [None, None, None] => call,
            _ => format!("if {} {{ {call} }}", self.exists(codec)),
        }
    }

    /// Returns the condition that the version of `codec` contains the field.
    fn exists(&self, codec: &str) -> String {
        let (since, until) = self.source.versions();
        format!("matches!({codec}.version, {since}..={until})")
    }
}
