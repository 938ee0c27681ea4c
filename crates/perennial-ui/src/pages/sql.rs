//! The SQL editor, with the cluster's catalog. `assets/sql.js` runs its statements through the SQL gateway.

use maud::{Markup, html};
use perennial_client::tables::{Observed, TableStatus};
use perennial_types::config::options;
use perennial_types::sql_catalog::{CATALOG, Entry, Kind, Name};

use crate::context::Context;
use crate::parts::{self, Tone};
use crate::{Page, Section, assets, link, units};

/// Their names, and scripts that need nothing but one free slot.
const EXAMPLES: [(&str, &str, &str); 3] = [
    ("Live totals", "即時加總", include_str!("sql/totals.sql")),
    ("Windows", "時間視窗", include_str!("sql/windows.sql")),
    ("Materialized table", "物化表", include_str!("sql/materialized.sql")),
];

pub(super) async fn page(context: &Context<'_>) -> Page {
    let sections = vec![Section::new("editor", editor(context)), Section::new("catalog", catalog(context).await)];
    Page { title: "SQL".to_owned(), sections }
}

/// The script owns what is marked `data-keep`, so updates of the page leave it alone.
fn editor(context: &Context<'_>) -> Markup {
    let text = |english, chinese| context.text(english, chinese);
    let [(.., first), ..] = EXAMPLES;
    html! {
        div #sql data-keep
            data-running=(text("Running…", "執行中…")) data-done=(text("Finished.", "已完成。"))
            data-stopped=(text("Stopped. Jobs of INSERT statements and materialized tables keep running.", "已停止。INSERT 與物化表的作業仍繼續執行。"))
            data-lost=(text("The JobManager does not respond. The last statement may have taken effect.", "JobManager 沒有回應。最後一個陳述式可能已生效。"))
            data-switched=(text("The page has switched to another JobManager.", "頁面已切換至另一個 JobManager。"))
            data-rows=(text("Rows", "列數")) data-shown=(text("latest rows shown", "顯示最新")) data-job=(text("Job", "作業"))
            data-first=(text("first rows shown", "顯示最前"))
        {
            div.card {
                div.filters {
                    span.muted { (text("Examples", "範例")) }
                    @for (english, chinese, script) in EXAMPLES { button data-script=(script) { (text(english, chinese)) } }
                }
                div.editor {
                    div aria-hidden="true" { div #highlighted .mono {} }
                    textarea #script .mono rows="14" wrap="off" spellcheck="false" autocapitalize="off" aria-label=(text("SQL script", "SQL 指令稿"))
                        aria-autocomplete="list" aria-controls="completions" aria-describedby="editor-keys" { (first) }
                    ul #completions .mono role="listbox" aria-label=(text("Tables and columns", "表與欄位")) hidden {}
                }
                p #editor-keys .muted { (text("Ctrl+Space lists tables or columns. The arrow keys choose one, and Tab inserts it.", "Ctrl+Space 列出表或欄位，方向鍵選擇，Tab 插入。")) }
                div.row {
                    @if context.config.get(&options::WEB_SUBMIT_ENABLE) {
                        button #run .primary.action title="Ctrl+Enter" { (text("Run", "執行")) }
                    }
                    button #explain { (text("Explain", "顯示計畫")) }
                    button #stop disabled { (text("Stop", "停止")) }
                    label.check title=(text("Read the input that exists, and show only the final rows", "只讀取現有的輸入，並只顯示最終結果")) {
                        input #batch type="checkbox"; " " (text("Batch mode", "批次模式"))
                    }
                    span #progress .muted role="status" {}
                }
                noscript { p.note.warn { (text("The editor needs JavaScript.", "編輯器需要 JavaScript。")) } }
            }
            pre #error .note.bad role="alert" hidden {}
            div #results {}
        }
        script src=(link::below(assets::sql())) {}
    }
}

async fn catalog(context: &Context<'_>) -> Markup {
    let catalog = context.catalog().await;
    let has_tables = catalog.iter().flat_map(|catalog| &catalog.entries).any(|it| it.kind == Kind::MaterializedTable);
    let (deployments, jobs, activity) = if has_tables {
        let jobs = context.jobs().await.map(|known| known.value).unwrap_or_default();
        (context.deployments().await.unwrap_or_default(), jobs, context.activity().await)
    } else {
        Default::default()
    };
    let observed =
        Observed { deployments: &deployments, jobs: &jobs, activity: &activity, now_ms: perennial_base::unix_ms() };
    html! { div.card {
        h2 { (context.text("Catalog", "目錄")) " " code { (CATALOG) } }
        @match &catalog {
            Err(error) => p.note.warn { (context.text("The catalog is not available: ", "無法讀取目錄：")) (error) },
            Ok(catalog) if catalog.entries.is_empty() => p.muted {
                (context.text("This catalog is empty. To store tables here, begin the \
                    script with ", "此目錄目前是空的。若要將表存放於此，請在指令稿開頭加上 "))
                code { "USE CATALOG cluster;" }
            },
            Ok(catalog) => ul.plain { @for it in &catalog.entries {
                (entry(context, it, (it.kind == Kind::MaterializedTable).then(|| observed.status(catalog, it))))
            } },
        }
    } }
}

fn entry(context: &Context<'_>, Entry { name, kind, columns, .. }: &Entry, status: Option<TableStatus>) -> Markup {
    let quoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    let title = html! { (name) " " span.muted { (kind.keyword().to_lowercase()) } };
    html! { li data-key={ (kind.keyword()) (name) } {
        @if let Name::Relation(database, table) = name {
            @let path = format!("{CATALOG}.{}.{}", quoted(database), quoted(table));
            details data-database=(database) data-table=(table) {
                summary {
                    (title)
                    @if let Some(status) = &status {
                        " " span.muted { (status.status) }
                        @if !status.outdated_inputs.is_empty() { " " (parts::badge(Tone::Warn, context.text("outdated", "已過時"))) }
                    }
                }
                @if let Some(status) = &status { (table_status(context, status)) }
                dl.facts.mono { @for (column, ty) in columns { dt { (column) } dd { (ty) } } }
                div.row.buttons {
                    button data-script={ "SELECT * FROM " (path) " LIMIT 100;" } { (context.text("Query", "查詢")) }
                    button data-show={ "SHOW CREATE " (kind.keyword()) " " (path) } { (context.text("Definition", "定義")) }
                    @if *kind == Kind::MaterializedTable {
                        a href={ "ui/deployments/" (link::escape(&name.to_string())) } { (context.text("Deployment", "部署")) }
                    }
                }
            }
        } @else { (title) }
    } }
}

fn table_status(context: &Context<'_>, status: &TableStatus) -> Markup {
    let list = |names: &[String]| (!names.is_empty()).then(|| names.join(", "));
    let facts = [
        (context.text("Freshness", "新鮮度"), status.freshness.map(|age| units::duration(age.as_secs() * 1000))),
        (context.text("Last error", "最近的錯誤"), status.last_error.clone()),
        (context.text("Readers", "讀取者"), list(&status.readers)),
        (context.text("Changed inputs", "已變更的輸入"), list(&status.outdated_inputs)),
    ];
    html! { @for (label, value) in facts { @if let Some(value) = value { p.muted { (label) ": " (value) } } } }
}
