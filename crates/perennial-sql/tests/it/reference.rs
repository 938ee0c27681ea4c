//! Generates `docs/sql-reference.md` from the tables that the planner and the connectors use.

use std::fs;

use perennial_sql::connect::CONNECTORS;
use perennial_sql::formats::FORMATS;
use perennial_sql::options::OptionSpec;
use perennial_sql_expr::functions;
use perennial_sql_planner::{AGGREGATES, SESSION_OPTIONS};

const INTRODUCTION: &str = "# SQL reference

<!-- Generated: UPDATE_DOCS=1 cargo test -p perennial-sql --test it reference -->

The [connectors](#connectors), [formats](#formats), [session options](#session-options), [aggregates](#aggregates) and
[functions](#functions) of [SQL](sql.md).
";

fn code(text: &str) -> String {
    if text.is_empty() { "–".to_owned() } else { format!("`{text}`") }
}

/// Escapes what Markdown would take for the end of a cell, or for HTML outside of code.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(index, part)| if index % 2 == 0 { part.replace('<', "&lt;") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let row =
        |cells: [String; N]| format!("| {} |\n", cells.map(|cell| escape(cell.trim_end_matches('.'))).join(" | "));
    let rows: String = rows.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| {} |\n|{}\n{rows}", header.join(" | "), " --- |".repeat(N)) }
}

fn option_table<'a>(prefix: &str, options: impl Iterator<Item = &'a OptionSpec>) -> String {
    let rows =
        options.map(|option| [format!("`{prefix}{}`", option.key), code(option.default), option.description.into()]);
    table(["Option", "Default", "Description"], rows)
}

fn page() -> String {
    let mut page = format!("{INTRODUCTION}\n## Connectors\n");
    for aliases in CONNECTORS.chunk_by(|a, b| a.description == b.description) {
        let (connector, names) = (aliases.first().unwrap(), Vec::from_iter(aliases.iter().map(|alias| alias.name)));
        page += &format!("\n### {}\n\n{}\n", names.join(", "), escape(connector.description));
        if !connector.metadata.is_empty() {
            page += &format!("\nMetadata: {}\n", escape(connector.metadata));
        }
        page += &option_table("", connector.options());
    }
    page += "\n## Formats\n\nWith `key.format` or `value.format`, the options begin with `key.` or `value.`.\n";
    for format in FORMATS {
        page += &format!("\n### {}\n\n{}\n", format.name, escape(format.description));
        page += &option_table(&format!("{}.", format.name), format.options.iter());
    }
    page += "\n## Session options\n\n`SET` also takes the [options of a job](configuration.md).\n";
    page += &option_table(
        "",
        SESSION_OPTIONS.map(|(key, default, description)| OptionSpec { key, default, description }).iter(),
    );
    page += "\n## Aggregates\n";
    page += &table(["Function", "Result"], AGGREGATES.iter().map(|&(name, result)| [code(name), result.into()]));
    page += "\n## Functions\n";
    for category in functions::all().chunk_by(|a, b| a.category == b.category) {
        page.extend(category.first().map(|function| format!("\n### {}\n", function.category)));
        page += &table(
            ["Syntax", "Result"],
            category.iter().map(|function| [code(function.syntax), function.description.into()]),
        );
    }
    page
}

#[test]
fn the_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/sql-reference.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path, page()).unwrap();
    }
    assert!(fs::read_to_string(path).unwrap() == page(), "run this test with UPDATE_DOCS=1 and commit the file");
}
