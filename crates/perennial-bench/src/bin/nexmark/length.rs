//! How long the code of each query is, beside Flink's.

use perennial_tests::Report;

use crate::peer;
use crate::query::Query;

pub(crate) fn run() -> Report {
    let mut report = Report::default();
    for query in Query::all() {
        let [ours, theirs] = [include_str!("queries.rs"), peer::QUERIES].map(|code| length(code, query.name));
        let seen = format!("{} lines, {} characters (Flink {}, {})", ours.0, ours.1, theirs.0, theirs.1);
        report.row(query.to_string(), "no more than Flink's", seen, ours.0 <= theirs.0 && ours.1 <= theirs.1);
    }
    report
}

/// Lines and characters behind the marks that name a query, without comments and white space. Code of several queries counts for each.
fn length(code: &str, query: &str) -> (usize, usize) {
    let parts = code.split("// --- ").filter_map(|part| part.split_once('\n'));
    let own = parts.filter(|(mark, _)| mark.split(' ').any(|name| name == query));
    let lines = own.flat_map(|(_, code)| code.lines()).map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('/'));
    lines.fold((0, 0), |(count, characters), line| (count + 1, characters + line.replace(' ', "").len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_the_query_counts() {
        let code = "all\n// --- q1 q2\n\n/// Shared.\na b\n    // --- q17\nother\n// --- q1\n  /** Own. */\n  cde\n";
        assert_eq!(["q1", "q2", "q17"].map(|query| length(code, query)), [(2, 5), (1, 2), (1, 5)]);
    }
}
