//! The configurations of nginx in `docs/proxies.md`, before a real cluster.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::needs::program;
use perennial_tests::{Cluster, Endpoint, Process, Submission, free_ports, wait_for};

use crate::{LIMIT, binary, cluster};

const PAGE: &str = include_str!("../../docs/proxies.md");

/// A block of the page as it stands there.
fn example(heading: &str, language: &str) -> Result<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).context("no such heading")?;
    let (_, block) = section.split_once(&format!("```{language}\n")).context("no such block")?;
    Ok(block.split("```").next().unwrap_or_default())
}

/// nginx with a server from the page, at a port of its own.
struct Nginx {
    process: Process,
    port: u16,
}

impl Nginx {
    /// Starts it before the first JobManager. Certificates are in `tls`.
    fn start(cluster: &Cluster, server: &str, tls: &Path) -> Result<Self> {
        let port = *free_ports(1)?.first().context("no free port")?;
        let dir = cluster.dir().join(format!("nginx-{port}"));
        fs::create_dir(&dir)?;
        let (listen, jobmanager) = (format!("listen 127.0.0.1:{port}"), cluster.endpoint(0)?.to_string());
        let server = server.replace("listen 80", &listen).replace("listen 443", &listen);
        let server = server.replace("jm-1:8081", &jobmanager).replace("/etc/nginx/tls", &tls.display().to_string());
        let paths: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {name};\n"))
            .concat();
        let config = format!(
            "user root;\ndaemon off;\npid nginx.pid;\nerror_log stderr;\nevents {{}}\nhttp {{\naccess_log off;\n{paths}{server}}}\n"
        );
        fs::write(dir.join("nginx.conf"), config)?;
        let mut command = Command::new(program("nginx"));
        command.args(["-c", "nginx.conf", "-e", "stderr", "-p"]).arg(&dir);
        let mut process = Process::start("nginx", command, &dir.join("log"))?;
        wait_for("nginx to listen", LIMIT, || {
            process.check_alive()?;
            Ok(TcpStream::connect(("127.0.0.1", port))?)
        })?;
        Ok(Self { process, port })
    }

    /// What `perennial` prints with this address, which is that of nginx and this path.
    fn run(&self, cluster: &Cluster, scheme: &str, path: &str, words: &[&str], tls: &Path) -> Result<String> {
        let mut command = cluster.cli(words);
        command.env("PERENNIAL_ENDPOINTS", format!("{scheme}://127.0.0.1:{}{path}", self.port));
        command.env("PERENNIAL__SECURITY__SSL__REST__TRUSTSTORE", tls.join("ca.crt"));
        let done = command.output()?;
        let (said, why) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
        ensure!(done.status.success(), "{words:?}: {said}{why}\n{}", self.process.log());
        Ok(said.into_owned())
    }
}

/// Commands, an upload that is larger than nginx lets through at once, and a job that is followed to its end.
fn commands_work(cluster: &Cluster, nginx: &Nginx, scheme: &str, path: &str, tls: &Path) -> Result<Submission> {
    let artifact = cluster.dir().join(format!("artifact-{}", nginx.port));
    fs::copy(cluster.artifact(), &artifact)?;
    fs::OpenOptions::new().append(true).open(&artifact)?.write_all(nginx.port.to_string().as_bytes())?;
    let artifact = artifact.display().to_string();
    let said = nginx.run(cluster, scheme, path, &["run", "-d", "-c", "idle", &artifact], tls)?;
    let job = said.lines().find_map(|line| line.strip_prefix("Job has been submitted with JobID "));
    let job = job.with_context(|| said.clone())?.to_owned();
    ensure!(nginx.run(cluster, scheme, path, &["list"], tls)?.contains(&job));
    nginx.run(cluster, scheme, path, &["cancel", &job], tls)?;
    let input = cluster.dir().join("input");
    fs::write(&input, "a b a\n")?;
    let words = ["run", "-c", "wordcount", &artifact, "--", "--input", &input.display().to_string()];
    let said = nginx.run(cluster, scheme, path, &words, tls)?;
    ensure!(said.contains("has finished"), "{said}");
    Ok(Submission { job })
}

