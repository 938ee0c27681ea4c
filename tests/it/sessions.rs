//! Sessions of the web UI across JobManagers, and the guard of real ports.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, wait_for};

use crate::{LIMIT, binary, cluster};

fn send(address: &str, request: &str, header: &str, form: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let body =
        format!("content-type: application/x-www-form-urlencoded\r\ncontent-length: {}\r\n\r\n{form}", form.len());
    stream.write_all(format!("{request} HTTP/1.0\r\n{header}\r\n{body}").as_bytes())?;
    Ok(stream)
}

fn response(mut stream: TcpStream) -> Result<String> {
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn expect(address: &str, request: &str, header: &str, status: &str) -> Result<()> {
    let response = response(send(address, request, header, "")?)?;
    ensure!(response.split(' ').nth(1) == Some(status), "{request} at {address} with {header}: {response}");
    Ok(())
}

/// The header that a browser sends after the sign-in.
fn sign_in(address: &str, token: &str) -> Result<String> {
    let response = response(send(address, "POST /ui/login", "accept: */*", &format!("token={token}"))?)?;
    let cookie = response.split_once("set-cookie: ").and_then(|(_, rest)| rest.split(';').next());
    Ok(format!("cookie: {}", cookie.with_context(|| response.clone())?))
}

#[test]
#[ignore = "slow: real processes"]
fn a_session_outlives_its_jobmanager_and_a_sign_out_outlives_them_all() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tokens").display().to_string();
    let created =
        Command::new(binary()).args(["token", "create", "ann", "--role", "viewer", "--file", &file]).output()?;
    let token = String::from_utf8(created.stdout)?.trim().to_owned();
    let mut cluster = cluster().jobmanagers(3).taskmanagers(0, 1).config("security.tokens.file", &file).prepare()?;
    (0..3).try_for_each(|index| cluster.start_jobmanager(index))?;
    let addresses = (0..3).map(|index| cluster.rest_address(index)).collect::<Result<Vec<_>, _>>()?;
    let everywhere = |header: &str, status: &str| {
        let ask = |address: &String| expect(address, "GET /ui/configuration", header, status);
        wait_for(status, LIMIT, || addresses.iter().try_for_each(ask))
    };
    let ended = wait_for("a session", LIMIT, || sign_in(&addresses[0], &token))?;
    everywhere(&ended, "200")?;
    let kept = sign_in(&addresses[1], &token)?;

    let mut stream = send(&addresses[2], "GET /ui/stream?view=/ui/logs", &ended, "")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    ensure!(status.ends_with(b"200"), "{}", String::from_utf8_lossy(&status));
    expect(&addresses[0], "POST /ui/logout", &ended, "303")?;
    wait_for("the end of the stream", LIMIT, || {
        ensure!(stream.read(&mut vec![0; 1 << 20]).unwrap_or(0) == 0, "it continues");
        Ok(())
    })?;
    everywhere(&ended, "401")?;

    for index in 0..3 {
        cluster.jobmanager(index)?.kill()?;
    }
    (0..3).try_for_each(|index| cluster.start_jobmanager(index))?;
    everywhere(&kept, "200")?;
    everywhere(&ended, "401")?;

    let mut command = Command::new(binary());
    command.args(["history-server", "-D", "historyserver.web.address=127.0.0.1", "-D", "historyserver.web.port=0"]);
    command.args(["-D", &format!("security.tokens.file={file}")]);
    command.args(["-D", &format!("historyserver.archive.fs.dir={}", cluster.dir().display())]);
    let history = Process::start("history-server", command, &cluster.dir().join("history.log"))?;
    let history_address = wait_for("the history server", LIMIT, || {
        let log = history.log();
        let address = log.split_once("ready: REST http://").and_then(|(_, rest)| rest.split_once('\n'));
        Ok(address.context("it is not ready")?.0.to_owned())
    })?;
    expect(&history_address, "GET /ui/jobs", &sign_in(&history_address, &token)?, "200")?;
    let bearer = format!("authorization: Bearer {token}");
    for address in [&history_address, &addresses[0]] {
        expect(address, "GET /config", "accept: */*", "401")?;
        expect(address, "GET /config", &bearer, "200")?;
        expect(address, "GET /config", &format!("{bearer}\r\norigin: http://example.com"), "403")?;
        expect(address, "GET /config", &format!("{bearer}\r\nhost: example.com"), "403")?;
    }
    Ok(())
}
