//! The files of checkpoints that the JobManagers keep.

use maud::{Markup, html};
use perennial_client::query::StoredFiles;

use super::survey::Survey;
use crate::context::Context;
use crate::parts::{self, Tone};
use crate::units;

pub(super) fn table(context: &Context<'_>, survey: &Survey, stored: &StoredFiles) -> Markup {
    let label = context.text("Checkpoint files stored on the JobManagers", "JobManager 上的 checkpoint");
    html! {
        h2 { (label) }
        p {
            @if stored.short.is_empty() {
                (parts::badge(Tone::Good, context.text("all files are fully replicated", "每個檔案的副本齊全")))
            } @else {
                (parts::badge(Tone::Warn, context.text("under-replicated; repair in progress", "缺少副本，正在補齊")))
            }
        }
        @if !stored.short.is_empty() { ul.plain {
            @for (copies, files) in &stored.short { li {
                (context.text("Replicas left:", "副本數：")) " " (copies) ", " (context.text("files affected:", "檔案數：")) " " (units::count(*files))
            } }
        } }
        (parts::wide(label, html! { table.named {
            thead { tr {
                th scope="col" { "JobManager" }
                th.num scope="col" { (context.text("Files", "檔案")) }
                th.num scope="col" { (context.text("Size", "大小")) }
            } }
            tbody { @for at in &stored.members { tr {
                th scope="row" { (parts::member(context, &survey.best, at.id)) }
                td.num { (units::count(at.files)) }
                td.num { (units::bytes(at.bytes)) }
            } } }
        } }))
    }
}
