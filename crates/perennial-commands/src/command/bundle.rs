//! `perennial debug bundle`: what somebody needs who looks into a cluster from elsewhere, in one file.
//!
//! It holds answers of REST, which masks secrets, under their paths. What cannot be had is a row with the reason, for a cluster that needs
//! a bundle is seldom whole.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use flate2::Compression;
use flate2::write::GzEncoder;
use perennial_client::Client;
use perennial_types::{Configuration, private};
use serde_json::Value;

use super::survey;
use crate::args::Global;
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How long one answer is tried for: what is missing is told, and the rest is worth more than that.
const PATIENCE: Duration = Duration::from_secs(5);

/// What every JobManager that is reached is asked.
const OF_JOBMANAGER: [&str; 6] = [
    "cluster/members",
    "jobmanager/config",
    "jobmanager/environment",
    "jobmanager/thread-dump",
    "jobmanager/log",
    "jobmanager/stdout",
];

/// What is asked once.
const OF_CLUSTER: [&str; 4] = ["overview", "cluster/leaderships", "cluster/taskmanagers", "cluster/jobs"];

/// What is asked of each TaskManager and of each job, behind its id.
const OF_TASKMANAGER: [&str; 3] = ["log", "stdout", "thread-dump"];
const OF_JOB: [&str; 3] = ["config", "exceptions", "checkpoints"];

pub(crate) async fn run(file: Option<PathBuf>, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let answers = settings::unchecked_client(global, config)?.survey().await;
    let view = survey::best(&answers).ok_or_else(|| survey::nobody(&answers))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let file = file.unwrap_or_else(|| format!("perennial-debug-{now}.tar.gz").into());
    let written = || format!("cannot write {}", file.display());
    let mut bundle = Bundle::create(&file, now).with_context(written)?;
    let (mut reached, mut shown) = (Vec::new(), output::Progress::new());
    for (endpoint, answer) in &answers {
        let status = match answer {
            Ok(status) => status,
            Err(error) => {
                bundle.miss(endpoint, error.reason_at(endpoint).to_owned());
                continue;
            }
        };
        let name = status.name_of(status.from);
        shown.show(&format!("querying {name}"));
        let client = Client::new(std::slice::from_ref(endpoint), PATIENCE)?;
        for path in OF_JOBMANAGER {
            bundle.ask(&client, path, &name).await.with_context(written)?;
        }
        reached.push((status.from, endpoint.clone()));
    }
    for member in view.members.iter().filter(|member| !reached.iter().any(|(id, _)| *id == member.id)) {
        bundle.miss(&member.name, "this JobManager is unreachable; add its REST address to --endpoints".to_owned());
    }
    let endpoints: Vec<String> = reached.into_iter().map(|(_, endpoint)| endpoint).collect();
    let client = Client::new(&endpoints, PATIENCE)?;
    let mut told = Vec::new();
    for path in OF_CLUSTER {
        shown.show(&format!("querying {path}"));
        told.push(bundle.ask(&client, path, "").await.with_context(written)?);
    }
    for (list, id, about, parts) in
        [("taskmanagers", "id", "taskmanagers", &OF_TASKMANAGER), ("jobs", "jid", "jobs", &OF_JOB)]
    {
        let items = told.iter().flatten().filter_map(|answer| answer.get(list)?.as_array()).flatten();
        let ids: Vec<&str> = items.filter_map(|item| item.get(id)?.as_str()).collect();
        for id in ids {
            shown.show(&format!("querying {id}"));
            bundle.ask(&client, &format!("cluster/{about}/{id}"), "").await.with_context(written)?;
            for part in parts {
                bundle.ask(&client, &format!("{about}/{id}/{part}"), "").await.with_context(written)?;
            }
        }
    }
    drop(shown);
    let contents = bundle.finish().with_context(written)?;
    output::line(format_args!(
        "{contents}\n\nwrote {}; passwords are masked, but logs may contain whatever jobs print",
        file.display()
    ))?;
    Ok(Exit::Done)
}

