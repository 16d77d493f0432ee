//! Limits that bound the cost of compiling a JSON Schema and of validating with it.

use std::collections::BTreeSet;

use jsonschema_graph::{Keyword, NodeId, Position, SchemaGraph};
use serde_json::Value;

use crate::error::{SchemaError, invalid};
use crate::footprint::value_bytes;
use crate::limits::{DEPTH_MAX, ELEMENTS_MAX, NAME_BYTES_MAX, at_most};

/// Limits the total length of the JSON Pointers to all values in a document, per byte of the
/// document.
const POINTER_BYTES_PER_BYTE: usize = 32;
/// The longest chain of `$ref`, `allOf` and similar keywords that apply to one value.
const CHAIN_MAX: usize = 16;
/// The most subschemas that `$ref`, `allOf` and similar keywords may apply to one value.
const EXPANSION_MAX: usize = 2048;
const PATTERNS_MAX: usize = 256;
const PATTERN_BYTES_MAX: usize = 2048;
/// The most memory that a compiled schema may use, not counting its patterns. `SUBSCHEMA_BYTES` is
/// the estimate for one subschema without its keywords.
const COMPILED_BYTES_MAX: usize = 128 << 20;
const SUBSCHEMA_BYTES: usize = 1536;
/// The keywords whose subschemas the library compiles in every draft. The library may keep a copy
/// of the value of any other keyword.
const APPLICATORS: [&str; 7] = [
    "additionalProperties",
    "allOf",
    "anyOf",
    "items",
    "oneOf",
    "patternProperties",
    "properties",
];
/// The library compiles this many nested references recursively, and queues any deeper references.
const NESTED_REFERENCES: usize = 8;
/// The deepest nesting of subschemas that fits into a 2 MiB stack in a debug build: `NESTING_MAX`
/// for compiling, and `VALIDATION_DEPTH_MAX` for validating.
const NESTING_MAX: usize = 96;
const VALIDATION_DEPTH_MAX: usize = 256;

/// The limits that depend on the schema.
pub(super) struct Allowance {
    /// An upper bound of the compiled schema's memory, without its patterns.
    pub(super) heap_bytes: usize,
    pub(super) payload_depth: usize,
}

/// Fails if compiling a document of `bytes` bytes would store too many or too long JSON Pointers
/// and identifiers.
pub(super) fn check_document(document: &Value, bytes: usize) -> Result<(), SchemaError> {
    let mut pending = vec![(document, 0)];
    let mut total = 0;
    let mut objects = 0;
    while let Some((value, mut pointer)) = pending.pop() {
        total += pointer;
        match value {
            Value::Array(items) => pending.extend(items.iter().map(|item| (item, pointer + 2))),
            Value::Object(members) => {
                objects += 1;
                for id in ["$id", "id"]
                    .iter()
                    .filter_map(|&key| members.get(key)?.as_str())
                {
                    at_most(id.len(), NAME_BYTES_MAX, "bytes in an $id")?;
                    pointer += id.len();
                }
                pending.extend(
                    members
                        .iter()
                        .map(|(key, value)| (value, pointer + key.len() + 1)),
                );
            }
            _ => {}
        }
    }
    at_most(objects, ELEMENTS_MAX, "subschemas")?;
    at_most(
        total,
        POINTER_BYTES_PER_BYTE * bytes.max(4096),
        "bytes in its JSON Pointers",
    )
}

/// Checks a schema, with its references resolved, against the limits.
pub(super) fn check_graph(graph: &SchemaGraph<'_>) -> Result<Allowance, SchemaError> {
    let mut known = vec![None; graph.nodes().count()];
    at_most(known.len(), ELEMENTS_MAX, "subschemas")?;
    let mut patterns = BTreeSet::new();
    let mut heap_bytes = 0;
    for id in graph.nodes() {
        let expansion = expansion(graph, id, &mut Vec::new(), &mut known)?;
        heap_bytes += compiled_bytes(graph, id, expansion);
        at_most(heap_bytes, COMPILED_BYTES_MAX, "bytes when compiled")?;
        let schema = graph.node(id).contents();
        patterns.extend(schema["pattern"].as_str());
        let keyed = schema["patternProperties"]
            .as_object()
            .into_iter()
            .flatten();
        patterns.extend(keyed.map(|(pattern, _)| pattern.as_str()));
    }
    at_most(patterns.len(), PATTERNS_MAX, "patterns")?;
    let longest = patterns
        .iter()
        .map(|pattern| pattern.len())
        .max()
        .unwrap_or(0);
    at_most(longest, PATTERN_BYTES_MAX, "bytes in a pattern")?;
    at_most(
        nesting(graph),
        NESTING_MAX,
        "levels of nesting across references",
    )?;
    let chain = known.iter().flatten().map(|each| each.longest_chain).max();
    Ok(Allowance {
        heap_bytes,
        payload_depth: DEPTH_MAX.min(VALIDATION_DEPTH_MAX / chain.unwrap_or(1)),
    })
}

