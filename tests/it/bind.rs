//! Where processes listen when no bind address is set, and when they refuse to start.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use perennial_tests::{Dns, DnsFault, Process, descendants, free_ports, wait_for};

use crate::{LIMIT, artifact, binary, cluster, root};

const BIND_OPTIONS: [&str; 3] = ["jobmanager.bind-host", "rest.bind-address", "taskmanager.bind-host"];

/// Starts a process that has no option but these, and keeps its files in `directory/name`.
fn start(directory: &Path, name: &str, words: &[&str], options: &str) -> Result<Process> {
    let mut command = Command::new(binary());
    command.env("PERENNIAL_CONFIG", "/dev/null").args(words);
    command.arg(format!("-Dprocess.working-dir={}", directory.join(name).display()));
    command.args(options.split_whitespace().map(|option| format!("-D{option}")));
    Process::start(name, command, &directory.join(format!("{name}.log")))
}

/// The address of each TCP socket that a process listens on.
fn listening(pid: u32) -> Result<Vec<IpAddr>> {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter_map(|file| fs::read_link(file.path()).ok());
    let files: BTreeSet<String> = files.map(|file| file.display().to_string()).collect();
    let tables = fs::read_to_string("/proc/net/tcp")? + &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    let mut found = BTreeSet::new();
    for row in tables.lines().map(|row| row.split_whitespace().collect::<Vec<_>>()) {
        let [_, local, _, "0A", _, _, _, _, _, inode, ..] = row[..] else { continue };
        if files.contains(&format!("socket:[{inode}]")) {
            // A table that changes while it is read may repeat a row.
            found.insert(local);
        }
    }
    found.into_iter().map(parse_address).collect()
}

/// `/proc` prints an address as 32-bit words in the machine's byte order.
fn parse_address(local: &str) -> Result<IpAddr> {
    let (hex, _port) = local.split_once(':').context("an address without a port")?;
    let mut bytes = Vec::new();
    for word in hex.as_bytes().chunks(8) {
        bytes.extend(u32::from_str_radix(str::from_utf8(word)?, 16)?.to_ne_bytes());
    }
    Ok(match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(ipv4) => ipv4.into(),
        Err(_) => <[u8; 16]>::try_from(bytes.as_slice())?.into(),
    })
}

