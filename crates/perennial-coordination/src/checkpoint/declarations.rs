//! Compares the declaration of a source's, lookup's or sink's table with the one in a checkpoint.

use std::collections::BTreeSet;

use perennial_types::layout::{Definition, DefinitionPart};

use super::changes::Severity;

/// What has changed in the table of one operator. `has_consumer` says whether some state gets that operator's retractions.
pub(super) fn changes(old: &Definition, new: &Definition, has_consumer: impl Fn() -> bool) -> Vec<(String, Severity)> {
    let (Some(before), Some(now)) = (&old.table, &new.table) else { return Vec::new() };
    // Only a source has rows that it will not read again. The options of the other tables are meant for later rows.
    let is_source = new.sources.is_empty();
    let (severity, consequence) = match is_source {
        true => (Severity::NeedsFlag, "but keeps the rows and the position that it has read"),
        false if new.is_materialized => (Severity::NeedsFlag, "so the table would not have the result of its query"),
        false => (Severity::Note, "which applies only to later rows"),
    };
    let in_other_database = match new.scope.ends_with("/sink") && !new.is_materialized {
        true => (Severity::NeedsFlag, "but writes only later rows there"),
        false => (severity, consequence),
    };
    let mut found = Vec::new();
    // Another name alone still means the same rows, and another address alone a server that has moved.
    if before.address != now.address && (before.name != now.name || !is_source) {
        let [from, to] = [before, now].map(|table| format!("`{}` at {}", table.name, table.address));
        found.push((format!("changes its table from {from} to {to}, {consequence}"), severity));
    }
    for key in BTreeSet::from_iter(before.options.keys().chain(now.options.keys())) {
        // The default has changed with release 0.2.0, so it may stand for either declared level.
        let is_isolation = DefinitionPart::decode(key) == DefinitionPart::TableOption("properties.isolation.level");
        if is_isolation && [before, now].iter().any(|it| !it.options.contains_key(key)) {
            continue;
        }
        let [from, to] =
            [before, now].map(|it| it.options.get(key).map_or("the default".to_owned(), |it| format!("`{it}`")));
        let (severity, consequence) = match DefinitionPart::decode(key) {
            // The default mode of change capture promises the whole table, and a restore takes no snapshot.
            DefinitionPart::TableOption("scan.startup.mode") if is_captured(new) && !now.options.contains_key(key) => {
                (severity, consequence)
            }
            DefinitionPart::TableOption(option) if option.starts_with("scan.startup.") => (
                if now.options.get(key).is_some_and(|it| names_position(it)) { severity } else { Severity::Note },
                consequence,
            ),
            // The database or the schema of a URL.
            DefinitionPart::Other(_) => in_other_database,
            _ => (severity, consequence),
        };
        if from != to {
            found.push((format!("changes its {key} from {from} to {to}, {consequence}"), severity));
        }
    }
    for (column, from) in &before.types {
        let Some(to) = now.types.get(column).filter(|to| *to != from) else { continue };
        let change = format!("reads the column `{column}` as {to} instead of {from}");
        found.push(match has_consumer() {
            true => (
                format!("{change}, so its retractions would not match the rows that it has emitted"),
                Severity::Unsound,
            ),
            false => (format!("{change}, but only for later input"), severity),
        });
    }
    found
}

/// Whether a value of `scan.startup.*` asks for certain rows. The others mean to continue, which a restored source does.
fn names_position(value: &str) -> bool {
    !["latest-offset", "group-offsets"].iter().any(|mode| value.trim().eq_ignore_ascii_case(mode))
}