/// What a browser makes of a link in a page at this address.
fn resolved(base: &str, link: &str) -> String {
    if link.starts_with('/') {
        return link.to_owned();
    }
    let mut parts: Vec<&str> = base.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// A page, its style, a form with what it leads to, and the live stream, all below this path.
fn pages_work(nginx: &Nginx, path: &str, job: &Submission) -> Result<()> {
    let server = Endpoint::at(nginx.port);
    let address = format!("{path}/ui/jobs/{}", job.job);
    let (status, page) = server.request("GET", &address, LIMIT)?;
    ensure!(status == 200 && page.contains("CANCELED"), "{status}: {page}");
    let attribute = |before: &str| page.split(before).nth(1).and_then(|rest| rest.split('"').next());
    let base = resolved(&address, attribute("<base href=\"").context("no base")?);
    for link in ["\"stylesheet\" href=\"", "script src=\"", "\"product\" href=\"", "\"chip\" href=\""] {
        let link = attribute(link).with_context(|| format!("no {link}"))?;
        let (status, _) = server.request("GET", &resolved(&base, link), LIMIT)?;
        ensure!(status == 200, "{link} from {base}: {status}");
    }
    let form = format!("{path}/ui/jobs/{}/cancel", job.job);
    let (status, head, _) = server.answer("POST", &form, LIMIT)?;
    let to = head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("location: ").map(str::to_owned));
    let to = resolved(&form, &to.with_context(|| format!("{status}: {head}"))?);
    ensure!(to == address, "{to}");
    let mut stream = TcpStream::connect(("127.0.0.1", nginx.port))?;
    stream.set_read_timeout(Some(LIMIT))?;
    write!(stream, "GET {path}/ui/stream?view=/ui/jobs HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")?;
    let mut heard = Vec::new();
    while !String::from_utf8_lossy(&heard).contains("event: patch") {
        let mut some = [0; 4096];
        let length = stream.read(&mut some)?;
        ensure!(length > 0, "{}", String::from_utf8_lossy(&heard));
        heard.extend(some.get(..length).unwrap_or_default());
    }
    Ok(())
}

/// What the controller ingress-nginx makes of an Ingress with these annotations.
fn server_of(ingress: &str) -> Result<String> {
    let values: BTreeMap<&str, &str> = ingress.lines().filter_map(|line| line.trim().split_once(": ")).collect();
    let value = |name: &str| values.get(name).copied().with_context(|| format!("no {name}"));
    let annotation = |name: &str| value(&format!("nginx.ingress.kubernetes.io/{name}"));
    let path = value("- path")?;
    Ok(format!(
        "server {{ listen 80; client_max_body_size {}; location ~* \"^{path}\" {{\n\
         rewrite \"(?i){path}\" {} break; proxy_set_header X-Forwarded-Prefix \"{}\";\n\
         proxy_set_header Host $http_host; proxy_http_version 1.1; proxy_pass http://jm-1:8081; }} }}",
        annotation("proxy-body-size")?,
        annotation("rewrite-target")?,
        annotation("x-forwarded-prefix")?,
    ))
}

#[test]
#[ignore = "needs nginx; tests/run runs it"]
fn what_the_manual_says_of_proxies_works() -> Result<()> {
    let tls = tempfile::tempdir()?;
    let tls = tls.path().join("tls");
    let made = Command::new(binary()).args(["tls", "init", "--dir"]).arg(&tls).output()?;
    ensure!(made.status.success(), "{made:?}");
    let cluster = cluster().taskmanagers(1, 2).start()?;
    for (server, scheme, path) in [
        (example("nginx", "nginx")?.to_owned(), "http", ""),
        (example("Below a path", "nginx")?.to_owned(), "http", "/streams/orders"),
        (server_of(example("Kubernetes", "yaml")?)?, "http", "/streams/orders"),
        (example("TLS at the proxy", "nginx")?.to_owned(), "https", ""),
        (example("HTTP/2 up to the cluster", "nginx")?.to_owned(), "https", ""),
    ] {
        let nginx = Nginx::start(&cluster, &server, &tls)?;
        let job = commands_work(&cluster, &nginx, scheme, path, &tls).with_context(|| server.clone())?;
        if scheme == "http" {
            pages_work(&nginx, path, &job).with_context(|| server.clone())?;
        }
    }
    Ok(())
}

/// Without the header that says what the proxy has taken away.
#[test]
#[ignore = "needs nginx; tests/run runs it"]
fn pages_find_each_other_below_a_path_that_nobody_names() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let server = "server { listen 80; location /streams/orders/ { proxy_pass http://jm-1:8081/; } }";
    let nginx = Nginx::start(&cluster, server, cluster.dir())?;
    let job = commands_work(&cluster, &nginx, "http", "/streams/orders", cluster.dir())?;
    pages_work(&nginx, "/streams/orders", &job)
}