#[test]
#[ignore = "slow: real processes"]
fn every_port_is_on_loopback_without_options() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let directory = directory.path();
    let [rpc, rest] = free_ports(2)?[..] else { bail!("no free ports") };
    let common = format!("jobmanager.rpc.port={rpc} rest.port={rest} metrics.reporter.prom.port=0");
    let jobmanager = start(directory, "jm", &["jobmanager"], &common)?;
    let taskmanager = start(directory, "tm", &["taskmanager"], &format!("{common} taskmanager.rpc.port=0"))?;
    let jars = format!("--jars={}", artifact());
    let words = ["standalone-job", "--job-classname=idle", &jars];
    let application = start(directory, "application", &words, "jobmanager.rpc.port=0 rest.port=0")?;
    let archives = format!("historyserver.web.port=0 historyserver.archive.fs.dir={}", directory.display());
    let history = start(directory, "history", &["history-server"], &archives)?;
    let processes = [(&jobmanager, 3), (&taskmanager, 3), (&application, 2), (&history, 1)];
    processes.iter().try_for_each(|(process, _)| process.wait_said(&[" ready: "], LIMIT))?;

    let mut run = Command::new(binary());
    run.env("PERENNIAL_CONFIG", "/dev/null").env("PERENNIAL_ENDPOINTS", format!("127.0.0.1:{rest}"));
    let submitted = run.args(["run", "-d", "--job-classname", "idle"]).arg(artifact()).output()?;
    ensure!(submitted.status.success(), "{submitted:?}");
    let data_ports = wait_for("an executor to listen", LIMIT, || {
        let ports = descendants(taskmanager.pid()).into_iter().map(listening).collect::<Result<Vec<_>>>()?.concat();
        // Between fork and exec, a child still has the TaskManager's sockets.
        ensure!(ports.len() == 1, "its children listen on {ports:?}");
        Ok(ports)
    })?;

    assert_eq!(data_ports, [Ipv4Addr::LOCALHOST]);
    for (process, count) in processes {
        let ports = listening(process.pid())?;
        // A TaskManager briefly opens another port to test its own address.
        assert!(ports.len() >= count && ports.iter().all(IpAddr::is_loopback), "{}: {ports:?}", process.name());
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_process_and_config_check_refuse_the_same_configurations() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let directory = directory.path();
    let (remote, tls) = ("jobmanager.rpc.address=192.0.2.1", "TLS (security.ssl.dir");
    let tokens = "security.tokens.file=tokens jobmanager.bind-host=0.0.0.0";
    let table: [(&str, &str, &[&str]); 6] = [
        ("jobmanager", remote, &["jobmanager.bind-host", tls, "rest.bind-address", "security.tokens.file"]),
        ("standalone-job", remote, &["jobmanager.bind-host", tls]),
        ("jobmanager", "jobmanager.raft.peers=a=localhost:6123,b=192.0.2.1:6123", &["jobmanager.bind-host", tls]),
        ("taskmanager", "taskmanager.host=192.0.2.1", &["taskmanager.bind-host", tls]),
        ("jobmanager", tokens, &["security.trusted-network", tls]),
        ("standalone-job", tokens, &["security.trusted-network", tls]),
    ];
    for (number, (role, options, parts)) in table.into_iter().enumerate() {
        let name = format!("{role}-{number}");
        let mut process = start(directory, &name, &[role], options)?;
        assert_eq!(process.wait(LIMIT)?.code(), Some(2), "{options}: {}", process.log());
        assert!(!directory.join(&name).exists(), "{role} has written files with {options}");

        let file = directory.join("config.yaml");
        let lines = options.split(' ').map(|option| option.replacen('=', ": ", 1) + "\n");
        fs::write(&file, lines.collect::<String>())?;
        let checked = Command::new(binary()).args(["config", "check"]).arg(&file).output()?;
        assert_eq!(checked.status.code(), Some(2), "{checked:?}");
        for said in [process.log(), String::from_utf8(checked.stderr)?] {
            assert!(parts.iter().all(|part| said.contains(part)), "{options}: {said}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn config_check_counts_the_bind_addresses_of_the_image() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let check = |options: &str| -> Result<Option<i32>> {
        fs::write(&file, format!("jobmanager.rpc.address: 192.0.2.1\n{options}"))?;
        let mut command = Command::new(binary());
        command.env("PERENNIAL_DEFAULTS", root().join("deploy/docker/defaults.yaml"));
        Ok(command.args(["config", "check"]).arg(file.path()).output()?.status.code())
    };
    assert_eq!(check("")?, Some(0));
    assert_eq!(check("security.tokens.file: tokens")?, Some(2));
    assert_eq!(check("security.tokens.file: tokens\nsecurity.trusted-network: true")?, Some(0));
    assert_eq!(check("security.tokens.file: tokens\njobmanager.bind-host: 127.0.0.1")?, Some(0));
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_name_server_that_never_answers_does_not_hold_up_the_refusal() -> Result<()> {
    let library = tempfile::tempdir()?;
    let builder = cluster().dns(Dns::compile(library.path())?).config("jobmanager.rpc.address", "jm.invalid");
    let mut cluster = BIND_OPTIONS.iter().fold(builder, |builder, key| builder.config(key, "")).prepare()?;
    cluster.set_dns("jm-1", Some(DnsFault::Delay(2 * LIMIT)))?;
    cluster.start_jobmanager(0)?;
    let jobmanager = cluster.jobmanager(0)?;
    assert_eq!(jobmanager.wait(LIMIT)?.code(), Some(2));
    jobmanager.wait_said(&["`jm.invalid` (jobmanager.rpc.address) does not resolve"], LIMIT)
}
