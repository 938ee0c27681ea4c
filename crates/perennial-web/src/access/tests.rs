//! The guard, with tokens and sessions.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::routing::get;
use perennial_client::request::{AnyRequest, AnyResponse, IsSignedOut, RecordSignOuts};
use perennial_client::{RequestError, SignOuts, Unavailable};
use perennial_security::{SessionCookies, TokenEntry};
use perennial_types::config::Origin;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use super::*;

const SESSION: &str = "perennial-session";

pub(super) async fn send(routes: &Router, request: &str, headers: &[(&str, &str)]) -> Response {
    let (method, path) = request.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    routes.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
}

pub(super) async fn text(response: Response) -> String {
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
}

pub(super) async fn ask(
    routes: &Router,
    request: &str,
    token: Option<&str>,
    kind: &str,
) -> (StatusCode, HeaderMap, String) {
    let headers: Vec<_> =
        token.map(|token| ("authorization", token)).into_iter().chain([("content-type", kind)]).collect();
    let response = send(routes, request, &headers).await;
    (response.status(), response.headers().clone(), text(response).await)
}

/// The sign-outs in the Raft log of a cluster.
#[derive(Default)]
struct Log {
    sign_outs: Mutex<SignOuts>,
    has_no_leader: AtomicBool,
}

#[async_trait::async_trait]
impl DispatcherGateway for Log {
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        let mut sign_outs = self.sign_outs.lock().unwrap();
        match request {
            AnyRequest::IsSignedOut(IsSignedOut(token, at)) => {
                Ok(AnyResponse::IsSignedOut(sign_outs.contains(&token, at)))
            }
            AnyRequest::RecordSignOuts(RecordSignOuts(ended)) if !self.has_no_leader.load(Relaxed) => {
                sign_outs.merge(ended);
                Ok(AnyResponse::RecordSignOuts(()))
            }
            _ => Err(Unavailable::NoLeader { reason: String::new() }.into()),
        }
    }
}

/// A cluster with the tokens `v`, `s` and `o`.
pub(super) struct Cluster {
    pub(super) config: Configuration,
    tokens: tempfile::NamedTempFile,
    log: Arc<Log>,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let tokens = tempfile::NamedTempFile::new().unwrap();
        let entries = [("v", Role::Viewer), ("s", Role::Submitter), ("o", Role::Operator)];
        let lines: String = entries.map(|(name, role)| TokenEntry::new(name, role, name).to_string() + "\n").concat();
        std::fs::write(&tokens, lines).unwrap();
        let mut config = Configuration::new();
        config.set(options::TOKENS_FILE.key, tokens.path().to_str().unwrap(), Origin::Default).unwrap();
        Self { config, tokens, log: Arc::default() }
    }

    /// A guard before routes that accept everything.
    pub(super) fn jobmanager(&self) -> Router {
        self.guarded(Server::JobManager(self.log.clone()))
    }

    fn guarded(&self, server: Server) -> Router {
        let endless = async || Body::from_stream(futures_util::stream::pending::<std::io::Result<String>>());
        let routes = Router::new().route("/ui/endless", get(endless)).fallback(async || "done");
        let routes = routes.route("/ui/unanswered", get(std::future::pending::<()>));
        guard(routes, &self.config, Tokens::new(&self.config).unwrap(), server)
    }

    fn cookie(&self, name: &'static str, token: &str, started_ms: u64) -> String {
        let cookies = SessionCookies { name, tokens: Arc::new(Tokens::new(&self.config).unwrap().unwrap()) };
        format!("a=b; {name}={}", cookies.issue(token, started_ms).unwrap())
    }
}

#[tokio::test]
async fn a_request_needs_a_token_whose_role_allows_it() {
    let cluster = Cluster::new();
    let routes = cluster.jobmanager();
    let (job, json) = ("PATCH /v1/jobs/1", "application/json");
    for (request, token, status, expect) in [
        ("GET /livez", None, 200, "done"),
        ("GET /jobs", None, 401, "Authorization: Bearer TOKEN"),
        ("GET /jobs", Some("Basic v"), 401, "Authorization: Bearer TOKEN"),
        ("GET /jobs", Some("Bearer x"), 401, "not known to the cluster"),
        ("GET /jobs", Some("bearer v"), 200, "done"),
        (job, Some("Bearer v"), 403, "v has the role viewer; PATCH /v1/jobs/1 needs the role submitter"),
        (job, Some("Bearer s"), 200, "done"),
        ("DELETE /cluster", Some("Bearer s"), 403, "needs the role operator"),
        ("GET /job", Some("Bearer s"), 403, "GET /job is not a known operation, so it needs the role operator"),
    ] {
        let (said, headers, body) = ask(&routes, request, token, json).await;
        assert!(said == status && body.contains(expect), "{request} {token:?}: {said} {body}");
        assert_eq!(headers.contains_key(WWW_AUTHENTICATE), status == 401, "{request} {token:?}");
    }
    let shut_down = "GET /perennial.v1.Group/ShutDown";
    let (status, headers, _) = ask(&routes, shut_down, Some("Bearer s"), "application/grpc+proto").await;
    assert_eq!((status, headers["grpc-status"].as_bytes()), (StatusCode::OK, &b"7"[..]));
    assert_eq!(
        headers["grpc-message"],
        "the token s has the role submitter; GET /perennial.v1.Group/ShutDown needs the role operator"
    );
}

