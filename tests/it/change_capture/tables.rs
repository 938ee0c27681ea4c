//! Several tables through one reader.

use std::fs;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use perennial_test_seeds::seed_or;
use perennial_tests::{Cluster, ClusterBuilder, wait_for};

use super::{
    CHANGED_KEYS, Database, LIMIT, Writer, await_changelog, changelog_table, committed_changes, deploy, is_long_form,
    key, kill_leader, lose_taskmanager, under_load,
};
use crate::binary;

const INTERVAL: &str = "SET 'execution.checkpointing.interval' = '200 ms';";

/// Writes a script that copies each group of tables to the changelog of its name.
fn write_script(cluster: &Cluster, database: &dyn Database, groups: &[(&str, &[String])]) -> Result<()> {
    let (mut tables, mut inserts) = (String::new(), String::new());
    for (sink, names) in groups {
        let declare = |name: &String| {
            let options = database.source_options_for(name);
            format!("CREATE TABLE {name} (k STRING PRIMARY KEY NOT ENFORCED, version BIGINT) WITH ({options});")
        };
        tables.extend(names.iter().map(declare).chain([changelog_table(cluster, sink)]));
        let rows =
            names.iter().map(|name| format!("SELECT '{name}/' || k || '/' || CAST(version AS STRING) FROM {name}"));
        inserts += &format!("INSERT INTO {sink} {};", Vec::from_iter(rows).join(" UNION ALL "));
    }
    let script = format!("{INTERVAL} {tables} EXECUTE STATEMENT SET BEGIN {inserts} END;");
    Ok(fs::write(cluster.dir().join("totals.sql"), script)?)
}

pub(super) fn stay_exact_under_faults(mut database: impl Database) -> Result<()> {
    let (count, leader_kills, lost_taskmanagers) = if is_long_form() { (50, 10, 5) } else { (12, 2, 2) };
    let names = Vec::from_iter((0..=count).map(|number| format!("t{number}")));
    let (added, first) = names.split_at(1);
    let rows = Vec::from_iter((0..CHANGED_KEYS).map(|number| format!("({}, 0, 0)", key(number)))).join(",");
    for name in &names {
        database.sql(&format!(
            "CREATE TABLE {name} (k varchar(20) PRIMARY KEY, grp int, version bigint); INSERT INTO {name} VALUES {rows}"
        ));
        database.log_old_rows(name);
    }
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(3).taskmanagers(2, 3).start()?;
    write_script(&cluster, &database, &[("changes", first)])?;
    let database = Mutex::new(database);
    let database = || database.lock().unwrap_or_else(PoisonError::into_inner);
    let mut writer = Writer { random: Rng::with_seed(seed_or(2)), version: 1 };
    let mut readers_max = 0;
    let write = || {
        database().sql(&String::from_iter((0..20).map(|_| writer.transaction(&names))));
        readers_max = readers_max.max(database().reader_count().parse().unwrap_or(usize::MAX));
    };
    under_load(write, || {
        let mut job = deploy(&cluster, "first")?;
        for round in 0..leader_kills {
            let files = |cluster: &Cluster| Ok(fs::read_dir(cluster.dir().join("changes"))?.count());
            let await_progress = |cluster: &Cluster, job: &str| {
                wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", job]))?;
                let before: usize = wait_for("the sink", LIMIT, || files(cluster))?;
                wait_for("progress", LIMIT, || (files(cluster)? > before).then_some(()).context("no new file"))
            };
            await_progress(&cluster, &job)?;
            if round == 1 {
                cluster.run_cli(&["rescale", &job, "-p", "3"])?;
                await_progress(&cluster, &job)?;
                // The new table comes first, and the next fault races with its snapshot.
                write_script(&cluster, &*database(), &[("added", added), ("changes", first)])?;
                job = deploy(&cluster, "second")?;
            }
            if round < lost_taskmanagers {
                lose_taskmanager(&mut cluster, round % 2)?;
                await_progress(&cluster, &job)?;
            }
            kill_leader(&mut cluster)?;
        }
        anyhow::Ok(())
    })?;

    for (sink, names) in [("changes", first), ("added", added)] {
        let rows = names.iter().map(|name| format!("SELECT CONCAT('{name}/', k, '/', version) FROM {name}"));
        let rows = database().sql(&Vec::from_iter(rows).join(" UNION ALL "));
        await_changelog(&cluster.dir().join(sink), &rows)?;
    }
    // MySQL lists a closed connection until its next heartbeat, so only slots are counted all the time.
    ensure!(readers_max <= 2 || database().source_options().contains("mysql"), "{readers_max} slots");
    wait_for("a single reader", LIMIT, || {
        Some(database().reader_count()).filter(|it| it == "1").context("there are more")
    })?;
    Ok(())
}

