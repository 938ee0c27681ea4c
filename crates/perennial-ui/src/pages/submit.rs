//! Programs that were uploaded, and the form that runs a job of one.

mod plan;

use axum::http::Method;
use maud::{Markup, html};
use perennial_client::rest::{Jar, Jars};
use perennial_types::config::options;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Missing, View};
use crate::context::Context;
use crate::dialog::Dialog;
use crate::parts::{self, Paged};
use crate::{Page, Section, assets, link};

/// The address of the page. Its form is posted there for a plan.
pub(crate) const ADDRESS: &str = "/ui/submit";

/// What the form says.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Wanted {
    pub(crate) jar: String,
    job: String,
    args: String,
    parallelism: String,
    savepoint: String,
    ignore: bool,
}

impl Wanted {
    /// The same as REST has it.
    pub(crate) fn to_json(&self) -> Value {
        let text = |text: &str| Some(text.trim()).filter(|text| !text.is_empty()).map(str::to_owned);
        json!({
            "entryClass": text(&self.job),
            "programArgs": text(&self.args),
            "parallelism": text(&self.parallelism).map(|text| text.parse::<u32>().map_or(json!(text), |number| json!(number))),
            "savepointPath": text(&self.savepoint),
            "allowNonRestoredState": self.ignore,
        })
    }

    /// The address of an operation on the program.
    pub(crate) fn path(&self, operation: &str) -> String {
        format!("/jars/{}/{operation}", link::escape(&self.jar))
    }
}

pub(super) async fn page(context: &Context<'_>, view: &View) -> Result<Page, Missing> {
    if !context.config.get(&options::WEB_SUBMIT_ENABLE) {
        return Err(Missing::NotFound);
    }
    let uploads = uploads(context).await;
    let mut sections = vec![Section::new("upload", upload(context))];
    if let Some(jar) = view.parameters.get("jar") {
        let wanted = Wanted { jar: jar.clone(), ..Wanted::default() };
        sections.push(Section::new("run", form(context, &wanted, uploads.as_deref().unwrap_or_default())));
    }
    sections.push(Section::new(
        "uploads",
        match uploads {
            Ok(uploads) => list(context, view, uploads),
            Err(reason) => html! { p.note.warn { (reason) } },
        },
    ));
    Ok(Page { title: context.text("Submit a job", "提交作業").to_owned(), sections })
}

/// The form again, with the plan of what it says or why there is none.
pub(crate) async fn preview(context: &Context<'_>, wanted: &Wanted) -> Page {
    let uploads = uploads(context).await.unwrap_or_default();
    let plan = context.rest.ask(Method::POST, &wanted.path("plan"), &wanted.to_json()).await;
    let plan = html! { div.card {
        h2 { (context.text("Plan", "執行計畫")) }
        @match plan {
            Ok(plan) => (plan::drawing(context, &plan)),
            Err(reason) => p.note.bad role="alert" { (reason) },
        }
    } };
    let sections = vec![Section::new("run", form(context, wanted, &uploads)), Section::new("plan", plan)];
    Page { title: context.text("Submit a job", "提交作業").to_owned(), sections }
}

async fn uploads(context: &Context<'_>) -> Result<Vec<Jar>, String> {
    let answer = context.rest.ask(Method::GET, "/jars", &Value::Null).await?;
    serde_json::from_value(answer).map(|Jars { files, .. }| files).map_err(|error| error.to_string())
}

fn upload(context: &Context<'_>) -> Markup {
    let lost = context.text("The connection was lost.", "連線已中斷。");
    html! {
        form.card.row.needs-submitter method="post" enctype="multipart/form-data" action={ (link::below(ADDRESS)) "/upload" } data-upload data-lost=(lost) {
            label { (context.text("Job artifact (executable)", "作業程式")) " " input type="file" name="jarfile" required; }
            button.primary { (context.text("Upload", "上傳")) }
            progress hidden aria-label=(context.text("Upload", "上傳")) {}
            span.bad role="status" {}
        }
        p.muted {
            (context.text("A SQL job needs no artifact: ", "SQL 作業不需要上傳程式："))
            a href="ui/sql" { (context.text("open the SQL editor", "開啟 SQL 編輯器")) }
        }
        script src=(link::below(assets::submit())) defer {}
    }
}

