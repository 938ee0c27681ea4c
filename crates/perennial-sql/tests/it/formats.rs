//! Formats together with the file source: headers, and the position of an error.

use perennial_sql::run_script;
use perennial_sql_expr::{Row, Value};

const EXCEL: &str = "\u{feff}Name,ID\r\npear,1\r\n";

fn script(options: &str, files: &[&str]) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    for (index, content) in files.iter().enumerate() {
        std::fs::write(directory.path().join(format!("input-{index}")), content).unwrap();
    }
    let path = directory.path().display();
    let table = format!("t (id INT, name STRING) WITH ('connector' = 'filesystem', 'path' = '{path}', {options})");
    (directory, format!("CREATE TABLE {table}; SELECT * FROM t;"))
}

#[test]
fn each_csv_file_has_its_own_header() {
    let (_directory, script) =
        script("'format' = 'csv', 'csv.header' = 'true'", &[EXCEL, "id,x,name\n1,2,pear", "id,name\n", ""]);
    let row = Row::insert(vec![Value::Int(1), Value::String("pear".into())]);
    assert_eq!(run_script(&script).unwrap()[0].rows, vec![row; 2]);
}

#[test]
fn errors_name_file_line_and_column() {
    let lenient = "'format' = 'csv', 'csv.header' = 'true', 'csv.ignore-parse-errors' = 'true'";
    for (options, content, expected) in [
        ("'format' = 'csv'", EXCEL, ["line 1 of", "'csv.header' = 'true'"]),
        ("'format' = 'csv'", "1,\"a\nb\"\n2x,c\n", ["line 3 of", "column `id`: `2x`"]),
        ("'format' = 'json'", "{}\n{\"id\":[]}\n", ["line 2 of", "column `id`: `[]`"]),
        (lenient, "key,name\n1,a\n", ["no column `id`", "key,name"]),
    ] {
        let (_directory, script) = script(options, &[content]);
        let error = run_script(&script).err().unwrap().to_string();
        assert!(error.contains("input-0") && expected.iter().all(|part| error.contains(part)), "{error}");
    }
}

#[test]
fn partition_directories_match_by_their_letters() {
    let directory = tempfile::tempdir().unwrap();
    let script = format!(
        "CREATE TABLE t (id INT, shop_id INT) PARTITIONED BY (shop_id)
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv'); SELECT * FROM t;",
        directory.path().display()
    );
    let read = |partition: &str| {
        std::fs::create_dir_all(directory.path().join(partition)).unwrap();
        std::fs::write(directory.path().join(partition).join("input"), "1\n").unwrap();
        run_script(&script).map(|results| results[0].rows.clone()).map_err(|error| error.to_string())
    };
    assert_eq!(read("ShopId=7"), Ok(vec![Row::insert(vec![Value::Int(1), Value::Int(7)])]));
    let error = read("ShopId=7/shopid=8").unwrap_err();
    assert!(error.contains("`ShopId` and `shopid` both match"), "{error}");
}
