//! The plan of a job that does not run yet.

use std::collections::HashMap;

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use crate::context::Context;
use crate::graph::{Sizes, draw, label, lay_out};

/// Nodes of a plan that are drawn. A larger one is counted.
const NODES_MAX: usize = 80;

/// A vertex, as REST tells it.
#[derive(Debug, Deserialize)]
struct Node {
    id: String,
    parallelism: u32,
    description: String,
    #[serde(default)]
    inputs: Vec<Input>,
}

#[derive(Debug, Deserialize)]
struct Input {
    id: String,
    ship_strategy: String,
}

fn nodes(answer: &Value) -> Vec<Node> {
    let nodes = answer.get("plan").and_then(|plan| plan.get("nodes"));
    nodes.and_then(|nodes| Vec::deserialize(nodes).ok()).unwrap_or_default()
}

/// The edges by the places of their nodes, with how records travel along them.
fn edges(nodes: &[Node]) -> (Vec<(usize, usize)>, Vec<String>) {
    let places: HashMap<&str, usize> = nodes.iter().enumerate().map(|(at, node)| (node.id.as_str(), at)).collect();
    let inputs = nodes.iter().enumerate().flat_map(|(at, node)| node.inputs.iter().map(move |input| (at, input)));
    inputs.filter_map(|(at, input)| Some(((*places.get(input.id.as_str())?, at), input.ship_strategy.clone()))).unzip()
}

pub(super) fn drawing(context: &Context<'_>, answer: &Value) -> Markup {
    let nodes = nodes(answer);
    if nodes.len() > NODES_MAX {
        return html! { p { strong { (nodes.len()) } " " (context.text("vertices", "個 vertex")) } };
    }
    let (edges, ships) = edges(&nodes);
    let name_height = label::height(nodes.iter().map(|node| node.description.as_str()));
    let sizes = Sizes { width: label::WIDTH, height: name_height + 30.0, gap_x: 46.0, gap_y: 18.0 };
    let layout = lay_out(nodes.len(), &edges, sizes);
    let boxes = html! { @for (node, (x, y)) in nodes.iter().zip(&layout.nodes) {
        g.node transform={ "translate(" (x) "," (y) ")" } {
            rect.box width=(sizes.width) height=(sizes.height) rx="8" {}
            (label::draw(&node.description))
            text.muted x="10" y=(name_height + 20.0) { (context.text("parallelism", "平行度")) " " (node.parallelism) }
        }
    } };
    draw(context.text("Job plan", "作業執行計畫"), &layout, &ships, &boxes)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edges_lead_from_inputs() {
        let node = |id: &str, inputs: Value| json!({ "id": id, "parallelism": 1, "description": "", "inputs": inputs });
        let input = json!([{ "id": "a", "ship_strategy": "HASH" }, { "id": "unknown", "ship_strategy": "HASH" }]);
        let answer = json!({ "plan": { "nodes": [node("a", json!([])), node("b", input)] } });
        assert_eq!(edges(&nodes(&answer)), (vec![(0, 1)], vec!["HASH".to_owned()]));
        assert!(nodes(&Value::Null).is_empty());
    }
}
