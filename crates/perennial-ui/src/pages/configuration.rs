//! Options in force at this JobManager. Those that somebody has set come first, and the others on request.

use std::borrow::Cow;

use maud::{Markup, html};
use perennial_types::config::{AnyOption, Origin, shown};

use super::{Missing, View};
use crate::context::Context;
use crate::parts::{self, Paged};
use crate::{Page, Section, link};

/// An option as it is shown.
struct Line<'c> {
    option: &'static AnyOption,
    value: Cow<'c, str>,
    /// Empty for a default.
    origin: String,
}

pub(super) fn page(context: &Context<'_>, view: &View) -> Result<Page, Missing> {
    let search = view.parameters.get("q").map_or("", String::as_str);
    let is_all = view.parameters.contains_key("all");
    let lines = context.config.effective().filter(|(option, _, origin)| is_shown(option, origin, search, is_all));
    let lines = lines.map(|(option, value, origin)| line(option, value, origin)).collect();
    Ok(Page {
        title: context.text("Configuration", "設定").to_owned(),
        sections: vec![
            Section::new("search", form(context, view, search, is_all)),
            Section::new("options", table(context, view, Paged::new(view, lines))),
        ],
    })
}

/// Whoever searches means all options.
fn is_shown(option: &AnyOption, origin: &Origin, search: &str, is_all: bool) -> bool {
    let wanted = search.trim().to_lowercase();
    if wanted.is_empty() {
        return is_all || *origin != Origin::Default;
    }
    [option.key, option.doc].iter().any(|text| text.to_lowercase().contains(&wanted))
}

fn line<'c>(option: &'static AnyOption, value: &'c str, origin: &Origin) -> Line<'c> {
    let origin = match origin {
        Origin::Default => String::new(),
        // The rest of the flag is in the same line.
        Origin::Flag(_) => "-D".to_owned(),
        origin => origin.to_string(),
    };
    Line { option, value: shown(option.key, value), origin }
}

fn form(context: &Context<'_>, view: &View, search: &str, is_all: bool) -> Markup {
    let choice = |label, to: String, is_current: bool| html! { a href=(to) aria-current=[is_current.then_some("true")] { (label) } };
    let is_searched = !search.trim().is_empty();
    let without_search = View { parameters: Default::default(), ..view.clone() };
    html! {
        form.filters method="get" action=(link::below(&view.path)) {
            input type="search" name="q" value=(search) placeholder=(context.text("Key or description", "鍵或說明")) aria-label=(context.text("Search options", "搜尋選項"));
            button { (context.text("Search", "搜尋")) }
            (choice(context.text("Explicitly set", "已變更"), link::to(&view.path, []), !is_all && !is_searched))
            (choice(context.text("All", "全部"), link::with(&without_search, "all", "1"), is_all && !is_searched))
        }
    }
}

fn table(context: &Context<'_>, view: &View, lines: Paged<Line<'_>>) -> Markup {
    html! { div.card {
        @if lines.items.is_empty() {
            p.empty { (context.text("No matching options.", "沒有符合的選項。")) }
        } @else {
            (parts::wide(context.text("Options", "選項"), html! { table.named {
                thead { tr {
                    th scope="col" { (context.text("Option", "選項")) }
                    th scope="col" { (context.text("Value", "值")) }
                    th scope="col" { (context.text("Set by", "來源")) }
                    th scope="col" { (context.text("Default", "預設值")) }
                    th scope="col" { (context.text("Description", "說明")) }
                } }
                tbody { @for Line { option, value, origin } in &lines.items { tr {
                    th.mono scope="row" { (option.key) }
                    td.mono { @if value.is_empty() { "–" } @else if origin.is_empty() { (value) } @else { strong { (value) } } }
                    td { @if origin.is_empty() { (context.text("default", "預設")) } @else { span.mono { (origin) } } }
                    td.mono.muted { @if option.default.is_empty() { "–" } @else { (option.default) } }
                    td { (parts::with_code(option.doc)) }
                } } }
            } }))
            (lines.pager(context, view))
        }
    } }
}

#[cfg(test)]
mod tests {
    use perennial_types::Configuration;

    use super::*;

    #[test]
    fn changed_options_are_shown_first_and_a_search_finds_all() {
        let mut config = Configuration::new();
        config.set("parallelism.default", "7", Origin::Flag("-D parallelism.default=7".to_owned())).unwrap();
        let count = |search, is_all| {
            config.effective().filter(|(option, _, origin)| is_shown(option, origin, search, is_all)).count()
        };
        assert_eq!(count("", false), 1);
        assert!(count("", true) > 50);
        assert!(count(" REST.port", false) > 0, "though nobody has set it");
    }
}
