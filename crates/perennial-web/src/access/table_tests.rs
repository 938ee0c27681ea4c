//! Compares `roles.txt` with everything that the REST port serves, and with what the guard lets through.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use perennial_security::Role;
use perennial_types::Configuration;
use perennial_types::config::Origin;

use super::roles::{GRPC, PUBLIC, UI};
use super::tests::{Cluster, ask, send, text};
use crate::operations::OPERATIONS;

/// Services that only the RPC port has, where certificates decide.
const INTERNAL: [&str; 4] = ["Attendance", "Raft", "TaskManagerGateway", "Uploads"];

/// Requests such as `GET /jobs`, each with its role; `None` if it needs no token.
fn table() -> Vec<(String, Option<Role>)> {
    let lines = include_str!("roles.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rows = lines.map(|line| line.split_once(' ').unwrap());
    rows.map(|(role, request)| (request.trim().to_owned(), (role != "anybody").then(|| role.parse().unwrap())))
        .collect()
}

/// The text of all files below a directory of the repository.
fn sources(directory: &str) -> Vec<String> {
    let (mut open, mut texts): (Vec<PathBuf>, _) =
        (vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(directory)], vec![]);
    while let Some(path) = open.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => open.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => texts.push(fs::read_to_string(&path).unwrap()),
        }
    }
    texts
}

fn grpc_methods() -> Vec<String> {
    let (mut service, mut methods) = (String::new(), Vec::new());
    for line in sources("../../proto/perennial").concat().lines() {
        match line.trim().split([' ', '(']).collect::<Vec<_>>()[..] {
            ["service", name, ..] => name.clone_into(&mut service),
            ["rpc", name, ..] if !INTERNAL.contains(&service.as_str()) => {
                methods.push(format!("POST /perennial.v1.{service}/{name}"));
            }
            _ => {}
        }
    }
    methods
}

