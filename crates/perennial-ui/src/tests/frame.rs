//! Every page: that it answers, what it lets in, and what it weighs.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use perennial_security::{Role, SessionCookies, TokenEntry, Tokens};
use perennial_types::config::Origin;

use super::*;

/// One of each kind.
const PAGES: [&str; 17] = [
    "/",
    "/ui/jobs",
    "/ui/jobs/01010101010101010101010101010101",
    "/ui/jobs/01010101010101010101010101010101?tab=checkpoints",
    "/ui/jobs/01010101010101010101010101010101?tab=exceptions",
    "/ui/jobs/01010101010101010101010101010101?tab=timeline",
    "/ui/jobs/01010101010101010101010101010101?tab=autoscaling",
    "/ui/jobs/01010101010101010101010101010101?tab=configuration",
    "/ui/jobs/01010101010101010101010101010101?tab=metrics&m=numRecordsIn",
    "/ui/deployments",
    "/ui/deployments/orders",
    "/ui/taskmanagers",
    "/ui/taskmanagers/tm-1",
    "/ui/cluster",
    "/ui/logs",
    "/ui/submit",
    "/ui/configuration",
];

#[tokio::test]
async fn every_page_answers_and_keeps_text_text() {
    let app = app(&Fake::new(2, 3));
    for path in PAGES {
        let (status, html) = get(&app, path).await;
        assert_eq!(status, StatusCode::OK, "{path}: {html}");
        assert!(!html.contains("<script>alert") && !html.contains(r#""'&"#), "{path} takes text for HTML");
        assert!(!html.contains(" style="), "{path}: browsers ignore it under our policy");
    }
    for path in ["/ui/nothing", "/ui/jobs/07070707070707070707070707070707", "/ui/jobs/x"] {
        assert_eq!(get(&app, path).await.0, StatusCode::NOT_FOUND, "{path}");
    }
}

/// A link that begins with a slash would lead out of the path of a proxy.
#[tokio::test]
async fn pages_work_below_any_path() {
    let app = app(&Fake::new(2, 3));
    for path in PAGES {
        let html = get(&app, path).await.1;
        for link in ["href", "src", "action", "formaction"] {
            assert!(!html.contains(&format!("{link}=\"/")), "{path}: {link}");
        }
        let up = "../".repeat(path.split('?').next().unwrap().matches('/').count() - 1);
        assert!(html.contains(&format!("<base href=\"{}\">", if up.is_empty() { "./" } else { &up })), "{path}");
    }
    let tokens = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&tokens, TokenEntry::new("ann", Role::Viewer, "a").to_string()).unwrap();
    let mut config = Configuration::new();
    config.set("security.tokens.file", tokens.path().to_str().unwrap(), Origin::Default).unwrap();
    let cookies = SessionCookies { name: "session", tokens: Arc::new(Tokens::new(&config).unwrap().unwrap()) };
    let app = app.layer(axum::Extension(cookies));
    let ask = |method: &str, path: &str, prefix: Option<&str>| {
        let request =
            Request::builder().method(method).uri(path).header("content-type", "application/x-www-form-urlencoded");
        let request = prefix.into_iter().fold(request, |request, prefix| request.header("x-forwarded-prefix", prefix));
        app.clone().oneshot(request.body(Body::from("token=a&to=/ui/jobs?q=a")).unwrap())
    };
    let page = ask("GET", "/ui/jobs", Some("/streams/orders")).await.unwrap();
    let html = to_bytes(page.into_body(), 1 << 20).await.unwrap();
    assert!(String::from_utf8_lossy(&html).contains(r#"<base href="/streams/orders/">"#));
    for (prefix, location, cookie) in [
        (None, "../ui/jobs?q=a", "; Path=/;"),
        (Some("/streams/orders/"), "/streams/orders/ui/jobs?q=a", "; Path=/streams/orders/;"),
    ] {
        let response = ask("POST", "/ui/login", prefix).await.unwrap();
        assert_eq!(response.headers()["location"], location);
        assert!(response.headers()["set-cookie"].to_str().unwrap().contains(cookie), "{response:?}");
    }
}

#[tokio::test]
async fn without_a_leader_jobs_and_cluster_are_still_shown() {
    let fake = Fake::new(2, 3);
    fake.has_leader.store(false, Relaxed);
    let app = app(&fake);
    for path in ["/", "/ui/jobs", "/ui/jobs/01010101010101010101010101010101", "/ui/cluster", "/ui/configuration"] {
        let (status, html) = get(&app, path).await;
        assert_eq!(status, StatusCode::OK, "{path}");
        assert!(html.contains("no leader"), "{path}");
    }
}

#[tokio::test]
async fn a_history_server_has_pages_about_jobs_alone() {
    let fake = Fake::new(2, 3);
    let app = crate::history(fake.clone(), fake);
    for path in PAGES.into_iter().filter(|path| *path == "/" || path.starts_with("/ui/jobs")) {
        let (status, html) = get(&app, path).await;
        assert_eq!(status, StatusCode::OK, "{path}: {html}");
        assert!(html.contains(r#"data-go="j""#) && !html.contains(r#"data-go="c""#), "{path}: {html}");
        assert!(!html.contains("ui/taskmanagers/"), "{path} leads to a TaskManager that is gone");
    }
    for path in ["/ui/cluster", "/ui/deployments", "/ui/taskmanagers", "/ui/submit", "/ui/configuration"] {
        assert_eq!(get(&app, path).await.0, StatusCode::NOT_FOUND, "{path}");
    }
}

#[tokio::test]
async fn the_first_page_is_small_and_needs_three_requests() {
    let app = app(&Fake::new(100, 3));
    let (_, html) = get(&app, "/").await;
    let assets: Vec<&str> = html.split('"').filter(|part| part.starts_with("ui/assets/")).collect();
    let [style, script] = assets[..] else { panic!("{assets:?}") };
    let size = async |asset: &str| get(&app, &format!("/{asset}")).await.1.len();
    let (style, script) = (size(style).await, size(script).await);
    println!("first page with 100 jobs: {} B, style {style} B, script {script} B", html.len());
    assert!(style <= 25_000 && script <= 10_000 && html.len() + style + script <= 60_000);
}

#[tokio::test]
#[ignore = "slow: takes several CPU-seconds"]
async fn large_jobs_are_drawn_in_a_moment() {
    let app = app(&Fake::new(100, 500));
    for path in PAGES {
        get(&app, path).await;
        let start = Instant::now();
        let size = get(&app, path).await.1.len();
        println!("{path}: {:?}, {size} B", start.elapsed());
    }
}

#[tokio::test]
async fn pages_are_protected() {
    let response = app(&Fake::new(1, 1)).oneshot(Request::new(Body::empty())).await.unwrap();
    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'self';") && policy.contains("frame-ancestors 'none'"), "{policy}");
}
