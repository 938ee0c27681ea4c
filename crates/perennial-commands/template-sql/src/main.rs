use std::process::ExitCode;

use perennial_sql::SqlProgram;

/// A scalar function. `None` is null.
fn domain(url: &str) -> Option<String> {
    url.split('/').nth(2).map(str::to_owned)
}

/// A table function: each element is a row.
fn segments(url: &str) -> Vec<String> {
    url.split('/').skip(3).map(str::to_owned).collect()
}

fn main() -> ExitCode {
    SqlProgram::new().function("domain", domain).function("segments", segments).run()
}