pub(super) fn commits_have_whole_transfers(mut database: impl Database) -> Result<()> {
    const ACCOUNTS: usize = 150;
    const COMMITS: usize = 20;
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    let mut script = format!("{INTERVAL} {}", changelog_table(&cluster, "sums"));
    for name in ["checking", "savings"] {
        let rows = Vec::from_iter((0..ACCOUNTS).map(|number| format!("({number}, 1, 0)"))).join(",");
        database.sql(&format!(
            "CREATE TABLE {name} (k int PRIMARY KEY, balance bigint, version bigint); INSERT INTO {name} VALUES {rows}"
        ));
        database.log_old_rows(name);
        script += &format!(
            "CREATE TABLE {name} (balance BIGINT, version BIGINT) WITH ({});",
            database.source_options_for(name)
        );
    }
    script += "INSERT INTO sums SELECT CAST(SUM(balance) AS STRING) || '/' || CAST(SUM(version) AS STRING)
        FROM (SELECT * FROM checking UNION ALL SELECT * FROM savings)";
    fs::write(cluster.dir().join("sums.sql"), script)?;
    fs::write(cluster.dir().join("sums.yaml"), "name: sums\nsql: sums.sql\nparallelism: 1\n")?;
    let (sums, mut random) = (cluster.dir().join("sums"), Rng::with_seed(seed_or(3)));
    // A transfer between all accounts spans several batches of the reader.
    let mut transfer = || {
        let (amount, accounts) = (random.i32(-99..99), random.usize(1..=ACCOUNTS));
        let update = |name, amount| {
            format!("UPDATE {name} SET balance = balance + {amount}, version = version + 1 WHERE k < {accounts};")
        };
        format!("BEGIN; {} {} COMMIT;", update("checking", amount), update("savings", -amount))
    };
    under_load(
        || _ = database.sql(&transfer()),
        || {
            let await_commits = |count| {
                wait_for("commits", LIMIT, || {
                    (committed_changes(&sums)?.len() >= count).then_some(()).context("too few")
                })
            };
            cluster.run_cli(&["deploy", "sums.yaml"])?;
            await_commits(COMMITS / 2)?;
            lose_taskmanager(&mut cluster, 0)?;
            await_commits(COMMITS)
        },
    )?;
    let expected = "SELECT CONCAT(SUM(balance), '/', SUM(version)) FROM (SELECT * FROM checking UNION ALL SELECT * FROM savings) a";
    await_changelog(&sums, &database.sql(expected))?;
    let commits = committed_changes(&sums)?;
    ensure!(commits.len() >= COMMITS, "only {} commits", commits.len());
    let is_whole = |(row, sign): &(String, i64)| *sign == 1 && row.starts_with(&format!("{}/", 2 * ACCOUNTS));
    let wrong = Vec::from_iter(commits.iter().filter_map(|changes| changes.last()).filter(|last| !is_whole(last)));
    ensure!(wrong.is_empty(), "of {} commits, these are wrong: {wrong:?}", commits.len());
    Ok(())
}