/// A file that is being written: a compressed tar archive.
struct Bundle {
    archive: GzEncoder<File>,
    /// When it was made, in seconds of the Unix epoch.
    at: u64,
    /// What is in it and what is not, with its size or the reason.
    contents: Vec<[String; 2]>,
}

impl Bundle {
    fn create(file: &Path, at: u64) -> io::Result<Self> {
        let file = private::file().write(true).create_new(true).open(file)?;
        Ok(Self { archive: GzEncoder::new(file, Compression::fast()), at, contents: Vec::new() })
    }

    /// Notes that something is not there.
    fn miss(&mut self, what: &str, reason: String) {
        self.contents.push([what.to_owned(), reason]);
    }

    /// Adds what REST answers at a path, in a directory of this name, and gives it if it is JSON.
    async fn ask(&mut self, client: &Client, path: &str, directory: &str) -> io::Result<Option<Value>> {
        let name = if directory.is_empty() { path.to_owned() } else { format!("{directory}/{path}") };
        match client.get(&format!("/v1/{path}")).await {
            Ok(answer) => {
                let json = serde_json::from_slice::<Value>(&answer).ok().filter(Value::is_object);
                // Below what is told of all is a directory with what is told of each.
                let name = if json.is_some() { format!("{name}.json") } else { name };
                self.add(&name, &answer)?;
                Ok(json)
            }
            Err(error) => {
                self.miss(&name, error.to_string());
                Ok(None)
            }
        }
    }

    fn add(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.contents.push([name.to_owned(), format!("{} bytes", output::thousands(bytes.len() as u64))]);
        self.archive.write_all(&header(name, bytes.len(), self.at))?;
        self.archive.write_all(bytes)?;
        self.archive.write_all(&vec![0; bytes.len().next_multiple_of(BLOCK) - bytes.len()])
    }

    /// Ends the file with the list of its contents, and gives that.
    fn finish(mut self) -> io::Result<String> {
        let contents = output::table(["CONTENTS", "SIZE"], std::mem::take(&mut self.contents));
        self.add("contents", format!("{contents}\n").as_bytes())?;
        self.archive.write_all(&[0; 2 * BLOCK])?;
        self.archive.finish()?.sync_all()?;
        Ok(contents)
    }
}

/// Bytes of a block of a tar archive.
const BLOCK: usize = 512;

/// The header of a file in the format `ustar` of POSIX.1-1988. Of a name that is too long the end counts.
fn header(name: &str, size: usize, at: u64) -> [u8; BLOCK] {
    let mut header = [0; BLOCK];
    let mut put = |at: usize, text: &str| {
        for (to, from) in header.iter_mut().skip(at).zip(text.bytes()) {
            *to = from;
        }
    };
    let name = format!("perennial-debug/{}", name.get(name.len().saturating_sub(80)..).unwrap_or("unnamed"));
    put(0, &name);
    put(100, "0000640\x00" /* mode */);
    put(108, "0000000\x000000000\x00" /* user and group */);
    put(124, &format!("{size:011o}\0{at:011o}\0        0"));
    put(257, "ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    for (to, from) in header.iter_mut().skip(148).zip(format!("{sum:06o}\0 ").bytes()) {
        *to = from;
    }
    header
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs tar and gzip"]
    fn a_bundle_is_read_by_tar() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("bundle.tar.gz");
        let mut bundle = Bundle::create(&file, 1_700_000_000).unwrap();
        bundle.add("jm-1/jobmanager/log", &[b'x'; 700]).unwrap();
        bundle.miss("jm-2", "connection refused".to_owned());
        bundle.finish().unwrap();
        let read = |words: &[&str]| {
            let answer = Command::new("tar").args(words).arg("-f").arg(&file).output().unwrap();
            assert!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
            String::from_utf8(answer.stdout).unwrap()
        };
        assert_eq!(read(&["-tz"]), "perennial-debug/jm-1/jobmanager/log\nperennial-debug/contents\n");
        let contents = read(&["-xzO", "perennial-debug/contents"]);
        assert!(contents.contains("700 bytes") && contents.contains("connection refused"), "{contents}");
    }
}
