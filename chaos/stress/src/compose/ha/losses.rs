//! Each container of `ha.yml` is destroyed in turn with all that it has stored, and an empty one takes its place.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_tests::{Report, placed_in, restarts_in};
use serde_json::Value;

use super::super::LIMIT;
use super::super::engine::{docker, output_of};
use super::{Cluster, JOBMANAGERS, KEYS};
use crate::interrupt::wait_for;
use crate::ms;

impl Cluster {
    /// Destroys so many containers: the leader's, a TaskManager's, the next JobManager's, the other TaskManager's, the third JobManager's, and
    /// again.
    pub(super) fn lose(&mut self, count: usize, scratch: &Path, report: &mut Report) -> Result<()> {
        let (savepoint, files) = self.keep_savepoint(scratch)?;
        let (leader, _) = self.leader(&JOBMANAGERS)?;
        let mut jobmanagers = JOBMANAGERS.into_iter().cycle().skip_while(|name| *name != leader);
        let (mut noticed, mut stale, mut slowest) = (0, 0, Duration::ZERO);
        for turn in 0..count {
            let lost = Instant::now();
            match turn % 5 % 2 {
                0 => noticed += usize::from(!self.lose_jobmanager(jobmanagers.next().context("there are three")?)?),
                _ => stale += usize::from(!self.lose_taskmanager()?),
            }
            wait_for("all copies to be there again", LIMIT, || self.count_copies(&files))?;
            slowest = slowest.max(lost.elapsed());
            self.wait_output()?;
        }
        let what = format!("{count} containers destroyed with their volumes");
        report.row(format!("{what}: JobManagers that a task has missed"), "0", noticed.to_string(), noticed == 0);
        report.row(format!("{what}: restarts from an older checkpoint"), "0", stale.to_string(), stale == 0);
        self.observer.exec(&["perennial", "savepoint", "get", &savepoint, "/shared/savepoint-again"])?;
        let seen = format!("yes, at most {} after the loss", ms(slowest));
        report.row(format!("{what}: each file of a savepoint has two copies again"), "yes", seen, true);
        Ok(())
    }

    /// Has the cluster keep a savepoint, and gives its location and the digests of its files. The files of checkpoints show nothing of repairs,
    /// since the next checkpoint replaces them.
    fn keep_savepoint(&self, scratch: &Path) -> Result<(String, Vec<String>)> {
        wait_for("every key to have state", LIMIT, || {
            let lines = self.lines()?;
            ensure!(lines >= KEYS, "{lines} records are counted");
            Ok(())
        })?;
        let told = self.observer.exec(&["perennial", "savepoint", &self.job])?;
        let savepoint = told.lines().find_map(|line| Some(line.split_once("Path: ")?.1.trim().to_owned()));
        let savepoint = savepoint.with_context(|| told.clone())?;
        self.observer.exec(&["perennial", "savepoint", "get", &savepoint, "/shared/savepoint"])?;
        let copy = scratch.join("savepoint");
        self.observer.copy_out("/shared/savepoint", &copy)?;
        let sums = output_of(Command::new("sh").args(["-c", "sha256sum *.state"]).current_dir(copy))?;
        Ok((savepoint, sums.lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect()))
    }

    /// Whether the tasks have run on as they were.
    fn lose_jobmanager(&self, name: &'static str) -> Result<bool> {
        let before = self.job()?;
        self.project.container(name)?.docker(&["rm", "--force", "--volumes"])?;
        docker(["volume", "rm", &self.project.volume(name)])?;
        self.wait_output()?;
        wait_for("its place to be given to an empty one", LIMIT, || {
            self.observer.exec(&["perennial", "member", "replace", name])
        })?;
        self.project.compose(&["up", "-d", "--no-recreate", name])?;
        self.wait_whole()?;
        let after = self.job()?;
        let [before, after] = [before, after].map(|job| Ok::<_, anyhow::Error>((restarts_in(&job)?, placed_in(&job)?)));
        let (before, after) = (before?, after?);
        if before != after {
            let failures = self.rest(&format!("/jobs/{}/exceptions", self.job))?;
            eprintln!(
                "after the loss of {name}, the job's restart count and tasks changed from {before:?} to {after:?}: {failures}"
            );
        }
        Ok(before == after)
    }

    /// Destroys the observer, and makes the other TaskManager the observer. Gives whether the job has gone on from its newest checkpoint.
    fn lose_taskmanager(&mut self) -> Result<bool> {
        let other = self.project.containers("taskmanager")?.into_iter().find(|other| *other != self.observer);
        let lost = std::mem::replace(&mut self.observer, other.context("there are two TaskManagers")?);
        let (restarts, newest) = (restarts_in(&self.job()?)?, self.checkpoint("completed")?);
        lost.docker(&["rm", "--force", "--volumes"])?;
        self.project.compose(&["up", "-d", "--no-recreate", "taskmanager"])?;
        wait_for("the job to run again", LIMIT, || {
            let job = self.job()?;
            let state = job.get("state").and_then(Value::as_str).unwrap_or_default();
            ensure!(state == "RUNNING" && restarts_in(&job)? > restarts, "it is {state}");
            Ok(())
        })?;
        self.wait_whole()?;
        Ok(self.checkpoint("restored")? >= newest)
    }

    /// Number of the checkpoint that was `completed` or `restored` last.
    fn checkpoint(&self, which: &str) -> Result<u64> {
        let all = self.rest(&format!("/jobs/{}/checkpoints", self.job))?;
        all.pointer(&format!("/latest/{which}/id")).and_then(Value::as_u64).with_context(|| format!("none is {which}"))
    }

    /// Fails unless two JobManagers have each of these files on their volumes, and the cluster says that it is well.
    fn count_copies(&self, files: &[String]) -> Result<()> {
        let mut listed = String::new();
        for name in JOBMANAGERS {
            listed += &self.project.container(name)?.exec(&["sh", "-c", "echo /data/blobs/*/*"])?;
        }
        for file in files {
            let copies = listed.matches(file.as_str()).count();
            ensure!(copies >= 2, "{file} has {copies} copies");
        }
        self.observer.exec(&["perennial", "raft", "autopilot", "state"]).map(drop)
    }
}
