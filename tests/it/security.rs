//! TLS between processes and on REST.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, wait_for};
use perennial_types::JobId;
use tempfile::TempDir;

use crate::checkpoints::{judge, more, submit};
use crate::{LIMIT, binary, cluster, fast_tier, stall_tolerant_cluster};

/// Certificates as `perennial tls init` makes them.
pub(crate) fn certificates() -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let output = tls(&["init", "--dir", text(dir.path())])?;
    ensure!(output.status.success(), "{}", all(&output));
    Ok(dir)
}

fn tls(args: &[&str]) -> Result<Output> {
    Ok(Command::new(binary()).arg("tls").args(args).output()?)
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap_or_default()
}

fn all(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// The raw response to a Dispatcher method, with what commands do not print. `fields` are short, and numbered from 1.
fn call(address: &str, method: &str, fields: &[&[u8]], token: &str) -> Result<String> {
    let field = |(bytes, number): (&&[u8], u8)| [&[number << 3 | 2, bytes.len() as u8], *bytes].concat();
    let message: Vec<u8> = fields.iter().zip(1..).flat_map(field).collect();
    let head = format!(
        "POST /perennial.v1.Dispatcher/{method} HTTP/1.0\r\nauthorization: Bearer {token}\r\n\
         content-type: application/grpc-web\r\ncontent-length: {}\r\n\r\n",
        5 + message.len()
    );
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(&[head.as_bytes(), &[0, 0, 0, 0, message.len() as u8], &message].concat())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// The commands say what to write into configurations, keep what is there, and renew a certificate for the same names.
#[test]
fn certificates_are_made_once_and_renewed() -> Result<()> {
    let _exclusive = fast_tier();
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir()?;
    let at = dir.path().join("tls");
    let made = tls(&["init", "--dir", text(&at), "--hosts", "jm-1.example.org,10.0.0.7"])?;
    let said = all(&made);
    ensure!(made.status.success() && said.contains(&format!("\nsecurity.ssl.dir: {}\n", at.display())), "{said}");
    for file in ["ca.key", "tls.key"] {
        let mode = fs::metadata(at.join(file))?.permissions().mode() & 0o777;
        ensure!(mode == 0o600, "{file} has {mode:o}");
    }
    let before = fs::read_to_string(at.join("tls.crt"))?;
    let again = tls(&["init", "--dir", text(&at)])?;
    ensure!(again.status.code() == Some(6) && all(&again).contains("exists; nothing was changed"), "{}", all(&again));
    ensure!(fs::read_to_string(at.join("tls.crt"))? == before, "it was changed");
    let renewed = tls(&["renew", "--dir", text(&at)])?;
    ensure!(renewed.status.success(), "{}", all(&renewed));
    let after = fs::read_to_string(at.join("tls.crt"))?;
    ensure!(after != before && after.lines().next() == before.lines().next(), "{before}\n{after}");
    ensure!(after.contains("jm-1.example.org,10.0.0.7,localhost"), "{after}");
    Ok(())
}

/// Every link speaks TLS. The leader is killed while a job counts over two TaskManagers, the certificate is renewed meanwhile: no
/// task notices, and the output is exact.
#[test]
fn a_cluster_with_tls_counts_each_record_once_whoever_leads() -> Result<()> {
    let _exclusive = fast_tier();
    let tls_dir = certificates()?;
    let builder =
        stall_tolerant_cluster().jobmanagers(3).taskmanagers(2, 1).config("security.ssl.dir", text(tls_dir.path()));
    let mut cluster = builder.start()?;
    let out = cluster.dir().join("out");
    let job = submit(&cluster, &out, &["-D", "execution.checkpointing.interval=200ms"])?;
    more(&mut cluster, 2)?;
    let renewed = tls(&["renew", "--dir", text(tls_dir.path())])?;
    ensure!(renewed.status.success(), "{}", all(&renewed));
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    more(&mut cluster, 2)?;
    ensure!(cluster.restarts(&job)? == 0, "tasks were restarted");
    cluster.start_jobmanager(leader)?;
    cluster.wait_ready()?;
    let members = wait_for("every member to answer", LIMIT, || cluster.run_cli(&["endpoint", "status", "--cluster"]))?;
    ensure!(members.matches("yes").count() == 3, "{members}");
    judge(&mut cluster, &job, &out)
}

/// Who has no certificate of the cluster's CA is told what is wrong, on both sides.
#[test]
#[ignore = "slow: real processes"]
fn strangers_are_refused_and_told_why() -> Result<()> {
    let (ours, others) = (certificates()?, certificates()?);
    let mut cluster = cluster().taskmanagers(1, 1).config("security.ssl.dir", text(ours.path())).start()?;
    for (name, option, expect) in [
        ("stranger", format!("security.ssl.dir={}", others.path().display()), "is signed by a different CA"),
        ("clear", "security.ssl.internal.enabled=false".to_owned(), "this port speaks TLS"),
    ] {
        let mut command = cluster.command("taskmanager", name)?;
        command.arg("-D").arg(option);
        let stranger = Process::start(name, command, &cluster.dir().join(format!("{name}.log")))?;
        stranger.wait_said(&[expect], LIMIT)?;
    }
    let jobmanager = cluster.jobmanager(0)?;
    jobmanager.wait_said(&["a connection was refused", "the client does not speak TLS"], LIMIT)?;
    let log = jobmanager.log();
    ensure!(log.contains("the peer refused our certificate") || log.contains("is signed by a different CA"), "{log}");

    let endpoint = cluster.endpoint(0)?;
    let client = |address: &str, dir: &Path| -> Result<String> {
        let mut command = cluster.cli(&["--endpoints", address, "list"]);
        let output = command.env("PERENNIAL__SECURITY__SSL__DIR", dir).output()?;
        ensure!(!output.status.success(), "{}", all(&output));
        Ok(all(&output))
    };
    let said = client(&format!("{endpoint}"), others.path())?;
    ensure!(said.contains("the peer's certificate is signed by a different CA than ours"), "{said}");
    let said = client(&format!("http://{endpoint}"), ours.path())?;
    ensure!(said.contains(&format!("not allowed: http://{endpoint}: this port speaks TLS: use https://")), "{said}");
    let clear = endpoint.clear();
    let (status, body) = clear.request("GET", "/overview", LIMIT)?;
    ensure!(status == 400 && body.contains("{\"errors\":[\"this port speaks TLS"), "{status}: {body}");
    Ok(())
}

/// A process whose certificate its peers would reject ends at once, and names the files.
#[test]
#[ignore = "slow: real processes"]
fn a_process_does_not_start_with_a_certificate_of_another_authority() -> Result<()> {
    let (ours, others) = (certificates()?, certificates()?);
    let (certificate, authority) = (ours.path().join("tls.crt"), ours.path().join("ca.crt"));
    fs::copy(others.path().join("ca.crt"), &authority)?;
    let cluster = cluster().config("security.ssl.dir", text(ours.path())).prepare()?;
    let expect =
        format!("{} cannot be used: the certificate is not signed by a CA in {}", text(&certificate), text(&authority));
    for (role, name) in [("jobmanager", "jm-1"), ("taskmanager", "tm-1")] {
        let log = cluster.dir().join(format!("{name}.log"));
        let mut process = Process::start(name, cluster.command(role, name)?, &log)?;
        let status = process.wait(LIMIT)?;
        ensure!(status.code() == Some(4) && process.log().contains(&expect), "{status}: {}", process.log());
    }
    Ok(())
}

/// Each role may do what it is for, on the command line and in REST, and nobody anything without a token.
#[test]
#[ignore = "slow: real processes"]
fn a_token_allows_what_its_role_is_for() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tokens");
    let create = |name: &str| -> Result<String> {
        let mut command = Command::new(binary());
        let output = command.args(["token", "create", name, "--role", name, "--file", text(&file)]).output()?;
        ensure!(output.status.success(), "{}", all(&output));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    let (viewer, submitter) = (create("viewer")?, create("submitter")?);
    let builder = cluster().taskmanagers(0, 1).config("security.tokens.file", text(&file));
    let mut cluster = builder.prepare()?;
    cluster.start_jobmanager(0)?;
    // Made while the cluster runs: it is known at once.
    let operator = create("operator")?;
    let artifact = cluster.artifact().display().to_string();
    let run =
        ["run", "-d", "-D", "security.ssl.rest.truststore-password=CLASSIFIED", "--job-classname", "idle", &artifact];
    let copy = dir.path().join("metadata");
    let (list, save) = (["list"], ["snapshot", "save", text(&copy)]);
    let backups = dir.path().join("backups");
    let back_up = ["backup", "create", text(&backups)];
    wait_for("a leader", LIMIT, || {
        let output = cluster.cli(&["status"]).env("PERENNIAL_TOKEN", &viewer).output()?;
        ensure!(all(&output).contains("jm-1"), "{}", all(&output));
        Ok(())
    })?;
    for (token, args, expect) in [
        ("", &list[..], "this cluster requires a token"),
        ("prn_0", &list, "this token is not known to the cluster"),
        ("", &["status"], "this cluster requires a token"),
        ("prn_0", &["member", "list"], "this token is not known to the cluster"),
        ("", &["endpoint", "status"], "this cluster requires a token"),
        (&viewer, &list, ""),
        (&viewer, &run, "viewer has the role viewer"),
        (&submitter, &run, ""),
        (&submitter, &save, "needs the role operator"),
        (&operator, &save, ""),
        (&submitter, &back_up, "needs the role operator"),
        (&operator, &back_up, ""),
    ] {
        let output = cluster.cli(args).env("PERENNIAL_TOKEN", token).output()?;
        let code = if expect.is_empty() { 0 } else { 4 };
        ensure!(output.status.code() == Some(code) && all(&output).contains(expect), "{args:?}: {}", all(&output));
    }
    let listed = cluster.cli(&["list", "-o", "name"]).env("PERENNIAL_TOKEN", &viewer).output()?;
    let job: JobId = String::from_utf8(listed.stdout)?.trim().parse()?;
    let overview = format!("[\"{job}\",null]");
    for (method, fields) in [("GetJob", &[&job.as_bytes()[..]][..]), ("GetAnswer", &[b"Overview", overview.as_bytes()])]
    {
        for (token, value) in [(&viewer, "******"), (&submitter, "CLASSIFIED")] {
            let answer = call(&cluster.rest_address(0)?, method, fields, token)?;
            ensure!(answer.contains(value) && answer.contains("CLASSIFIED") == (token == &submitter), "{answer}");
        }
    }
    // The metadata of a savepoint contains small state files.
    let savepoint = format!("cluster:/{}/savepoint-777777-0123456789ab", "7".repeat(32));
    let download = dir.path().join("download");
    for args in [&["savepoint", "inspect", &savepoint][..], &["savepoint", "get", &savepoint, text(&download)]] {
        for (token, code) in [(&viewer, 4), (&submitter, 5)] {
            let output = cluster.cli(args).env("PERENNIAL_TOKEN", token).output()?;
            let is_denied = all(&output).contains("needs the role submitter");
            ensure!(output.status.code() == Some(code) && is_denied == (code == 4), "{args:?}: {}", all(&output));
        }
    }
    let (status, body) = cluster.request("GET", 0, "/jobs", LIMIT)?;
    ensure!(status == 401 && body.contains("Authorization: Bearer TOKEN"), "{status}: {body}");
    ensure!(cluster.request("GET", 0, "/livez", LIMIT)?.0 == 200, "a health check needs no token");
    let log = cluster.jobmanager(0)?.log() + &fs::read_to_string(&file)?;
    ensure!([viewer, submitter, operator].iter().all(|token| !log.contains(token.as_str())), "a token is written down");
    Ok(())
}

/// What a TaskManager has in its environment and has inherited as open files stays with it: an executor runs a user's code.
#[test]
#[ignore = "slow: real processes"]
fn an_executor_has_no_secrets_and_no_inherited_files() -> Result<()> {
    const MEANT: [&str; 11] = [
        "PATH",
        "SSL_CERT_DIR",
        "SSL_CERT_FILE",
        "LANG",
        "LC_ALL",
        "TZ",
        "RUST_BACKTRACE",
        "RUST_LIB_BACKTRACE",
        "TMPDIR",
        "PERENNIAL_CHECKPOINT_KEEPER",
        "PERENNIAL_RESULT_SOCKET",
    ];
    let mut cluster = cluster().taskmanagers(0, 1).start()?;
    let secret = cluster.dir().join("secret");
    fs::write(&secret, "of the machine")?;
    let plain = cluster.command("taskmanager", "tm-1")?;
    let mut command = Command::new("sh");
    command.args(["-c", "exec 9<\"$0\"; exec \"$@\""]).arg(&secret).arg(plain.get_program()).args(plain.get_args());
    command.current_dir(cluster.dir()).env("AWS_SECRET_ACCESS_KEY", "hidden").env("PERENNIAL_TOKEN", "prn_hidden");
    let taskmanager = Process::start("tm-1", command, &cluster.dir().join("tm-1.log"))?;
    wait_for("the TaskManager to have the file open", LIMIT, || {
        let opened = fs::read_link(format!("/proc/{}/fd/9", taskmanager.pid()))?;
        ensure!(opened == secret, "{}", opened.display());
        Ok(())
    })?;
    let job = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let executors = perennial_tests::descendants(taskmanager.pid());
    let executor = format!("/proc/{}", executors.first().context("an executor")?);
    let environment = String::from_utf8(fs::read(format!("{executor}/environ"))?)?;
    let names = environment.split('\0').filter_map(|variable| Some(variable.split_once('=')?.0));
    let unmeant: Vec<&str> = names.filter(|name| !MEANT.contains(name)).collect();
    ensure!(unmeant.is_empty(), "{unmeant:?}");
    for entry in fs::read_dir(format!("{executor}/fd"))? {
        // One may be closed meanwhile.
        let Ok(target) = fs::read_link(entry?.path()) else { continue };
        let own = ["/dev/null", "socket:", "pipe:", "anon_inode:"]
            .iter()
            .any(|kind| target.to_string_lossy().starts_with(kind));
        ensure!(own || target.ends_with("stdout"), "{} is open", target.display());
    }
    Ok(())
}

/// A client that speaks https to a port that does not is told so.
#[test]
#[ignore = "slow: real processes"]
fn https_to_a_port_without_it_is_explained() -> Result<()> {
    let cluster = cluster().taskmanagers(0, 1).start()?;
    let address = format!("https://{}", cluster.endpoint(0)?);
    let output = cluster.cli(&["--endpoints", &address, "list"]).output()?;
    let said = all(&output);
    ensure!(said.contains("the peer does not speak TLS; for a REST port without TLS use http://"), "{said}");
    ensure!(output.status.code() == Some(4), "{said}");
    Ok(())
}
