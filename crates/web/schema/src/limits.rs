//! Limits that apply to all formats.

use crate::error::SchemaError;

/// The maximum size of a schema text together with all its transitive references.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
pub const REFERENCES_MAX: usize = 256;
/// The maximum nesting depth of a JSON text or a payload.
pub(crate) const DEPTH_MAX: usize = 64;
/// The maximum nesting depth of the JSON form of an Avro or Protobuf payload. Lists and the names of
/// branches add up to two levels to each of the payload's.
pub(crate) const FORM_DEPTH_MAX: usize = 3 * DEPTH_MAX;
/// The maximum nesting depth of an Avro schema's JSON. A nullable record takes four levels.
pub(crate) const AVRO_DEPTH_MAX: usize = 4 * DEPTH_MAX;
/// The maximum length of a fully qualified name. It is limited because every nested definition
/// stores a copy of its parent's name.
pub(crate) const NAME_BYTES_MAX: usize = 512;
/// The maximum number of Avro types, Protobuf declarations or JSON subschemas.
pub(crate) const ELEMENTS_MAX: usize = 20_000;
/// The maximum size of a payload converted to or from JSON.
pub(crate) const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// Fails with [`SchemaError::TooLarge`] if `count` exceeds `limit`.
pub(crate) fn at_most(count: usize, limit: usize, unit: &str) -> Result<(), SchemaError> {
    if count > limit {
        return Err(SchemaError::TooLarge(format!(
            "the schema has more than {limit} {unit}"
        )));
    }
    Ok(())
}

/// A work budget: the steps that remain for an operation whose cost is not linear in its input.
#[derive(Debug)]
pub(crate) struct StepLimit(pub(crate) usize);

impl StepLimit {
    /// The budget of one compatibility check or one search for a union branch.
    pub(crate) const SEARCH: Self = Self(1_000_000);

    /// Deducts `steps`, and returns false once the budget is exhausted.
    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.0 = self.0.saturating_sub(steps);
        self.0 > 0
    }
}
