//! Upper bounds of the memory of JSON trees, which can be over a hundred times that of their text.

use serde_json::Value;

/// Upper bounds for the memory of a parsed object (the first node of a `BTreeMap`), of an array
/// (the first capacity of a `Vec`), and of one value in either (its slot, spare capacity, and the
/// allocator's overhead for a short string).
const OBJECT_BYTES: usize = 700;
const ARRAY_BYTES: usize = 160;
const VALUE_BYTES: usize = 128;

/// Returns an upper bound for the memory of `text` once it is parsed into a tree. Brackets and
/// commas inside strings are counted too.
pub(crate) fn tree_bytes(text: &[u8]) -> usize {
    let marks = memchr::memchr3_iter(b'{', b'[', b',', text).map(|at| match text[at] {
        b'{' => OBJECT_BYTES,
        b'[' => ARRAY_BYTES,
        _ => VALUE_BYTES,
    });
    text.len() + marks.sum::<usize>()
}

/// Whether [`tree_bytes`] exceeds `limit`. A short text is not scanned.
pub(crate) fn exceeds_as_tree(text: &[u8], limit: usize) -> bool {
    text.len() > limit / (OBJECT_BYTES + 1) && tree_bytes(text) > limit
}

/// Returns an upper bound for the memory of a copy of `value`.
pub(crate) fn value_bytes(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(value_bytes).sum(),
            Value::Object(members) => {
                let members = members.iter();
                let members = members.map(|(key, value)| key.len() + value_bytes(value));
                OBJECT_BYTES + members.sum::<usize>()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}