/// What there is to say of a job before it runs.
fn form(context: &Context<'_>, wanted: &Wanted, uploads: &[Jar]) -> Markup {
    let upload = uploads.iter().find(|upload| upload.id == wanted.jar);
    html! { form.card.fields.needs-submitter method="post" action=(link::below(ADDRESS)) data-plan {
        h2 { (context.text("Run", "執行")) " " (upload.map_or(wanted.jar.as_str(), |upload| &upload.name)) }
        (parts::hidden("jar", &wanted.jar))
        @if let Some(upload) = upload && upload.entry.len() > 1 {
            label { (context.text("Job", "作業")) select name="job" { @for entry in &upload.entry {
                option selected[entry.name == wanted.job] { (entry.name) }
            } } }
        }
        label { (context.text("Arguments", "參數")) input name="args" value=(wanted.args) placeholder="--out /data/out" spellcheck="false"; }
        label { (context.text("Parallelism", "平行度")) input type="number" name="parallelism" min="1" max="32768" value=(wanted.parallelism); }
        label { (context.text("Start from a savepoint", "從 savepoint 啟動"))
            input name="savepoint" value=(wanted.savepoint) placeholder=(context.text("Directory", "目錄")) spellcheck="false"; }
        label.check { input type="checkbox" name="ignore" value="true" checked[wanted.ignore]; " "
            (context.text("Allow non-restored state", "忽略作業已不再使用的狀態")) }
        div.row {
            button.primary formaction={ (link::below(ADDRESS)) "/run" } { (context.text("Run", "執行")) }
            button { (context.text("Preview", "預覽")) }
        }
    } }
}

fn delete(context: &Context<'_>, upload: &Jar) -> Markup {
    let dialog = Dialog {
        to: &format!("{ADDRESS}/delete"),
        button: context.text("Delete", "刪除"),
        action: &format!("{} {}", context.text("Delete", "刪除"), upload.name),
        effect: context.text("Running jobs are not affected.", "由此執行中的作業不受影響。"),
        fields: parts::hidden("jar", &upload.id),
        is_disruptive: true,
    };
    dialog.render(context)
}

fn list(context: &Context<'_>, view: &View, uploads: Vec<Jar>) -> Markup {
    let paged = Paged::new(view, uploads);
    let table = html! { table {
        thead { tr {
            th scope="col" { (context.text("Artifact", "程式")) }
            th scope="col" { (context.text("Uploaded", "上傳時間")) }
            th scope="col" { (context.text("Jobs", "作業")) }
            th scope="col" { span.hidden { (context.text("Actions", "動作")) } }
        } }
        tbody { @for upload in &paged.items { tr data-key=(upload.id) {
            td { (upload.name) }
            td.nowrap { (parts::time(upload.uploaded)) }
            td { (jobs(upload)) }
            td { div.row {
                a.button href=(link::to(ADDRESS, [("jar", upload.id.as_str())])) { (context.text("Run", "執行")) "…" }
                (delete(context, upload))
            } }
        } } }
    } };
    html! { div.card {
        h2 { (context.text("Uploaded artifacts", "已上傳的程式")) }
        @if paged.items.is_empty() {
            p.empty { (context.text("No artifacts uploaded.", "尚無程式。")) }
        } @else {
            (table)
            (paged.pager(context, view))
        }
    } }
}

/// The first names of its jobs.
fn jobs(upload: &Jar) -> String {
    const SHOWN: usize = 5;
    let names: Vec<&str> = upload.entry.iter().take(SHOWN).map(|entry| entry.name.as_str()).collect();
    let more = upload.entry.len().saturating_sub(SHOWN);
    if more > 0 { format!("{} + {more}", names.join(", ")) } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_empty_is_not_said() {
        let wanted = Wanted {
            jar: "1_a b".to_owned(),
            args: " --x 1 ".to_owned(),
            parallelism: "4".to_owned(),
            ..Wanted::default()
        };
        let json = wanted.to_json();
        assert_eq!(
            (&json["programArgs"], &json["parallelism"], &json["entryClass"]),
            (&json!("--x 1"), &json!(4), &Value::Null)
        );
        assert_eq!(wanted.path("plan"), "/jars/1_a%20b/plan");
    }
}