fn is_captured(definition: &Definition) -> bool {
    let connector = definition.parts.get(&DefinitionPart::TableOption("connector").to_string());
    connector.is_some_and(|name| name.to_ascii_lowercase().ends_with("-cdc"))
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::TableDeclaration;

    use super::*;

    fn definition(is_source: bool, [name, address, mode, ty]: [&str; 4]) -> Definition {
        let (mut definition, mut table) = (Definition::default(), TableDeclaration::default());
        (table.name, table.address) = (name.to_owned(), address.to_owned());
        table.options.extend((!mode.is_empty()).then(|| ("option 'mode'".to_owned(), mode.to_owned())));
        table.types.extend((!ty.is_empty()).then(|| ("total".to_owned(), ty.to_owned())));
        definition.sources.extend((!is_source).then(|| "source/orders".to_owned()));
        definition.table = Some(table);
        definition
    }

    #[test]
    fn the_default_isolation_level_continues_any_other() {
        let reading = |level: Option<&str>| {
            let mut source = definition(true, ["orders", "a", "", ""]);
            let option = level.map(|level| ("option 'properties.isolation.level'".to_owned(), level.to_owned()));
            source.table.as_mut().unwrap().options.extend(option);
            source
        };
        let [default, committed, uncommitted] = [None, Some("read_committed"), Some("read_uncommitted")].map(reading);
        for declared in [&committed, &uncommitted] {
            assert_eq!(changes(&default, declared, || true), []);
            assert_eq!(changes(declared, &default, || true), []);
        }
        assert_eq!(changes(&committed, &uncommitted, || true)[0].1, Severity::NeedsFlag);
    }

    #[test]
    fn a_materialized_table_keeps_its_output_and_its_options() {
        let before = definition(false, ["totals", "a", "", ""]);
        for (now, is_refused) in
            [(["totals", "a", "", ""], false), (["totals", "b", "", ""], true), (["totals", "a", "other", ""], true)]
        {
            let mut now = definition(false, now);
            now.is_materialized = true;
            let found = changes(&before, &now, || false);
            assert_eq!(found.iter().any(|(_, severity)| *severity == Severity::NeedsFlag), is_refused, "{found:?}");
        }
    }

    #[test]
    fn a_change_counts_unless_the_rows_stay_the_same() {
        use Severity::{NeedsFlag, Note, Unsound};
        let before = ["staging.rates", "a", "", "INT"];
        for (is_source, now, has_consumer, expected) in [
            (true, before, true, None),
            (true, ["production.rates", "a", "", "INT"], true, None),
            (true, ["staging.rates", "b", "", "INT"], true, None),
            (true, ["staging.rates", "a", "", ""], true, None),
            (true, ["production.rates", "b", "", "INT"], true, Some(NeedsFlag)),
            (true, ["staging.rates", "a", "initial", "INT"], true, Some(NeedsFlag)),
            (true, ["staging.rates", "a", "", "DOUBLE"], false, Some(NeedsFlag)),
            (true, ["staging.rates", "a", "", "DOUBLE"], true, Some(Unsound)),
            (false, ["staging.rates", "b", "", "INT"], false, Some(Note)),
            (false, ["staging.rates", "a", "initial", "INT"], false, Some(Note)),
        ] {
            let found = changes(&definition(is_source, before), &definition(is_source, now), || has_consumer);
            assert_eq!(found.first().map(|(_, severity)| *severity), expected, "{now:?}: {found:?}");
        }
        assert_eq!(changes(&Definition::default(), &definition(true, before), || true), []);

        let mut hinted = definition(true, before);
        hinted.table.as_mut().unwrap().options.insert("option 'scan.startup.mode'".to_owned(), "timestamp".to_owned());
        assert_eq!(changes(&hinted, &definition(true, before), || true)[0].1, Note);
        assert_eq!(changes(&definition(true, before), &hinted, || true)[0].1, NeedsFlag);
        let mut captured = definition(true, before);
        captured.parts.insert("option 'connector'".to_owned(), "mysql-cdc".to_owned());
        assert_eq!(changes(&hinted, &captured, || true)[0].1, NeedsFlag);
        hinted
            .table
            .as_mut()
            .unwrap()
            .options
            .insert("option 'scan.startup.mode'".to_owned(), "latest-offset".to_owned());
        assert_eq!(changes(&captured, &hinted, || true)[0].1, Note);
    }

    #[test]
    fn a_sink_needs_the_flag_to_leave_its_rows_behind() {
        let sink = |address, database: &str| {
            let mut sink = definition(false, ["totals", address, "", ""]);
            sink.scope = "totals/sink".to_owned();
            sink.table.as_mut().unwrap().options.insert("database".to_owned(), database.to_owned());
            sink
        };
        for (address, database, expected) in
            [("c:1", "shop", Severity::Note), ("a:1,b:1", "other", Severity::NeedsFlag)]
        {
            let found = changes(&sink("a:1,b:1", "shop"), &sink(address, database), || false);
            assert!(matches!(found[..], [(_, severity)] if severity == expected), "{address} {database}: {found:?}");
        }
    }
}
