//! What holds the job up, as `perennial job explain` says it.

use maud::{Markup, html};
use perennial_client::JobSummary;
use perennial_client::query::{Cause, Explanation};

use crate::context::Context;

/// The causes, each with what helps. Without an answer of the leader, what the job itself says.
pub(super) fn list(context: &Context<'_>, summary: &JobSummary, explained: Option<Explanation>) -> Markup {
    let Some(Explanation { causes, .. }) = explained else {
        return html! {
            @if !summary.waiting_for.is_empty() { p.note.warn { (context.text("Waiting for", "正在等待")) ": " (summary.waiting_for) } }
            @if let Some(line) = summary.failure.lines().next() { p.note.bad { (line) } }
        };
    };
    html! { @if !causes.is_empty() { div.card {
        h2 { (context.text("Diagnosis", "瓶頸與原因")) }
        ul.plain { @for Cause { cause, next_step, .. } in &causes { li { (marked(cause)) div.muted { (marked(next_step)) } } } }
    } } }
}

/// A text whose names and commands stand between backticks.
pub(super) fn marked(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

#[cfg(test)]
mod tests {
    use super::marked;

    #[test]
    fn names_are_set_apart_and_stay_text() {
        assert_eq!(marked("`<b>` waits for `it`").into_string(), "<code>&lt;b&gt;</code> waits for <code>it</code>");
    }
}
