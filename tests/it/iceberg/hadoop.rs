//! A catalog that is only a directory.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use perennial_test_servers::iceberg::Table;
use perennial_tests::ClusterBuilder;

use super::{Judges, add_input, deploy, input_table};
use crate::binary;

/// The sink merges ten manifests of data files.
const COMMITS_UNTIL_MERGE: u64 = 11;

#[test]
#[ignore = "needs Apache Iceberg and DuckDB; tests/run runs it"]
fn tables_stay_exact_when_java_commits_in_between() -> Result<()> {
    let judges = Judges::start();
    let cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    let warehouse = cluster.dir().join("warehouse");
    let script = format!(
        "{}
        CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = 'file://{}');
        CREATE TABLE lake.db.events (id INT, n BIGINT) PARTITIONED BY (id);
        CREATE TABLE lake.db.latest (id INT PRIMARY KEY NOT ENFORCED, n BIGINT) WITH ('write.upsert.enabled' = 'true', 'format-version' = '3');
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO lake.db.events SELECT * FROM input;
            INSERT INTO lake.db.latest SELECT * FROM input;
        END;",
        input_table(&cluster, "id INT, n BIGINT")?,
        warehouse.display()
    );
    let job = deploy(&cluster, &script, "")?;
    let tables = ["db.events", "db.latest"].map(|name| Table::in_hadoop_catalog(&warehouse, name));
    let (java, [events, latest]) = (&judges.java, &tables);
    let (mut appended, mut upserted) = (Vec::new(), BTreeMap::new());
    for n in 0..3 + COMMITS_UNTIL_MERGE {
        // One key is new. The other is repeated, and includes the key that Java appends.
        for id in [100 + n, n % 4] {
            appended.push(format!("{id}|{n}"));
            upserted.insert(id, format!("{id}|{n}"));
        }
        add_input(&cluster, &format!("{},{n}\n{},{n}\n", 100 + n, n % 4))?;
        judges.await_rows(&cluster, &job, events, &appended)?;
        judges.await_rows(&cluster, &job, latest, &Vec::from_iter(upserted.values().cloned()))?;
        match n {
            0 => {
                tables.iter().for_each(|table| java.append(table, &["3|-1"]));
                appended.push("3|-1".to_owned());
                upserted.insert(3, "3|-1".to_owned());
            }
            1 => tables.iter().for_each(|table| java.compact(table)),
            2 => {
                java.set_property(events, "format-version", "3");
                tables.iter().for_each(|table| java.expire(table));
            }
            _ => {}
        }
    }
    // Each scan has checked the row ids, so they have survived a merge.
    let status = java.status(latest);
    ensure!(status.format_version == 3 && status.merged_files > 0 && status.delete_files > 0, "{status:?}");
    ensure!(java.status(events).merged_files > 0 && cluster.restarts(&job)? == 0);
    Ok(())
}