#[tokio::test]
async fn a_session_cookie_counts_only_for_pages_and_a_token_is_no_cookie() {
    let cluster = Cluster::new();
    let (routes, cookie) = (cluster.jobmanager(), cluster.cookie(SESSION, "v", 1));
    for (request, cookie, status, refresh) in [
        ("GET /ui/jobs", cookie.as_str(), 200, None),
        ("POST /ui/submit", &cookie, 403, None),
        ("GET /jobs", &cookie, 401, None),
        ("GET /ui/jobs?q=a&page=2", "a=b", 401, Some("0;url=../ui/login?to=/ui/jobs?q=a%26page=2")),
        ("GET /", "perennial-session=v", 401, Some("0;url=./ui/login?to=/")),
    ] {
        let response = send(&routes, request, &[("cookie", cookie)]).await;
        let refreshed = response.headers().get(header::REFRESH).map(|to| to.to_str().unwrap());
        assert_eq!((response.status().as_u16(), refreshed), (status, refresh), "{request}");
    }
}

/// Whether the body breaks off within three seconds.
async fn breaks_off(response: Response) -> bool {
    assert_eq!(response.status(), 200);
    timeout(Duration::from_secs(3), to_bytes(response.into_body(), 1)).await.is_ok_and(|body| body.is_err())
}

#[tokio::test(start_paused = true)]
async fn a_revocation_or_a_lower_role_ends_open_requests() {
    let cluster = Cluster::new();
    let routes = cluster.jobmanager();
    let open = async |name, value: &str| send(&routes, "GET /ui/endless", &[(name, value)]).await;
    assert!(!breaks_off(open("authorization", "Bearer o").await).await);
    for changed in [String::new(), TokenEntry::new("o", Role::Viewer, "o").to_string()] {
        std::fs::write(&cluster.tokens, TokenEntry::new("o", Role::Operator, "o").to_string()).unwrap();
        let streams = [open("authorization", "Bearer o").await, open("cookie", &cluster.cookie(SESSION, "o", 1)).await];
        let unanswered = send(&routes, "GET /ui/unanswered", &[("authorization", "Bearer o")]);
        let revoke = async {
            sleep(Duration::from_millis(1500)).await;
            std::fs::write(&cluster.tokens, changed).unwrap();
        };
        let (answer, ()) = tokio::join!(timeout(Duration::from_secs(4), unanswered), revoke);
        assert_eq!(answer.unwrap().status(), 401);
        for stream in streams {
            assert!(breaks_off(stream).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_ends_one_session_at_once_here_and_with_a_leader_everywhere() {
    let cluster = Cluster::new();
    let (here, there) = (cluster.jobmanager(), cluster.jobmanager());
    let (ended, other) = (cluster.cookie(SESSION, "o", 1), cluster.cookie(SESSION, "o", 2));
    let page = async |routes: &Router, cookie: &str| send(routes, "GET /ui/endless", &[("cookie", cookie)]).await;
    let (stream_here, stream_there) = (page(&here, &ended).await, page(&there, &ended).await);
    cluster.log.has_no_leader.store(true, Relaxed);
    send(&here, "POST /ui/logout", &[("cookie", &ended)]).await;
    assert_eq!(page(&here, &ended).await.status(), 401);
    assert!(breaks_off(stream_here).await);
    cluster.log.has_no_leader.store(false, Relaxed);
    assert!(breaks_off(stream_there).await);
    for routes in [here, there, cluster.jobmanager()] {
        assert_eq!(page(&routes, &ended).await.status(), 401);
        assert_eq!(page(&routes, &other).await.status(), 200);
    }
}

#[tokio::test]
async fn a_history_server_takes_no_session_of_a_jobmanager_or_of_an_earlier_process() {
    let cluster = Cluster::new();
    let (routes, name) = (cluster.guarded(Server::History), "perennial-history-session");
    let now = perennial_base::unix_ms();
    for (cookie, status) in [
        (cluster.cookie(name, "v", now), 200),
        (cluster.cookie(name, "v", now - 3_600_000), 401),
        (cluster.cookie(SESSION, "v", now).replace(SESSION, name), 401),
    ] {
        assert_eq!(send(&routes, "GET /", &[("cookie", &cookie)]).await.status(), status, "{cookie}");
    }
}

#[tokio::test]
async fn metrics_are_not_served_to_a_rebound_name_under_any_path() {
    let routes = guard_metrics(Router::new().fallback(async || "metrics"), &Configuration::new());
    for (host, status) in [("localhost:9249", 200), ("example.com:9249", 403)] {
        for request in ["GET /metrics", "GET /livez"] {
            assert_eq!(send(&routes, request, &[("host", host)]).await.status(), status, "{request} {host}");
        }
    }
}
