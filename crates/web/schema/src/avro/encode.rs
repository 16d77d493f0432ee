//! Converts JSON to Avro's binary encoding.

use std::str::FromStr;

use indexmap::IndexMap;

use super::decimal::Decimal;
use super::temporal::Temporal;
use super::types::{Field, Kind, Type, TypeId, Types};
use super::union::{BRANCHES_PER_STEP, are_rivals, candidates};
use crate::error::{PayloadError, PayloadResult, mismatch, too_deep};
use crate::input::{put_size, put_zigzag};
use crate::json::{Json, Object, TYPE_KEY, is_float_name};
use crate::limits::{DEPTH_MAX, FORM_DEPTH_MAX, OUTPUT_BYTES_MAX, StepLimit};

/// Encoding this many bytes of a string or number counts as one step of the work budget.
const BYTES_PER_STEP: usize = 32;

pub(crate) fn encode(types: &Types, text: &str, out: &mut Vec<u8>) -> PayloadResult {
    let json = Json::parse_form(text)?;
    let mut budget = StepLimit(StepLimit::SEARCH.0 + 8 * text.len());
    Encoder::new(types, out, &mut budget).value(types.root, &json, 0)
}

/// The position of the branch of which `text` is read as a bare value. `None` if it is ambiguous,
/// if it names a branch, or if the budget does not suffice to find out.
pub(super) fn bare_branch(
    types: &Types,
    branches: &[TypeId],
    text: &[u8],
    depth: usize,
    budget: &mut StepLimit,
) -> Option<usize> {
    budget.spend(text.len() / 8).then_some(())?;
    let json = Json::parse_nested(text, FORM_DEPTH_MAX).ok()?;
    let mut unused = Vec::new();
    let mut encoder = Encoder::new(types, &mut unused, budget);
    encoder.union(branches, &json, depth).ok()?
}

struct Encoder<'a> {
    types: &'a Types,
    out: &'a mut Vec<u8>,
    budget: &'a mut StepLimit,
    /// Whether a field's default is being encoded. In a default, a union value takes the first
    /// branch that fits, decimals are given as bytes, and unknown fields are ignored.
    in_default: bool,
    /// Whether a union value was ambiguous. That is no reason for an outer union to take another
    /// branch.
    is_ambiguous: bool,
}

impl<'a> Encoder<'a> {
    fn new(types: &'a Types, out: &'a mut Vec<u8>, budget: &'a mut StepLimit) -> Self {
        Self {
            types,
            out,
            budget,
            in_default: false,
            is_ambiguous: false,
        }
    }

    fn value(&mut self, id: TypeId, json: &Json, depth: usize) -> PayloadResult {
        let schema = &self.types[id];
        let text = json.text().unwrap_or("");
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        self.spend(1 + text.len() / BYTES_PER_STEP)?;
        let wrong = || json.expected(schema.label());
        if !self.in_default
            && let Some(decimal) = Decimal::of(schema)
        {
            let number = || decimal.parse(text).ok_or_else(|| json.expected(decimal));
            let bytes = json.escaped_bytes().unwrap_or_else(number)?;
            self.spend(bytes.len() / BYTES_PER_STEP)?;
            return self.bytes(schema, &bytes);
        }
        match (&schema.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (_, Json::String(_))
                if !self.in_default
                    && let Some(time) = Temporal::of(schema) =>
            {
                put_zigzag(time.parse(text)?, self.out);
            }
            (Kind::Int, _) => put_zigzag(json.number::<i32>().ok_or_else(wrong)?.into(), self.out),
            (Kind::Long, _) => put_zigzag(json.number().ok_or_else(wrong)?, self.out),
            (Kind::Float, _) => {
                let value: f32 = self.float(json).ok_or_else(wrong)?;
                self.out.extend(value.to_le_bytes());
            }
            (Kind::Double, _) => {
                let value: f64 = self.float(json).ok_or_else(wrong)?;
                self.out.extend(value.to_le_bytes());
            }
            (Kind::String, _) if let Some(bytes) = json.escaped_bytes() => {
                self.bytes(schema, &bytes?)?
            }
            (Kind::String, Json::String(_)) => self.bytes(schema, text.as_bytes())?,
            (Kind::Bytes | Kind::Fixed(_), Json::String(_)) => {
                let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
                let bytes = bytes.map_err(|_| mismatch("bytes must be code points below 256"))?;
                self.bytes(schema, &bytes)?;
            }
            (Kind::Enum(symbols), Json::String(_)) => {
                let unknown = || mismatch(format!("{} has no symbol {text}", schema.label()));
                put_size(symbols.get_index_of(text).ok_or_else(unknown)?, self.out);
            }
            (Kind::Array(item), Json::Array(items)) => self.array(*item, items, depth + 1)?,
            (Kind::Map(item), Json::Object(object)) => self.map(*item, object, depth + 1)?,
            (Kind::Record(fields), Json::Object(object)) => {
                self.record(schema.label(), fields, object, depth + 1)?;
            }
            (Kind::Union(branches), _) => _ = self.union(branches, json, depth)?,
            _ => return Err(wrong()),
        }
        Ok(())
    }

