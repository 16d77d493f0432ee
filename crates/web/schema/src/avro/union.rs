//! Which branches of a union a bare JSON value may stand for.
//!
//! The encoder decides by trying the [`candidates`]. The printer asks the encoder, but only about
//! values that [`is_contested`] selects, so the two cannot disagree.

use super::decimal::Decimal;
use super::meaning::annotation;
use super::temporal::Temporal;
use super::types::{Kind, Type, TypeId, Types};
use crate::json::Json;
use crate::limits::StepLimit;
use crate::logical::Logical;

/// Looking at this many branches counts as one step of a work budget.
pub(super) const BRANCHES_PER_STEP: usize = 4;

/// The JSON type of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// The positions of the branches that `json` may fit, the preferred one first. Floating-point
/// branches come late, because they round, and branches that convert text come last.
pub(super) fn candidates(types: &Types, branches: &[TypeId], json: &Json) -> Vec<usize> {
    let shape = match json {
        Json::Null => Shape::Null,
        Json::Bool(_) => Shape::Boolean,
        Json::Number(_) => Shape::Number,
        Json::String(_) => Shape::String,
        Json::Array(_) => Shape::Array,
        Json::Object(_) => Shape::Object,
    };
    let branch = |index: &usize| &types[branches[*index]];
    let mut found: Vec<_> = (0..branches.len())
        .filter(|index| is_printed_as(branch(index), shape) || converts(branch(index), json))
        .collect();
    found.sort_by_key(|index| match branch(index).kind {
        _ if converts(branch(index), json) => 3,
        Kind::Float => 2,
        Kind::Double => 1,
        _ => 0,
    });
    found
}

/// Whether `json` is ambiguous if it fits both the `preferred` branch and `other`. A number means
/// the same in every numeric type, unless one counts a unit such as days.
pub(super) fn are_rivals(preferred: &Type, other: &Type, json: &Json) -> bool {
    let unit = |of: &Type| match (&of.kind, annotation(of)) {
        (Kind::Int | Kind::Long, Some(Logical::Named(unit))) => Some(unit),
        _ => None,
    };
    match (&preferred.kind, &other.kind, json) {
        (Kind::Double, Kind::Float, _) => false,
        (_, _, Json::Number(_)) => unit(preferred) != unit(other),
        _ => converts(preferred, json) == converts(other, json),
    }
}

/// Whether `text`, the bare JSON of a value of the branch at `index`, might be read as something
/// else. It errs towards true, also in a large union once the budget is exhausted.
pub(super) fn is_contested(
    types: &Types,
    branches: &[TypeId],
    index: usize,
    text: &[u8],
    budget: &mut StepLimit,
) -> bool {
    let shape = match text.first() {
        Some(b'n' | b't' | b'f' | b'[') => return false,
        Some(b'"') => Shape::String,
        Some(b'{') => Shape::Object,
        _ => Shape::Number,
    };
    if branches.len() > BRANCHES_PER_STEP && !budget.spend(branches.len() / BRANCHES_PER_STEP) {
        return true;
    }
    if let Some(members) = text.strip_prefix(b"{\"") {
        let key = &members[..memchr::memchr(b'"', members).unwrap_or(0)];
        let is_label = |&id: &TypeId| types[id].label().as_bytes() == key;
        if key.contains(&b'\\') || branches.iter().any(is_label) {
            return true;
        }
    }
    let own = branches[index];
    let mut others = branches.iter().filter(|&&id| id != own);
    others.any(|&id| match (&types[own].kind, &types[id].kind) {
        // Related records tend to differ in their last fields.
        (Kind::Record(ours), Kind::Record(theirs)) => {
            let mut names = ours.keys().rev();
            names.all(|name| !budget.spend(1) || theirs.contains_key(name))
        }
        (Kind::Record(_), other) => matches!(other, Kind::Map(_)),
        _ => is_printed_as(&types[id], shape),
    })
}

/// Whether some value of `schema` is printed as this JSON type. Strings and decimals are objects
/// where only their bytes can be shown.
fn is_printed_as(schema: &Type, shape: Shape) -> bool {
    match schema.kind {
        Kind::Null => shape == Shape::Null,
        Kind::Boolean => shape == Shape::Boolean,
        Kind::Int | Kind::Long => shape == Shape::Number,
        Kind::Float | Kind::Double => matches!(shape, Shape::Number | Shape::String),
        Kind::String => matches!(shape, Shape::String | Shape::Object),
        _ if Decimal::of(schema).is_some() => matches!(shape, Shape::Number | Shape::Object),
        Kind::Bytes | Kind::Fixed(_) | Kind::Enum(_) => shape == Shape::String,
        Kind::Array(_) => shape == Shape::Array,
        Kind::Map(_) | Kind::Record(_) => shape == Shape::Object,
        Kind::Union(_) => false,
    }
}

/// Whether `json` is a string that `schema` would convert to a number.
fn converts(schema: &Type, json: &Json) -> bool {
    json.as_str().is_some() && (Decimal::of(schema).is_some() || Temporal::of(schema).is_some())
}
