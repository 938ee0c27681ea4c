//! Compares the declaration of a source's, lookup's or sink's table with the one in a checkpoint.

use std::collections::BTreeSet;

use perennial_types::layout::{Definition, DefinitionPart};

use super::changes::Severity;

/// What has changed in the table of one operator. `has_consumer` says whether some state gets that operator's retractions.
pub(super) fn changes(old: &Definition, new: &Definition, has_consumer: impl Fn() -> bool) -> Vec<(String, Severity)> {
    let (Some(before), Some(now)) = (&old.table, &new.table) else { return Vec::new() };
    // Only a source has rows that it will not read again. The user may have copied or converted the other tables.
    let is_source = new.sources.is_empty();
    let (severity, consequence) = match is_source {
        true => (Severity::NeedsFlag, "but keeps the rows and the position that it has read"),
        false => (Severity::Warning, "which applies only to later rows"),
    };
    let mut found = Vec::new();
    // Another name alone still means the same rows, and another address alone a server that has moved.
    if before.address != now.address && (before.name != now.name || !is_source) {
        let [from, to] = [before, now].map(|table| format!("`{}` at {}", table.name, table.address));
        found.push((format!("changes its table from {from} to {to}, {consequence}"), severity));
    }
    for key in BTreeSet::from_iter(before.options.keys().chain(now.options.keys())) {
        let [from, to] =
            [before, now].map(|it| it.options.get(key).map_or("the default".to_owned(), |it| format!("`{it}`")));
        // A start position may be meant for the first run only.
        let severity = match DefinitionPart::decode(key) {
            DefinitionPart::TableOption(option) if option.starts_with("scan.startup.") => Severity::Warning,
            _ => severity,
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
    fn a_change_counts_unless_the_rows_stay_the_same() {
        use Severity::{NeedsFlag, Unsound, Warning};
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
            (false, ["staging.rates", "b", "", "INT"], false, Some(Warning)),
            (false, ["staging.rates", "a", "initial", "INT"], false, Some(Warning)),
        ] {
            let found = changes(&definition(is_source, before), &definition(is_source, now), || has_consumer);
            assert_eq!(found.first().map(|(_, severity)| *severity), expected, "{now:?}: {found:?}");
        }
        assert_eq!(changes(&Definition::default(), &definition(true, before), || true), []);

        let mut hinted = definition(true, before);
        hinted.table.as_mut().unwrap().options.insert("option 'scan.startup.mode'".to_owned(), "timestamp".to_owned());
        assert_eq!(changes(&hinted, &definition(true, before), || true)[0].1, Warning);
    }
}