/// The memory of one subschema, in the library's validator and in our graph.
fn compiled_bytes(graph: &SchemaGraph<'_>, id: NodeId, expansion: Expansion) -> usize {
    let node = graph.node(id);
    let location = 128 + 2 * (node.resource().as_str().len() + node.pointer().len());
    let keywords = node.contents().as_object().into_iter().flatten();
    let keywords = keywords.map(|(keyword, value)| {
        let is_copied = !APPLICATORS.contains(&keyword.as_str());
        let copies = if is_copied { 2 * value_bytes(value) } else { 0 };
        let summary = usize::from(keyword.starts_with("unevaluated")) * expansion.summary_bytes;
        location + 2 * keyword.len() + copies + summary
    });
    SUBSCHEMA_BYTES + 2 * location + keywords.sum::<usize>()
}

/// The subschemas that apply to the same value as a schema, including itself.
#[derive(Clone, Copy)]
struct Expansion {
    count: usize,
    longest_chain: usize,
    /// The memory that `unevaluatedProperties` or `unevaluatedItems` would need to remember these
    /// subschemas and their property names.
    summary_bytes: usize,
}

fn expansion(
    graph: &SchemaGraph<'_>,
    id: NodeId,
    stack: &mut Vec<NodeId>,
    known: &mut [Option<Expansion>],
) -> Result<Expansion, SchemaError> {
    let fail = |reason| Err(invalid(reason).within(format!("#{}", graph.node(id).pointer())));
    if stack.contains(&id) {
        return fail("the schema refers to itself without descending into the value");
    }
    let mut total = known[id.index()].unwrap_or_else(|| {
        let properties = graph.node(id).contents()["properties"].as_object();
        let names = properties
            .into_iter()
            .flatten()
            .map(|(name, _)| 64 + name.len());
        Expansion {
            count: 1,
            longest_chain: 1,
            summary_bytes: 256 + names.sum::<usize>(),
        }
    });
    at_most(
        stack.len() + total.longest_chain,
        CHAIN_MAX,
        "chained subschemas for one value",
    )?;
    if known[id.index()].is_some() {
        return Ok(total);
    }
    stack.push(id);
    for edge in graph
        .edges(id)
        .iter()
        .filter(|edge| edge.position == Position::Instance)
    {
        if matches!(edge.keyword, Keyword::DynamicRef | Keyword::RecursiveRef) {
            return fail("$dynamicRef and $recursiveRef are not supported");
        }
        let child = expansion(graph, edge.target, stack, known)?;
        total.count += child.count;
        total.summary_bytes += child.summary_bytes;
        total.longest_chain = total.longest_chain.max(child.longest_chain + 1);
    }
    stack.pop();
    at_most(total.count, EXPANSION_MAX, "subschemas for one value")?;
    known[id.index()] = Some(total);
    Ok(total)
}

/// The most subschemas on any path that follows at most [`NESTED_REFERENCES`] references.
fn nesting(graph: &SchemaGraph<'_>) -> usize {
    fn height(
        graph: &SchemaGraph<'_>,
        id: NodeId,
        targets: &[usize],
        known: &mut [usize],
    ) -> usize {
        if known[id.index()] == 0 {
            let below = graph.edges(id).iter().map(|edge| match edge.keyword {
                Keyword::Ref => targets[edge.target.index()],
                _ => height(graph, edge.target, targets, known),
            });
            known[id.index()] = 1 + below.max().unwrap_or(0);
        }
        known[id.index()]
    }
    // Compute the heights in rounds. Each round follows one more reference, and takes the height of
    // the reference's target from the previous round.
    let mut heights = vec![0; graph.nodes().count()];
    for _ in 0..=NESTED_REFERENCES {
        let mut known = vec![0; heights.len()];
        heights = graph
            .nodes()
            .map(|id| height(graph, id, &heights, &mut known))
            .collect();
    }
    heights.into_iter().max().unwrap_or(0)
}
