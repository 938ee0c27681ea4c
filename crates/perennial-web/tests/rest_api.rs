//! `docs/rest-api.md` is generated from the table of operations, and the table has what Flink's document has.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use perennial_tests::openapi::Document;
use perennial_web::operations::{OPERATIONS, Of, Operation, UNLIKE_THE_DOCUMENT};

/// What most callers want.
const EXAMPLES: &str = r#"```console
curl http://localhost:8081/overview

curl -F jarfile=@target/release/my-job http://localhost:8081/jars/upload    # the end of `filename` in the answer is the ID
curl -X POST 'http://localhost:8081/jars/ID/run?entry-class=wordcount&parallelism=2'

curl -d '{"target-directory": "/shared/savepoints"}' http://localhost:8081/jobs/JOB/savepoints    # answers with a TRIGGER
curl http://localhost:8081/jobs/JOB/savepoints/TRIGGER    # whether the savepoint is complete, and where it is
```
"#;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn the_table_has_every_operation_of_flinks_document() {
    let text = std::fs::read_to_string(root().join("tests/flink/rest_v1_dispatcher-1.20.yml")).unwrap();
    let document = Document::new(serde_saphyr::from_str(&text).unwrap());
    let ours: Vec<(String, String)> =
        all(Of::Document).map(|operation| (operation.method.to_owned(), operation.path.to_owned())).collect();
    let flinks: BTreeSet<(String, String)> = document.operations().into_iter().collect();
    assert_eq!((ours.len(), flinks.len()), (70, 70));
    assert_eq!(ours.into_iter().collect::<BTreeSet<_>>(), flinks);
}

fn all(of: Of) -> impl Iterator<Item = &'static Operation> {
    OPERATIONS.iter().filter(move |operation| operation.of == of)
}

fn operations(page: &mut String, of: Of) {
    page.push_str("| Operation | Role | Served |\n| --- | --- | --- |\n");
    for operation in all(of) {
        let served = operation.refused().map_or("yes".to_owned(), |reason| format!("no: {reason}"));
        page.push_str(&format!("| `{} {}` | {} | {served} |\n", operation.method, operation.path, operation.role()));
    }
}

fn page() -> String {
    let served = all(Of::Document).filter(|operation| operation.refused().is_none()).count();
    let mut page = format!(
        "# REST API\n\n\
         <!-- Generated: UPDATE_DOCS=1 cargo test -p perennial-web --test rest_api -->\n\n\
         Every JobManager serves the API on `rest.port` (8081), under `/v1` and at the root, leader or not. Paths, fields, units and\n\
         status codes are Flink's, except for rejected savepoints. [`security.md`](security.md) says how clients use TLS and\n\
         tokens.\n\n\
         {EXAMPLES}\n\
         | Subject | Rule |\n| --- | --- |\n\
         | Errors | `{{\"errors\": [\"…\"]}}` with the reason, and Flink's status code |\n\
         | Savepoints of a job that is unknown or has ended | are refused at once, with `404` or `409`. Flink accepts the \
         request, and its trigger id answers that it failed |\n\
         | Fields | those of Flink and no others; a field that Flink would fill with `null` is left out |\n\
         | Reads | are linearizable, whichever member is asked |\n\
         | Without a leader | job queries are stale reads of the member's local state. The header \
         `perennial-age-ms` says how many milliseconds ago it heard from a leader, `perennial-applied-index` which log \
         entry it has applied |\n\
         | `?stale=true` | asks for such an answer also when there is a leader |\n\
         | `?stale=false` | answers `503` instead when there is no leader |\n\n\
         ## Operations of Flink 1.20\n\n\
         {served} of the {} operations of [Flink's document](../tests/flink/rest_v1_dispatcher-1.20.yml) are served. The others\n\
         answer `404` with the reason.\n\n",
        all(Of::Document).count()
    );
    operations(&mut page, Of::Document);
    page.push_str("\n## Operations that Flink serves and does not document\n\n");
    operations(&mut page, Of::Flink);
    page.push_str(
        "\n## SQL gateway\n\nThese are also served under `/v2` to `/v4`. A statement that runs a job or changes the catalog needs the role\n\
         `submitter`; see [SQL gateway](sql-gateway.md).\n\n",
    );
    operations(&mut page, Of::Gateway);
    page.push_str(
        "\n## Where Flink differs from its specification\n\n\
         Flink's clients rely on what it answers, so these answers are like Flink's.\n\n\
         | Schema | Undocumented fields | Why |\n| --- | --- | --- |\n",
    );
    for (schema, fields, why) in UNLIKE_THE_DOCUMENT {
        let fields: Vec<String> = fields.iter().map(|field| format!("`{field}`")).collect();
        page.push_str(&format!("| `{schema}` | {} | {why} |\n", fields.join(", ")));
    }
    page.push_str("\n## Perennial extensions\n\n| Operation | Role | Description |\n| --- | --- | --- |\n");
    for operation in OPERATIONS {
        if let Of::Ours(what) = operation.of {
            page.push_str(&format!(
                "| `{} /v1{}` | {} | {what} |\n",
                operation.method,
                operation.path,
                operation.role()
            ));
        }
    }
    page + "\nNext: [metrics](metrics.md), [the command line](cli.md), which has the same answers with `-o json`.\n"
}

#[test]
fn the_page_is_up_to_date() {
    let path = root().join("docs/rest-api.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::create_dir_all(root().join("docs")).unwrap();
        std::fs::write(&path, page()).unwrap();
    }
    assert_eq!(std::fs::read_to_string(&path).unwrap(), page(), "run it with UPDATE_DOCS=1 and commit the file");
}
