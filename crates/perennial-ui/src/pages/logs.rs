//! Logs of every process: the newest part of a file, and from there back part by part. Never a whole file.

mod part;

use maud::{Markup, html};
use perennial_client::{Ask, ClusterStatus, Finding, Inquiry, LogFile, LogName, Node, query};
use perennial_types::TaskManagerId;

use self::part::{Part, SEARCHED_BYTES, SHOWN_BYTES};
use super::{Missing, View, outages};
use crate::context::Context;
use crate::{Page, Section, link, units};

/// Processes that are offered while one types. Others are found by their whole name.
const OFFERED_MAX: usize = 100;

struct Download {
    link: String,
    file_name: String,
}

pub(super) async fn page(context: &Context<'_>, view: &View) -> Result<Page, Missing> {
    let parameter = |name| view.parameters.get(name).map_or("", |value| value.trim());
    let cluster = context.gateway.ask(query::Cluster).await?;
    let own = cluster.members.iter().find(|member| member.id == cluster.from).map_or("", |own| own.name.as_str());
    let process = if parameter("process").is_empty() { own } else { parameter("process") };
    let is_member = cluster.members.iter().any(|member| member.name == process);
    let node = if is_member {
        Node::JobManager(process.to_owned())
    } else {
        Node::TaskManager(TaskManagerId(process.to_owned()))
    };
    let (file, search) = (parameter("file"), parameter("q"));
    // REST has the files of no other JobManager.
    let download = (!is_member || process == own).then(|| Download {
        link: link::to("/ui/logs/download", [("taskmanager", if is_member { "" } else { process }), ("file", file)]),
        file_name: match file {
            "" => format!("{process}.log"),
            "out" => format!("{process}.out"),
            name => name.to_owned(),
        },
    });
    let (files, read) = match context.ask_leader(query::Inspect(node.clone(), Inquiry::LogFiles)).await {
        Ok(Some(Finding::LogFiles(files))) => {
            (files, read(context, &node, file, search, parameter("end").parse().ok()).await)
        }
        Ok(_) => (
            Vec::new(),
            Err(context.text("No JobManager or TaskManager has this name.", "找不到這個行程。").to_owned()),
        ),
        Err(error) => (Vec::new(), Err(error.to_string())),
    };
    let leader = cluster.leader.map(|leader| cluster.name_of(leader));
    let form = form(context, view, &offered(context, &cluster).await, leader.as_deref(), process, &files);
    let html = match &read {
        Ok(part) => shown(context, view, part, download),
        Err(reason) => match outages::missing(context, process).await.filter(|_| !is_member) {
            Some((_, loss)) => html! { (loss) p.empty { (context.text(
                "The TaskManager's own log is on its machine, and can be read here when it is back.",
                "TaskManager 的日誌位於其主機上，待它恢復後即可在此查看。",
            )) } },
            None => html! { div.card { p.empty { (reason) } } },
        },
    };
    Ok(Page {
        title: context.text("Logs", "日誌").to_owned(),
        sections: vec![Section::new("choice", form), Section::new("log", html)],
    })
}

/// Names of processes, JobManagers first.
async fn offered(context: &Context<'_>, cluster: &ClusterStatus) -> Vec<String> {
    let mut names: Vec<String> = cluster.members.iter().map(|member| member.name.clone()).collect();
    if cluster.leader.is_some() {
        let taskmanagers = context.taskmanagers().await.unwrap_or_default();
        let mut taskmanagers: Vec<String> = taskmanagers.into_iter().map(|at| at.id.0).collect();
        taskmanagers.sort_unstable();
        names.extend(taskmanagers);
    }
    names.truncate(OFFERED_MAX);
    names
}

/// The parameter `file`: the log without it, `out` for what jobs print, or a name.
fn named(file: &str) -> LogName {
    match file {
        "" => LogName::Log,
        "out" => LogName::Output,
        name => LogName::Named(name.to_owned()),
    }
}

/// The part that ends at `end`, or else at the end of the file.
async fn read(context: &Context<'_>, node: &Node, file: &str, search: &str, end: Option<u64>) -> Result<Part, String> {
    let at = async |offset| {
        let question = query::Inspect(node.clone(), Inquiry::ReadLog { file: named(file), offset });
        match context.gateway.ask(question).await {
            Ok(Some(Finding::Chunk { bytes, size })) => Ok((bytes, size)),
            Ok(Some(Finding::Missing(reason))) => Err(reason),
            Ok(Some(_)) => {
                Err(context.text("Internal error: the response contains no log data.", "無法理解回應。").to_owned())
            }
            Ok(None) => Err(context.text("No JobManager or TaskManager has this name.", "找不到這個行程。").to_owned()),
            Err(error) => Err(error.to_string()),
        }
    };
    let (_, size) = at(u64::MAX).await?;
    let end = end.unwrap_or(size).min(size);
    let length = if search.is_empty() { SHOWN_BYTES } else { SEARCHED_BYTES };
    let start = end.saturating_sub(length);
    let (bytes, _) = at(start).await?;
    Ok(Part::new(&bytes, start, end, size, search))
}

fn form(
    context: &Context<'_>,
    view: &View,
    offered: &[String],
    leader: Option<&str>,
    process: &str,
    files: &[LogFile],
) -> Markup {
    let chosen = view.parameters.get("file").map_or("", String::as_str);
    let option = |value: &str, label: &str| html! { option value=(value) selected[value == chosen] { (label) } };
    html! {
        form.filters method="get" action=(link::below(&view.path)) {
            label { (context.text("Process", "行程")) " " input name="process" list="processes" value=(process) autocomplete="off"; }
            datalist id="processes" { @for name in offered { option value=(name) label=[(leader == Some(name.as_str())).then(|| format!("{name} (leader)"))] {} } }
            label { (context.text("File", "檔案")) " " select name="file" {
                (option("", context.text("log", "日誌")))
                (option("out", context.text("job output", "作業輸出")))
                @for file in files { (option(&file.name, &format!("{} ({})", file.name, units::bytes(file.size / 100_000 * 100_000)))) }
            } }
            label { (context.text("Filter", "包含文字")) " " input type="search" name="q" value=(view.parameters.get("q").map_or("", String::as_str)); }
            button { (context.text("Show", "顯示")) }
        }
    }
}

fn shown(context: &Context<'_>, view: &View, part: &Part, download: Option<Download>) -> Markup {
    let is_newest = part.end == part.size;
    html! { div.card {
        div.row.apart {
            span.muted {
                (units::bytes(part.start)) " – " (units::bytes(part.end)) " / " (units::bytes(part.size))
                @if is_newest { " · " (context.text("updates automatically", "新的內容會自動出現")) }
            }
            span.row {
                @if part.start > 0 { a rel="prev" href=(link::with(view, "end", &part.start.to_string())) { "← " (context.text("Older", "較舊")) } }
                @if !is_newest { a href=(link::with(view, "end", "")) { (context.text("Newest", "最新")) " →" } }
                @if let Some(download) = &download { a href=(download.link) download=(download.file_name) { (context.text("Download", "下載")) } }
            }
        }
        @if part.lines.is_empty() {
            p.empty { (context.text("No matching lines in this part of the log.", "這一段沒有符合的內容。")) }
        } @else {
            // Its end is in sight without a script: the style turns it around.
            div.tail tabindex="0" role="region" aria-label=(context.text("Log", "日誌")) { pre {
                @for line in &part.lines { span.(part::level(line)) { (line) "\n" } }
            } }
        }
    } }
}
