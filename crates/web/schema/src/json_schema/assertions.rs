//! Assertions: the JSON Schema keywords that have no subschemas, such as `maximum`. Checks whether
//! a writer's assertions imply a reader's. The annotations that say how to decode a value count as
//! assertions.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Number, Value};

use crate::compatibility::Incompatibility;
use crate::logical::Logical;

/// A set of JSON types. Bit `n` stands for `TYPE_NAMES[n]`, where `number` excludes integers.
pub(super) type TypeSet = u8;

const TYPE_NAMES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];
const INTEGER: TypeSet = 1 << 2;
const NUMBER: TypeSet = INTEGER | (1 << 3);
const STRING: TypeSet = 1 << 4;
pub(super) const ARRAY: TypeSet = 1 << 5;
pub(super) const OBJECT: TypeSet = 1 << 6;
pub(super) const ANY_TYPE: TypeSet = (1 << 7) - 1;

/// Keywords with a numeric bound, and the types that they constrain.
const BOUNDS: [(&str, TypeSet); 12] = [
    ("minimum", NUMBER),
    ("maximum", NUMBER),
    ("exclusiveMinimum", NUMBER),
    ("exclusiveMaximum", NUMBER),
    ("minLength", STRING),
    ("maxLength", STRING),
    ("minItems", ARRAY),
    ("maxItems", ARRAY),
    ("minContains", ARRAY),
    ("maxContains", ARRAY),
    ("minProperties", OBJECT),
    ("maxProperties", OBJECT),
];

/// The values of `contentEncoding` that encode nothing (RFC 2045, section 6.2).
const IDENTITY_ENCODINGS: [&str; 3] = ["7bit", "8bit", "binary"];

pub(super) type Verdict = Result<(), Incompatibility>;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Assertions {
    excluded_types: TypeSet,
    /// The values that `enum` or `const` allows, as JSON texts.
    values: Option<BTreeSet<String>>,
    bounds: Vec<Bound>,
    multiple_of: Option<Number>,
    pattern: Option<String>,
    unique_items: bool,
    /// The `contentEncoding` in lowercase, unless it leaves the text as it is.
    encoding: Option<String>,
    /// The logical type that Kafka Connect's converter puts into `title`.
    logical: Option<Logical>,
    /// Required properties, and whether each has a default.
    required: BTreeMap<String, bool>,
    /// For each property, the other properties that are required when it is present.
    dependencies: BTreeMap<String, BTreeSet<String>>,
    /// The steps of the work budget that comparing these assertions costs.
    pub(super) cost: usize,
}

#[derive(Debug, PartialEq)]
struct Bound {
    /// The name of the keyword's inclusive form, such as `minimum` for `exclusiveMinimum`.
    keyword: &'static str,
    types: TypeSet,
    limit: Number,
    exclusive: bool,
}

