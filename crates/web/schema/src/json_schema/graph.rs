//! A JSON Schema as a graph of intersections, unions and plain schemas, independent of its draft.

use std::collections::BTreeMap;
use std::ops::Index;

use jsonschema::Draft;
use jsonschema_graph::{Keyword, NodeId, Position, SchemaGraph};
use serde_json::Value;

use super::assertions::Assertions;

pub(super) type Id = usize;

#[derive(Debug)]
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    /// The schema `true`, which stands for an absent subschema.
    pub(super) anything: Id,
    /// The total number of automaton states of all `patternProperties`. It bounds the work of
    /// matching one byte of a property name.
    pub(super) name_states: usize,
}

#[derive(Debug)]
pub(super) enum Node {
    /// An intersection of schemas: `allOf`, `$ref`, or a combination of these with other keywords.
    All(Vec<Id>),
    /// A union of schemas: `anyOf` or `oneOf`.
    Any(Vec<Id>),
    Plain(Box<Plain>),
}

#[derive(Debug, Default)]
pub(super) struct Plain {
    pub(super) assertions: Assertions,
    pub(super) properties: BTreeMap<String, Id>,
    /// The subschemas of all keywords other than `properties`. Array keywords are converted to
    /// those of draft 2020-12.
    pub(super) applied: Vec<Applied>,
}

#[derive(Debug)]
pub(super) struct Applied {
    pub(super) keyword: Keyword,
    /// The pattern of `patternProperties` or the property of `dependentSchemas`; otherwise empty.
    pub(super) key: String,
    /// Whether the subschema applies to the value itself, rather than to its members or items.
    pub(super) in_place: bool,
    pub(super) schema: Id,
}

impl Graph {
    pub(super) const ROOT: Id = 0;

    pub(super) fn new(source: &SchemaGraph<'_>, name_states: usize) -> Self {
        // Each node of `source` keeps its index. The additional nodes that it is split into are
        // appended.
        let nodes = source.nodes().map(|_| Node::All(Vec::new())).collect();
        let mut graph = Self {
            nodes,
            anything: 0,
            name_states,
        };
        graph.anything = graph.add(Node::Plain(Box::default()));
        for id in source.nodes() {
            graph.nodes[id.index()] = graph.convert(source, id);
        }
        graph
    }

    /// Skips nodes that only refer to another node.
    pub(super) fn resolve(&self, mut id: Id) -> Id {
        while let Node::All(parts) = &self[id]
            && let [only] = parts[..]
        {
            id = only;
        }
        id
    }

    fn convert(&mut self, source: &SchemaGraph<'_>, id: NodeId) -> Node {
        let targets = |keyword| -> Vec<Id> {
            let edges = source
                .edges(id)
                .iter()
                .filter(|edge| edge.keyword == keyword);
            edges.map(|edge| edge.target.index()).collect()
        };
        let mut parts = targets(Keyword::Ref);
        // Drafts 4 to 7 ignore the siblings of `$ref`.
        if !parts.is_empty() && source.node(id).draft() <= Draft::Draft7 {
            return Node::All(parts);
        }
        parts.extend(targets(Keyword::AllOf));
        for branches in [Keyword::AnyOf, Keyword::OneOf].map(targets) {
            if !branches.is_empty() {
                parts.push(self.add(Node::Any(branches)));
            }
        }
        let plain = Box::new(Plain::new(source, id));
        if parts.is_empty() {
            return Node::Plain(plain);
        }
        if !plain.accepts_anything() {
            parts.insert(0, self.add(Node::Plain(plain)));
        }
        Node::All(parts)
    }

    fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }
}

impl Index<Id> for Graph {
    type Output = Node;

    fn index(&self, id: Id) -> &Node {
        &self.nodes[id]
    }
}

impl Plain {
    fn new(source: &SchemaGraph<'_>, id: NodeId) -> Self {
        let contents = source.node(id).contents();
        let mut plain = Self {
            assertions: Assertions::new(contents),
            ..Self::default()
        };
        let is_tuple = contents.get("items").is_some_and(Value::is_array);
        for edge in source.edges(id) {
            let schema = edge.target.index();
            let keyword = match (edge.keyword, edge.position) {
                (Keyword::Ref | Keyword::AllOf | Keyword::AnyOf | Keyword::OneOf, _) => continue,
                (Keyword::Properties, Position::Member(name)) => {
                    plain.properties.insert(name.to_owned(), schema);
                    continue;
                }
                (Keyword::Items, Position::Item(_)) => Keyword::PrefixItems,
                (Keyword::AdditionalItems, _) if is_tuple => Keyword::Items,
                (Keyword::AdditionalItems, _) => continue,
                (Keyword::Dependencies, _) => Keyword::DependentSchemas,
                (keyword, _) => keyword,
            };
            let in_place = edge.position == Position::Instance;
            plain.applied.push(Applied {
                keyword,
                key: String::new(),
                in_place,
                schema,
            });
        }
        plain.name_keys(Keyword::PatternProperties, &["patternProperties"], contents);
        plain.name_keys(
            Keyword::DependentSchemas,
            &["dependencies", "dependentSchemas"],
            contents,
        );
        plain
    }

    /// Fills in the `key` of each subschema of `keyword`. The library's graph has no keys on its
    /// edges, but lists them in the order of the members of the keywords `sources`.
    fn name_keys(&mut self, keyword: Keyword, sources: &[&str], contents: &Value) {
        let members = sources
            .iter()
            .filter_map(|&source| contents[source].as_object())
            .flatten();
        let applied = self
            .applied
            .iter_mut()
            .filter(|applied| applied.keyword == keyword);
        for (applied, (key, _)) in applied.zip(members.filter(|(_, value)| !value.is_array())) {
            applied.key.clone_from(key);
        }
    }

    pub(super) fn accepts_anything(&self) -> bool {
        self.properties.is_empty() && self.applied.is_empty() && self.assertions.is_empty()
    }

    pub(super) fn all(&self, keyword: Keyword) -> impl Iterator<Item = &Applied> {
        self.applied
            .iter()
            .filter(move |applied| applied.keyword == keyword)
    }

    pub(super) fn get(&self, keyword: Keyword, key: &str) -> Option<Id> {
        self.all(keyword)
            .find(|applied| applied.key == key)
            .map(|applied| applied.schema)
    }
}