/// Read from the source, because a router cannot list its routes.
fn ui_operations() -> Vec<String> {
    let sources = sources("../perennial-ui/src");
    let code: String = sources.iter().flat_map(|text| text.split("#[cfg(test)]\nmod tests {").next()).collect();
    let mut operations = vec!["GET /".to_owned()];
    for route in code.split(".route(").skip(1) {
        let (path, handlers) = route.split_once(',').unwrap();
        let path = match path.trim().strip_prefix('"') {
            Some(literal) => literal,
            // The address of an asset.
            None if path.ends_with("()") => continue,
            None => code.split_once(&format!("const {}: &str = \"", path.trim())).unwrap().1,
        };
        let (path, handlers) = (path.split('"').next().unwrap(), handlers.trim_start().lines().next().unwrap());
        let words: Vec<&str> = handlers.split(".route(").next().unwrap().split(['(', '.']).collect();
        let methods: Vec<_> =
            ["get", "post", "put", "patch", "delete"].into_iter().filter(|it| words.contains(it)).collect();
        assert!(!methods.is_empty(), "the methods of {path} are not recognized");
        operations.extend(methods.into_iter().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    // The pages behind this route are the arms of `pages::render`.
    operations.retain(|operation| operation != "GET /ui/{*path}");
    for arm in code.lines().filter_map(|line| line.trim().strip_prefix("[\"ui\", ")?.split_once("] =>")) {
        let part = |part: &str| if part.starts_with('"') { part.replace('"', "") } else { format!("{{{part}}}") };
        operations.push(format!("GET /ui/{}", arm.0.split(", ").map(part).collect::<Vec<_>>().join("/")));
    }
    operations
}

/// The requests with every parameter replaced by a value.
fn filled(requests: impl IntoIterator<Item = String>) -> BTreeSet<String> {
    requests.into_iter().map(|request| fill(&request)).collect()
}

fn fill(request: &str) -> String {
    request.split('/').map(|part| if part.starts_with('{') { "x" } else { part }).collect::<Vec<_>>().join("/")
}

#[test]
fn every_operation_has_a_declared_role_and_a_row() {
    let rest = || OPERATIONS.iter().map(|operation| format!("{} {}", operation.method, operation.path));
    let probes = ["GET /livez", "GET /readyz"].map(str::to_owned);
    let served = filled(rest().chain(probes).chain(ui_operations()).chain(grpc_methods()));
    let http = PUBLIC.iter().copied().chain(UI.iter().map(|(method, path, _)| (*method, *path)));
    let grpc = GRPC.iter().flat_map(|(service, _, methods)| {
        methods.iter().map(move |method| format!("POST /perennial.v1.{service}/{method}"))
    });
    let declared = filled(rest().chain(http.map(|(method, path)| format!("{method} {path}"))).chain(grpc));
    let rows = filled(table().into_iter().map(|(request, _)| request));
    for (listed, file) in [(declared, "roles.rs"), (rows, "roles.txt")] {
        let different: Vec<_> = served.symmetric_difference(&listed).collect();
        assert!(different.is_empty(), "missing from access/{file}, or not served: {different:?}");
    }
}

/// Asserts that exactly the tokens from `needed` upwards pass the guard.
async fn assert_needs(routes: &axum::Router, request: &str, needed: Option<Role>) {
    for (token, role) in [
        (None, None),
        (Some("Bearer v"), Some(Role::Viewer)),
        (Some("Bearer s"), Some(Role::Submitter)),
        (Some("Bearer o"), Some(Role::Operator)),
    ] {
        let expected = match role {
            _ if role >= needed => 200,
            Some(_) => 403,
            None => 401,
        };
        assert_eq!(ask(routes, request, token, "text/plain").await.0, expected, "{request} as {role:?}");
    }
}

#[tokio::test]
async fn every_operation_needs_its_role_in_every_spelling() {
    let cluster = Cluster::new();
    let routes = cluster.jobmanager();
    for (request, needed) in table() {
        let request = fill(&request);
        let (method, path) = request.split_once(' ').unwrap();
        let mut spellings = vec![request.clone(), request.replace("GET ", "HEAD ")];
        if needed.is_some() && !path.starts_with("/perennial.v1.") {
            spellings.extend([format!("{request}/"), format!("{method} {}", path.replace('/', "//"))]);
            if !super::is_page(path) {
                spellings.extend([format!("{method} /v1{path}"), format!("{method} //v1/{path}/")]);
            }
        }
        for request in spellings {
            assert_needs(&routes, &request, needed).await;
        }
    }
}

#[tokio::test]
async fn an_undeclared_request_is_for_operators() {
    let cluster = Cluster::new();
    let routes = cluster.jobmanager();
    for request in [
        "GET /new",
        "GET /v1/jobs/x/state",
        "GET /v1/checkpoints/x",
        "PUT /jobs",
        "GET /ui/new",
        "POST /ui/jobs/x/new",
        "GET /ui/assets/x",
        "GET /ui//login",
        "POST /perennial.v1.Dispatcher/GetSomethingNew",
        "POST /perennial.v1.Dispatcher",
        "POST /perennial.v1.Raft/Vote",
    ] {
        assert_needs(&routes, request, Some(Role::Operator)).await;
    }
}

#[tokio::test]
async fn no_operation_but_the_probes_serves_another_site_or_host() {
    let (origin, hosts) = ("web.access-control-allow-origin", "rest.allowed-hosts");
    let (with_tokens, mut without_tokens) = (Cluster::new(), Cluster::new());
    without_tokens.config = Configuration::new();
    for routes in [with_tokens.jobmanager(), without_tokens.jobmanager()] {
        for (request, _) in table() {
            let request = fill(&request);
            for (headers, option) in [
                ([("host", "localhost:8081"), ("origin", "http://localhost:9")], origin),
                ([("host", "localhost:8081"), ("sec-fetch-site", "same-site")], origin),
                ([("host", "example.com:8081"), ("origin", "http://example.com:8081")], hosts),
                ([("host", "jm-1:8081"), ("x-forwarded-host", "example.com")], hosts),
            ] {
                for token in ["", "Bearer v", "Bearer s", "Bearer o"] {
                    let response = send(&routes, &request, &[headers[0], headers[1], ("authorization", token)]).await;
                    assert!(!response.headers().contains_key("access-control-allow-origin"), "{request}");
                    let (status, body) = (response.status(), text(response).await);
                    match request.as_str() {
                        "GET /livez" | "GET /readyz" => assert_eq!(status, 200),
                        _ => assert!(status == 403 && body.contains(option), "{request} {headers:?}: {status} {body}"),
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn an_image_of_another_site_causes_no_action() {
    let mut cluster = Cluster::new();
    cluster.config = Configuration::new();
    let routes = cluster.jobmanager();
    for request in ["GET /jobs/x/yarn-cancel", "HEAD //v1/jobs/x/yarn-cancel/", "GET /jars/x/plan"] {
        for (agent, status) in [("Mozilla/5.0", 403), ("curl/8", 200)] {
            let response = send(&routes, request, &[("host", "10.0.0.7:8081"), ("user-agent", agent)]).await;
            assert_eq!(response.status(), status, "{request} {agent}");
        }
    }
}

#[tokio::test]
async fn an_allowed_origin_reaches_rest_with_a_token_and_never_the_web_ui() {
    let site = "https://grafana.example.com";
    for (allowed, is_allowed) in
        [("https://other.example.com", false), ("http://a,https://grafana.example.com/", true), ("*", true)]
    {
        let mut cluster = Cluster::new();
        cluster.config.set("web.access-control-allow-origin", allowed, Origin::Default).unwrap();
        let routes = cluster.jobmanager();
        for (request, token, status) in [
            ("OPTIONS /jobs", "", 204),
            ("GET /jobs", "", 401),
            ("GET /jobs", "Bearer v", 200),
            ("POST /ui/submit", "Bearer o", 403),
        ] {
            let headers = [("origin", site), ("sec-fetch-site", "cross-site"), ("authorization", token)];
            let response = send(&routes, request, &headers).await;
            let status = if is_allowed { status } else { 403 };
            assert_eq!(response.status(), status, "{allowed} {request}");
            let readable_by = response.headers().get("access-control-allow-origin");
            assert_eq!(readable_by.is_some_and(|origin| origin == site), status != 403, "{allowed} {request}");
        }
    }
}
