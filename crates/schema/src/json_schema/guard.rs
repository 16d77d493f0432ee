//! Limits that bound the cost of compiling a JSON Schema and of validating with it.

use std::collections::BTreeSet;

use jsonschema_graph::{Keyword, NodeId, Position, SchemaGraph};
use serde_json::Value;

use super::graph::{Graph, Id, Node};
use crate::error::{SchemaError, invalid};
use crate::limits::{Budget, ELEMENTS_MAX, NAME_BYTES_MAX, at_most};

/// The total length of all JSON Pointers into a document, per byte of the document.
const POINTER_BYTES_PER_BYTE: usize = 32;
/// The longest chain of `$ref`, `allOf` and similar keywords that apply to one value.
const CHAIN_MAX: usize = 16;
/// The most subschemas that these keywords apply to one value.
const EXPANSION_MAX: usize = 2048;
const PATTERNS_MAX: usize = 256;
const PATTERN_BYTES_MAX: usize = 2048;
/// The compiled size of all patterns together, and of one.
const REGEX_BYTES_TOTAL: usize = 32 << 20;
const REGEX_BYTES_MAX: usize = 2 << 20;
/// The steps allowed for finding the field that makes a payload invalid.
const EXPLAIN_STEPS: usize = 100_000;

/// Limits the locations and identifiers that compilation stores for a document of `bytes` bytes.
pub(super) fn check_document(document: &Value, bytes: usize) -> Result<(), SchemaError> {
    let mut pending = vec![(document, 0)];
    let (mut total, mut objects) = (0, 0);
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

/// Checks a schema with its references resolved. Returns the size limit of one compiled pattern.
pub(super) fn check_graph(graph: &SchemaGraph<'_>) -> Result<usize, SchemaError> {
    let mut known = vec![None; graph.nodes().count()];
    at_most(known.len(), ELEMENTS_MAX, "subschemas")?;
    let mut patterns = BTreeSet::new();
    for id in graph.nodes() {
        expansion(graph, id, &mut Vec::new(), &mut known)?;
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
    // Each leading lookahead is compiled as a regular expression of its own.
    let lookaheads = |pattern: &str| pattern.matches("(?=").chain(pattern.matches("(?!")).count();
    let parts: usize = patterns.iter().map(|pattern| 1 + lookaheads(pattern)).sum();
    Ok(REGEX_BYTES_MAX.min(REGEX_BYTES_TOTAL / parts.max(1)))
}

/// The subschemas that apply to the same value as a schema, including itself.
#[derive(Clone, Copy)]
struct Expansion {
    count: usize,
    longest_chain: usize,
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
    let mut total = known[id.index()].unwrap_or(Expansion {
        count: 1,
        longest_chain: 1,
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
        total.longest_chain = total.longest_chain.max(child.longest_chain + 1);
    }
    stack.pop();
    at_most(total.count, EXPANSION_MAX, "subschemas for one value")?;
    known[id.index()] = Some(total);
    Ok(total)
}

/// Whether the errors of an invalid payload are cheap to collect, assuming that every branch fails.
pub(super) fn can_explain(graph: &Graph, payload: &[u8]) -> bool {
    let mut budget = Budget(EXPLAIN_STEPS.min(4096 + 32 * payload.len()));
    let Ok(document) = serde_json::from_slice::<Value>(payload) else {
        return false;
    };
    let mut pending: Vec<(Id, &Value)> = vec![(Graph::ROOT, &document)];
    while let Some((id, value)) = pending.pop() {
        let before = pending.len();
        match &graph[id] {
            Node::All(parts) | Node::Any(parts) => {
                pending.extend(parts.iter().map(|&id| (id, value)))
            }
            Node::Plain(plain) => {
                let members = value.as_object().into_iter().flatten();
                let items = value.as_array().into_iter().flatten();
                let children = members.clone().map(|(_, member)| member).chain(items);
                let size = children.size_hint().0 + value.as_str().map_or(0, str::len) / 256;
                if !budget.spend(size * (1 + plain.applied.len())) {
                    return false;
                }
                pending.extend(
                    members.filter_map(|(key, member)| Some((*plain.properties.get(key)?, member))),
                );
                for applied in &plain.applied {
                    if applied.in_place {
                        pending.push((applied.schema, value));
                    } else {
                        pending.extend(children.clone().map(|child| (applied.schema, child)));
                    }
                }
            }
        }
        if !budget.spend(pending.len() - before) {
            return false;
        }
    }
    true
}
