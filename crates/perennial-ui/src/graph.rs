//! Where the boxes of a graph go: layers from left to right, few crossings, long edges nearly straight.
//!
//! This is Sugiyama's method in a simple form. The layer of a node is the length of the longest path to it. An edge over several
//! layers has a place in each of them. A layer is sorted by where the neighbours of its places are, back and forth, and its places
//! move as near to them as they can without touching each other.

mod drawing;
pub(crate) mod label;

pub(crate) use drawing::draw;

/// How often the layers are gone through, forth and back. More changes next to nothing.
const PASSES: usize = 8;

/// Sizes of a drawing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    /// Of a node.
    pub(crate) width: f64,
    pub(crate) height: f64,
    /// Between layers.
    pub(crate) gap_x: f64,
    /// Between nodes of a layer.
    pub(crate) gap_y: f64,
}

/// Where everything is.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Layout {
    pub(crate) width: f64,
    pub(crate) height: f64,
    /// The upper left corner of each node.
    pub(crate) nodes: Vec<(f64, f64)>,
    /// The points that each edge goes through: from the right side of a node to the left side of another.
    pub(crate) edges: Vec<Vec<(f64, f64)>>,
}

/// A node, or where an edge crosses a layer.
#[derive(Debug)]
struct Place {
    layer: usize,
    height: f64,
    /// Its middle.
    y: f64,
    /// Neighbours in the layer before.
    before: Vec<usize>,
    /// Neighbours in the layer behind.
    behind: Vec<usize>,
}

impl Place {
    fn new(layer: usize, height: f64) -> Self {
        Self { layer, height, y: 0.0, before: Vec::new(), behind: Vec::new() }
    }
}

/// Lays out a graph whose edges lead from a lower to a higher index. An edge that does not has no points.
pub(crate) fn lay_out(nodes: usize, edges: &[(usize, usize)], sizes: Sizes) -> Layout {
    let mut places: Vec<Place> =
        layers_of(nodes, edges).into_iter().map(|layer| Place::new(layer, sizes.height)).collect();
    let routes: Vec<Vec<usize>> = edges.iter().map(|edge| route(&mut places, nodes, *edge)).collect();
    let mut layers = vec![Vec::new(); places.iter().map(|place| place.layer + 1).max().unwrap_or(0)];
    for (index, place) in places.iter().enumerate() {
        if let Some(layer) = layers.get_mut(place.layer) {
            layer.push(index);
        }
    }
    for _ in 0..PASSES {
        layers.iter().rev().for_each(|layer| settle(&mut places, layer, |place| &place.behind, sizes.gap_y));
        layers.iter().for_each(|layer| settle(&mut places, layer, |place| &place.before, sizes.gap_y));
    }
    let top = places.iter().map(|place| place.y - place.height / 2.0).fold(f64::INFINITY, f64::min);
    let bottom = places.iter().map(|place| place.y + place.height / 2.0).fold(top, f64::max);
    let x = |place: &Place| place.layer as f64 * (sizes.width + sizes.gap_x);
    let points = |route: &Vec<usize>| {
        let places = route.iter().filter_map(|index| places.get(*index));
        let sides = places.flat_map(|place| [(x(place), place.y - top), (x(place) + sizes.width, place.y - top)]);
        // Without the left side of the first node and the right side of the last.
        sides.skip(1).take((2 * route.len()).saturating_sub(2)).collect()
    };
    Layout {
        width: (layers.len() as f64 * (sizes.width + sizes.gap_x) - sizes.gap_x).max(0.0),
        height: if places.is_empty() { 0.0 } else { bottom - top },
        nodes: places.iter().take(nodes).map(|place| (x(place), place.y - place.height / 2.0 - top)).collect(),
        edges: routes.iter().map(points).collect(),
    }
}

/// The layer of each node: the length of the longest path to it.
fn layers_of(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let mut layers = Vec::with_capacity(nodes);
    for node in 0..nodes {
        let before = edges.iter().filter(|(_, to)| *to == node).filter_map(|(from, _)| layers.get(*from));
        let layer = before.max().map_or(0, |last| last + 1);
        layers.push(layer);
    }
    layers
}

/// The places of an edge, with new ones in the layers that it crosses.
fn route(places: &mut Vec<Place>, nodes: usize, (from, to): (usize, usize)) -> Vec<usize> {
    let layer = |index: usize| places.get(index).filter(|_| from < to && to < nodes).map(|place| place.layer);
    let (Some(first), Some(last)) = (layer(from), layer(to)) else { return Vec::new() };
    let new = places.len();
    places.extend((first + 1..last).map(|layer| Place::new(layer, 0.0)));
    let route: Vec<usize> = std::iter::once(from).chain(new..places.len()).chain([to]).collect();
    for (one, next) in route.iter().zip(route.iter().skip(1)) {
        if let Some(place) = places.get_mut(*one) {
            place.behind.push(*next);
        }
        if let Some(place) = places.get_mut(*next) {
            place.before.push(*one);
        }
    }
    route
}

