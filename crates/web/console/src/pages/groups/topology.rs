//! Draws the processors of a streams group (KIP-1331), with the records flowing downwards.

use std::collections::BTreeMap;

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_client::TopologyNode;

use crate::{
    context::Context,
    error::{PageError, render},
    pages::{params::Params, sources},
};

/// The size of a node's box and of its cell in the grid, in pixels.
const BOX: (usize, usize) = (280, 44);
const CELL: (usize, usize) = (304, 76);
const LINE_CHARACTERS_MAX: usize = 38;
/// With `ITEMS_MAX`, this limit keeps a page below 3 MiB, whatever topology a member has sent.
/// Items are titles, boxes and edges.
const TEXT_CHARACTERS_MAX: usize = 100;
const ITEMS_MAX: usize = 2_000;

#[derive(Template)]
#[template(path = "topology.html")]
struct Page<'a> {
    cx: &'a Context,
    id: &'a str,
    drawings: Vec<Drawing>,
    is_too_large: bool,
}

struct Drawing {
    title: String,
    size: (usize, usize),
    boxes: Vec<NodeBox>,
    /// An SVG path of all edges.
    edges: String,
}

struct NodeBox {
    at: (usize, usize),
    kind: &'static str,
    name: String,
    /// The node's topics or stores.
    details: String,
}

pub(in crate::pages) async fn show(
    cx: Context,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["id"])?;
    let id = params.get("id");
    super::describe(&cx, id).await?;
    let parts = sources::reader(&cx).describe_topology(id).await?;
    let nodes = parts.iter().flat_map(|(_, nodes)| nodes);
    let items = parts.len() + nodes.map(|node| 1 + node.successors.len()).sum::<usize>();
    let is_too_large = items > ITEMS_MAX;
    let parts = parts.into_iter().filter(|_| !is_too_large);
    let drawings = parts.map(|(title, nodes)| draw(title, &nodes)).collect();
    render(&Page {
        cx: &cx,
        id,
        drawings,
        is_too_large,
    })
}

fn draw(title: String, nodes: &[TopologyNode]) -> Drawing {
    let positions = BTreeMap::from_iter(nodes.iter().map(|node| &node.name).zip(0..));
    let successors = nodes.iter().map(|node| {
        node.successors
            .iter()
            .filter_map(|name| positions.get(name).copied())
    });
    let successors = Vec::from_iter(successors.map(Vec::from_iter));
    let mut columns = BTreeMap::<usize, usize>::new();
    let boxes = Vec::from_iter(nodes.iter().zip(rows(&successors)).map(|(node, row)| {
        let count = columns.entry(row).or_default();
        *count += 1;
        node_box(node, (*count - 1) * CELL.0, row * CELL.1)
    }));
    let edges = successors.iter().enumerate().flat_map(|(from, targets)| {
        let (x, y) = boxes[from].at;
        let boxes = &boxes;
        targets.iter().map(move |to| {
            let x = x + BOX.0 / 2;
            let y = y + BOX.1;
            let (to_x, to_y) = boxes[*to].at;
            let to_x = to_x + BOX.0 / 2;
            let middle = y.midpoint(to_y);
            format!("M{x} {y}C{x} {middle} {to_x} {middle} {to_x} {to_y}m-4 -6l4 6l4 -6")
        })
    });
    let corners = boxes
        .iter()
        .map(|node| (node.at.0 + BOX.0, node.at.1 + BOX.1));
    Drawing {
        title: shorten(&title),
        size: corners.fold((0, 0), |size, corner| {
            (size.0.max(corner.0), size.1.max(corner.1))
        }),
        edges: edges.collect(),
        boxes,
    }
}

/// Returns each node's row in the drawing: the length of the longest path to the node. The edges of
/// a cycle are ignored.
fn rows(successors: &[Vec<usize>]) -> Vec<usize> {
    let mut rows = vec![0; successors.len()];
    let mut inputs = vec![0_usize; successors.len()];
    successors.iter().flatten().for_each(|to| inputs[*to] += 1);
    let mut ready = Vec::from_iter((0..successors.len()).filter(|at| inputs[*at] == 0));
    while let Some(from) = ready.pop() {
        for &to in &successors[from] {
            rows[to] = rows[to].max(rows[from] + 1);
            inputs[to] -= 1;
            ready.extend((inputs[to] == 0).then_some(to));
        }
    }
    rows
}

fn node_box(node: &TopologyNode, left: usize, top: usize) -> NodeBox {
    let (kind, label) = match node.node_type {
        1 => ("source", "from"),
        3 => ("sink", "to"),
        _ => ("processor", "stores:"),
    };
    let topics = node
        .source_topics
        .iter()
        .chain(&node.sink_topic)
        .map(|topic| &topic.0);
    let names = Vec::from_iter(topics.chain(&node.stores).map(|name| name.as_str()));
    let details = (!names.is_empty()).then(|| format!("{label} {}", names.join(", ")));
    NodeBox {
        at: (left, top),
        kind,
        name: shorten(&node.name),
        details: shorten(&details.unwrap_or_default()),
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_drawn_below_all_its_inputs_and_a_cycle_does_not_hang_the_layout() {
        assert_eq!(rows(&[vec![1, 2], vec![2], vec![], vec![2]]), [0, 1, 2, 0]);
        assert_eq!(rows(&[vec![1], vec![2], vec![1]]), [0, 1, 0]);
    }
}
