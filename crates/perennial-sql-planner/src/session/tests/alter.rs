//! `ALTER TABLE` of a session's tables.

use super::*;

#[test]
fn an_altered_table_has_the_new_declaration() {
    for (script, expected) in [
        ("ALTER TABLE sink ADD (a INT FIRST, b AS n + 1 AFTER a); DESC sink", "a|INT|TRUE|||,b|BIGINT|TRUE||AS n + 1|,n|BIGINT|TRUE|||,p|INT|TRUE|||"),
        ("ALTER TABLE sink MODIFY n STRING NOT NULL AFTER p; DESC sink", "p|INT|TRUE|||,n|STRING|FALSE|||"),
        ("ALTER TABLE sink ADD COLUMN k INT PRIMARY KEY NOT ENFORCED; SHOW COLUMNS IN sink LIKE 'k'", "k|INT|FALSE|PRI(k)||"),
        ("ALTER TABLE t DROP PRIMARY KEY; SHOW COLUMNS IN t LIKE 'id'", "id|INT|FALSE|||"),
        ("ALTER TABLE t MODIFY PRIMARY KEY (ms) NOT ENFORCED; SHOW COLUMNS IN t LIKE 'ms'", "ms|BIGINT|FALSE|PRI(ms)||"),
        ("ALTER TABLE t RENAME id TO k; SHOW COLUMNS IN t LIKE 'k'", "k|INT|FALSE|PRI(k)||"),
        ("ALTER TABLE t RENAME id TO k; ALTER TABLE t DROP CONSTRAINT PK_id; SHOW COLUMNS IN t LIKE 'k'", "k|INT|FALSE|||"),
        ("ALTER TABLE t RENAME o TO x; SHOW COLUMNS IN t LIKE 'x'", "x|INT|FALSE||METADATA FROM 'offset' VIRTUAL|"),
        ("ALTER TABLE t DROP WATERMARK; ALTER TABLE t DROP (ts, r, twice, o); DESC t", "ms|BIGINT|TRUE|||,id|INT|FALSE|PRI(id)||"),
        (
            "ALTER TABLE sink ADD CONSTRAINT c PRIMARY KEY (n) NOT ENFORCED; ALTER TABLE sink SET ('a' = '1', 'b' = '2', 'c' = '3');
            ALTER TABLE sink SET ('a' = '4'); ALTER TABLE sink RESET ('b', 'unknown'); SHOW CREATE TABLE sink",
            "CREATE TABLE `sink` (\n  `n` BIGINT,\n  `p` INT,\n  CONSTRAINT `c` PRIMARY KEY (`n`) NOT ENFORCED\n) \
             PARTITIONED BY (`p`) WITH (\n  'a' = '4',\n  'c' = '3'\n)",
        ),
        ("CREATE DATABASE d; CREATE TABLE d.u LIKE t; ALTER TABLE d.u RENAME TO v; SHOW TABLES IN d", "v"),
        ("CREATE TEMPORARY TABLE t (x INT); ALTER TABLE t RENAME TO u; DROP TEMPORARY TABLE u; SHOW TABLES", "sink,t"),
        ("ALTER TABLE IF EXISTS u DROP x; ALTER TABLE IF EXISTS d.u DROP x; SHOW TABLES", "sink,t"),
    ] {
        assert_eq!(answer(script), expected, "{script}");
    }
}

#[test]
fn a_change_that_does_not_fit_the_table_is_refused() {
    for (script, reason) in [
        ("ALTER TABLE ^u DROP x", "there is no table"),
        ("CREATE VIEW v AS SELECT 1; ALTER TABLE IF EXISTS ^v DROP x", "not a TABLE"),
        ("ALTER TABLE t ^MODYFY id INT", "did you mean `MODIFY`?"),
        ("ALTER TABLE t ^ADD PARTITION (ms = 1)", "ADD PARTITION is not supported"),
        ("ALTER TABLE t ADD ^id INT", "already has a column `id`"),
        ("ALTER TABLE t ADD x INT AFTER ^di", "there is no column `di`"),
        ("ALTER TABLE t ADD x AS ^y", "`y`"),
        ("ALTER TABLE t ADD PRIMARY KEY (^ms) NOT ENFORCED", "already has a PRIMARY KEY"),
        ("ALTER TABLE t ADD WATERMARK FOR ^ts AS ts", "already has a WATERMARK"),
        ("ALTER TABLE t MODIFY ^x INT", "has no column `x`"),
        ("ALTER TABLE t MODIFY id INT AFTER ^id", "after itself"),
        ("ALTER TABLE sink MODIFY PRIMARY KEY (^n) NOT ENFORCED", "has no PRIMARY KEY"),
        ("ALTER TABLE sink DROP ^WATERMARK", "has no WATERMARK"),
        ("ALTER TABLE t DROP CONSTRAINT ^c", "named `PK_id`"),
        ("ALTER TABLE t DROP ^id", "still uses"),
        ("ALTER TABLE t DROP ^ts", "still uses"),
        ("ALTER TABLE sink DROP ^p", "still uses"),
        ("ALTER TABLE ^sink DROP (n, p)", "has no columns"),
        ("ALTER TABLE t RENAME ^ms TO millis", "still uses"),
        ("ALTER TABLE t RENAME r TO ^id", "already exists"),
        ("ALTER TABLE t RENAME TO ^sink", "already exists"),
        ("CREATE DATABASE d; ALTER TABLE t RENAME TO d.^t", "another database"),
        ("ALTER TABLE t RESET ('a', ^'connector')", "cannot be reset"),
    ] {
        assert_refused(script, reason);
    }
}

#[test]
fn a_refused_change_leaves_the_table() {
    let mut session = Session::of(TABLES);
    let before = session.objects();
    assert!(session.run("q.sql", "ALTER TABLE t DROP (r, id)").is_err());
    assert_eq!(session.objects(), before);
}

#[test]
fn views_follow_their_table_and_are_named_if_they_become_invalid() {
    let views = "CREATE VIEW v AS SELECT n FROM sink; CREATE DATABASE d; CREATE VIEW d.w AS TABLE v; USE d";
    let mut session = Session::of(&format!("{TABLES}{views}"));
    session.run("q.sql", "ALTER TABLE default_database.sink RENAME n TO m").unwrap();
    let [first, second] = session.warnings() else { panic!("{:?}", session.warnings()) };
    assert!(first.text().contains("the view `v` is not valid") && second.text().contains("the view `w` is not valid"));
    let Err(error) = session.run("q.sql", "TABLE w") else { panic!("the view is valid") };
    assert!(error.message.contains("no longer valid"), "{error}");

    session.run("q.sql", "ALTER TABLE default_database.sink ADD n AS m / 2e0").unwrap();
    assert!(session.warnings().is_empty());
    let Action::Query(job) = session.run("q.sql", "TABLE w").unwrap() else { panic!("no query") };
    assert_eq!(job.result_columns().unwrap(), [Field::new("n", DataType::Double)]);
}