/// Moves the places of a layer to the middle of these neighbours, as near as they can without touching each other.
fn settle(places: &mut [Place], layer: &[usize], neighbours: fn(&Place) -> &Vec<usize>, gap: f64) {
    let wish = |index: usize| {
        let place = places.get(index)?;
        let all: Vec<f64> = neighbours(place).iter().filter_map(|index| Some(places.get(*index)?.y)).collect();
        let y = if all.is_empty() { place.y } else { all.iter().sum::<f64>() / all.len() as f64 };
        Some((index, y, place.height))
    };
    let mut wishes: Vec<(usize, f64, f64)> = layer.iter().filter_map(|index| wish(*index)).collect();
    wishes.sort_by(|one, other| one.1.total_cmp(&other.1));
    let sizes: Vec<(f64, f64)> = wishes.iter().map(|(_, y, height)| (*y, *height)).collect();
    for ((index, ..), y) in wishes.iter().zip(spread(&sizes, gap)) {
        if let Some(place) = places.get_mut(*index) {
            place.y = y;
        }
    }
}

/// The middles of boxes that want to be at these middles and have these heights: in their order, with a gap between them, and with the
/// least sum of squared distances to where they want to be.
///
/// Boxes that would touch become a block, which goes to the mean of its wishes (pool adjacent violators).
fn spread(boxes: &[(f64, f64)], gap: f64) -> Vec<f64> {
    // Where each would be if they stood as close as they can. What is left to find rises from box to box.
    let mut end = 0.0;
    let packed: Vec<f64> = boxes
        .iter()
        .map(|(_, height)| {
            let middle = end + height / 2.0;
            end += height + gap;
            middle
        })
        .collect();
    // Mean and size of each block.
    let mut blocks: Vec<(f64, usize)> = Vec::new();
    for ((wish, _), packed) in boxes.iter().zip(&packed) {
        let mut block = (wish - packed, 1);
        while let Some(last) = blocks.pop_if(|last| last.0 > block.0) {
            let size = last.1 + block.1;
            block = ((last.0 * last.1 as f64 + block.0 * block.1 as f64) / size as f64, size);
        }
        blocks.push(block);
    }
    let shifts = blocks.into_iter().flat_map(|(shift, size)| std::iter::repeat_n(shift, size));
    shifts.zip(packed).map(|(shift, packed)| shift + packed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: Sizes = Sizes { width: 100.0, height: 40.0, gap_x: 50.0, gap_y: 20.0 };

    #[test]
    fn a_chain_is_a_line() {
        let layout = lay_out(3, &[(0, 1), (1, 2)], SIZES);
        assert_eq!(layout.nodes, [(0.0, 0.0), (150.0, 0.0), (300.0, 0.0)]);
        assert_eq!(layout.edges, [vec![(100.0, 20.0), (150.0, 20.0)], vec![(250.0, 20.0), (300.0, 20.0)]]);
        assert_eq!((layout.width, layout.height), (400.0, 40.0));
    }

    /// Two sources whose consumers stand in the other order.
    #[test]
    fn edges_do_not_cross_without_need() {
        let layout = lay_out(4, &[(0, 3), (1, 2)], SIZES);
        let y = |node: usize| layout.nodes.get(node).unwrap().1;
        assert_eq!((y(0), y(1)), (y(3), y(2)));
        assert!((y(0) - y(1)).abs() >= 60.0);
    }

    #[test]
    fn nodes_never_overlap_and_a_long_edge_passes_between_them() {
        let edges = [(0, 1), (1, 2), (2, 3), (0, 3), (0, 4), (4, 3), (5, 2)];
        let layout = lay_out(6, &edges, SIZES);
        for (index, one) in layout.nodes.iter().enumerate() {
            for other in layout.nodes.iter().skip(index + 1) {
                assert!(one.0 != other.0 || (one.1 - other.1).abs() >= 59.9, "{one:?} {other:?}");
            }
        }
        let long = layout.edges.get(3).unwrap();
        assert_eq!(long.len(), 6);
        let inside = |(x, y): (f64, f64)| {
            layout.nodes.iter().any(|at| x > at.0 && x < at.0 + 100.0 && y > at.1 && y < at.1 + 40.0)
        };
        assert!(!long.iter().any(|(x, y)| inside((x + 1.0, *y)) && inside((x - 1.0, *y))), "{long:?}");
    }

    #[test]
    fn what_is_no_graph_is_drawn_without_its_edges() {
        let layout = lay_out(2, &[(1, 0), (1, 1), (0, 7)], SIZES);
        assert_eq!(layout.edges, [vec![], vec![], vec![]]);
        assert_eq!(lay_out(0, &[], SIZES).height, 0.0);
    }

    #[test]
    fn boxes_move_no_further_than_they_must() {
        assert_eq!(spread(&[(0.0, 10.0), (100.0, 10.0)], 10.0), [0.0, 100.0]);
        assert_eq!(spread(&[(50.0, 10.0), (50.0, 10.0), (200.0, 10.0)], 10.0), [40.0, 60.0, 200.0]);
    }
}
