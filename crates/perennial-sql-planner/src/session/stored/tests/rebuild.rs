use super::*;

/// Runs a script on the chain `z`, `b`, `a` of topics, in which `a` also reads `z`. Statement `n` of the script has the catalog's
/// version `n`. Returns the tables, scripts and warnings of the last statement, or the first error.
fn planned(script: &str) -> String {
    let (_, mut catalog) = warnings(&format!(
        "{}; CREATE VIEW v AS TABLE z; SET 'table.local-time-zone' = 'Asia/Taipei'; {}; RESET; {}",
        in_topic("z", "z", "SELECT total FROM orders"),
        in_topic("b", "b", "SELECT total FROM v"),
        in_topic("a", "a", "SELECT total FROM b UNION ALL SELECT total FROM z"),
    ));
    let (mut session, mut shown) = (Session::new(), String::new());
    for statement in session.load("q.sql", &format!("USE CATALOG cluster; {script}")).unwrap() {
        session.load_catalog(catalog.clone()).unwrap();
        catalog.version += 1;
        let action = match session.execute(&statement, &Stores) {
            Ok(Action::Text(text)) => return text,
            Ok(action) => action,
            Err(error) => return session.render(&error),
        };
        let scripts = String::from_iter(action.jobs().iter().map(|job| job.script.as_str()));
        let entries = match action {
            Action::Rebuild { tables, .. } => tables.into_iter().map(|(entry, _)| entry).collect(),
            Action::ChangeCatalog(_, Change::Put(entry)) | Action::Materialize(_, entry, _) => vec![entry],
            _ => Vec::new(),
        };
        let names = Vec::from_iter(entries.iter().map(|entry| entry.name.to_string())).join(" ");
        shown =
            format!("[{names}] {scripts} {}", Vec::from_iter(session.warnings().iter().map(Warning::text)).join("\n"));
        for entry in entries {
            catalog.set(&entry.name.clone(), Some(*entry));
        }
    }
    shown
}

const REBUILD: &str = "ALTER MATERIALIZED TABLE z REBUILD";

#[test]
fn a_cascade_plans_each_dependent_with_its_own_options_and_the_new_outputs() {
    let shown = planned(&format!("CREATE TEMPORARY VIEW v AS SELECT 1 AS other; {REBUILD} CASCADE"));
    assert!(shown.starts_with("[z b a]") && !shown.contains("rebuild it next"), "{shown}");
    let counts = ["'z-generation-2'", "'b-generation-2'", "'a-generation-2'", "Asia/Taipei"]
        .map(|text| shown.matches(text).count());
    assert_eq!(counts, [3, 2, 1, 1], "{shown}");
}

#[test]
fn a_rebuild_gets_an_unused_output_and_names_what_it_leaves_behind() {
    let into = |topic, clause: &str| {
        in_topic("z", topic, "SELECT total FROM orders").replace(" AS ", &format!(" {clause} AS "))
    };
    let with = |name: &str, options: &str, clause: &str| {
        format!("CREATE OR ALTER MATERIALIZED TABLE {name} WITH ({options}) {clause} AS SELECT 1 AS n")
    };
    let again = |options: &str, clause| format!("{}; {}", with("t", options, ""), with("t", options, clause));
    let (postgres, mysql) =
        ("'url' = 'jdbc:postgresql://db/a', 'table-name' = 't'", "'url' = 'jdbc:mysql://db/a', 'table-name' = 't'");
    let to_lake = |name, uri: &str| {
        let lake = format!("'connector' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{uri}'");
        format!("{}; {}", with(name, mysql, ""), with(name, &lake, "REBUILD"))
    };
    let clicks = "CREATE TABLE clicks (total INT) WITH ('connector' = 'kafka', 'scan.startup.mode' = 'latest-offset')";
    for (script, expected) in [
        (REBUILD.to_owned(), "would keep the old rows of `z`"),
        (format!("{REBUILD} FORCE"), "`b` reads `z`; rebuild it next"),
        (format!("{REBUILD} FORCE; {REBUILD} FORCE"), "'z-generation-2'"),
        (format!("{REBUILD} CASCADE; {}", into("z", "")), "'z-generation-1'"),
        (format!("{REBUILD} CASCADE; SHOW CREATE MATERIALIZED TABLE z"), "-- rebuilt in the topic z-generation-1"),
        (format!("CREATE TABLE same LIKE z; {REBUILD} CASCADE"), "`same` still reads the topic z"),
        (
            format!("CREATE TABLE same LIKE z; {}; {REBUILD} CASCADE", in_topic("c", "c", "SELECT total FROM same")),
            "let it read `z` instead of `same`, or accept this with REBUILD FORCE",
        ),
        (into("other", "REBUILD CASCADE"), "'other-generation-1'"),
        (
            format!("{}; {}", with("other", postgres, ""), with("t", postgres, "REBUILD FORCE")),
            "must be the only writer",
        ),
        (format!("{REBUILD} CASCADE AS SELECT total AS gross FROM orders"), "the dependent `b` cannot be rebuilt"),
        (format!("{REBUILD} CASCADE AS SELECT total FROM a"), "in a cycle"),
        (format!("{clicks}; {REBUILD} AS SELECT total FROM clicks"), "or accept this with REBUILD FORCE"),
        (format!("{clicks}; {REBUILD} FORCE CASCADE AS SELECT total FROM clicks"), "[z b a]"),
        (format!("{} REBUILD", into("z", "")), "REBUILD would be a name"),
        (format!("{} REBUILD CASCADE", into("z", "")), "before AS"),
        (again("'connector' = 'filesystem', 'path' = '/out/'", "REBUILD"), "'/out/_generation-2'"),
        (format!("{}; {}", again(postgres, "REBUILD"), with("t", postgres, "")), "exactly-once"),
        (again(&format!("{postgres}, 'sink.delivery-guarantee' = 'none'"), "REBUILD"), "needs an exactly-once sink"),
        (again(mysql, "REBUILD"), "name an empty table"),
        (again(mysql, "REBUILD FORCE"), "[t]"),
        (to_lake("t", "http://lake"), "[t]"),
        (to_lake("used", "http://lake"), "name an empty table"),
        (to_lake("t", "http://silent"), "cannot be checked for existing rows"),
    ] {
        let shown = planned(&script);
        assert!(shown.contains(expected), "{script}: {shown}");
    }
}