impl Assertions {
    pub(super) fn new(schema: &Value) -> Self {
        let mut types = match &schema["type"] {
            _ if schema == &Value::Bool(false) => 0,
            Value::String(name) => type_named(name),
            names @ Value::Array(_) => strings(names).fold(0, |set, name| set | type_named(&name)),
            _ => ANY_TYPE,
        };
        let listed = schema["enum"].as_array().map(Vec::as_slice);
        let values = schema.get("const").map(std::slice::from_ref).or(listed);
        if let Some(values) = values {
            types &= values.iter().fold(0, |set, value| set | type_of(value));
        }
        let required = strings(&schema["required"]).map(|name| {
            let has_default = schema["properties"][&name].get("default").is_some();
            (name, has_default)
        });
        let dependencies = ["dependencies", "dependentRequired"].map(|key| schema[key].as_object());
        let dependencies = dependencies.into_iter().flatten().flatten();
        let mut this = Self {
            excluded_types: ANY_TYPE & !types,
            values: values.map(|values| values.iter().map(Value::to_string).collect()),
            bounds: BOUNDS
                .iter()
                .filter_map(|&(key, types)| Bound::new(schema, key, types))
                .collect(),
            multiple_of: schema["multipleOf"].as_number().cloned(),
            pattern: schema["pattern"].as_str().map(str::to_owned),
            unique_items: schema["uniqueItems"] == true,
            encoding: schema["contentEncoding"]
                .as_str()
                .map(str::to_ascii_lowercase)
                .filter(|name| !IDENTITY_ENCODINGS.contains(&name.as_str())),
            logical: schema["title"].as_str().and_then(|name| {
                Logical::of_connect(name, schema["connect.parameters"]["scale"].as_str())
            }),
            required: required.collect(),
            dependencies: dependencies
                .map(|(key, names)| (key.clone(), strings(names).collect()))
                .collect(),
            cost: 0,
        };
        let sets = this
            .values
            .iter()
            .chain(this.dependencies.values())
            .flatten();
        let texts = sets
            .chain(this.required.keys())
            .chain(this.dependencies.keys())
            .chain(&this.encoding);
        this.cost = texts.map(|text| text_cost(text)).sum();
        this
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn types(&self) -> TypeSet {
        ANY_TYPE & !self.excluded_types
    }

    /// Checks that these assertions hold for every value of `types` that `writer` allows.
    pub(super) fn accept(&self, writer: &Self, types: TypeSet) -> Verdict {
        let fail = |rule, reason: String| Err(Incompatibility::new(rule, reason));
        let only_reader =
            |rule, what: String| fail(rule, format!("only the reader requires {what}"));
        if let Some(name) = TYPE_NAMES.get((types & self.excluded_types).trailing_zeros() as usize)
        {
            return fail(
                "TYPE_NARROWED",
                format!("the reader does not accept type {name}"),
            );
        }
        if let Some(accepted) = &self.values {
            let Some(written) = &writer.values else {
                return only_reader("ENUM_ARRAY_NARROWED", "specific values".to_owned());
            };
            let in_scope =
                |text: &&String| text.parse().is_ok_and(|value| type_of(&value) & types != 0);
            if let Some(value) = written.difference(accepted).find(in_scope) {
                return fail(
                    "ENUM_ARRAY_NARROWED",
                    format!("the reader does not accept {value}"),
                );
            }
        }
        for bound in self.bounds.iter().filter(|bound| bound.types & types != 0) {
            if !writer.bounds.iter().any(|written| written.implies(bound)) {
                let kind = if bound.exclusive { "exclusive " } else { "" };
                return only_reader(
                    "LIMIT_NARROWED",
                    format!("{kind}{} {}", bound.keyword, bound.limit),
                );
            }
        }
        if let Some(divisor) = &self.multiple_of
            && types & NUMBER != 0
            && !writer
                .multiple_of
                .as_ref()
                .is_some_and(|step| is_multiple(step, divisor))
        {
            return only_reader("MULTIPLE_OF_CHANGED", format!("a multiple of {divisor}"));
        }
        if let Some(pattern) = &self.pattern
            && types & STRING != 0
            && self.pattern != writer.pattern
        {
            return only_reader("PATTERN_CHANGED", format!("the pattern {pattern}"));
        }
        if types & ARRAY != 0 && self.unique_items && !writer.unique_items {
            return only_reader("UNIQUE_ITEMS_ADDED", "unique items".to_owned());
        }
        if types & OBJECT != 0 {
            self.accept_required(writer)?;
        }
        self.accept_meaning(writer, types)
    }

    /// Checks that the reader decodes a value only as the writer encoded it. A reader that declares
    /// nothing gets the JSON value as it was written.
    fn accept_meaning(&self, writer: &Self, types: TypeSet) -> Verdict {
        if let Some(read) = &self.encoding
            && types & STRING != 0
            && self.encoding != writer.encoding
        {
            let written = writer.encoding.as_deref().unwrap_or("plain text");
            return Err(Incompatibility::value_changed(written, read));
        }
        match (self.logical, writer.logical) {
            _ if types & (NUMBER | STRING) == 0 => Ok(()),
            (Some(read), None) => Err(Incompatibility::value_changed("a plain value", read)),
            (Some(read), Some(written)) if !read.preserves(written) => {
                Err(Incompatibility::value_changed(written, read))
            }
            _ => Ok(()),
        }
    }

    fn accept_required(&self, writer: &Self) -> Verdict {
        let optional = |name: &String| !writer.required.contains_key(name);
        for (name, has_default) in &self.required {
            if !has_default && optional(name) {
                let reason = "only the reader requires this property, and it has no default";
                return Err(Incompatibility::new("REQUIRED_ATTRIBUTE_ADDED", reason).within(name));
            }
        }
        for (trigger, names) in &self.dependencies {
            let written = writer.dependencies.get(trigger);
            let added =
                |name: &&String| optional(name) && !written.is_some_and(|all| all.contains(*name));
            if let Some(name) = names.iter().find(added) {
                let reason = format!("only the reader requires this property along with {trigger}");
                return Err(Incompatibility::new("DEPENDENCY_ADDED", reason).within(name));
            }
        }
        Ok(())
    }
}

impl Bound {
    fn new(schema: &Value, key: &'static str, types: TypeSet) -> Option<Self> {
        let limit = schema[key].as_number()?.clone();
        let (keyword, exclusive) = match key {
            "exclusiveMinimum" => ("minimum", true),
            "exclusiveMaximum" => ("maximum", true),
            // In draft 4, `exclusiveMinimum` and `exclusiveMaximum` are booleans that modify the
            // bound.
            "minimum" => (key, schema["exclusiveMinimum"] == true),
            "maximum" => (key, schema["exclusiveMaximum"] == true),
            "minLength" | "minItems" | "minProperties" if limit.as_u64() == Some(0) => return None,
            _ => (key, false),
        };
        Some(Self {
            keyword,
            types,
            limit,
            exclusive,
        })
    }

