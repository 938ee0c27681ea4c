//! The name of a vertex in its box: one line for each operator of the chain.

use std::borrow::Cow;

use maud::{Markup, html};

/// Longer chains are abbreviated in the middle, so that source and sink stay visible.
const LINES_MAX: usize = 5;

/// Characters that fit into a box of [`WIDTH`].
const COLUMNS: usize = 29;

const LINE_HEIGHT: f64 = 16.0;

/// Width of a box.
pub(crate) const WIDTH: f64 = 250.0;

/// The height that the longest of these names needs.
pub(crate) fn height<'a>(names: impl Iterator<Item = &'a str>) -> f64 {
    names.map(|name| lines(name).len()).max().unwrap_or(1) as f64 * LINE_HEIGHT
}

/// The name at the top of a box, and in full as a tooltip.
pub(crate) fn draw(name: &str) -> Markup {
    html! {
        title { (name) }
        @for (index, line) in lines(name).iter().enumerate() {
            text.name x="10" y=(19.0 + index as f64 * LINE_HEIGHT) { (shorten(line, COLUMNS)) }
        }
    }
}

/// The name on one line.
pub(crate) fn readable(name: &str) -> String {
    operators(name).join(" → ")
}

fn operators(name: &str) -> Vec<String> {
    // SQL names its operators `Source(table)` and `Sink(table)`, and the graph prefixes the kind again.
    let without_repetition = |operator: &str| {
        let (kind, rest) = operator.split_once(": ")?;
        Some(format!("{kind}: {}", rest.strip_prefix(kind)?.strip_prefix('(')?.strip_suffix(')')?))
    };
    name.split(" -> ").map(|operator| without_repetition(operator).unwrap_or_else(|| operator.to_owned())).collect()
}

fn lines(name: &str) -> Vec<String> {
    let mut lines = operators(name);
    if lines.len() > LINES_MAX {
        let hidden = 2..lines.len() - 2;
        let count = format!("… +{}", hidden.len());
        lines.splice(hidden, [count]);
    }
    lines.iter_mut().skip(1).for_each(|line| line.insert_str(0, "→ "));
    lines
}

/// The beginning of a text that is wider than so many letters. Chinese characters are as wide as two.
pub(crate) fn shorten(text: &str, columns: usize) -> Cow<'_, str> {
    let mut width = 0;
    let end = text.char_indices().find(|(_, char)| {
        width += if *char >= '\u{1100}' && !"→…".contains(*char) { 2 } else { 1 };
        width > columns
    });
    match end.and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{}…", start.trim_end()).into(),
        None => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_shows_its_source_and_its_sink() {
        assert_eq!(
            lines("Source: Source(clicks) -> Calc -> Sink: Sink(out)"),
            ["Source: clicks", "→ Calc", "→ Sink: out"]
        );
        assert_eq!(lines("a -> b -> c -> d -> e -> f"), ["a", "→ b", "→ … +2", "→ e", "→ f"]);
        assert_eq!(readable("Source: Data Generator -> Sink: Sinkhole"), "Source: Data Generator → Sink: Sinkhole");
    }

    #[test]
    fn long_names_are_cut_between_characters() {
        assert_eq!(shorten("map", 3), "map");
        assert_eq!(shorten("map -> sink", 5), "map -…");
        assert_eq!(shorten("字字字", 5), "字字…");
    }
}
