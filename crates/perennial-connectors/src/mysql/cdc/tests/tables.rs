use super::*;

fn table(server: &Server, name: &str) -> CdcSource {
    let mut source = source(server, "k, v");
    source.table.name.table = name.to_owned();
    source
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn tables_share_a_reader() {
    all_cases(&Server::mysql());
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn tables_share_a_reader_with_default_settings() {
    all_cases(&Server::mysql_with_defaults());
}

fn all_cases(server: &Server) {
    readers_at_different_positions_become_one(server);
    a_pattern_reads_new_shards_from_their_first_row(server);
}

/// Release 0.1.4 has a reader for each table.
fn readers_at_different_positions_become_one(server: &Server) {
    server.sql(
        "CREATE TABLE a (k int PRIMARY KEY, v int); CREATE TABLE b LIKE a; CREATE TABLE c LIKE a;
        INSERT INTO a VALUES (1, 0); INSERT INTO b VALUES (2, 0); INSERT INTO c VALUES (3, 0);
        CREATE USER other IDENTIFIED BY 'x'; GRANT ALL ON *.* TO other",
    );
    let update = || server.sql("BEGIN; UPDATE a SET v = v + 1; UPDATE b SET v = v + 1; UPDATE c SET v = v + 1; COMMIT");
    let (mirror, mut lagging) = (Mirror::default(), table(server, "a"));
    (lagging.table.address.user, lagging.table.address.password) = (Some("other".to_owned()), Some("x".to_owned()));
    let job = mirror
        .await_rows(mirror.start_groups(vec![vec![lagging], vec![table(server, "b")]], None, usize::MAX), "1|0\n2|0");
    update();
    let job = mirror.await_rows(job, "1|1\n2|1");
    // The reader of `a` retries this error, and so stays behind.
    server.sql("ALTER USER other WITH MAX_CONNECTIONS_PER_HOUR 1");
    let mut used = server.client();
    assert!(used.args(["-uother", "-px", "-e", "DO 0"]).output().is_ok());
    server.sql(&server.sql("SELECT CONCAT('KILL ', id) FROM information_schema.processlist WHERE user = 'other' AND command LIKE 'Binlog%' ORDER BY id DESC LIMIT 1"));
    update();
    let savepoint = mirror.await_rows(job, "1|1\n2|2").stop().unwrap();
    update();
    let together = vec![["c", "b", "a"].map(|name| table(server, name)).into()];
    let job = mirror.await_rows(mirror.start_groups(together, Some(&savepoint), usize::MAX), "1|3\n2|3\n3|3");
    update();
    mirror.await_rows(job, "1|4\n2|4\n3|4").cancel().unwrap();
    assert_eq!(mirror.changes(), 2 * (1 + 2 * 4) + 1 + 2);
}

fn a_pattern_reads_new_shards_from_their_first_row(server: &Server) {
    server.sql(
        "CREATE TABLE s1 LIKE a; CREATE TABLE s2 LIKE a; INSERT INTO s1 VALUES (1, 0); INSERT INTO s2 VALUES (2, 0)",
    );
    let mirror = Mirror::default();
    let job = mirror.await_rows(mirror.start(table(server, r"s\d+"), None), "1|0\n2|0");
    server.sql(
        "CREATE TABLE loaded LIKE a; INSERT INTO loaded VALUES (3, 0); RENAME TABLE loaded TO s3;
        UPDATE s1, s3 SET s1.v = 1, s3.v = 1",
    );
    let job = mirror.await_rows(job, "1|1\n2|0\n3|1");
    server.sql("DROP TABLE s2");
    assert!(failure(job).contains("`shop`.`s2`"));
}