    fn implies(&self, other: &Self) -> bool {
        let order = match (self.limit.as_i128(), other.limit.as_i128()) {
            (Some(own), Some(other)) => Some(own.cmp(&other)),
            _ => self.limit.as_f64().partial_cmp(&other.limit.as_f64()),
        };
        let tighter = if self.keyword.starts_with("min") {
            Ordering::Greater
        } else {
            Ordering::Less
        };
        let same = order == Some(Ordering::Equal) && (self.exclusive || !other.exclusive);
        self.keyword == other.keyword && (same || order == Some(tighter))
    }
}

/// Returns the steps of the work budget that comparing or copying `text` costs.
pub(super) fn text_cost(text: &str) -> usize {
    1 + text.len() / 64
}

fn is_multiple(value: &Number, divisor: &Number) -> bool {
    if let (Some(value), Some(divisor)) = (value.as_u64(), divisor.as_u64()) {
        return value.checked_rem(divisor) == Some(0);
    }
    // Allow for rounding, because decimal fractions such as 0.01 are inexact in binary.
    let ratio = value
        .as_f64()
        .zip(divisor.as_f64())
        .map(|(value, divisor)| value / divisor);
    ratio.is_some_and(|ratio| (ratio - ratio.round()).abs() <= ratio * 4.0 * f64::EPSILON)
}

fn strings(list: &Value) -> impl Iterator<Item = String> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_owned)
}

fn type_named(name: &str) -> TypeSet {
    match name {
        "number" => NUMBER,
        _ => TYPE_NAMES
            .iter()
            .position(|&each| each == name)
            .map_or(0, |bit| 1 << bit),
    }
}

fn type_of(value: &Value) -> TypeSet {
    match value {
        Value::Null => type_named("null"),
        Value::Bool(_) => type_named("boolean"),
        Value::Number(number) if number.is_f64() => NUMBER,
        Value::Number(_) => INTEGER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}
