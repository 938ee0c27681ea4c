//! The pages and buttons of deployments.

use perennial_security::Role;

use super::*;

#[tokio::test]
async fn a_rollback_is_shown_wherever_the_job_is() {
    let app = app(&Fake::new(3, 1));
    let (current, failed) = ("01".repeat(16), "02".repeat(16));
    for (path, shows) in [
        ("/", "Upgrade (revision 3)"),
        ("/ui/deployments", "Upgrade (revision 3)"),
        ("/ui/deployments/orders", "(current)"),
        ("/ui/jobs", "Deployment orders, revision 3"),
        (format!("/ui/jobs/{current}").as_str(), "Deployment orders, revision 2"),
        (format!("/ui/jobs/{failed}").as_str(), "Deployment orders, revision 3"),
    ] {
        let html = get(&app, path).await.1;
        assert!(html.contains("rolled back") && html.contains(shows), "{path}: {html}");
    }
    assert!(!get(&app, &format!("/ui/jobs/{}", "03".repeat(16))).await.1.contains("orders"));
    assert_eq!(get(&app, "/ui/deployments/other").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn only_stored_revisions_are_offered_and_a_rollout_can_be_aborted() {
    let app = app(&Fake::new(1, 1));
    let html = get(&app, "/ui/deployments/orders").await.1;
    assert_eq!(html.matches("/rollback\"").count(), 1, "{html}");
    assert!(html.contains("Roll back to revision 1") && !html.contains("Abort"), "{html}");
    let html = get(&app, "/ui/deployments/changing").await.1;
    assert!(html.contains("first checkpoint") && html.contains("Abort revision 3"), "{html}");
    assert!(!html.contains("/rollback\""), "{html}");
}

#[tokio::test]
async fn a_viewer_gets_a_read_only_page() {
    let app = app(&Fake::new(1, 1));
    for (role, is_read_only) in [(Role::Viewer, true), (Role::Submitter, false)] {
        let request = Request::get("/ui/deployments/orders").extension(role).body(Body::empty()).unwrap();
        let html = to_bytes(app.clone().oneshot(request).await.unwrap().into_body(), 1 << 20).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&html).contains("read-only"), is_read_only, "{role}");
    }
}