    fn float<T: FromStr + Into<f64> + Copy>(&self, json: &Json) -> Option<T> {
        match json.as_str() {
            Some(text) if self.in_default => text.parse().ok(),
            Some(text) if !is_float_name(text) => None,
            _ => json.float(),
        }
    }

    fn bytes(&mut self, schema: &Type, bytes: &[u8]) -> PayloadResult {
        match schema.kind {
            Kind::Fixed(size) if size == bytes.len() => {}
            Kind::Fixed(size) => return Err(mismatch(format!("expected {size} bytes"))),
            _ => put_size(bytes.len(), self.out),
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn array(&mut self, item: TypeId, items: &[Json], depth: usize) -> PayloadResult {
        put_size(items.len(), self.out);
        for (index, json) in items.iter().enumerate() {
            self.value(item, json, depth)
                .map_err(|error| error.within(format!("[{index}]")))?;
        }
        self.out.extend((!items.is_empty()).then_some(0));
        Ok(())
    }

    fn map(&mut self, item: TypeId, object: &Object, depth: usize) -> PayloadResult {
        put_size(object.len(), self.out);
        for (key, json) in object {
            self.spend(key.len() / BYTES_PER_STEP)?;
            put_size(key.len(), self.out);
            self.out.extend_from_slice(key.as_bytes());
            self.value(item, json, depth)
                .map_err(|error| error.within(key))?;
        }
        self.out.extend((!object.is_empty()).then_some(0));
        Ok(())
    }

    fn record(
        &mut self,
        label: &str,
        fields: &IndexMap<String, Field>,
        object: &Object,
        depth: usize,
    ) -> PayloadResult {
        let in_default = self.in_default;
        let is_known = |key: &String, json: &Json| {
            fields.contains_key(key) || (key == TYPE_KEY && json.as_str() == Some(label))
        };
        if !in_default
            && let Some((key, _)) = object.iter().find(|(key, json)| !is_known(key, json))
        {
            let error = match key.as_str() {
                TYPE_KEY => mismatch(format!("expected {label}")),
                _ => mismatch("the schema has no such field"),
            };
            return Err(error.within(key));
        }
        for (name, field) in fields {
            let given = object.get(name);
            let Some(json) = given.or_else(|| field.attributes.get("default")) else {
                return Err(mismatch("the field is missing and has no default").within(name));
            };
            self.in_default |= given.is_none();
            let result = self.value(field.type_id, json, depth);
            self.in_default = in_default;
            result.map_err(|error| error.within(name))?;
        }
        Ok(())
    }

    /// Encodes a union, and returns the position of the branch if the value was bare.
    ///
    /// A record's `@type` decides. Next comes `{"branch": value}`, as in Avro's JSON encoding, if
    /// the value fits that branch. Otherwise the value is bare, and must have only one meaning.
    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Json,
        depth: usize,
    ) -> PayloadResult<Option<usize>> {
        self.spend(branches.len() / BRANCHES_PER_STEP)?;
        let types = self.types;
        let branch = |index: usize| &types[branches[index]];
        let mut errors = Vec::new();
        let order = if self.in_default {
            (0..branches.len()).collect()
        } else {
            let position = |label: &str| branches.iter().position(|&id| types[id].label() == label);
            if let Some(index) = json
                .member(TYPE_KEY)
                .and_then(Json::as_str)
                .and_then(position)
                && matches!(branch(index).kind, Kind::Record(_))
            {
                put_size(index, self.out);
                return self.value(branches[index], json, depth).map(|()| None);
            }
            if let Some((label, inner)) = json.sole_member()
                && let Some(index) = position(label)
                && self.attempt(branches, index, inner, depth, &mut errors)?
            {
                return Ok(None);
            }
            candidates(types, branches, json)
        };
        let mut fitting = Vec::new();
        for index in order {
            let is_relevant = fitting.first().is_none_or(|&first| {
                !self.in_default && are_rivals(branch(first), branch(index), json)
            });
            if is_relevant && self.attempt(branches, index, json, depth, &mut errors)? {
                fitting.push(index);
            }
        }
        match fitting[..] {
            [index] => Ok(Some(index)),
            [] => Err(no_branch(types, branches, json, errors)),
            _ => {
                self.is_ambiguous = true;
                Err(ambiguous(&Vec::from_iter(fitting.into_iter().map(branch))))
            }
        }
    }

    /// Encodes `json` as the branch at `index`, and returns whether it fits. If not, the output is
    /// unchanged and `errors` has the reason.
    fn attempt(
        &mut self,
        branches: &[TypeId],
        index: usize,
        json: &Json,
        depth: usize,
        errors: &mut Vec<PayloadError>,
    ) -> PayloadResult<bool> {
        let start = self.out.len();
        put_size(index, self.out);
        match self.value(branches[index], json, depth) {
            Ok(()) => return Ok(true),
            Err(error) if self.is_ambiguous => return Err(error),
            Err(error) => errors.push(*error),
        }
        self.spend(1)?;
        self.out.truncate(start);
        Ok(false)
    }

    fn spend(&mut self, steps: usize) -> PayloadResult {
        if self.budget.spend(steps) && self.out.len() <= OUTPUT_BYTES_MAX {
            return Ok(());
        }
        Err(mismatch(
            "the value is too large or too ambiguous to encode",
        ))
    }
}

/// The error for a value that fits no branch: the one with the longest field path, because that
/// branch matched best.
fn no_branch(
    types: &Types,
    branches: &[TypeId],
    json: &Json,
    errors: Vec<PayloadError>,
) -> Box<PayloadError> {
    let labels = branches.iter().map(|&id| types[id].label());
    let labels = Vec::from_iter(labels.filter(|&label| label != "null" || branches.len() == 1));
    let labels = labels.join(" or ");
    match errors
        .into_iter()
        .rev()
        .max_by_key(|error| error.path.len())
    {
        Some(error) if error.path == TYPE_KEY => {
            mismatch(format!("expected {labels}")).within(TYPE_KEY)
        }
        Some(error) => Box::new(error),
        None if branches.is_empty() => mismatch("the union has no branches"),
        None => json.expected(labels),
    }
}

fn ambiguous(fitting: &[&Type]) -> Box<PayloadError> {
    let forms = fitting
        .iter()
        .map(|branch| match (&branch.kind, branch.label()) {
            (Kind::Record(_), label) => format!(r#"{{"{TYPE_KEY}":"{label}",...}}"#),
            (_, label) => format!(r#"{{"{label}":...}}"#),
        });
    let forms = Vec::from_iter(forms).join(" or ");
    mismatch(format!(
        "the value fits several branches of the union; write {forms}"
    ))
}
