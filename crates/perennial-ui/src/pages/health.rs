//! The health verdict and its reasons, as `perennial status` has them.

use maud::{Markup, html};
use perennial_client::query::{ClusterHealth, Reason, ReasonKind, Verdict};

use crate::context::{Context, Language};
use crate::link;
use crate::parts::{self, Tone};

/// Reasons that are listed.
const REASONS_MAX: usize = 20;

/// The verdict in the header. It links to the overview, which has the reasons.
pub(crate) fn chip(context: &Context<'_>, verdict: Option<Verdict>) -> Markup {
    let (tone, text) = match verdict {
        Some(Verdict::Healthy) => (Tone::Good, context.text("healthy", "正常")),
        Some(Verdict::Degraded) => (Tone::Warn, context.text("degraded", "降級")),
        Some(_) => (Tone::Bad, context.text("unavailable", "無法使用")),
        None => (Tone::Plain, context.text("health unknown", "健康狀態不明")),
    };
    html! { a.chip #health href="./" { (parts::badge(tone, text)) } }
}

/// Whether there is a leader, but its verdict did not arrive in time.
pub(super) fn is_unknown(health: &ClusterHealth) -> bool {
    health.leader.is_none() && health.reasons.iter().all(|reason| reason.kind != ReasonKind::NoLeader)
}

pub(super) fn badge(context: &Context<'_>, health: &ClusterHealth) -> Markup {
    let (tone, text) = match health.verdict() {
        _ if is_unknown(health) => (
            Tone::Warn,
            context.text(
                "The leader did not answer in time, so the cluster's health is unknown.",
                "leader 未及時回應，叢集的健康狀態不明。",
            ),
        ),
        Verdict::Healthy if health.reasons.is_empty() => {
            (Tone::Good, context.text("The cluster is healthy.", "一切正常。"))
        }
        Verdict::Healthy => {
            (Tone::Good, context.text("The cluster is healthy, with warnings.", "叢集正常，但有警告。"))
        }
        Verdict::Degraded => (Tone::Warn, context.text("The cluster is degraded.", "叢集處於降級狀態。")),
        _ if health.leader.is_none() => (
            Tone::Bad,
            context.text(
                "The cluster is unavailable: jobs keep running, but none can be submitted or changed.",
                "叢集無法使用：作業繼續執行，變更須等待。",
            ),
        ),
        _ => (Tone::Bad, context.text("The cluster is unavailable.", "叢集無法使用。")),
    };
    html! { p.verdict { (parts::badge(tone, text)) } }
}

pub(super) fn reasons(context: &Context<'_>, reasons: &[Reason]) -> Markup {
    html! { ul.plain {
        @for reason in reasons.iter().take(REASONS_MAX) { li { (item(context, reason)) } }
        @if reasons.len() > REASONS_MAX { li.muted { "+" (reasons.len() - REASONS_MAX) } }
    } }
}

fn item(context: &Context<'_>, reason: &Reason) -> Markup {
    let is_bad =
        reason.verdict == Verdict::Unavailable || matches!(reason.kind, ReasonKind::FilesLost | ReasonKind::JobFailed);
    let subject = if reason.subject.is_empty() { context.text("Cluster", "叢集") } else { &reason.subject };
    let translated = chinese(reason.kind).filter(|_| context.language == Language::Chinese);
    let (problem, next_step) = translated.unwrap_or((&reason.problem, &reason.next_step));
    html! {
        (parts::badge(if is_bad { Tone::Bad } else { Tone::Warn }, html! { a href=(page(reason)) { (subject) } }))
        " " (problem) @if !reason.detail.is_empty() { ": " (reason.detail) }
        div.muted { (parts::with_code(next_step)) }
    }
}

/// The page that shows more.
fn page(reason: &Reason) -> String {
    let tab = match reason.kind {
        ReasonKind::JobRestarting | ReasonKind::JobFailed => Some("exceptions"),
        ReasonKind::Checkpoints => Some("checkpoints"),
        _ => None,
    };
    match (reason.job, reason.kind) {
        (Some(job), _) => link::to(&format!("/ui/jobs/{job}"), tab.map(|tab| ("tab", tab))),
        (None, ReasonKind::NoTaskmanager | ReasonKind::Provisioning) => "ui/taskmanagers".to_owned(),
        (
            None,
            ReasonKind::TaskmanagerUnfit
            | ReasonKind::TaskmanagerUnreachable
            | ReasonKind::TaskmanagerSilent
            | ReasonKind::TaskmanagerLost,
        ) => {
            format!("ui/taskmanagers/{}", link::escape(&reason.subject))
        }
        (None, ReasonKind::Deployment) => "ui/deployments".to_owned(),
        (None, _) => "ui/cluster".to_owned(),
    }
}

/// The problem and the next step; `None` for a rule of a later release.
fn chinese(kind: ReasonKind) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        ReasonKind::LogStalled => ("leader 無法提交日誌", "請檢查各 JobManager 的磁碟。"),
        ReasonKind::NoLeader => ("沒有 leader", "必須有過半數的 JobManager 正在執行且彼此連通。"),
        ReasonKind::NoTaskmanager => ("沒有已註冊的 TaskManager", "請啟動一個：`perennial taskmanager`。"),
        ReasonKind::MemberUnreachable => ("無法連上", "請啟動它或檢查網路；若磁碟已遺失：`perennial member replace`。"),
        ReasonKind::MemberBehind => ("落後、修復中或磁碟過慢", "請等待它追上；若持續落後，請檢查其磁碟與日誌。"),
        ReasonKind::FilesLost => {
            ("檢查點檔案沒有任何副本", "請啟動停止中的 JobManager；否則請為每個作業建立新的儲存點。")
        }
        ReasonKind::FilesUnderReplicated => {
            ("檢查點檔案的副本不足", "請勿再停止其他 JobManager；leader 會自動補足副本。")
        }
        ReasonKind::FilesNotCounted => ("檢查點檔案尚未清點", "leader 每隔數秒清點一次；若持續如此，請查看其日誌。"),
        ReasonKind::TaskmanagerUnfit => ("無法提供 slot", "排除原因後會自動恢復。"),
        ReasonKind::TaskmanagerUnreachable => {
            ("其他 TaskManager 無法連上", "請檢查 `taskmanager.host`、路由與防火牆。")
        }
        ReasonKind::Provisioning => ("無法調整 TaskManager 的數量", "請排除原因；leader 每隔數秒會重試。"),
        ReasonKind::JobDown => ("任務未在執行", "若缺少 slot，請啟動更多 TaskManager、結束其他作業，或降低平行度。"),
        ReasonKind::JobRestarting => ("反覆重新啟動", "請查看例外。"),
        ReasonKind::JobHung => ("函式沒有返回", "請檢查無窮迴圈或沒有逾時的呼叫。"),
        ReasonKind::Checkpoints => ("無法完成檢查點", "若此時故障，須從上一個檢查點重做。請查看哪個任務延遲。"),
        ReasonKind::DroppedRecords => ("捨棄了大量輸入", "作業頁面的「瓶頸與原因」說明了原因。"),
        ReasonKind::LongRoundTrip => ("往返時間過長", "請檢查網路，或調高選舉逾時。"),
        ReasonKind::Maintenance => ("維護中", "完成後請執行 `perennial maintenance disable`。"),
        ReasonKind::Certificate => ("需要更新憑證", "請執行 `perennial tls renew` 並分發憑證。"),
        ReasonKind::TaskmanagerSilent => ("未收到心跳", "請檢查主機與網路；其任務將在別處重新啟動。"),
        ReasonKind::JobFailed => ("已失敗", "排除原因後，從最後的檢查點重新執行。"),
        _ => return None,
    })
}
